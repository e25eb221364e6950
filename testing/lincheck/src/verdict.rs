//! The result of a check.

use std::fmt;

use crate::history::Malformed;

/// Limits, after which the check returns [`Verdict::Undecided`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// The maximum number of steps of each search: operations replayed, and revisions tried for writes of unknown
    /// outcome. Without such writes, a search takes one step for each operation.
    pub steps_max: u64,
    /// The maximum number of operations checked while a violation is reduced to a few operations. At this limit, the
    /// smallest part found so far is reported.
    pub minimise_steps_max: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { steps_max: 100_000_000, minimise_steps_max: 20_000_000 }
    }
}

/// Whether a history is linearizable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The history is linearizable.
    Linearizable(Coverage),
    /// The history is not linearizable.
    NotLinearizable(Violation),
    /// The check was inconclusive. Tests treat this as a failure.
    Undecided(Undecided),
}

impl Verdict {
    /// Whether it is [`Verdict::Linearizable`].
    pub fn is_linearizable(&self) -> bool {
        matches!(self, Self::Linearizable(_))
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Linearizable(coverage) => write!(f, "linearizable: {coverage}"),
            Self::NotLinearizable(violation) => write!(f, "not linearizable: {violation}"),
            Self::Undecided(undecided) => write!(f, "undecided: {undecided}"),
        }
    }
}

/// The operations that were checked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// The number of operations with a response, and of writes of unknown outcome.
    pub operations: usize,
    /// The number of operations without any information: writes that were not applied, and reads without a response.
    pub left_out: usize,
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} operations", self.operations)?;
        if self.left_out > 0 {
            write!(f, " (and {} that failed)", self.left_out)?;
        }
        Ok(())
    }
}

/// Operations of a history that contradict each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The contradiction, in a sentence.
    pub reason: String,
    /// The operations, by their indexes in the history.
    pub operations: Vec<usize>,
    /// The time line of these operations, as text.
    pub drawing: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}\n", self.reason)?;
        f.write_str(&self.drawing)
    }
}

/// Why a check was inconclusive.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Undecided {
    /// The history is invalid.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The check reached a limit of [`Options`].
    #[error("{0}")]
    Limit(String),
}
