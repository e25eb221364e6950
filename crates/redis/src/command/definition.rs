//! What a command is: its properties, and how it runs.

use bytes::Bytes;

use super::connection::ConnectionCommand;
use super::key_positions::Keys;
use crate::draft::Draft;
use crate::refusal::Refusal;
use crate::reply::Reply;

/// The result of a command.
pub(crate) type Outcome = Result<Reply, Refusal>;

/// A command with its properties.
#[derive(Debug)]
pub(crate) struct Command {
    pub(crate) name: &'static str,
    /// The number of words, including the name. If negative, the minimum number.
    pub(crate) arity: i64,
    pub(crate) keys: Keys,
    /// Whether it may change keys.
    pub(crate) writes: bool,
    /// Whether it may need more memory.
    pub(crate) grows: bool,
    /// Whether it may read many elements of a collection.
    pub(crate) reads_ranges: bool,
    pub(crate) run: Run,
}

impl Command {
    pub(crate) fn publishes(&self) -> bool {
        matches!(self.name, "publish" | "spublish")
    }

    /// Whether its "keys" are channels.
    pub(crate) fn names_channels(&self) -> bool {
        self.publishes() || matches!(self.run, Run::Connection(of) if of.changes_subscriptions())
    }

    /// Runs a command on keys with its arguments.
    pub(crate) fn run_on(&self, draft: &mut Draft, words: &[Bytes]) -> Outcome {
        let Run::Draft(run) = self.run else { unreachable!("a connection runs its own commands") };
        self.keys.of(words).try_for_each(|key| draft.check_key(key))?;
        run(draft, words)
    }
}

/// How a command runs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Run {
    /// On a draft, with its arguments.
    Draft(fn(&mut Draft, &[Bytes]) -> Outcome),
    /// On the connection that received it.
    Connection(ConnectionCommand),
}
