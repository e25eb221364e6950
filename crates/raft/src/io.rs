//! Inputs and actions: everything that enters and leaves the core.
//!
//! The core keeps recent entries in memory. It requests older ones with [`Action::Fetch`] and resumes at [`Input::Fetched`].
//! If it read the disk itself, a slow disk would delay heartbeats. If it sent index ranges for the caller to fill in, it could
//! not limit the bytes in flight, and an entry could change between the decision and the read (scenarios 25 and 26).

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::entry::{Entry, LogPosition};
use crate::ids::{Ctx, LogIndex, NodeId, StateId, Term, WriteId};
use crate::membership::Membership;
use crate::message::Message;
use crate::write::Write;

/// An input to the core.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// One tick of the clock. All timeouts are counted in ticks.
    Tick,
    Receive {
        /// The sender, as authenticated by its connection.
        from: NodeId,
        message: Message,
    },
    /// Proposes a command. Ends with an [`Action::Apply`] that contains it, or with [`Action::Failed`].
    Propose { ctx: Ctx, command: Bytes },
    /// Requests a linearizable read. Ends with [`Action::ReadReady`] or [`Action::Failed`].
    Read { ctx: Ctx },
    /// All writes up to this one are durable.
    Persisted(WriteId),
    /// The state machine has applied all entries up to this one.
    Applied(LogIndex),
    /// The result of [`Action::Fetch`].
    Fetched {
        purpose: FetchPurpose,
        /// Consecutive entries from the requested index on, at least one. Empty if the log no longer has them, which
        /// can only happen with [`FetchPurpose::Send`].
        entries: Vec<Entry>,
    },
    /// Allows the log to remove its first entries because the state machine holds them durably.
    Compact {
        /// The last entry to remove. Later ones are kept for followers that lag slightly.
        to: LogIndex,
        /// The last entry that the state machine holds durably: applied, and not before `to`.
        durable: LogIndex,
    },
    /// The snapshot that an [`Action::FetchSnapshot`] requested is complete and durable.
    SnapshotReady(Snapshot),
    /// An [`Action::FetchSnapshot`] failed.
    SnapshotFailed,
    /// Marks the state machine as wrong: its rows are corrupted, or an entry had another result than on other nodes.
    /// The log records this, and a snapshot from another node replaces the state machine, as if it were lost. The log
    /// itself is intact, so this node still votes and acknowledges entries.
    InvalidateState,
    /// A new node, which starts as damaged, joins a group. It has not acknowledged anything before, so it stops
    /// counting as damaged.
    Join {
        /// How many other nodes should start an election before this one.
        rank: u32,
    },
    /// Starts an election without waiting for the timeout.
    Campaign,
    /// Transfers leadership to another voter (dissertation, section 3.10). Ends when this node becomes a follower, or
    /// with [`Event::TransferFailed`]. Proposals fail until then.
    TransferLeadership { to: NodeId },
    /// Changes the members (section 6). Ends with the [`Action::Apply`] that contains the last entry of the change,
    /// or with [`Action::Failed`].
    ChangeMembers {
        ctx: Ctx,
        /// New voters must be learners that have caught up.
        voters: BTreeSet<NodeId>,
        /// Members that receive the log but do not vote.
        learners: BTreeSet<NodeId>,
    },
    /// The connection to this node closed, so its process may have exited. If it was the leader, an election starts
    /// early.
    PeerLost(NodeId),
    /// A part of a long message of this node has arrived. Its heartbeats, or its replies to them, wait behind the rest.
    Arriving(NodeId),
    /// Whether clients watch this node's state machine. If so, a follower subscribes to the leader's commit index, and
    /// applies entries without delay.
    Watched(bool),
}

/// The state machine of another node, stored on this one under its own ID.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Snapshot {
    /// The last entry applied to it.
    pub position: LogPosition,
    /// The membership at `position`.
    pub membership: Membership,
    /// Its ID on this node.
    pub state: StateId,
}

/// What the caller must do. Actions must be carried out in order; writes form one ordered stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Write this to the log and sync, then report [`Input::Persisted`].
    Write(Write),
    /// Send a message, which may get lost.
    Send { to: NodeId, message: Message },
    /// Apply these entries, which are committed and durable on this node, then report [`Input::Applied`]. There is at
    /// most one such action at a time.
    Apply {
        /// The entries that follow the last applied one.
        entries: Vec<Entry>,
        /// The proposals of this node among them, in order. Each ends with this action.
        proposals: Vec<(LogIndex, Ctx)>,
    },
    /// Read entries from the log on disk and report them with [`Input::Fetched`]. They are durable when this action
    /// is issued. Entries to be sent may be gone when they are read, truncated because this node lost leadership or
    /// removed by compaction; then report none. Entries to be applied are always present.
    Fetch {
        purpose: FetchPurpose,
        from: LogIndex,
        /// The last index, inclusive.
        to: LogIndex,
        /// Stop when the entries exceed this size, but read at least one.
        max_bytes: usize,
    },
    /// Copy the current state machine of another node, and keep the copy beside this node's own until
    /// [`Action::Install`] or [`Action::Discard`] names it. Report [`Input::SnapshotReady`] or
    /// [`Input::SnapshotFailed`]. There is at most one such action at a time; it may take long.
    FetchSnapshot {
        from: NodeId,
        /// The minimum applied index of the snapshot.
        at_least: LogIndex,
    },
    /// Replace the state machine by this snapshot, whose ID the log has recorded, and remove the old one. Then report
    /// [`Input::Applied`].
    Install {
        state: StateId,
        /// The last entry applied to it.
        position: LogPosition,
    },
    /// Remove this snapshot, which is not needed.
    Discard { state: StateId },
    /// A read can be served from the local state once `index` is applied.
    ReadReady { ctx: Ctx, index: LogIndex },
    /// A proposal or read failed.
    Failed {
        ctx: Ctx,
        reason: FailReason,
        /// Whether the proposal may still take effect. Reads always fail with [`Outcome::NotApplied`].
        outcome: Outcome,
    },
    /// Information for operators and tests.
    Event(Event),
}

/// Why entries are read from disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FetchPurpose {
    /// To apply them.
    Apply,
    /// To send them to a lagging follower.
    Send {
        to: NodeId,
        /// The term in which this node requested them as leader. In any other term they are ignored.
        term: Term,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailReason {
    /// This node is not the leader.
    NotLeader {
        /// The current leader, if known.
        leader: Option<NodeId>,
    },
    /// This node was the leader when the request arrived and has lost leadership since.
    LeadershipLost,
    /// This node is the leader and is transferring leadership.
    TransferringLeadership { to: NodeId },
    /// The membership change was refused.
    Members(ChangeRefusal),
    /// Too many uncommitted bytes or unconfirmed reads.
    Overloaded,
    /// The command exceeds the maximum size.
    TooLarge { limit_bytes: usize },
}

/// Why a membership change was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeRefusal {
    /// There is no voter, or a node is both voter and learner.
    #[error("a cluster needs a voter, and no server can be a voter and a learner at once")]
    InvalidMembership,
    /// These are the current members.
    #[error("the cluster has these members already")]
    NothingToChange,
    /// Another change is uncommitted, this leader has not committed an entry in its term yet, or it is transferring
    /// leadership.
    #[error("another membership change is in progress: retry in a moment")]
    Busy,
    /// The new voter is not a learner that has caught up.
    #[error("server {id} is not a caught-up learner, so it cannot vote yet")]
    NotCaughtUp { id: NodeId },
    /// Too few of the new voters are connected and undamaged, so nothing could be committed.
    #[error(
        "only {available} of the {voters} new voters are connected and undamaged: the cluster would lose its majority"
    )]
    NoQuorum {
        /// The number of connected, undamaged new voters.
        available: usize,
        /// The number of new voters.
        voters: usize,
    },
}

/// Whether a failed request may still take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It was not applied and never will be.
    NotApplied,
    /// It may have been applied, or may be later.
    Unknown,
}

/// Information for operators and tests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// This node became a follower.
    Following {
        term: Term,
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// This node requests pre-votes.
    PreCampaigning {
        /// Its current term. An election would take place in the next one.
        term: Term,
    },
    /// This node started an election.
    Campaigning { term: Term },
    /// This node was elected.
    Leading {
        term: Term,
        /// The nodes that voted for it, including itself.
        votes: Vec<NodeId>,
    },
    /// This leader stepped down on its own.
    SteppedDown { term: Term, reason: StepDownReason },
    /// This leader started to transfer leadership.
    TransferringLeadership { to: NodeId },
    /// A leadership transfer failed, so the leader stays.
    TransferFailed {
        /// The target of the transfer.
        to: NodeId,
        reason: TransferFailure,
    },
    /// The log was compacted.
    Compacted {
        /// The last entry that was removed.
        to: LogIndex,
    },
    /// This node requests a snapshot, because the leader has compacted entries that it needs or because its state
    /// machine is lost.
    SnapshotWanted { from: NodeId },
    /// This node marked its state machine as wrong and waits for a snapshot.
    StateInvalidated {
        /// The last entry applied to the wrong state machine.
        applied: LogIndex,
    },
    /// A snapshot replaces the state machine and the log up to its position.
    Installing {
        /// The last entry applied to the snapshot.
        position: LogPosition,
    },
    /// Uncommitted entries at the end of the log were removed, because the leader has others.
    Truncated {
        /// The last index that was kept.
        to: LogIndex,
    },
    /// At a leader: a follower lost entries that it had acknowledged, without noticing. Either its disk reported a
    /// sync that did not happen, or an old copy of its data was restored. The leader sends the entries again. Until
    /// then, they may be on one disk fewer than a majority.
    AcknowledgedLost {
        by: NodeId,
        /// The last index that it had acknowledged.
        acknowledged: LogIndex,
    },
    /// The log of a leader lacks an entry that this node has committed, or a term has two leaders. That happens only if
    /// a disk has lost what it acknowledged, without noticing. This node has [withdrawn](crate::Raft::withdraw).
    Contradicted {
        /// The leader, or the source of a snapshot.
        by: NodeId,
    },
    /// This damaged node has recovered what it lost. It votes and counts for quorums again.
    Repaired {
        /// The last index up to which its log is known to match the leader's.
        up_to: LogIndex,
    },
}

/// Why a leadership transfer failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferFailure {
    NotLeader,
    /// The target is not another undamaged voter.
    CannotLead,
    /// Another transfer is in progress.
    Busy,
    /// The target did not take over within an election timeout.
    TimedOut,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepDownReason {
    /// It heard from no quorum for an election timeout.
    NoQuorum,
    /// Its disk completed no write for too long while writes were pending.
    DiskStalled,
    /// It is no longer a voter, and that is committed.
    Removed,
}
