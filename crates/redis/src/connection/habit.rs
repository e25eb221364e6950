//! Learns after which command a client [sends more](super::split_pipelines) without waiting for the reply.

/// So many observations in a row make a habit. One timeout ends it, so few batches are delayed needlessly.
const OBSERVATIONS_MIN: u8 = 8;

/// That command, and how often in a row it was followed.
#[derive(Default)]
pub(super) struct Habit {
    command: &'static str,
    observations: u8,
    /// Whether the last observation has read requests.
    pub(super) has_read: bool,
}

impl Habit {
    pub(super) fn observe(&mut self, command: &'static str, was_followed: bool) {
        let earlier = (command == self.command).then_some(self.observations);
        match earlier {
            _ if was_followed => {
                (self.command, self.observations) = (command, earlier.unwrap_or(0).saturating_add(1));
            }
            Some(_) => self.observations = 0,
            None => {}
        }
    }

    pub(super) fn forget(&mut self) {
        self.observations = 0;
    }

    pub(super) fn command(&self) -> Option<&'static str> {
        (self.observations >= OBSERVATIONS_MIN).then_some(self.command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_command_that_is_always_followed_is_a_habit() {
        let mut habit = Habit::default();
        for _ in 0..OBSERVATIONS_MIN {
            assert_eq!(habit.command(), None);
            habit.observe("sadd", true);
            habit.observe("lpush", false);
        }
        assert_eq!(habit.command(), Some("sadd"));
        habit.observe("sadd", false);
        assert_eq!(habit.command(), None);
    }
}
