//! Scheduled events.

use std::cmp::Ordering;

use raftmap_log::FormationRecord;
use raftmap_raft::{Ctx, FetchPurpose, LogIndex, NodeId, StateId};

use crate::clients::{Attempt, Reply};
use crate::network::Packet;
use crate::time::Time;

/// A scheduled event.
#[derive(Debug)]
pub(crate) enum SimEvent {
    /// A server handles the events in its inbox.
    Wake(NodeId),
    /// A server's timer expires. The number identifies the timer.
    Timer(NodeId, u64),
    Arrive(Packet),
    /// A slow link has carried a part of a batch, for the connection with this number.
    PartSent((NodeId, NodeId), u64),
    Connect((NodeId, NodeId)),
    /// The connection with this number is closed, if its links are still cut.
    LinkTimeout((NodeId, NodeId), u64),
    /// The connection with this number is closed, since the other end has lost power.
    ConnectionLost((NodeId, NodeId), u64),
    /// A log write completes.
    Written(NodeId),
    /// The log is idle, unless it was written again after the write with this number.
    LogIdle(NodeId, u64),
    Applied(NodeId),
    /// A server has recorded that the cluster has formed.
    FormationStored(NodeId, Option<FormationRecord>),
    StatePersisted(NodeId),
    /// A server continues to fetch a snapshot.
    Transfer(NodeId),
    Installed(NodeId, StateId),
    Fetched(NodeId, Box<Fetch>),
    /// A server checks its free disk space.
    Space(NodeId),
    /// A server has tried a read of its disk.
    Probed(NodeId),
    /// The files of a state that was given up are deleted.
    StateDropped(NodeId),
    Scrub(NodeId),
    /// A server reads its state machine for a request.
    Read(NodeId, Attempt),
    Start(NodeId),
    /// A server on a copy of its directory asks whether it may take part.
    CheckCopy(NodeId),
    /// The twin with this number takes its next step.
    Twin(usize),
    /// A server is upgraded to the new version.
    Upgrade(NodeId),
    /// A paused server resumes. The number is its `incarnation` (start count) when it was paused.
    Resume(NodeId, u64),
    /// The fault with this number is injected.
    Fault(usize),
    FaultEnd(FaultEnd),
    /// A client's timer expires. The first number identifies the client, the second the timer.
    ClientTimer(u32, u64),
    Request(NodeId, Attempt),
    Reply(u32, Ctx, Reply),
    /// A watcher requests the next changes.
    Watch(usize),
    /// A watcher of the versioned map requests the next changes.
    WatchVersioned(usize),
    /// An operator or a user makes one of etcd's calls.
    EtcdCall,
    /// A large write takes its next step.
    LargeWrite,
    /// A turn begins or ends.
    Turn,
    /// The timer of a worker with ranges expires. The first number identifies the worker, the second the timer.
    RangeTxn(usize, u64),
    /// A plain write goes to the maps of these workers.
    RangeWrite,
    EndFaults,
}

/// A part of the log that a replica has requested.
#[derive(Debug)]
pub(crate) struct Fetch {
    pub(crate) purpose: FetchPurpose,
    pub(crate) from: LogIndex,
    pub(crate) to: LogIndex,
    pub(crate) max_bytes: usize,
}

/// The end of a fault.
#[derive(Debug)]
pub(crate) enum FaultEnd {
    Links(Vec<(NodeId, NodeId)>),
    DiskDelay(NodeId, Time),
    DiskSpace(NodeId),
    Handicap(NodeId, crate::plan::Handicap),
    Clients(NodeId),
}

impl SimEvent {
    /// The server whose process handles the event.
    pub(crate) fn process(&self) -> Option<NodeId> {
        match self {
            Self::Wake(id)
            | Self::Timer(id, _)
            | Self::Written(id)
            | Self::LogIdle(id, _)
            | Self::Applied(id)
            | Self::FormationStored(id, _)
            | Self::StatePersisted(id)
            | Self::Transfer(id)
            | Self::Installed(id, _)
            | Self::Fetched(id, _)
            | Self::Space(id)
            | Self::Probed(id)
            | Self::StateDropped(id)
            | Self::CheckCopy(id)
            | Self::Scrub(id)
            | Self::Read(id, _)
            | Self::Request(id, _) => Some(*id),
            Self::Arrive(packet) => Some(packet.to),
            _ => None,
        }
    }

    /// Whether the event is dropped when the process stops.
    pub(crate) fn dies_with_process(&self) -> bool {
        !matches!(self, Self::Arrive(_) | Self::Request(..))
    }
}

#[derive(Debug)]
pub(crate) struct Scheduled {
    pub(crate) at: Time,
    pub(crate) order: u64,
    /// The `incarnation` (start count) of the server when the event was scheduled. A later restart drops the event.
    pub(crate) incarnation: Option<u64>,
    /// Boxed, since the heap moves its elements often.
    pub(crate) event: Box<SimEvent>,
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Scheduled {}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Scheduled {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.at, self.order).cmp(&(other.at, other.order))
    }
}
