//! The settings of the Redis port in messages.

use raftmap_redis::dump::Flags;

/// The arguments of `CONFIG SET` for those that are not 0.
pub(crate) fn text(events: Flags, maxmemory: u64) -> String {
    let events = (events.0 != 0).then(|| {
        // As in `CONFIG GET`, the text of all classes hides `n`.
        let text = events.to_string();
        let hidden = if Flags::parse(text.as_bytes()) == Ok(events) { "" } else { "n" };
        format!("notify-keyspace-events {text}{hidden}")
    });
    let maxmemory = (maxmemory > 0).then(|| format!("maxmemory {maxmemory}"));
    Vec::from_iter(events.into_iter().chain(maxmemory)).join(" ")
}
