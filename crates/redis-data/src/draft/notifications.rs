//! Records the events of commands, for [keyspace notifications](crate::notification).

use bytes::Bytes;
use raftmap_state::internal::is_timer;

use super::Draft;
use super::recorded_events::Notifications;
use crate::memory::{memory_of_rows, meter};
use crate::notification::{Class, Demand, EventWriter};

impl Draft {
    pub fn with_notifications(mut self, demand: Demand) -> Self {
        self.notifications.demand = demand;
        self
    }

    fn notifies(&self, class: Class) -> bool {
        let Demand { flags, databases } = self.notifications.demand;
        databases.contains(self.database) && flags.has(class)
    }

    /// Records an event. Call this after the change, once nothing can fail.
    pub(crate) fn notify(&mut self, class: Class, event: &'static str, key: &Bytes) {
        if self.notifications.created.take_if(|created| created == key).is_some() {
            self.record("new", key);
        }
        if self.notifies(class) {
            self.record(event, key);
        }
    }

    /// Like [`Self::notify`], for the removal of elements. If they were the last ones, the event `del` follows.
    pub(crate) fn notify_removal(&mut self, class: Class, event: &'static str, key: &Bytes) {
        self.notify(class, event, key);
        if self.notifies(Class::Generic) && !self.exists(key) {
            self.record("del", key);
        }
    }

    /// Deletes a key with the event `del`. Returns whether it existed.
    pub(crate) fn delete_and_notify(&mut self, key: &Bytes) -> bool {
        let existed = self.delete(key);
        if existed {
            self.notify(Class::Generic, "del", key);
        }
        existed
    }

    /// Records the event `new` at once, even if the key has replaced another one.
    pub(crate) fn notify_created(&mut self, key: &Bytes) {
        self.notifications.created = None;
        self.notify(Class::New, "new", key);
    }

    /// Lets the event `new` precede the next one of this key.
    pub(super) fn note_created(&mut self, key: &Bytes) {
        if self.notifies(Class::New) {
            self.notifications.created = Some(key.clone());
        }
    }

    /// Call this before a key is set. Only for the event `new` does the draft depend on whether it existed.
    pub(super) fn note_if_created(&mut self, key: &Bytes) {
        if self.notifies(Class::New) && !self.exists(key) {
            self.note_created(key);
        }
    }

    fn record(&mut self, event: &'static str, key: &Bytes) {
        if is_timer(key) {
            return;
        }
        let (Notifications { demand, recorded, bytes, .. }, published) =
            (&mut self.notifications, self.messages.len());
        let mut events = match recorded.pop_if(|(before, events)| *before == published && !events.is_full()) {
            Some((_, events)) => events,
            None => EventWriter::new(self.database, demand.flags),
        };
        let added = events.add(event, key);
        recorded.push((published, events));
        *bytes += added;
        self.tally.may_have_grown(added);
        meter::add_change(memory_of_rows(0, added));
    }
}
