//! Why a history of transactions is refused.

/// Why a history is refused. Transactions are named by their lines, from 1.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// The history breaks a rule of the format. This is a fault of the program that recorded it.
    #[error("the history is malformed: {0}")]
    Malformed(String),
    /// No order explains the result of this transaction.
    #[error("line {line}: {reason}")]
    Result {
        /// The line of the transaction.
        line: usize,
        /// What is wrong with it.
        reason: String,
    },
    /// Each of some transactions must precede the next, and the last the first. There is a sentence for each.
    #[error("no order fits these transactions:\n  {}", .0.join("\n  "))]
    Cycle(Vec<String>),
}

impl Violation {
    pub(super) fn at(index: usize, reason: String) -> Self {
        Self::Result { line: index + 1, reason }
    }
}
