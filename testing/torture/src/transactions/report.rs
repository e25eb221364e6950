//! Counts transactions, and decides whether they are enough for their history to mean something.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::AddAssign;

use raftmap_lincheck::transactions::{Outcome, Transaction};
use serde::Serialize;

use super::plan::Via;

/// The numbers of transactions in histories that are strictly serializable.
#[derive(Clone, Debug, Default, Serialize)]
pub struct TransactionsReport {
    /// Acknowledged transactions that have written, by how they were sent.
    pub committed: BTreeMap<String, u64>,
    /// Acknowledged transactions that have only read.
    pub read_only: u64,
    pub not_applied: u64,
    pub unknown: u64,
    /// Transactions of unknown outcome whose marks were read.
    pub unknown_applied: u64,
    /// Typed transactions that ran at least twice.
    pub second_attempts: u64,
    /// Typed transactions that ran at least three times. After two conflicts, they take a turn.
    pub third_attempts: u64,
    /// Whether Porcupine has checked the histories, too.
    pub has_porcupine: bool,
}

impl TransactionsReport {
    pub(super) fn count(&mut self, transaction: &Transaction) {
        let is_read_only = transaction.appends().next().is_none() && transaction.additions().next().is_none();
        let count = match transaction.outcome {
            Outcome::Done if is_read_only => &mut self.read_only,
            Outcome::Done => self.committed.entry(transaction.via.clone()).or_default(),
            Outcome::Unknown => &mut self.unknown,
            Outcome::NotApplied => &mut self.not_applied,
        };
        *count += 1;
    }

    pub(super) fn count_attempts(&mut self, attempts: u32) {
        self.second_attempts += u64::from(attempts >= 2);
        self.third_attempts += u64::from(attempts >= 3);
    }

    /// What a round must still contain.
    pub(super) fn shortfall(&self) -> Option<String> {
        if let Some(via) = Via::ALL.iter().find(|via| !self.committed.contains_key(&via.to_string())) {
            return Some(format!("{via} has committed nothing"));
        }
        (self.read_only == 0).then(|| "none has only read".to_owned())
    }

    pub(crate) fn acknowledged(&self) -> u64 {
        self.committed.values().sum::<u64>() + self.read_only
    }
}

impl AddAssign for TransactionsReport {
    fn add_assign(&mut self, other: Self) {
        for (via, count) in other.committed {
            *self.committed.entry(via).or_default() += count;
        }
        self.read_only += other.read_only;
        self.not_applied += other.not_applied;
        self.unknown += other.unknown;
        self.unknown_applied += other.unknown_applied;
        self.second_attempts += other.second_attempts;
        self.third_attempts += other.third_attempts;
        self.has_porcupine |= other.has_porcupine;
    }
}

impl fmt::Display for TransactionsReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let porcupine = if self.has_porcupine { "and Porcupine" } else { "alone (see --porcupine)" };
        writeln!(f, "transactions, strictly serializable by raftmap-lincheck {porcupine}:")?;
        for (via, count) in &self.committed {
            writeln!(f, "{count:>12}  committed by {via}")?;
        }
        writeln!(f, "{:>12}  read-only", self.read_only)?;
        writeln!(f, "{:>12}  not applied", self.not_applied)?;
        writeln!(f, "{:>12}  unknown, {} of them applied", self.unknown, self.unknown_applied)?;
        write!(
            f,
            "{:>12}  typed ones ran again, {} of them repeatedly",
            self.second_attempts, self.third_attempts
        )
    }
}

#[cfg(test)]
mod tests {
    use raftmap_lincheck::transactions::Step;

    use super::*;

    fn transaction(via: Via, outcome: Outcome, step: Step) -> Transaction {
        Transaction { client: 0, via: via.to_string(), call: 0, end: 0, outcome, steps: vec![step] }
    }

    #[test]
    fn a_round_needs_an_acknowledged_write_in_each_way() {
        let append = Step::Append { key: "a".to_owned(), mark: 1, length: Some(1) };
        let read = Step::Read { key: "a".to_owned(), marks: Some(Vec::new()) };
        for missing in Via::ALL {
            let mut report = TransactionsReport::default();
            for via in Via::ALL.into_iter().filter(|via| *via != missing) {
                report.count(&transaction(via, Outcome::Done, append.clone()));
            }
            report.count(&transaction(missing, Outcome::Done, read.clone()));
            report.count(&transaction(missing, Outcome::Unknown, append.clone()));
            report.count(&transaction(missing, Outcome::NotApplied, append.clone()));
            assert_eq!(report.shortfall(), Some(format!("{missing} has committed nothing")));
            report.count(&transaction(missing, Outcome::Done, append.clone()));
            assert_eq!(report.shortfall(), None);
        }
    }
}
