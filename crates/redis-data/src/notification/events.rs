//! The message with the events of a transaction. It is published under
//! [`EVENTS_KEY`](raftmap_state::internal::EVENTS_KEY), and many events take several messages.
//!
//! ```text
//! message: database (u8), flags (u16), events
//! event:   length of the name (u8), name, length of the key (u32), key
//! ```
//!
//! An empty name or key repeats the previous one.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};

use super::flags::Flags;
use crate::codec::{put_bytes, take_bytes};
use crate::source::DATABASES;

/// No further event joins a message of this size. A server delivers a message in one step.
const MESSAGE_BYTES: usize = 16 << 10;

pub(crate) struct EventWriter {
    out: Vec<u8>,
    name: &'static str,
    /// Where the previous key is in `out`.
    key: Range<usize>,
}

impl EventWriter {
    pub(crate) fn new(database: usize, flags: Flags) -> Self {
        let mut out = vec![u8::try_from(database).expect("there are few databases")];
        out.put_u16_le(flags.0);
        Self { out, name: "", key: 0..0 }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.out.len() >= MESSAGE_BYTES
    }

    /// Returns the size of the event.
    pub(crate) fn add(&mut self, name: &'static str, key: &[u8]) -> usize {
        let before = self.out.len();
        let name = if std::mem::replace(&mut self.name, name) == name { "" } else { name };
        self.out.put_u8(u8::try_from(name.len()).expect("the names of events are short"));
        self.out.put_slice(name.as_bytes());
        if self.out[self.key.clone()] == *key {
            put_bytes(&mut self.out, b"");
        } else {
            put_bytes(&mut self.out, key);
            self.key = self.out.len() - key.len()..self.out.len();
        }
        if self.is_full() {
            self.out.shrink_to_fit();
        }
        self.out.len() - before
    }

    pub(crate) fn finish(self) -> Bytes {
        self.out.into()
    }
}

/// The name and the key of each event in a message.
pub struct Events {
    pub database: usize,
    /// The setting when the commands ran.
    pub flags: Flags,
    rest: Bytes,
    previous: (Bytes, Bytes),
}

impl Events {
    pub fn decode(mut rest: Bytes) -> Option<Self> {
        let database = Some(usize::from(rest.try_get_u8().ok()?)).filter(|database| *database < DATABASES)?;
        let flags = Flags(rest.try_get_u16_le().ok()?);
        Some(Self { database, flags, rest, previous: Default::default() })
    }
}

impl Iterator for Events {
    type Item = (Bytes, Bytes);

    fn next(&mut self) -> Option<Self::Item> {
        let name_bytes = usize::from(self.rest.try_get_u8().ok()?);
        let name = (name_bytes <= self.rest.len()).then(|| self.rest.split_to(name_bytes))?;
        let key = take_bytes(&mut self.rest)?;
        for (previous, next) in [(&mut self.previous.0, name), (&mut self.previous.1, key)] {
            if !next.is_empty() {
                // A copy, since a subscriber's queue must not keep the whole message.
                *previous = Bytes::copy_from_slice(&next);
            }
        }
        Some(self.previous.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_have_a_stable_encoding_and_a_cut_message_has_only_whole_ones() {
        let (all, mut writer) =
            ([("set", "a"), ("del", "a"), ("del", "b")], EventWriter::new(2, Flags(0x1843)));
        all.iter().for_each(|(name, key)| _ = writer.add(name, key.as_bytes()));
        let message = writer.finish();
        assert_eq!(message[..], *b"\x02\x43\x18\x03set\x01\0\0\0a\x03del\0\0\0\0\0\x01\0\0\0b");
        let all = all.map(|(name, key)| (Bytes::from(name), Bytes::from(key)));
        assert_eq!(Events::decode(message.clone()).unwrap().collect::<Vec<_>>(), all);
        for len in 0..message.len() {
            let found: Vec<_> = Events::decode(message.slice(..len)).into_iter().flatten().collect();
            assert!(found.len() < all.len() && all.starts_with(&found));
        }
    }
}
