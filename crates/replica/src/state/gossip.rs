//! Decides when a server sends its vitals, and the digests of its state without other messages.

use raftmap_raft::LogIndex;

/// The number of heartbeat intervals after which unchanged digests are sent again, since messages may get lost.
const REPEAT_HEARTBEATS: u32 = 20;

/// All batches carry digests. This schedule is for servers that have nothing else to send to each other, such as two
/// followers.
#[derive(Debug)]
pub(crate) struct Gossip {
    heartbeat_ticks: u32,
    /// The last index whose digest was sent to all servers.
    sent: LogIndex,
    ticks: u32,
}

impl Gossip {
    pub(crate) fn new(heartbeat_ticks: u32) -> Self {
        Self { heartbeat_ticks, sent: LogIndex(0), ticks: 0 }
    }

    /// Sends the digests with the next heartbeat, because there are new ones.
    pub(crate) fn send_soon(&mut self) {
        self.sent = LogIndex(0);
    }

    /// Counts a tick. Returns whether to send the digests to all connected servers.
    pub(crate) fn tick(&mut self, applied: LogIndex) -> bool {
        self.ticks += 1;
        let is_due = self.ticks >= self.interval_ticks(applied);
        if is_due {
            (self.sent, self.ticks) = (applied, 0);
        }
        is_due
    }

    /// The number of upcoming ticks that cause no action.
    pub(crate) fn quiet_ticks(&self, applied: LogIndex) -> u32 {
        self.interval_ticks(applied).saturating_sub(self.ticks + 1)
    }

    fn interval_ticks(&self, applied: LogIndex) -> u32 {
        if self.sent < applied { self.heartbeat_ticks } else { self.heartbeat_ticks * REPEAT_HEARTBEATS }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_digests_are_sent_with_the_next_heartbeat_and_repeated_rarely() {
        let mut gossip = Gossip::new(3);
        let mut wait = |applied, is_new| {
            if is_new {
                gossip.send_soon();
            }
            let quiet = gossip.quiet_ticks(LogIndex(applied));
            let ticks = (1..).find(|_| gossip.tick(LogIndex(applied)));
            assert_eq!(ticks, Some(quiet + 1));
            quiet + 1
        };
        assert_eq!(wait(0, false), 60, "nothing is applied yet");
        assert_eq!(wait(5, false), 3);
        assert_eq!(wait(5, false), 60);
        assert_eq!(wait(5, true), 3);
        assert_eq!(wait(6, false), 3);
    }
}
