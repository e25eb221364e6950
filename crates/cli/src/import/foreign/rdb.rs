//! Dump files of Redis (RDB).

use std::cell::{Cell, RefCell};
use std::io::{BufRead, Read, Write};
use std::ops::RangeInclusive;

use crc::{CRC_64_REDIS, Crc, Table};
use rdb::{Filter, RdbDecoder, RdbValue, Type};

use super::error::ForeignError;
use super::output::NumberedLines;
use crate::import::left_out::{FIELDS_DO_NOT_EXPIRE, FirstDatabase, LeftOut};
use crate::import::redis_value::RedisValue;

const CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);
const CHECKSUM_BYTES: usize = 8;

/// The encodings of hashes whose fields have expiry times.
const EXPIRING_FIELDS: RangeInclusive<u8> = 22..=25;

/// Whether a file is a dump of Redis.
pub(in crate::import) fn is_dump(head: &[u8]) -> bool {
    let version = head.strip_prefix(b"REDIS").and_then(|rest| rest.get(..4));
    version.is_some_and(|version| version.iter().all(u8::is_ascii_digit))
}

/// Checks the checksum at the end of a dump: a damaged file could have other keys and values.
pub(in crate::import) fn check(mut file: impl BufRead) -> Result<(), ForeignError> {
    let mut checksum = CHECKSUM.digest();
    let mut end = Vec::new();
    let mut is_append_only_file = false;
    loop {
        let bytes = file.fill_buf()?;
        if bytes.is_empty() {
            break;
        }
        is_append_only_file |= end.is_empty() && bytes.windows(12).any(|part| part == b"aof-preamble");
        checksum.update(bytes);
        end.extend_from_slice(&bytes[bytes.len().saturating_sub(CHECKSUM_BYTES)..]);
        end.drain(..end.len().saturating_sub(CHECKSUM_BYTES));
        let length = bytes.len();
        file.consume(length);
    }
    // The CRC of data followed by its own CRC is 0. Redis writes zeros if checksums are disabled.
    match () {
        () if checksum.finalize() == 0 || end == [0; CHECKSUM_BYTES] => Ok(()),
        () if is_append_only_file => Err(ForeignError::Unusable(
            "it is an append-only file of Redis: import the dump that BGSAVE writes, or use --from-redis"
                .to_owned(),
        )),
        () => Err(ForeignError::Unusable(
            "the dump of Redis is damaged or incomplete: its checksum is wrong".to_owned(),
        )),
    }
}

/// Selects the keys that the map can store, and counts the others. Redis has several databases; the first one that has
/// keys is imported.
struct Selection<'a> {
    database: Cell<u32>,
    first_database: RefCell<FirstDatabase>,
    has_expiring_fields: Cell<bool>,
    encoding: Cell<u8>,
    left_out: RefCell<&'a mut LeftOut>,
}

impl Filter for &Selection<'_> {
    fn matches_db(&self, database: u32) -> bool {
        self.database.set(database);
        true
    }

    fn matches_type(&self, encoding: u8) -> bool {
        self.encoding.set(encoding);
        true
    }

    fn matches_key(&self, key: &[u8]) -> bool {
        let mut left_out = self.left_out.borrow_mut();
        if !self.first_database.borrow_mut().accepts(self.database.get(), key, &mut left_out) {
            return false;
        }
        if EXPIRING_FIELDS.contains(&self.encoding.get()) && !self.has_expiring_fields.replace(true) {
            note!("raftmap: {FIELDS_DO_NOT_EXPIRE}");
        }
        let kind = match Type::from_encoding(self.encoding.get()) {
            Ok(Type::String) => "string",
            Ok(Type::Hash) => "hash",
            Ok(Type::List) => "list",
            Ok(Type::Set) => "set",
            Ok(Type::SortedSet) => "zset",
            Ok(Type::Stream) => "stream",
            Ok(Type::Module) => "module",
            // An unknown type is selected, so that the decoder reports the error when it reads the value.
            Err(_) => return true,
        };
        left_out.accepts(key, kind)
    }
}

pub(super) fn convert(
    input: impl Read,
    output: &mut NumberedLines<impl Write>,
    left_out: &mut LeftOut,
) -> Result<(), ForeignError> {
    let unreadable = |error| ForeignError::Unusable(format!("cannot read the dump of Redis: {error}"));
    let selection = Selection {
        database: Cell::default(),
        first_database: RefCell::default(),
        has_expiring_fields: Cell::default(),
        encoding: Cell::default(),
        left_out: RefCell::new(left_out),
    };
    for item in RdbDecoder::new(input, &selection).map_err(unreadable)? {
        let (key, value, expires_at_ms) = match item.map_err(unreadable)? {
            RdbValue::String { key, value, expiry } => (key, RedisValue::String(value), expiry),
            RdbValue::Hash { key, values, expiry } => {
                (key, RedisValue::Hash(values.into_iter().collect()), expiry)
            }
            RdbValue::Set { key, members, expiry } => (key, RedisValue::Set(members), expiry),
            RdbValue::SortedSet { key, values, expiry } => {
                let members = values.into_iter().map(|(score, member)| (member, score));
                (key, RedisValue::SortedSet(members.collect()), expiry)
            }
            _ => continue,
        };
        for line in value.lines(&key, expires_at_ms, &mut selection.left_out.borrow_mut()) {
            output.write(0, &line)?;
        }
    }
    Ok(())
}
