//! Keyspace notifications.
//!
//! While a database has subscribers, its commands record their *events*, which become messages in the draft's
//! transaction. So each server delivers them when it applies that, and none if it fails. Expiry and writes through other
//! ports have no such message: the server of a subscriber derives their events from the changed keys.
//!
//! | module | contents |
//! |---|---|
//! | `flags` | the value of `notify-keyspace-events` |
//! | `channels` | the names of the channels, and the databases that a topic covers |
//! | `events` | the message with the events of a transaction |
//!
//! Events are recorded because a changed row cannot tell which command has changed it. A read writes nothing, so the class
//! `m` is refused.

mod channels;
mod events;
mod flags;

pub use self::channels::{DatabaseSet, keyevent_channel, keyspace_channel};
pub(crate) use self::events::EventWriter;
pub use self::events::Events;
pub use self::flags::{Class, Flags, InvalidFlag};

/// The events that commands must record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    pub flags: Flags,
    pub databases: DatabaseSet,
}
