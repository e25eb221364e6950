//! Histories of transactions, and their files.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{self, BufRead, Write};
use std::num::NonZeroUsize;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::json::ReadError;

/// An element of a list. A history appends each one at most once.
pub type Mark = u64;

/// A call of a client, with all its attempts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Transaction {
    /// The client, for a reader of the history.
    pub client: u64,
    /// How the client sent it, for a reader of the history.
    #[serde(default)]
    pub via: String,
    /// The time of the call.
    pub call: u64,
    /// The time of the response or error. A transaction precedes those whose `call` is greater.
    pub end: u64,
    /// The outcome.
    pub outcome: Outcome,
    /// Each step sees the effects of those before it. Their results count only with [`Outcome::Done`].
    pub steps: Vec<Step>,
}

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// It was acknowledged.
    Done,
    /// It may have been applied at any time after its call, even after its `end`, or never.
    Unknown,
    /// It was not applied, and never will be.
    NotApplied,
}

/// A step of a transaction, with its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Step {
    /// Reads a list.
    Read {
        /// The key.
        key: String,
        /// The result: the whole list.
        #[serde(skip_serializing_if = "Option::is_none")]
        marks: Option<Vec<Mark>>,
    },
    /// Appends to a list.
    Append {
        /// The key.
        key: String,
        /// The new element.
        mark: Mark,
        /// The result: the new length of the list.
        #[serde(skip_serializing_if = "Option::is_none")]
        length: Option<usize>,
    },
    /// Reads the lists of a range that are not empty.
    Scan {
        /// The keys.
        range: Range<String>,
        /// The maximum number of lists.
        #[serde(skip_serializing_if = "Option::is_none")]
        limit: Option<NonZeroUsize>,
        /// Whether it begins with the last key.
        #[serde(default)]
        reverse: bool,
        /// The result: the lists by their keys.
        #[serde(skip_serializing_if = "Option::is_none")]
        lists: Option<Vec<List>>,
    },
    /// Counts the lists of a range that are not empty. They must get their first marks in the order of their keys.
    Count {
        /// The keys.
        range: Range<String>,
        /// The result.
        #[serde(skip_serializing_if = "Option::is_none")]
        count: Option<usize>,
    },
    /// Adds to a counter, without a result.
    Add {
        /// The key of the counter.
        key: String,
        /// A power of two that no other step adds to this counter.
        amount: u64,
    },
    /// Reads a counter.
    Sum {
        /// The key of the counter.
        key: String,
        /// The result.
        #[serde(skip_serializing_if = "Option::is_none")]
        sum: Option<u64>,
    },
}

/// A list that a scan returns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct List {
    /// Its key.
    pub key: String,
    /// Its elements.
    pub marks: Vec<Mark>,
}

impl Step {
    fn lacks_result(&self) -> bool {
        matches!(
            self,
            Self::Read { marks: None, .. }
                | Self::Append { length: None, .. }
                | Self::Scan { lists: None, .. }
                | Self::Count { count: None, .. }
                | Self::Sum { sum: None, .. }
        )
    }

    /// The lists that its result shows. A scan also shows that those of `keys` are empty that it has passed over.
    fn reads<'a>(&'a self, keys: &BTreeSet<&'a str>) -> Vec<(&'a str, &'a [Mark])> {
        match self {
            Self::Read { key, marks: Some(marks) } => vec![(key, marks)],
            Self::Scan { range, limit, reverse, lists: Some(lists) } => {
                let last = lists.last().filter(|_| NonZeroUsize::new(lists.len()) == *limit);
                let is_reached = |key: &&str| {
                    last.is_none_or(|last| {
                        if *reverse { *key > last.key.as_str() } else { *key < last.key.as_str() }
                    })
                };
                let mut reads: BTreeMap<&str, &[Mark]> =
                    keys_in(keys, range).filter(is_reached).map(|key| (key, &[][..])).collect();
                reads.extend(lists.iter().map(|list| (list.key.as_str(), &list.marks[..])));
                reads.into_iter().collect()
            }
            _ => Vec::new(),
        }
    }
}

/// The keys of all lists that these transactions append to.
pub(super) fn appended_keys<'a>(
    transactions: impl IntoIterator<Item = &'a Transaction>,
) -> BTreeSet<&'a str> {
    transactions.into_iter().flat_map(Transaction::appends).map(|(key, _)| key).collect()
}

pub(super) fn keys_in<'a>(
    keys: &BTreeSet<&'a str>,
    range: &'a Range<String>,
) -> impl Iterator<Item = &'a str> {
    keys.range(range.start.as_str()..).copied().take_while(|key| *key < range.end.as_str())
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

impl Transaction {
    /// The keys and marks of its appends.
    pub fn appends(&self) -> impl Iterator<Item = (&str, Mark)> {
        self.steps.iter().filter_map(|step| match step {
            Step::Append { key, mark, .. } => Some((key.as_str(), *mark)),
            _ => None,
        })
    }

    /// The keys and amounts of its additions.
    pub fn additions(&self) -> impl Iterator<Item = (&str, u64)> {
        self.steps.iter().filter_map(|step| match step {
            Step::Add { key, amount } => Some((key.as_str(), *amount)),
            _ => None,
        })
    }

    /// Its steps, if it was acknowledged.
    pub(super) fn done_steps(&self) -> &[Step] {
        if self.outcome == Outcome::Done { &self.steps } else { &[] }
    }

    /// The lists that it has read, if it was acknowledged. `keys` are all that the history appends to.
    pub(super) fn reads<'a>(
        &'a self,
        keys: &BTreeSet<&'a str>,
    ) -> impl Iterator<Item = (&'a str, &'a [Mark])> {
        self.done_steps().iter().flat_map(move |step| step.reads(keys))
    }

    /// The counters that it has read, if it was acknowledged.
    pub(super) fn sums(&self) -> impl Iterator<Item = (&str, u64)> {
        self.done_steps().iter().filter_map(|step| match step {
            Step::Sum { key, sum } => Some((key.as_str(), (*sum)?)),
            _ => None,
        })
    }
}

/// Returns an error if the program that recorded the history has broken a rule of the format.
pub(super) fn validate(history: &[Transaction]) -> Result<(), String> {
    if history.is_empty() {
        return Err("it has no transactions".to_owned());
    }
    let keys = appended_keys(history);
    let mut last_reads: BTreeMap<&str, u64> = BTreeMap::new();
    for transaction in history {
        for key in transaction.reads(&keys).map(|(key, _)| key).chain(transaction.sums().map(|(key, _)| key))
        {
            let call = last_reads.entry(key).or_default();
            *call = transaction.call.max(*call);
        }
    }
    let (mut marks, mut additions) = (BTreeSet::new(), BTreeSet::new());
    for (line, transaction) in (1..).zip(history) {
        if transaction.end < transaction.call {
            return Err(format!("line {line} ends before its call"));
        }
        if transaction.done_steps().iter().any(Step::lacks_result) {
            return Err(format!("line {line} is done, but a step has no result"));
        }
        let is_unread = |key| {
            transaction.outcome == Outcome::Done
                && last_reads.get(key).is_none_or(|call| *call <= transaction.end)
        };
        for (key, mark) in transaction.appends() {
            if !marks.insert(mark) {
                return Err(format!("line {line} uses the mark {mark} again"));
            }
            if is_unread(key) {
                return Err(format!("nothing reads {key:?} after the append in line {line}"));
            }
        }
        for (key, amount) in transaction.additions() {
            if !amount.is_power_of_two() || !additions.insert((key, amount)) {
                return Err(format!("line {line} adds {amount} to {key:?}, which is no new power of two"));
            }
            if is_unread(key) {
                return Err(format!("nothing reads {key:?} after the addition in line {line}"));
            }
        }
    }
    Ok(())
}

/// Reads a history with one transaction per line.
///
/// # Errors
/// Returns an error for the first line that is not a transaction, and if the reader fails.
pub fn read_history(reader: impl BufRead) -> Result<Vec<Transaction>, ReadError> {
    let parse = |(line, text): (usize, io::Result<String>)| {
        serde_json::from_str(&text?).map_err(|source| ReadError::Line { line, source })
    };
    (1..).zip(reader.lines()).map(parse).collect()
}

/// Writes a history with one transaction per line.
///
/// # Errors
/// Returns an error if the writer fails.
pub fn write_history(mut writer: impl Write, history: &[Transaction]) -> io::Result<()> {
    for transaction in history {
        serde_json::to_writer(&mut writer, transaction)?;
        writer.write_all(b"\n")?;
    }
    writer.flush()
}
