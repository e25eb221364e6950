//! The commands of an open transaction, and the keys that it watches.

use std::collections::VecDeque;

use bytes::Bytes;
use foldhash::HashMap;
use raftmap_redis_data::command::{Command, ConnectionCommand, Outcome};
use raftmap_redis_data::draft::KeyState;
use raftmap_redis_data::refusal::Refusal;
use raftmap_state::Tracked;

use crate::unit::Witness;

/// The commands of a transaction that use no keys, each with the number of steps before it.
pub(super) type KeylessCommands = VecDeque<(usize, Keyless)>;

pub(super) enum Keyless {
    /// It runs after the steps.
    Command(ConnectionCommand, Vec<Bytes>),
    /// It has run before them.
    Done(Outcome),
}

/// The commands since `MULTI`.
#[derive(Default)]
pub(super) struct Queued {
    /// Commands on keys, scripts and listings, with their arguments.
    pub(super) steps: Vec<(&'static Command, Vec<Bytes>)>,
    /// The database that the transaction selects, if any.
    pub(super) database: Option<usize>,
    /// The database of its steps, unless they only publish.
    pub(super) database_of_keys: Option<usize>,
    pub(super) others: KeylessCommands,
    pub(super) bytes: usize,
    /// The error of `EXEC`, if the transaction cannot run.
    pub(super) failure: Option<Refusal>,
}

impl Queued {
    /// Frees the commands, and lets `EXEC` fail.
    pub(super) fn fail(&mut self, failure: Refusal) {
        *self = Self {
            failure: self.failure.take().or(Some(failure)),
            database: self.database,
            ..Self::default()
        };
    }

    /// The number of commands.
    pub(super) fn len(&self) -> usize {
        self.steps.len() + self.others.len()
    }
}

/// The watched keys, with their states when they were first watched.
#[derive(Default)]
pub(super) struct Watched {
    states: HashMap<Bytes, KeyState>,
    tracked: Vec<Tracked>,
    bytes: usize,
}

impl Watched {
    pub(super) fn len(&self) -> usize {
        self.states.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.states.contains_key(key)
    }

    pub(super) fn add(&mut self, states: Vec<(Bytes, KeyState)>, tracked: Tracked) {
        let bytes = |(key, _): &(Bytes, _)| size_of::<(Bytes, KeyState)>() + Tracked::KEY_BYTES + key.len();
        self.bytes += states.iter().map(bytes).sum::<usize>();
        self.tracked.extend((!states.is_empty()).then_some(tracked));
        self.states.extend(states);
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    pub(super) fn take(&mut self) -> (Vec<(Bytes, KeyState)>, Witness) {
        let Self { states, tracked, .. } = std::mem::take(self);
        let has_absent_keys = states.values().any(|state| state.is_absent());
        (states.into_iter().collect(), Witness::here(tracked, has_absent_keys))
    }
}
