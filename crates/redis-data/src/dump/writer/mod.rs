//! Writes stored values in the format of Redis, element by element, for `DUMP` and for exports.
//!
//! It uses the plain encodings, which all servers load and then pack as their settings say. Only streams have none.

mod listpack;
mod streams;

use std::io::{self, ErrorKind, Write};

use super::budget::Budget;
use super::target::{Target, VERSION_OF_FIELD_EXPIRY, VERSION_OF_STREAMS, VERSION_OF_VALKEY};
use crate::collection::{Collection, Kind, Structure, decode_score};

const STRING: u8 = 0;
const LIST: u8 = 1;
const SET: u8 = 2;
const HASH: u8 = 4;
const SORTED_SET: u8 = 5;
const EXPIRING_HASH_OF_VALKEY: u8 = 22;
const EXPIRING_HASH_OF_REDIS: u8 = 24;
const EXPIRY_TIME: u8 = 252;

/// What was written, as far as it matters to the server that loads it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Written {
    pub keys: u64,
    /// The lowest version of the format that holds all of it.
    pub version: u16,
    /// The hash fields with an expiry time.
    pub expiring_fields: u64,
    /// The hash fields that have lost their expiry time, because the target cannot store it.
    pub permanent_fields: u64,
    /// The streams that have lost counts or the active times of consumers, for the same reason.
    pub simplified_streams: u64,
    /// Whether a stream has a size that some releases of Redis and Valkey encode differently.
    pub has_disputed_size: bool,
}

/// What a file has of a key besides its value. A payload has neither.
#[derive(Clone, Copy)]
pub(super) struct Key<'a> {
    pub(super) name: &'a [u8],
    pub(super) expires_at_ms: Option<u64>,
}

/// Its methods fail with [`ErrorKind::InvalidData`] for a damaged value, which any client of the map can write.
pub(super) struct Writer<W> {
    pub(super) out: W,
    pub(super) written: Written,
    budget: Budget,
    target: Target,
    /// Fields that have expired by this time are left out.
    pub(super) now_ms: u64,
}

fn ensure_intact(condition: bool) -> io::Result<()> {
    if condition { Ok(()) } else { Err(ErrorKind::InvalidData.into()) }
}

impl<W: Write> Writer<W> {
    pub(super) fn new(out: W, budget: Budget, target: Target, now_ms: u64) -> Self {
        let written = Written { version: VERSION_OF_STREAMS, ..Written::default() };
        Self { out, written, budget, target, now_ms }
    }

    pub(super) fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.budget.spend(bytes.len())?;
        self.out.write_all(bytes)
    }

    /// Writes a number of variable size, which Redis calls a length.
    pub(super) fn number(&mut self, number: u64) -> io::Result<()> {
        let bytes = number.to_be_bytes();
        match number {
            ..=0x3f => self.put(&bytes[7..]),
            0x40..=0x3fff => self.put(&[0x40 | bytes[6], bytes[7]]),
            0x4000..=0xffff_ffff => self.put(&[0x80]).and_then(|()| self.put(&bytes[4..])),
            _ => self.put(&[0x81]).and_then(|()| self.put(&bytes)),
        }
    }

    fn string(&mut self, string: &[u8]) -> io::Result<()> {
        self.number(string.len() as u64)?;
        self.put(string)
    }

    /// Writes milliseconds since the Unix epoch, or -1.
    fn time_ms(&mut self, time_ms: Option<u64>) -> io::Result<()> {
        self.put(&time_ms.map_or(-1, |time_ms| i64::try_from(time_ms).unwrap_or(i64::MAX)).to_le_bytes())
    }

    /// Writes a count, and that many items.
    fn each<T>(
        &mut self,
        len: usize,
        mut items: impl Iterator<Item = T>,
        mut write: impl FnMut(&mut Self, T) -> io::Result<()>,
    ) -> io::Result<()> {
        // Each item takes at least a byte.
        self.budget.check(len)?;
        self.number(len as u64)?;
        for _ in 0..len {
            write(self, items.next().ok_or(ErrorKind::InvalidData)?)?;
        }
        ensure_intact(items.next().is_none())
    }

    /// Writes what precedes a value of this type, which servers know from this version on.
    fn begin(&mut self, key: Option<Key<'_>>, code: u8, version: u16) -> io::Result<()> {
        self.written.keys += 1;
        self.written.version = self.written.version.max(version);
        if let Some(time_ms) = key.and_then(|key| key.expires_at_ms) {
            self.put(&[EXPIRY_TIME])?;
            self.time_ms(Some(time_ms))?;
        }
        self.put(&[code])?;
        key.map_or(Ok(()), |key| self.string(key.name))
    }

    pub(super) fn string_value(&mut self, key: Option<Key<'_>>, value: &[u8]) -> io::Result<()> {
        self.begin(key, STRING, VERSION_OF_STREAMS)?;
        self.string(value)
    }

    /// Writes nothing for an empty collection, which Redis does not have.
    pub(super) fn structure(&mut self, key: Option<Key<'_>>, structure: &Structure) -> io::Result<()> {
        match structure {
            _ if structure.is_gone() => Ok(()),
            Structure::List(list) => {
                self.begin(key, LIST, VERSION_OF_STREAMS)?;
                self.each(list.len(), list.range(0..list.len(), false), |this, item| this.string(&item))
            }
            Structure::Stream(stream) => self.stream(key, stream),
            Structure::Collection(all) => match all.kind() {
                Kind::Hash => self.hash(key, all),
                Kind::Set => {
                    self.begin(key, SET, VERSION_OF_STREAMS)?;
                    self.each(all.len(), all.iter(), |this, (member, _)| this.string(&member))
                }
                Kind::SortedSet => {
                    self.begin(key, SORTED_SET, VERSION_OF_STREAMS)?;
                    self.each(all.len(), all.iter(), |this, (member, score)| {
                        let score = decode_score(&score);
                        ensure_intact(!score.is_nan())?;
                        this.string(&member)?;
                        this.put(&score.to_le_bytes())
                    })
                }
            },
        }
    }

    fn hash(&mut self, key: Option<Key<'_>>, hash: &Collection) -> io::Result<()> {
        let now_ms = self.now_ms;
        let expired = hash.expiry_times().take_while(|time_ms| *time_ms <= now_ms).count();
        let (len, earliest_ms) = (hash.len().saturating_sub(expired), hash.expiry_times().nth(expired));
        if len == 0 {
            return Ok(());
        }
        let fields = hash.iter().map(|(field, value)| (hash.expiry(&field), field, value));
        let fields = fields.filter(|(time_ms, ..)| time_ms.is_none_or(|time_ms| time_ms > now_ms));
        match (earliest_ms, self.target.version()) {
            (Some(_), VERSION_OF_VALKEY) => {
                self.begin(key, EXPIRING_HASH_OF_VALKEY, VERSION_OF_VALKEY)?;
                self.each(len, fields, |this, (time_ms, field, value)| {
                    this.written.expiring_fields += u64::from(time_ms.is_some());
                    this.string(&field)?;
                    this.string(&value)?;
                    this.time_ms(time_ms)
                })
            }
            (Some(base_ms), VERSION_OF_FIELD_EXPIRY) => {
                self.begin(key, EXPIRING_HASH_OF_REDIS, VERSION_OF_FIELD_EXPIRY)?;
                self.time_ms(Some(base_ms))?;
                self.each(len, fields, |this, (time_ms, field, value)| {
                    this.written.expiring_fields += u64::from(time_ms.is_some());
                    this.number(time_ms.map_or(0, |time_ms| time_ms.saturating_sub(base_ms) + 1))?;
                    this.string(&field)?;
                    this.string(&value)
                })
            }
            _ => {
                self.begin(key, HASH, VERSION_OF_STREAMS)?;
                self.each(len, fields, |this, (time_ms, field, value)| {
                    this.written.permanent_fields += u64::from(time_ms.is_some());
                    this.string(&field)?;
                    this.string(&value)
                })
            }
        }
    }
}
