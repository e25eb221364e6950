//! Finds the keys among the arguments of a command.

use bytes::Bytes;

use crate::request::integer;

/// Which arguments are keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keys {
    None,
    /// The first n arguments.
    First(usize),
    All,
    /// Every other one; each is followed by its value.
    WithValues,
    /// The first n arguments. They are followed by a count, and by that many more keys.
    Counted(usize),
}

impl Keys {
    /// The keys among the arguments of a command.
    pub(crate) fn of(self, words: &[Bytes]) -> impl Iterator<Item = &Bytes> {
        let (count, step) = match self {
            Self::None => (0, 1),
            Self::First(count) | Self::Counted(count) => (count, 1),
            Self::All => (usize::MAX, 1),
            Self::WithValues => (usize::MAX, 2),
        };
        // If the number is invalid, the command fails before it uses a key.
        let counted = match (self, words.get(count..)) {
            (Self::Counted(_), Some([number, rest @ ..])) => {
                integer(number).and_then(|number| rest.get(..usize::try_from(number).ok()?))
            }
            _ => None,
        };
        words.iter().step_by(step).take(count).chain(counted.into_iter().flatten())
    }

    /// The positions for `COMMAND`: those of the first and the last key, and the step between keys.
    pub(crate) fn positions(self) -> [i64; 3] {
        match self {
            Self::None | Self::Counted(0) => [0, 0, 0],
            Self::First(count) | Self::Counted(count) => [1, i64::try_from(count).unwrap_or(1), 1],
            Self::All => [1, -1, 1],
            Self::WithValues => [1, -1, 2],
        }
    }
}
