//! Key-value entries as the client returns them.

use bytes::Bytes;
use raftmap_proto::v1;
use raftmap_proto::v1::GetResult;

/// Shorter keys and values are copied out of the message that contained them. Otherwise each would keep the whole
/// message in memory, which can have megabytes.
const COPY_BELOW_BYTES: usize = 64 << 10;

/// A key and its value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// The key.
    pub key: Bytes,
    /// The value; empty in a scan or watch of keys only.
    pub value: Bytes,
    /// The revision of the latest write that set the key: its index in the replicated log.
    pub revision: u64,
    /// When the key expires, in cluster time (milliseconds since the Unix epoch); `None` if never.
    pub expires_at_ms: Option<u64>,
}

impl Entry {
    /// Converts without a copy, so the entry keeps its message in memory. This suits pages that are dropped as a whole.
    pub(crate) fn shared(entry: v1::Entry) -> Self {
        Self {
            key: entry.key,
            value: entry.value,
            revision: entry.revision,
            expires_at_ms: (entry.expires_at_ms > 0).then_some(entry.expires_at_ms),
        }
    }

    /// Copies a short key or value out of its message, so that keeping the entry does not keep the message in memory.
    pub(crate) fn detached(entry: v1::Entry) -> Self {
        let entry = Self::shared(entry);
        Self { key: detach(entry.key), value: detach(entry.value), ..entry }
    }

    pub(crate) fn of_result(result: GetResult) -> Option<Self> {
        result.entry.into_option().map(Self::detached)
    }
}

fn detach(bytes: Bytes) -> Bytes {
    if bytes.len() < COPY_BELOW_BYTES { Bytes::copy_from_slice(&bytes) } else { bytes }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_entry_does_not_keep_its_message_in_memory() {
        let message = Bytes::from(vec![7; 1 << 20]);
        let entry =
            |len| v1::Entry { key: message.slice(..1), value: message.slice(1..len), ..v1::Entry::default() };
        let shares = |bytes: &Bytes| message.as_ptr_range().contains(&bytes.as_ptr());
        let small = Entry::detached(entry(100));
        assert!(!shares(&small.key) && !shares(&small.value));
        let long_key = v1::Entry { key: message.slice(..32 << 10), ..v1::Entry::default() };
        assert!(!shares(&Entry::detached(long_key).key));
        assert!(shares(&Entry::detached(entry(1 << 19)).value), "a large value is not copied");
        assert!(shares(&Entry::shared(entry(100)).value));
    }
}
