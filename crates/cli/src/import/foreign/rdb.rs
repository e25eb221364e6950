//! Dump files of Redis (RDB).

use std::io::BufRead;

use crc::{CRC_64_REDIS, Crc, Table};
use raftmap_redis::dump::{DumpError, Item, Reader};

use super::error::ForeignError;
use crate::import::redis_copy::RedisCopy;

const CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);
const CHECKSUM_BYTES: usize = 8;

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
        is_append_only_file |=
            end.is_empty() && bytes.windows(14).any(|part| part == b"aof-preamble\xc0\x01");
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

pub(in crate::import) fn convert(input: impl BufRead, copy: &mut RedisCopy) -> Result<(), ForeignError> {
    let unreadable = |error: DumpError| ForeignError::Unusable(error.to_string());
    for item in Reader::new(input).map_err(unreadable)? {
        match item.map_err(unreadable)? {
            Item::Functions => copy.left_out.libraries += 1,
            Item::Key { database, key, .. } if !copy.accepts(database, &key) => {}
            Item::Key { key, value: Err(kind), .. } => copy.left_out.add(&format!("of type {kind}"), &key),
            Item::Key { database, key, expires_at_ms, value: Ok(value) } => {
                copy.add((database, 0), &key, value, expires_at_ms)?
            }
        }
    }
    Ok(())
}
