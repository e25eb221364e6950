//! Publishes to channels.

use bytes::Bytes;
use raftmap_state::PublishEntry;

use super::Draft;
use crate::memory::{memory_of_rows, meter};
use crate::refusal::Refusal;
use crate::topic::Topic;

impl Draft {
    /// Publishes a message when the draft is committed. Returns the number of its receivers. After the commit, some of
    /// them might already have unsubscribed in response to it.
    pub(crate) fn publish_to(&mut self, channel: &Topic, message: &Bytes) -> Result<usize, Refusal> {
        let key = channel.key().ok_or(Refusal::new("ERR this name is reserved for shard channels"))?;
        self.check_name(&key)?;
        self.tally.published_bytes += key.len() + message.len();
        meter::add_change(memory_of_rows(1, key.len() + message.len()));
        self.messages.push(PublishEntry { key, value: message.clone() });
        Ok(self.subscribers.as_ref().map_or(0, |counts| counts.receivers(channel)))
    }
}
