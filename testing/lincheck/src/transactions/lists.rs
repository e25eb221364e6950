//! What the reads of a history show: the order of each key's appends, and which transactions were applied.

use std::collections::{BTreeMap, BTreeSet};

use super::history::{Mark, Outcome, Transaction, appended_keys};
use super::violation::Violation;

/// Transactions are indexes of the history here.
pub(super) struct Lists<'a> {
    /// All keys that a transaction appends to, whatever its outcome.
    pub(super) keys: BTreeSet<&'a str>,
    /// For each key that was read, the transaction that appended each mark of its longest read.
    pub(super) writers: BTreeMap<&'a str, Vec<usize>>,
    /// The transactions that were acknowledged, or whose marks or additions were read.
    pub(super) applied: BTreeSet<usize>,
    /// The marks that were read.
    pub(super) seen: BTreeSet<Mark>,
}

impl<'a> Lists<'a> {
    pub(super) fn new(history: &'a [Transaction]) -> Result<Self, Violation> {
        let mut appends = BTreeMap::new();
        for (index, transaction) in history.iter().enumerate() {
            appends.extend(transaction.appends().map(|append| (append, index)));
        }
        let mut lists = Self {
            keys: appended_keys(history),
            writers: BTreeMap::new(),
            applied: BTreeSet::new(),
            seen: BTreeSet::new(),
        };
        for (key, (reader, marks)) in longest_reads(history, &lists.keys)? {
            let writers = lists.writers.entry(key).or_default();
            for &mark in marks {
                let wrong = |what: &str| Violation::at(reader, format!("it read {mark} in {key:?}{what}"));
                let writer =
                    *appends.get(&(key, mark)).ok_or_else(|| wrong(", which nothing appended there"))?;
                if history[writer].outcome == Outcome::NotApplied {
                    return Err(wrong(&format!(", but line {} was not applied", writer + 1)));
                }
                if !lists.seen.insert(mark) {
                    return Err(wrong(" twice"));
                }
                writers.push(writer);
                lists.applied.insert(writer);
            }
        }
        for (index, transaction) in history.iter().enumerate().filter(|(_, it)| it.outcome == Outcome::Done) {
            if let Some((key, mark)) = transaction.appends().find(|(_, mark)| !lists.seen.contains(mark)) {
                return Err(Violation::at(index, format!("its append of {mark} to {key:?} is lost")));
            }
            lists.applied.insert(index);
        }
        lists.applied.extend(unknown_with_read_additions(history));
        Ok(lists)
    }
}

/// The amounts of a counter are different powers of two, so a sum shows which of them it has.
fn unknown_with_read_additions(history: &[Transaction]) -> impl Iterator<Item = usize> {
    let mut seen: BTreeMap<&str, u64> = BTreeMap::new();
    for (key, sum) in history.iter().flat_map(Transaction::sums) {
        *seen.entry(key).or_default() |= sum;
    }
    (0..history.len()).filter(move |index| {
        let is_seen = |(key, amount): (&str, u64)| seen.get(key).is_some_and(|bits| bits & amount != 0);
        history[*index].outcome == Outcome::Unknown && history[*index].additions().any(is_seen)
    })
}

/// The longest read of each key, and its transaction. Fails unless all other reads are prefixes of it.
fn longest_reads<'a>(
    history: &'a [Transaction],
    keys: &BTreeSet<&'a str>,
) -> Result<BTreeMap<&'a str, (usize, &'a [Mark])>, Violation> {
    let mut longest = BTreeMap::new();
    for (index, transaction) in history.iter().enumerate() {
        for (key, marks) in transaction.reads(keys) {
            let (other, known) = *longest.entry(key).or_insert((index, marks));
            if let Some((here, there)) = marks.iter().zip(known).find(|(here, there)| here != there) {
                let reason = format!("it read {here} in {key:?} where line {} read {there}", other + 1);
                return Err(Violation::at(index, reason));
            }
            if marks.len() > known.len() {
                longest.insert(key, (index, marks));
            }
        }
    }
    Ok(longest)
}
