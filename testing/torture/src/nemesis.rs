//! Chooses the random faults of a round.

use std::fmt;
use std::time::Duration;

use fastrand::Rng;
use raftmap_raft::NodeId;

/// The latest start of a fault, and its maximum duration.
const START_MAX_MS: u64 = 1_500;
const DURATION_MAX_MS: u64 = 2_500;
/// How long a server takes to notice that it is stuck.
const STUCK_AFTER: Duration = Duration::from_secs(6);

/// A kind of fault, as selected by `--faults`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Class {
    /// Kill servers with SIGKILL.
    Kill,
    /// Pause servers with SIGSTOP.
    Pause,
    /// Isolate a server from the others; connections stay open.
    Partition,
    /// Drop the messages from one server to another.
    OneWay,
    /// Delay all messages from and to a server.
    SlowLinks,
    /// Break connections, with the data in transit.
    Disconnect,
    /// Delay syncs.
    SlowDisk,
    /// Let reads hang or take long, while syncs work.
    BadReads,
    /// Delay the thread that applies entries.
    SlowApplying,
    /// Leave a server less free space than it requires.
    SmallDisk,
    /// Let writes or syncs fail, or cut a write short.
    DiskError,
    /// Fill a disk.
    FullDisk,
    /// Shift the wall clock of a server.
    Clock,
    /// Cut the power: what was not synced is lost.
    Power,
    /// Add, remove and replace servers, in addition to other faults.
    Members,
    /// Start copies of servers beside the originals, before the other faults.
    Twins,
    /// Lose packets; this and all further kinds require --hosts.
    Loss,
    /// Delay packets.
    Delay,
    /// Limit the bandwidth of links.
    Bandwidth,
    /// Drop large packets silently, as a link with a wrong MTU does.
    BlackHole,
    /// Let only one end of a link open connections.
    Firewall,
    /// Let the name servers respond late, or not at all.
    NameServers,
    /// Write values of the maximum size.
    LargeValues,
    /// Write small keys as fast as possible.
    BulkLoad,
    /// Let all followers apply entries more slowly than the leader.
    SlowFollowers,
    /// Start an old snapshot of a server's disk at a new address.
    DiskCopy,
    /// Roll the disk of a server back to a snapshot.
    Rollback,
}

impl Class {
    /// The kinds of a run on hosts, those that only it has first; or else the kinds of any other run.
    pub fn all(on_hosts: bool) -> Vec<Self> {
        let all = <Self as clap::ValueEnum>::value_variants().iter().copied();
        let mut classes: Vec<Self> = all
            .filter(|class| if on_hosts { class.works_on_hosts() } else { !class.needs_hosts() })
            .collect();
        classes.sort_by_key(|class| !class.needs_hosts());
        classes
    }

    pub(crate) fn needs_hosts(self) -> bool {
        self >= Self::Loss
    }

    pub(crate) fn works_on_hosts(self) -> bool {
        use Class::{Disconnect, DiskError, FullDisk, Members, SlowLinks, SmallDisk, Twins};
        !matches!(self, SlowLinks | Disconnect | SmallDisk | DiskError | FullDisk | Members | Twins)
    }

    /// Whether the server stays up but falls behind, until it notices that it is stuck.
    pub(crate) fn is_lasting(self) -> bool {
        matches!(self, Self::BadReads | Self::SlowApplying | Self::SmallDisk)
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = clap::ValueEnum::to_possible_value(self).map(|value| value.get_name().to_owned());
        f.pad(&name.unwrap_or_default())
    }
}

/// The servers that a fault affects.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Target {
    Leader,
    /// This many servers.
    Some(usize),
    All,
}

#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub(crate) class: Class,
    pub(crate) target: Target,
    /// The start, relative to that of the round.
    pub(crate) at: Duration,
    pub(crate) duration: Duration,
    /// A random number that determines the details, such as the kind of a disk error.
    pub(crate) random: u64,
}

/// Selects an element by a random number.
pub(crate) fn pick<T: Copy>(number: u64, choices: &[T]) -> T {
    let index = number % choices.len() as u64;
    choices[usize::try_from(index).expect("less than the length of a slice")]
}

impl Fault {
    pub(crate) fn draw(class: Class, rng: &mut Rng) -> Self {
        let may_affect_several =
            matches!(class, Class::Kill | Class::Power | Class::Pause | Class::Disconnect);
        let target = match rng.u32(..6) {
            0 | 1 => Target::Leader,
            2..=4 if class == Class::Twins => Target::All,
            2 if may_affect_several => Target::All,
            3 if may_affect_several => Target::Some(2),
            _ => Target::Some(1),
        };
        let noticed_after = if class.is_lasting() { STUCK_AFTER } else { Duration::ZERO };
        Self {
            class,
            target,
            at: Duration::from_millis(rng.u64(100..START_MAX_MS)),
            duration: Duration::from_millis(rng.u64(20..DURATION_MAX_MS)) + noticed_after,
            random: rng.u64(..),
        }
    }

    /// A line for the report.
    pub(crate) fn describe(&self, ids: &[NodeId]) -> String {
        let Self { class, target, at, duration, .. } = self;
        let leader = if matches!(target, Target::Leader) { " (leader)" } else { "" };
        let ids = ids.iter().map(NodeId::to_string).collect::<Vec<_>>().join("+");
        format!("{class} {ids}{leader} at {:.1} s for {:.1} s", at.as_secs_f64(), duration.as_secs_f64())
    }
}
