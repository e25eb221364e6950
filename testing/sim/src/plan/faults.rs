//! The kinds of faults, and the faults of a plan.
//!
//! The *budget* (`budget.rs`) limits the damage to disks to what a cluster survives.

use raftmap_raft::NodeId;

use crate::time::Time;

/// A kind of fault, as selected by `--faults`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Class {
    /// Kill servers; what they wrote stays in the page cache.
    Kill,
    /// Cut the power: what was not synced is lost, in part or whole.
    Power,
    /// Corrupt disks while a server is down.
    #[value(alias = "rot")]
    Corruption,
    /// Let disks lose or misplace a write without an error.
    #[value(alias = "lies")]
    LostWrites,
    /// Let writes and syncs fail.
    DiskErrors,
    /// Slow disks down, or let them hang for a while.
    SlowDisks,
    /// Fill disks for a while.
    FullDisks,
    /// Lose the data of a state machine.
    EngineLoss,
    /// Cut links between servers, in one or both directions.
    Partitions,
    /// Break connections between servers.
    Disconnects,
    /// Lose, duplicate and reorder Raft messages.
    Chaos,
    /// Pause servers.
    Pauses,
    /// Let clocks drift and jump.
    Clocks,
    /// Cut clients off from a server.
    Clients,
    /// Transfer leadership.
    #[value(alias = "handovers")]
    Transfers,
    /// Add, remove and replace members.
    Members,
    /// Let a state machine apply an entry incorrectly.
    Divergence,
    /// Upgrade servers from an older version.
    Upgrades,
    /// Give servers new disks, and the ID that they had.
    Wipes,
    /// Give servers smaller disks, slow or hanging reads, or slow applying.
    Unequal,
    /// Start copies of servers, beside the originals or in their place.
    Twins,
    /// Limit the bandwidth of the links between servers.
    Bandwidth,
}

pub const CLASSES: [Class; 22] = [
    Class::Kill,
    Class::Power,
    Class::Corruption,
    Class::LostWrites,
    Class::DiskErrors,
    Class::SlowDisks,
    Class::FullDisks,
    Class::EngineLoss,
    Class::Partitions,
    Class::Disconnects,
    Class::Chaos,
    Class::Pauses,
    Class::Clocks,
    Class::Clients,
    Class::Transfers,
    Class::Members,
    Class::Divergence,
    Class::Upgrades,
    Class::Wipes,
    Class::Unequal,
    Class::Twins,
    Class::Bandwidth,
];

/// The server that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Server(NodeId),
    /// The leader when the fault is injected, or the first server if there is none.
    Leader,
}

/// How a server crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Crash {
    /// Whether the power fails. Otherwise the process is killed, and the page cache survives.
    pub power: bool,
    /// Whether the crash interrupts a pending write.
    pub mid_write: bool,
    /// Whether a block of the log or hard state is corrupted, if the budget allows it.
    pub corrupts_block: bool,
    /// Whether the store of the state machine is empty after the restart.
    pub engine_lost: bool,
}

/// What makes a server worse than the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handicap {
    /// Its log still syncs.
    HangingReads,
    SlowReads(Time),
    /// Each batch takes this much longer.
    SlowApplying(Time),
    /// A snapshot fits only in place of its state.
    SmallDisk,
    /// Its disk is so small that the state fills it.
    FullDisk,
}

/// How an operator starts a copy of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TwinStart {
    /// On another machine, with the command line of the original.
    Unchanged,
    /// With a new address for itself.
    OwnAddress,
    /// With new addresses for all members.
    AllAddresses,
    /// In place of the original.
    InPlace,
}

/// A membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembersChange {
    /// Adds a new server as a learner, which becomes a voter once it has caught up.
    Add {
        /// The number of the voter that the server replaces.
        replaces: Option<usize>,
    },
    /// Removes the voter with this number. At least three voters remain.
    Remove(usize),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A server crashes, and restarts later.
    Crash { target: Target, how: Crash, down: Time },
    /// All servers crash at the same moment, and restart at slightly different times.
    CrashAll { how: Crash, down: Time },
    /// The log of a running server is corrupted, if the budget allows it.
    LogCorruption {
        target: Target,
        /// The time until the server scans its log.
        scrubbed_after: Time,
    },
    /// The next write to a log is lost or misplaced without an error, if the budget allows it.
    SilentWriteError {
        target: Target,
        /// The number of blocks by which the write is misplaced. `None`: it is lost.
        blocks: Option<i64>,
    },
    /// A disk operation fails. The server exits, and restarts later.
    DiskError {
        target: Target,
        /// The number of the operation, counted from the next one.
        operation: u64,
        /// Whether a write ends early instead of failing.
        short: bool,
    },
    /// All operations of a disk take longer.
    SlowDisk { target: Target, by: Time, duration: Time },
    /// A disk reports that it is nearly full.
    FullDisk { target: Target, duration: Time },
    /// A server is worse than the others.
    Handicap { target: Target, handicap: Handicap, duration: Time },
    /// All messages over some links are held.
    Partition {
        /// The sender and receiver of each link.
        links: Vec<(NodeId, NodeId)>,
        duration: Time,
    },
    /// The connection between two servers is lost.
    Disconnect { a: NodeId, b: NodeId },
    /// A process is paused.
    Pause { target: Target, duration: Time },
    /// Wall clocks are set to another time.
    ClockJump {
        /// The server, or `None` for all servers.
        target: Option<Target>,
        by_ms: i64,
    },
    /// A server is asked to transfer leadership.
    TransferLeadership {
        target: Target,
        /// The next leader, or `None` to let the server choose.
        to: Option<NodeId>,
    },
    /// A server applies the next put incorrectly, if the budget allows it.
    Misapply { target: Target },
    /// The leader is asked to change the membership.
    Members(MembersChange),
    /// A server that started with an older version is upgraded.
    Upgrade { server: NodeId },
    /// A server loses its disk and starts with an empty one, if another server still knows that the cluster has formed.
    Wipe { target: Target, down: Time },
    /// One server is copied, or all if there is no target. The copies start when they have this age.
    Twins { target: Option<Target>, age: Time, start: TwinStart },
    /// All servers stop, and start on copies within this time.
    CopyAll { down: Time },
    /// All messages between clients and a server are lost.
    ClientsCut { target: Target, duration: Time },
}

/// A fault, and when it is injected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Planned {
    pub at: Time,
    pub fault: Fault,
    /// Whether the fault is skipped.
    pub skipped: bool,
}
