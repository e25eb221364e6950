//! The keyspace events that a draft has recorded, and their place among its messages.

use bytes::Bytes;
use raftmap_state::PublishEntry;
use raftmap_state::internal::EVENTS_KEY;

use crate::notification::{Demand, EventWriter};

#[derive(Default)]
pub(super) struct Notifications {
    pub(super) demand: Demand,
    /// Each with the number of messages that were published before its events.
    pub(super) recorded: Vec<(usize, EventWriter)>,
    pub(super) bytes: usize,
    /// A key that the running command has created. Its next event follows the event `new`.
    pub(super) created: Option<Bytes>,
}

impl Notifications {
    /// For another draft of the same commands.
    pub(super) fn to_empty(&self) -> Self {
        Self { demand: self.demand, ..Self::default() }
    }

    /// All messages of a transaction: the published ones, and among them those with events. All belong in the default
    /// map.
    pub(super) fn among(
        &mut self,
        published: Vec<PublishEntry>,
        database: usize,
        has_changes: bool,
    ) -> impl Iterator<Item = PublishEntry> + use<> {
        // Without such a message, subscribers would take the changes for those of another port.
        if has_changes && self.recorded.is_empty() && self.demand.databases.contains(database) {
            self.recorded.push((0, EventWriter::new(database, self.demand.flags)));
        }
        let mut recorded = std::mem::take(&mut self.recorded).into_iter().peekable();
        let mut published = published.into_iter().enumerate().peekable();
        std::iter::from_fn(move || {
            match recorded.next_if(|(before, _)| published.peek().is_none_or(|(nth, _)| before <= nth)) {
                Some((_, events)) => Some(PublishEntry { key: EVENTS_KEY.into(), value: events.finish() }),
                None => published.next().map(|(_, message)| message),
            }
        })
    }
}
