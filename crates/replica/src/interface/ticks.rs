//! Decides when the driver passes ticks to the replica.

use std::time::Duration;

/// If a sleep ends this many ticks late, the process was paused, and the time does not count.
const STALL_TICKS: u32 = 10;

/// The maximum number of ticks to sleep through.
const QUIET_TICKS_MAX: u32 = 100;

/// The ticks of one driver. The driver sleeps until [`Self::due`] or until something happens. Then it passes the
/// ticks of [`Self::take_elapsed`], all events, and the tick of [`Self::is_due`], in this order. All times are relative
/// to some moment before the start.
#[derive(Clone, Copy, Debug)]
pub struct Ticks {
    every: Duration,
    /// When the next tick is due.
    next: Duration,
    /// The number of ticks from `next` on that cause no action.
    quiet: u32,
}

impl Ticks {
    pub fn new(every: Duration, now: Duration) -> Self {
        Self { every, next: now + every, quiet: 0 }
    }

    /// When the next tick that causes an action is due, if nothing else happens. `quiet` is
    /// [`crate::Replica::quiet_ticks`].
    pub fn due(&mut self, quiet: u32) -> Duration {
        self.quiet = quiet.min(QUIET_TICKS_MAX);
        self.next + self.every * self.quiet
    }

    /// The number of quiet ticks that elapsed during a sleep. The driver gives them to the replica before other events.
    /// 0 if the process was paused, because a leader's messages could not arrive during that time.
    pub fn take_elapsed(&mut self, now: Duration) -> u32 {
        let due = self.next + self.every * self.quiet;
        if now > due + self.every * STALL_TICKS {
            return 0;
        }
        let mut passed = 0;
        while passed < self.quiet && now >= self.next {
            self.next += self.every;
            passed += 1;
        }
        passed
    }

    /// Whether a tick is due. However late it is, it counts as one, and it comes after the events.
    pub fn is_due(&mut self, now: Duration) -> bool {
        let due = now >= self.next;
        if due {
            self.next = (self.next + self.every).max(now);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn quiet_ticks_are_returned_after_a_sleep() {
        let mut ticks = Ticks::new(ms(50), ms(0));
        assert_eq!(ticks.due(4), ms(250), "four quiet ticks, then one that causes an action");
        assert_eq!(ticks.take_elapsed(ms(130)), 2);
        assert!(!ticks.is_due(ms(130)));
        assert_eq!(ticks.due(2), ms(250));
        assert_eq!(ticks.take_elapsed(ms(251)), 2);
        assert!(ticks.is_due(ms(251)));
        assert_eq!(ticks.due(0), ms(300));
    }

    #[test]
    fn a_late_tick_is_one_tick() {
        let mut ticks = Ticks::new(ms(50), ms(0));
        ticks.due(0);
        assert_eq!(ticks.take_elapsed(ms(400)), 0);
        assert!(ticks.is_due(ms(400)));
        assert_eq!(ticks.due(0), ms(400));
    }

    #[test]
    fn ticks_during_a_pause_of_the_process_do_not_count() {
        let mut ticks = Ticks::new(ms(50), ms(0));
        ticks.due(10);
        assert_eq!(ticks.take_elapsed(ms(5000)), 0);
        assert!(ticks.is_due(ms(5000)));
        assert!(ticks.is_due(ms(5000)), "after a pause, ticks continue from now");
        assert!(!ticks.is_due(ms(5000)));
    }
}
