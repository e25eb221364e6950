//! Draws random transactions.
//!
//! Consecutive transactions form a *group*, which shares a few keys of its own. So they often conflict, lists stay short,
//! absent keys recur, and Porcupine can check each group alone.

use std::fmt;

use fastrand::Rng;
use raftmap_lincheck::transactions::{Mark, Step};

/// The maps of the Redis databases 0 and 1. Both have the same keys.
pub(super) const MAPS: [&str; 2] = ["", "redis-1"];
pub(super) const KEYS_PER_MAP: usize = 3;
pub(super) const GROUP_SIZE: u64 = 100;
pub(super) const STEPS_MAX: u64 = 4;

/// A way to run a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Via {
    /// All steps are between `MULTI` and `EXEC`.
    Multi,
    /// The first reads come between `WATCH` and `MULTI`.
    Watch,
    Script,
    /// [`raftmap_client::Map::transact`].
    OneMap,
    /// [`raftmap_client::Client::transaction`], on both maps at once.
    TwoMaps,
    /// The same, with scans, counts and additions.
    Ranges,
}

impl Via {
    pub(super) const ALL: [Self; 6] =
        [Self::Multi, Self::Watch, Self::Script, Self::OneMap, Self::TwoMaps, Self::Ranges];
}

impl fmt::Display for Via {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Multi => "MULTI",
            Self::Watch => "WATCH",
            Self::Script => "Lua",
            Self::OneMap => "Map::transact",
            Self::TwoMaps => "Client::transaction",
            Self::Ranges => "Client::transaction with ranges",
        })
    }
}

/// A step that has not run yet.
#[derive(Clone, Debug)]
pub(super) struct Planned {
    /// The Redis database, which is also the index in [`MAPS`].
    pub(super) database: usize,
    pub(super) key: String,
    /// The mark to append. Without one, the step reads.
    pub(super) mark: Option<Mark>,
}

/// The result of a step.
pub(super) enum Reply {
    Marks(Vec<Mark>),
    Length(usize),
}

impl Planned {
    /// Runs the step on a list in memory.
    pub(super) fn run(&self, list: &mut Vec<Mark>) -> Reply {
        let Some(mark) = self.mark else { return Reply::Marks(list.clone()) };
        list.push(mark);
        Reply::Length(list.len())
    }

    /// The step as a history has it.
    pub(super) fn recorded(&self, reply: Option<Reply>) -> Step {
        let key = recorded_key(self.database, &self.key);
        match (self.mark, reply) {
            (None, Some(Reply::Marks(marks))) => Step::Read { key, marks: Some(marks) },
            (None, _) => Step::Read { key, marks: None },
            (Some(mark), Some(Reply::Length(length))) => Step::Append { key, mark, length: Some(length) },
            (Some(mark), _) => Step::Append { key, mark, length: None },
        }
    }
}

/// Draws the steps of the transaction with this number. About a third of the transactions only read.
pub(super) fn draw(prefix: &str, number: u64, via: Via, rng: &mut Rng) -> Vec<Planned> {
    let database = rng.usize(..MAPS.len());
    let may_append = rng.u8(..6) != 0;
    let count = rng.u64(2..=STEPS_MAX);
    let step = |place| {
        let must_read = via == Via::Watch && place == 0;
        Planned {
            database: if via == Via::TwoMaps { rng.usize(..MAPS.len()) } else { database },
            key: key(prefix, number / GROUP_SIZE, rng.usize(..KEYS_PER_MAP)),
            mark: (may_append && !must_read && rng.bool()).then_some(number * STEPS_MAX + place),
        }
    };
    (0..count).map(step).collect()
}

/// Reads of all keys of a group.
pub(super) fn all_reads(prefix: &str, group: u64) -> Vec<Planned> {
    let reads = |database| {
        (0..KEYS_PER_MAP).map(move |nth| Planned { database, key: key(prefix, group, nth), mark: None })
    };
    (0..MAPS.len()).flat_map(reads).collect()
}

pub(super) fn recorded_key(database: usize, key: &str) -> String {
    format!("{database}/{key}")
}

pub(super) fn key(prefix: &str, group: u64, nth: usize) -> String {
    format!("{prefix}marks-{group}-{nth}")
}
