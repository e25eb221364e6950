//! Publishes to channels.

use bytes::Bytes;

use super::Draft;
use crate::refusal::Refusal;
use crate::topic::Topic;

impl Draft {
    /// Publishes a message when the draft is committed. Returns the number of its receivers. After the commit, some of
    /// them might already have unsubscribed in response to it.
    pub(crate) fn publish_to(&mut self, channel: &Topic, message: &Bytes) -> Result<usize, Refusal> {
        let key = channel.key().ok_or(Refusal::new("ERR this name is reserved for shard channels"))?;
        self.check_name(&key)?;
        self.publish(key, message.clone());
        Ok(self.subscribers.as_ref().map_or(0, |counts| counts.receivers(channel)))
    }
}
