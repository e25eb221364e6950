//! What a search of consensus starts from, and its bounds.

use std::collections::BTreeSet;
use std::fmt;

use raftmap_raft::{Membership, NodeId};

/// The events whose number is bounded. Lost messages and syncs are not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Limit {
    Elections,
    Heartbeats,
    Proposals,
    Reads,
    Changes,
    Restarts,
    Damages,
    /// Messages that can arrive at any later time.
    Delays,
    /// Arrivals of a delayed message after which it can arrive again.
    Repeats,
}

pub(super) const LIMITS: usize = Limit::Repeats as usize + 1;

/// What must happen in some state, or the scenario checks less than it should.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    Election,
    JointElection,
    Commit,
    Truncation,
    LeaderRead,
    FollowerRead,
    Repair,
    JointRepair,
    VoteAfterRepair,
    FinishedChange,
}

/// Something that happens to one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Event {
    Campaign,
    Heartbeat,
    Propose,
    /// With the commit index of the cluster.
    Read {
        committed: u8,
    },
    /// To this element of [`Scenario::changes`].
    Change(u8),
    /// The oldest write becomes durable.
    Sync,
    Restart,
    RestartInAWrite,
    /// The log keeps only this many entries.
    LoseEntriesAfter(u8),
    /// The log is as it was before its last truncation.
    LoseTruncation,
    /// The whole disk is as it was at [`Setup::CopyDisks`], or else empty.
    LoseDisk,
    /// The message with this number arrives.
    Receive(u16),
}

impl Event {
    pub(super) fn limit(self) -> Option<Limit> {
        match self {
            Self::Campaign => Some(Limit::Elections),
            Self::Heartbeat => Some(Limit::Heartbeats),
            Self::Propose => Some(Limit::Proposals),
            Self::Read { .. } => Some(Limit::Reads),
            Self::Change(_) => Some(Limit::Changes),
            Self::Restart | Self::RestartInAWrite => Some(Limit::Restarts),
            Self::LoseEntriesAfter(_) | Self::LoseTruncation | Self::LoseDisk => Some(Limit::Damages),
            Self::Sync | Self::Receive(_) => None,
        }
    }
}

/// A step towards the state in which the search starts.
#[derive(Clone, Copy, Debug)]
pub(super) enum Setup {
    /// An event at a server, and all that follows from it. Only these other servers receive messages.
    Run(u64, Event, &'static [u64]),
    /// A server campaigns, and these others vote. They receive nothing else.
    Elect(u64, &'static [u64]),
    /// A server campaigns. The first of the others votes, and the request to the second is delayed.
    Ask(u64, u64, u64),
    CopyDisks,
}

#[derive(Clone, Debug)]
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    /// The IDs start at 1.
    pub(super) servers: u64,
    /// How many of the servers have formed the cluster.
    pub(super) founders: u64,
    pub(super) setup: &'static [Setup],
    pub(super) limits: [u8; LIMITS],
    /// The voters and learners that a leader can change to.
    pub(super) changes: &'static [(&'static [u64], &'static [u64])],
    /// The servers on which each sync is a step of its own. The others sync at once.
    pub(super) slow_disks: &'static [u64],
    /// The servers that can lose entries.
    pub(super) lose_entries: &'static [u64],
    /// The servers that can lose their whole disk, with term and vote.
    pub(super) lose_disks: &'static [u64],
    /// Whether each append has only one entry, as if entries were large.
    pub(super) sends_single_entries: bool,
    pub(super) goals: &'static [Goal],
}

pub(super) fn ids(ids: &[u64]) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

impl Scenario {
    /// Replaces some limits.
    pub(crate) fn with(mut self, limits: &[(Limit, u8)]) -> Self {
        for (limit, count) in limits {
            self.limits[*limit as usize] = *count;
        }
        self
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        (1..=self.servers).map(NodeId)
    }

    pub(super) fn founders(&self) -> Membership {
        Membership::of_voters((1..=self.founders).map(NodeId))
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "servers={}", self.servers)?;
        let limits = <Limit as clap::ValueEnum>::value_variants().iter().zip(self.limits);
        for (limit, count) in limits.filter(|(_, count)| *count > 0) {
            write!(f, " {}={count}", format!("{limit:?}").to_lowercase())?;
        }
        Ok(())
    }
}
