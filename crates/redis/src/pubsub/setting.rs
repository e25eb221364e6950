//! What `notify-keyspace-events` means for the subscribers.

use std::collections::VecDeque;

use raftmap_redis_data::collection::Type;
use raftmap_redis_data::notification::{Class, Flags};
use raftmap_state::{ChangeCause, MapChange};

/// How many values [`History`] keeps.
const HISTORY_MAX: usize = 64;

/// The event of a change that no command has recorded, if `flags` select it.
pub(super) fn event_of(change: &MapChange, flags: Flags) -> Option<&'static str> {
    let (class, event) = match change.cause {
        ChangeCause::Published => return None,
        // It is imported, or its command began before there were subscribers. `set` promises a string.
        ChangeCause::Put if Type::of(&change.record.value) != Type::String => return None,
        ChangeCause::Put => (Class::String, "set"),
        ChangeCause::Extended if change.record.expires_at_ms.is_none() => (Class::Generic, "persist"),
        ChangeCause::Extended => (Class::Generic, "expire"),
        ChangeCause::Deleted => (Class::Generic, "del"),
        ChangeCause::Expired => (Class::Expired, "expired"),
    };
    flags.has(class).then_some(event)
}

/// The latest values, with the revisions that have set them. Changes are delivered some time after they were applied,
/// and need the value of their revision.
#[derive(Clone, Default)]
pub(super) struct History {
    oldest: Flags,
    later: VecDeque<(u64, Flags)>,
}

impl History {
    /// Adds a value, unless it is known.
    pub(super) fn note(&mut self, revision: u64, setting: Flags) {
        if self.later.back().is_none_or(|(last, _)| *last < revision) {
            self.later.push_back((revision, setting));
        }
        if self.later.len() > HISTORY_MAX {
            self.oldest = self.later.pop_front().map_or(self.oldest, |(_, setting)| setting);
        }
    }

    pub(super) fn at(&self, revision: u64) -> Flags {
        self.later.iter().rfind(|(since, _)| *since < revision).map_or(self.oldest, |(_, setting)| *setting)
    }

    pub(super) fn latest(&self) -> Flags {
        self.at(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_has_the_setting_of_its_revision() {
        let (mut history, set) = (History::default(), Flags);
        history.note(10, set(1));
        history.note(20, set(2));
        assert_eq!([9, 11, 19, 21].map(|at| history.at(at)), [set(0), set(1), set(1), set(2)]);
        (0..64).for_each(|nth| history.note(30 + nth, set(3)));
        assert_eq!([history.at(21), history.latest()], [set(2), set(3)]);
    }
}
