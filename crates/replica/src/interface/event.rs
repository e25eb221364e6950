//! The events that a replica takes, and the effects that it returns.

use raftmap_log::{FormationRecord, LogError};
use raftmap_raft::{Ctx, Entry, FetchPurpose, LogIndex, LogPosition, NodeId, Snapshot, StateId, WriteId};
use raftmap_state::{
    Answer, Awaited, Commit, DiskSpace, Member, MemberAddress, Outcome, Part, SessionId, TraceContext, Write,
};

use super::peer::PeerBatch;
use crate::cluster::formation::{FormationWait, Joined};
use crate::cluster::member_call::MemberCall;
use crate::cluster::peers::RefusalKind;
use crate::disks::fitness::Unfit;
use crate::disks::stalls::Stall;
use crate::disks::vitals::StateSize;
use crate::failure::Failure;
use crate::state::digests::{DigestKind, StateDigest};
use crate::state::view::StateView;
use crate::unready::Unready;

/// The clocks, read once for all events that are processed together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// This server's wall clock, in milliseconds since the Unix epoch. It may jump.
    pub wall_ms: u64,
    /// Milliseconds since some moment before the replica started. Never decreases, and includes the time for which
    /// the machine was suspended.
    pub monotonic_ms: u64,
}

#[derive(Clone, Debug)]
pub enum Event {
    /// One tick of the clock; see [`raftmap_raft::Input::Tick`].
    Tick,
    Request(Request),
    /// Messages of another server.
    Peer {
        /// The sender, as authenticated by its connection.
        from: NodeId,
        batch: PeerBatch,
    },
    /// A part of a long batch has arrived; see [`raftmap_raft::Input::Arriving`].
    Arriving(NodeId),
    /// A connection to another server was established.
    PeerConnected {
        /// The identity from its data directory.
        member: Member,
        /// The highest feature level that its version supports.
        level: u8,
    },
    /// Another server refuses this one.
    Refused {
        /// The other server's explanation.
        reason: String,
        kind: RefusalKind,
    },
    /// The last connection to another server closed.
    PeerLost(NodeId),
    /// All writes up to this one are durable in the log. The number is [`raftmap_log::Log::written_bytes`].
    Persisted(WriteId, u64),
    /// The state machine has applied the entries of [`Effect::Apply`], or was replaced by [`Effect::Install`].
    Applied {
        /// The results of the entries, in order. Empty after an install.
        outcomes: Vec<Outcome>,
        view: StateView,
    },
    /// Some entries of [`Effect::Apply`] have succeeded, with results that take too much memory to wait for the others.
    /// [`Event::Applied`] will not have these.
    Answered(Vec<Outcome>),
    /// The entries of [`Effect::Apply`] need a value that is damaged, and that no other server has any more. The state
    /// machine applies nothing further.
    ApplyingFailed {
        /// The storage engine's error.
        reason: String,
    },
    /// The reply to [`Effect::Subscribe`]: the numbers of all subscriptions that hold.
    Satisfied(Vec<u64>),
    /// The client of this request is gone.
    ClientGone(Ctx),
    /// The hash of all rows at the entry of a scan; see [`crate::StateWorker::take_integrity_scan`].
    IntegrityScanDone(StateDigest),
    /// A scan found unreadable rows.
    IntegrityScanFailed {
        /// The entry that requested the scan.
        index: LogIndex,
        /// The storage engine's error.
        reason: String,
    },
    /// A check of the log on disk found corruption. The log must be compacted beyond it.
    LogCorrupted {
        /// The last entry in the corrupted segment.
        last: LogIndex,
        /// What is wrong, and where.
        reason: String,
    },
    /// The result of [`Effect::Fetch`].
    Fetched {
        purpose: FetchPurpose,
        /// At least one entry. Empty if the log no longer has them, which can only happen with
        /// [`FetchPurpose::Send`].
        entries: Vec<Entry>,
    },
    /// The data of [`Effect::StoreFormation`] is durable.
    FormationStored,
    /// The state machine is durable up to this entry, after [`Effect::PersistState`].
    StatePersisted(LogIndex),
    /// The copy for [`Effect::FetchSnapshot`] has started, and the snapshot ends at this index. Sent again if the
    /// copy starts again.
    SnapshotBegun(LogIndex),
    /// The snapshot for [`Effect::FetchSnapshot`] is complete and durable.
    SnapshotReady(Snapshot),
    /// [`Effect::FetchSnapshot`] failed.
    SnapshotFailed,
    /// The disk space was measured. That must happen about once a second.
    Space(DiskSpace),
    /// Whether the index of the stored keys is so far beyond its share of the memory that short keys must be refused,
    /// too. Reported as often as the disk space.
    IndexFull(bool),
    /// The result of [`Effect::Probe`].
    Probed(StateSize),
    /// The files of [`Effect::DropState`] are deleted.
    StateDropped,
    /// Transfers leadership without failing requests, if this server is the leader. Ends when this server becomes a
    /// follower, or with a [`Notice::Raft`] about a failed transfer. Nothing happens if no server can take over.
    TransferLeadership {
        /// The new leader. `None`: the connected voter that has applied the most.
        to: Option<NodeId>,
    },
    /// Whether clients watch a map on this server. Sent after each change; there are none at the start.
    Watched(bool),
    /// The data directory is a copy that a leader must [repair](crate::copies::CopyStart::Repair). This event comes before
    /// the first connection.
    MayBeOldCopy,
    /// The server is about to stop. New requests are refused, and pending ones continue.
    ShutDown,
}

impl Event {
    /// Converts the result of [`Effect::Fetch`]. Entries to be sent may be gone: truncated by the leader of a later
    /// term, or removed by compaction. They are not needed then, or the follower needs a snapshot. Entries to be
    /// applied are always present.
    ///
    /// # Errors
    /// If the log cannot be read. The server must exit rather than send wrong entries (scenario 25).
    pub fn fetched(purpose: FetchPurpose, read: Result<Vec<Entry>, LogError>) -> Result<Self, LogError> {
        let entries = match (read, purpose) {
            (Err(LogError::NotInLog { .. } | LogError::Compacted { .. }), FetchPurpose::Send { .. }) => {
                Vec::new()
            }
            (read, _) => read?,
        };
        Ok(Self::Fetched { purpose, entries })
    }
}

/// A request of a client of this server.
#[derive(Clone, Debug)]
pub struct Request {
    /// Identifies the request. Unique among pending requests, and below 2^63.
    pub ctx: Ctx,
    /// When the request fails at the latest, by [`Now::monotonic_ms`].
    pub deadline_ms: u64,
    pub kind: RequestKind,
    /// Stored in the log together with a write or a new session.
    pub trace: Option<TraceContext>,
}

#[derive(Clone, Debug)]
pub enum RequestKind {
    /// Changes the map. The request has been validated. Ends with [`Effect::Answer`].
    Write(Write),
    /// Like [`Self::Write`], for a write whose rights were checked under a version of the
    /// [users](raftmap_state::Records::USERS). After a later one, it fails with
    /// [`raftmap_state::Refusal::ConditionsFail`].
    Guarded(Write, LogIndex),
    /// Stores a piece of a large write. Ends with [`Effect::Answer`].
    Part(Box<Part>),
    /// Applies a write of blocks, which may have a [guard](Self::Guarded). Ends with [`Effect::Answer`].
    Commit(Box<Commit>, Option<LogIndex>),
    /// Runs a transaction once its conditions hold, or when the wait is over. The request has been validated. Ends
    /// with [`Effect::Answer`].
    Await {
        /// A [`raftmap_state::WriteRequest::Txn`].
        write: Write,
        /// The maximum wait, in milliseconds.
        wait_ms: u64,
    },
    /// Both [`Self::Await`] and [`Self::Guarded`].
    GuardedAwait {
        /// A [`raftmap_state::WriteRequest::Txn`].
        write: Write,
        /// The maximum wait, in milliseconds.
        wait_ms: u64,
        /// The version of the users.
        guard: LogIndex,
    },
    /// Opens a session with this random ID. Ends with [`Effect::Answer`].
    OpenSession(SessionId),
    /// Adds a server, or changes the addresses of a member. Only the leader accepts it. The request has been
    /// validated. The server becomes a learner, and the request ends with [`Effect::Answer`]. Once the learner has
    /// caught up, it becomes a voter automatically and takes the place of the server that it replaces, if any.
    AddMember(MemberAddress),
    /// Removes a member. Only the leader accepts it. Ends with [`Effect::Answer`] once the member is removed.
    RemoveMember(NodeId),
    /// Changes the members, at any server that knows a leader. Ends with [`Effect::Answer`].
    Members(MemberCall),
    /// Reads from the map. Ends with [`Effect::Read`] when the local state can be read, or with [`Effect::Answer`] if
    /// the request fails.
    Read {
        /// Whether the read must see all writes that were acknowledged before it started.
        linearizable: bool,
        /// The read waits until this entry is applied on this server.
        min_revision: LogIndex,
    },
}

/// What the driver must do. Effects must be carried out in order.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Write this to the log and sync, then report [`Event::Persisted`]. Waiting writes may share a sync.
    Write(raftmap_raft::Write),
    /// Pass this to [`raftmap_log::Log::record_applied`], before any later [`Self::Write`].
    RecordApplied(LogPosition),
    /// Read something from the disk, past all caches and after earlier [fetches](Self::Fetch). Then report
    /// [`Event::Probed`].
    Probe,
    /// Delete the state machine and the damaged ones that were set aside, then report [`Event::StateDropped`]. The next
    /// start must find an empty one.
    DropState,
    /// Send messages to another server, if it is connected. They may get lost.
    Send { to: NodeId, batch: PeerBatch },
    /// Apply these entries, then report [`Event::Applied`].
    Apply(Vec<Entry>),
    /// Subscribe to this at the state machine. Report with [`Event::Satisfied`] whether it holds now, and with each
    /// [`Event::Applied`] later.
    Subscribe {
        /// Identifies the subscription.
        number: u64,
        awaited: Awaited,
    },
    /// End a subscription.
    Unsubscribe { number: u64 },
    /// Make the state machine durable while it continues to apply entries, then report [`Event::StatePersisted`].
    PersistState,
    /// Copy the state of another server, and store it durably beside this server's state. Then report
    /// [`Event::SnapshotReady`] or [`Event::SnapshotFailed`]. There is at most one copy at a time; it may take long.
    FetchSnapshot {
        from: NodeId,
        /// The minimum applied index of the snapshot.
        at_least: LogIndex,
    },
    /// Cancel [`Effect::FetchSnapshot`]. Then report [`Event::SnapshotFailed`], or [`Event::SnapshotReady`] if the
    /// copy was already complete.
    CancelSnapshot,
    /// Replace the state machine by this snapshot, and remove the old one. Then report [`Event::Applied`].
    Install {
        state: StateId,
        /// The last entry applied to it.
        position: LogPosition,
    },
    /// Remove this snapshot.
    Discard(StateId),
    /// Read entries from the log, then report [`Event::Fetched`].
    Fetch {
        purpose: FetchPurpose,
        from: LogIndex,
        /// The last index, inclusive.
        to: LogIndex,
        /// Stop when the entries exceed this size, but read at least one.
        max_bytes: usize,
    },
    /// Respond to a request.
    Answer { ctx: Ctx, result: Result<Answer, Failure> },
    /// Read from the local state for this request.
    Read { ctx: Ctx },
    /// Tell this server why it is refused, and close the connection.
    RefusePeer {
        peer: NodeId,
        /// An explanation for the operators of both servers.
        reason: String,
        kind: RefusalKind,
    },
    /// Store the initial members' data directories or, with `None`, that this server joined later. Then report
    /// [`Event::FormationStored`].
    StoreFormation(Option<FormationRecord>),
    /// Update the addresses of the servers. Issued at the start and after each change.
    UpdateAddresses {
        /// See [`StateView::member_addresses`]. The addresses of other members are in the data directory.
        member_addresses: Vec<MemberAddress>,
        /// See [`StateView::removed`].
        removed: Vec<NodeId>,
        /// See [`StateView::members_index`].
        index: LogIndex,
    },
    /// Exit with an error, since this server must not take part in the cluster.
    Stop {
        /// An explanation for the operator.
        reason: String,
        kind: StopKind,
    },
    /// Update what the state may be used for. Everything is allowed at the start.
    Serve(Serves),
    /// Report something to the operator.
    Notice(Notice),
}

/// Why a server must not take part in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopKind {
    /// It was removed from the cluster.
    Removed,
    /// The cluster knows it with another data directory.
    DataLost {
        /// An unused ID for its replacement.
        unused_id: NodeId,
    },
    /// Its version or its settings do not fit the cluster.
    Refused,
    /// Its state machine is corrupted, and no connected server has a copy.
    StateUnreadable,
    /// Its state machine has applied entries that are not in the cluster's log.
    StateOfOtherLog,
}

/// What this server's state may be used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Serves {
    /// Clients may read it. If not, scans in progress must end too.
    pub reads: bool,
    /// Other servers may copy it. If not, copies in progress must end too.
    pub snapshots: bool,
}

impl Serves {
    pub(crate) const NOTHING: Self = Self { reads: false, snapshots: false };
}

impl Default for Serves {
    fn default() -> Self {
        Self { reads: true, snapshots: true }
    }
}

/// Information for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    Raft(raftmap_raft::Event),
    /// This server's clock differs too much from the median of the members' clocks.
    ClockWrong {
        /// How far it is ahead, in milliseconds.
        skew_ms: i64,
    },
    /// This server's clock is right again.
    ClockRight,
    /// This server is the leader, and cluster time differs too much from the members' clocks. Clients see wrong times
    /// until it is corrected.
    ClusterTimeWrong {
        /// How far it is ahead, in milliseconds.
        ahead_ms: i64,
    },
    /// Cluster time is right again.
    ClusterTimeRight,
    /// This leader continued log time according to the members' clocks, because all servers were restarted and none
    /// knows it.
    TimeResumed {
        /// The time since the last entry, in milliseconds; 0 in a new cluster.
        passed_ms: u64,
    },
    /// This leader reaches no server that has followed the last one, so it sets log time back to be safe.
    TimeOutdated {
        /// How much longer keys may live, in milliseconds.
        late_ms: u64,
    },
    /// This server joined its cluster, and may vote.
    Joined(Joined),
    /// What this new server is waiting for. Sent after each change.
    FormationWait(FormationWait),
    /// Another server claims that this one lost its data, but this server's data lists it as a member. So there are
    /// two clusters.
    DataLossDisputed {
        /// The other server's explanation.
        reason: String,
    },
    /// The cluster's feature level rose. Older versions can no longer take part.
    LevelRaised {
        level: u8,
    },
    /// The same entries had different results on this server and another one, so one of the two is wrong.
    Diverged {
        peer: NodeId,
        /// The index at which the states differ.
        index: LogIndex,
    },
    /// This server's state differs from that of a quorum. It is not used until a snapshot replaces it.
    Quarantined {
        kind: DigestKind,
        /// The index at which the states differ.
        index: LogIndex,
        /// The servers that agree on another state.
        by: Vec<NodeId>,
    },
    /// This server's state cannot be read. It is not used until a snapshot replaces it.
    StateUnreadable {
        /// The entry that requested the scan.
        index: LogIndex,
        /// The storage engine's error.
        reason: String,
    },
    /// A part of the log is corrupted on disk. It will be compacted once the state machine holds its entries durably.
    /// If the server restarts before that, it counts as damaged.
    LogCorrupted {
        /// The last entry in the corrupted segment.
        last: LogIndex,
        /// What is wrong, and where.
        reason: String,
    },
    /// The log is larger than usual, because it keeps entries for members that lag, copy the state or were recently
    /// offline.
    LogKept {
        members: Vec<NodeId>,
        /// The size of the log on disk.
        log_bytes: u64,
        max_bytes: u64,
    },
    /// The log has reached its maximum size and removes entries that a member needs. That member will need a
    /// snapshot.
    LogNotKept {
        member: NodeId,
        max_bytes: u64,
    },
    /// The snapshot that this server is copying is outdated, because the leader has compacted the entries that follow
    /// it. Another copy starts.
    CopyOutdated {
        /// The last entry that the leader has compacted.
        log_base: LogIndex,
    },
    /// A scan confirmed that this server's rows equal those of a quorum.
    StateVerified {
        /// The entry that requested the scan.
        index: LogIndex,
    },
    /// A snapshot replaced a lost or wrong state.
    StateReplaced {
        /// The last entry applied to it.
        index: LogIndex,
    },
    /// The servers' states differ, and no majority agrees on one. Requests are refused.
    StatesDiffer,
    /// A majority agrees with this server's state again.
    StatesAgree,
    /// The disk is nearly full. Puts are refused.
    SpaceLow(DiskSpace),
    /// There is enough disk space again.
    SpaceEnough(DiskSpace),
    /// A stage of this server makes no progress.
    Stalled(Stall),
    /// All stages work again.
    StallEnded,
    /// This server sends its clients away; see [`crate::Replica::refusal`].
    Refusing(Unready),
    RefusalEnded,
    /// This server and another one have committed different entries at the same index. They ignore each other.
    HistoriesDiffer {
        peer: NodeId,
    },
    /// This server deletes its outdated state, because a snapshot does not fit beside it.
    StateGivenUp {
        /// About how large the snapshot is.
        copy_bytes: u64,
    },
    /// This leader transfers leadership to a server with a better disk.
    GivingWay {
        to: NodeId,
        reason: Unfit,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftmap_raft::Term;

    /// Scenario 26.
    #[test]
    fn entries_to_send_may_be_removed_while_they_are_read() {
        let removals = [
            LogError::NotInLog { index: LogIndex(7), last: LogIndex(6) },
            LogError::Compacted { index: LogIndex(7), first: LogIndex(8) },
        ];
        for removal in removals {
            let send = FetchPurpose::Send { to: NodeId(2), term: Term(1) };
            let fetched = Event::fetched(send, Err(removal.clone()));
            assert!(matches!(fetched, Ok(Event::Fetched { entries, .. }) if entries.is_empty()));
            assert!(Event::fetched(FetchPurpose::Apply, Err(removal)).is_err());
        }
        let broken = LogError::Invariant("injected by the test".to_owned());
        assert!(Event::fetched(FetchPurpose::Send { to: NodeId(2), term: Term(1) }, Err(broken)).is_err());
    }
}
