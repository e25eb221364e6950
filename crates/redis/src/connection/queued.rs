//! The commands of an open transaction.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::command::{Command, ConnectionCommand};

/// The commands of a transaction that use no keys, each with the number of steps before it.
pub(super) type KeylessCommands = VecDeque<(usize, ConnectionCommand, Vec<Bytes>)>;

/// The commands since `MULTI`.
#[derive(Default)]
pub(super) struct Queued {
    /// Commands on keys and scripts, with their arguments.
    pub(super) steps: Vec<(&'static Command, Vec<Bytes>)>,
    /// The database that the transaction selects, if any.
    pub(super) database: Option<usize>,
    pub(super) others: KeylessCommands,
    pub(super) bytes: usize,
    /// Whether a command was rejected. Then `EXEC` fails.
    pub(super) is_failed: bool,
}

impl Queued {
    /// The number of commands.
    pub(super) fn len(&self) -> usize {
        self.steps.len() + self.others.len()
    }
}
