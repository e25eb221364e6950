//! Dump files of Redis (RDB).

use std::io::{BufRead, ErrorKind, Read};

use raftmap_node::memory;
use raftmap_redis::dump::{CHECKSUM, DumpError, Item, Reader, is_dump};

use super::error::ForeignError;
use crate::import::hashed::Hashed;
use crate::import::redis::redis_copy::RedisCopy;

/// Dumps with a lower header have no checksum.
const FIRST_WITH_CHECKSUM: &[u8] = b"REDIS0005";
/// How much of what follows a dump is examined.
const TAIL_BYTES: u64 = 64 << 10;

/// Checks the checksum of a dump: a damaged file could have other keys and values.
///
/// Redis ignores what follows it, such as the mark that ends the output of `redis-cli --rdb -`. So does this, unless that
/// has keys, which would be lost.
pub(crate) fn check(mut input: impl BufRead) -> Result<(), ForeignError> {
    let has_checksum = input.fill_buf()? >= FIRST_WITH_CHECKSUM;
    let mut checksum = CHECKSUM.digest();
    Reader::new(Hashed::new(&mut input, |bytes| checksum.update(bytes)))
        .and_then(|items| items.with_key_limit(key_bytes_max()).try_for_each(|item| item.map(drop)))
        .map_err(unreadable)?;
    let mut rest = Vec::new();
    input.take(TAIL_BYTES).read_to_end(&mut rest)?;
    let refused = |reason: &str| Err(ForeignError::Unusable(reason.to_owned()));
    let tail = match rest.split_first_chunk() {
        _ if !has_checksum => &rest[..],
        // Redis writes zeros if checksums are disabled.
        Some((stored, tail)) if [0, checksum.clone().finalize()].contains(&u64::from_le_bytes(*stored)) => {
            tail
        }
        _ => return refused("the dump of Redis is damaged or incomplete: its checksum is wrong"),
    };
    if (0..tail.len()).any(|start| is_dump(&tail[start..])) {
        return refused("it has several dumps of Redis: import them one by one, with --merge");
    }
    if tail.windows(3).any(|part| part == b"\r\n$") {
        return refused(
            "it is an append-only file of Redis: import the dump that BGSAVE writes, or use --from-redis",
        );
    }
    Ok(())
}

/// A key is in memory several times while it is converted.
fn key_bytes_max() -> usize {
    memory::limit_bytes() / 6
}

fn unreadable(error: DumpError) -> ForeignError {
    ForeignError::Unusable(match error {
        DumpError::Io(error) if error.kind() == ErrorKind::OutOfMemory => format!(
            "a key takes more than {} MiB, which is a sixth of the memory: import with more memory",
            key_bytes_max() >> 20
        ),
        other => other.to_string(),
    })
}

pub(crate) fn convert(input: impl BufRead, copy: &mut RedisCopy) -> Result<(), ForeignError> {
    let mut reader = Reader::new(input).map_err(unreadable)?.with_key_limit(key_bytes_max());
    for item in &mut reader {
        match item.map_err(unreadable)? {
            Item::Functions => copy.left_out.count("libraries of functions", 1),
            Item::Key { database, key, .. } if !copy.accepts(database, &key) => {}
            Item::Key { key, value: Err(kind), .. } => copy.left_out.add(&format!("of type {kind}"), &key),
            Item::Key { database, key, expires_at_ms, value: Ok(value) } => {
                copy.add((database, 0), &key, value, expires_at_ms)?
            }
        }
    }
    reader.skipped().for_each(|(what, count)| copy.left_out.count(what, count));
    Ok(())
}
