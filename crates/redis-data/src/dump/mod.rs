//! Reads and writes the dump files (RDB) of Redis and Valkey, and the payloads of `DUMP`, which have one value each.
//!
//! A file is a header of nine bytes, a sequence of records, and an end marker. A record starts with one byte:
//! either the type of a value, followed by its key and the value, or an opcode that selects a database, sets
//! the expiry time of the next key, and so on. Records do not state their size, so an unknown type or opcode
//! is an error. An unknown version number is not.
//!
//! [`Reader`] holds one value in memory at a time. It does not trust lengths: memory grows in proportion to
//! the bytes that it has read. It stops at the end marker and does not verify the checksum after it.
//!
//! `writer` encodes the stored values for both, without holding them in memory.
//!
//! The crate `rdb` is not used, because it reads neither current dumps nor the expiry of fields.

mod budget;
mod checksum;
mod complete;
mod copied_rows;
mod encode;
mod error;
mod file;
mod hashes;
mod input;
mod packed;
pub(crate) mod payload;
mod reader;
mod sets;
mod skip;
mod streams;
mod target;
#[cfg(test)]
mod tests;
mod value;
mod writer;

pub use self::complete::is_complete;
pub use self::error::DumpError;
pub use self::reader::{Item, Reader, is_dump};
pub use self::value::{ConsumerValue, GroupValue, StreamValue, Value};
pub use self::{
    checksum::CHECKSUM,
    copied_rows::CopiedRows,
    file::{Records, frame},
    payload::seal,
    sets::EXPIRING_MEMBERS,
    streams::PRODUCERS,
    target::{Target, servers_for},
    writer::Written,
};
pub use crate::collection::saved_hash::SavedHash;
pub use crate::collection::{Pending, StreamId, parse_stream_id};
pub use crate::notification::Flags;
pub use crate::timers::{is_timer_of_key, timer_of};
