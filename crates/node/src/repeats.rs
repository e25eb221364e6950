//! Limits how often a repeated event is logged.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use raftmap_state::locked;

/// How long repeats of a logged event are suppressed.
const SUPPRESSED_FOR: Duration = Duration::from_mins(10);

/// Maximum number of events that are remembered with their address, over all addresses.
const REMEMBERED_MAX: usize = 64;

/// Keeps repeated events from filling the log: an event is logged the first time, and then every ten minutes with the
/// number of repeats.
#[derive(Debug, Default)]
pub(crate) struct Repeats(Mutex<BTreeMap<Event, Repeat>>);

/// The number of suppressed repeats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Unlogged(u64);

impl Unlogged {
    /// The field for the log line; `None` if there were no repeats.
    pub(crate) fn field(self) -> Option<u64> {
        (self.0 > 0).then_some(self.0)
    }
}

/// The address that caused an event, if any, and the event without digits, since many reasons contain times.
type Event = (Option<IpAddr>, String);

#[derive(Debug)]
struct Repeat {
    logged: Instant,
    suppressed: u64,
}

impl Repeats {
    /// Returns whether to log an event at `now`, and the number of repeats since it was last logged.
    pub(crate) fn log(&self, source: Option<IpAddr>, what: &str, now: Instant) -> Option<Unlogged> {
        let mut events = locked(&self.0);
        // Kept for a while longer, to report the number of repeats.
        events.retain(|_, repeat| now.duration_since(repeat.logged) < 2 * SUPPRESSED_FOR);
        let mut event = (source, without_numbers(what));
        if source.is_some() && events.len() >= REMEMBERED_MAX && !events.contains_key(&event) {
            // Events of further addresses are counted together.
            event.0 = None;
        }
        if let Some(repeat) = events.get_mut(&event) {
            if now.duration_since(repeat.logged) < SUPPRESSED_FOR {
                repeat.suppressed += 1;
                return None;
            }
            let suppressed = repeat.suppressed;
            *repeat = Repeat { logged: now, suppressed: 0 };
            return Some(Unlogged(suppressed));
        }
        events.insert(event, Repeat { logged: now, suppressed: 0 });
        Some(Unlogged(0))
    }

    /// Forgets the events of an address after a success, so that the next one is logged.
    pub(crate) fn forget(&self, source: IpAddr) {
        let mut events = locked(&self.0);
        events.retain(|(owner, _), _| *owner != Some(source));
    }
}

/// Removes digits, so that repeats of an event have the same text.
pub(crate) fn without_numbers(text: &str) -> String {
    text.chars().filter(|letter| !letter.is_ascii_digit()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_events_are_logged_rarely() {
        let (repeats, start) = (Repeats::default(), Instant::now());
        let [one, two] = ["10.0.0.1", "10.0.0.2"].map(|address| Some(address.parse().unwrap()));
        assert_eq!(repeats.log(one, "expired 7 seconds ago", start), Some(Unlogged(0)));
        assert_eq!(repeats.log(one, "expired 8 seconds ago", start), None);
        assert_eq!(repeats.log(one, "expired 9 seconds ago", start + SUPPRESSED_FOR / 2), None);
        assert_eq!(repeats.log(two, "expired 9 seconds ago", start), Some(Unlogged(0)));
        assert_eq!(repeats.log(one, "of another CA", start), Some(Unlogged(0)));
        assert_eq!(repeats.log(one, "expired 600 seconds ago", start + SUPPRESSED_FOR), Some(Unlogged(2)));
        assert_eq!(repeats.log(one, "expired 601 seconds ago", start + SUPPRESSED_FOR), None);
        repeats.forget(one.unwrap());
        assert_eq!(repeats.log(one, "expired 602 seconds ago", start + SUPPRESSED_FOR), Some(Unlogged(0)));
    }

    #[test]
    fn events_from_many_addresses_do_not_fill_the_log() {
        let (repeats, start) = (Repeats::default(), Instant::now());
        let lines = |now| {
            let addresses = (0..1000_u32).map(|number| Some(IpAddr::V4(number.into())));
            addresses.filter(|address| repeats.log(*address, "gone", now).is_some()).count()
        };
        assert_eq!(lines(start), REMEMBERED_MAX + 1, "all further addresses share one line");
        assert_eq!(lines(start), 0);
        assert_eq!(
            repeats.log(None, "no open files are left", start),
            Some(Unlogged(0)),
            "an event without an address is still logged"
        );
    }
}
