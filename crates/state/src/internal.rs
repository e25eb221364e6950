//! What the Redis port and imports store in a map besides a user's keys and values (`docs/format.md`, "Redis
//! collections").
//!
//! Reads and the check before a proposal use this. Applying an entry never does, so old logs replay unchanged.

use bytes::Bytes;

use crate::format::redis::header::Head;
use crate::format::redis::kind::{Type, parse_any_header};
use crate::model::invalid_request::InvalidRequest;
use crate::model::request::{Operation, WriteRequest};

/// How the keys of timers and receipts begin, and the first key after them.
pub const TIMER_PREFIX: &[u8] = b"\0raftmap timer\0";
pub(crate) const TIMERS_END: &[u8] = b"\0raftmap timer\x01";

/// The key of the messages with the keyspace events of a transaction. It begins like that of a timer, so Redis clients
/// cannot use it.
pub const EVENTS_KEY: &[u8] = b"\0raftmap timer\0events";

/// The key of a collection that is being imported ends with this and a number in hexadecimal.
const IMPORT_MARK: &[u8] = b"\0import ";
const IMPORT_DIGITS: usize = 16;
/// Such a key is only longer than its final key up to about this size, because the cluster limits keys.
const SHORT_KEY_BYTES: usize = 200;

/// Whether this is the key of a timer or a receipt.
pub fn is_timer(key: &[u8]) -> bool {
    key.starts_with(TIMER_PREFIX)
}

/// The key under which an import collects the elements of `key`. It begins with that, because permissions are granted by
/// prefix.
pub fn import_key(key: &[u8], random: u64) -> Bytes {
    let kept = key.len().saturating_sub(IMPORT_MARK.len() + IMPORT_DIGITS).max(SHORT_KEY_BYTES);
    [&key[..key.len().min(kept)], IMPORT_MARK, format!("{random:016x}").as_bytes()].concat().into()
}

/// Whether this is an [`import_key`].
pub fn is_import_key(key: &[u8]) -> bool {
    key.split_last_chunk::<IMPORT_DIGITS>()
        .is_some_and(|(rest, digits)| rest.ends_with(IMPORT_MARK) && digits.iter().all(u8::is_ascii_hexdigit))
}

/// Whether the Redis port takes this value for a collection.
pub fn is_collection(value: &[u8]) -> bool {
    parse_any_header(value).is_some()
}

/// Whether this value is the header of a collection whose content is in the elements of its key.
pub fn needs_elements(value: &[u8]) -> bool {
    match parse_any_header(value) {
        None | Some((_, false)) => false,
        // A stream has no rows if it is empty, and has never had a group.
        Some((Type::Stream, _)) => {
            !matches!(Head::decode(value), Some((Head { len: 0, next_number: 0, .. }, _)))
        }
        Some(_) => true,
    }
}

/// Refuses a write that would store the header of a collection without its elements.
///
/// # Errors
/// With the field of the first such value.
pub fn check_headers(request: &WriteRequest) -> Result<(), InvalidRequest> {
    let field = match request {
        WriteRequest::Put(put) => {
            put.entries.iter().any(|entry| needs_elements(&entry.value)).then_some("entries.value")
        }
        WriteRequest::Txn(txn) | WriteRequest::AwaitedTxn(txn) => {
            [("then", &txn.then), ("otherwise", &txn.otherwise)].into_iter().find_map(
                |(field, operations)| {
                    has_bare_header(operations, !txn.conditions.is_empty()).then_some(field)
                },
            )
        }
        _ => None,
    };
    field.map_or(Ok(()), |field| Err(InvalidRequest::Number { field, reason: BARE_HEADER }))
}

/// Like [`check_headers`], for the operations of a [part](crate::MapTxn).
///
/// # Errors
/// If one has such a value.
pub fn check_then_headers(then: &[Operation]) -> Result<(), InvalidRequest> {
    let refusal = InvalidRequest::Number { field: "then", reason: BARE_HEADER };
    if has_bare_header(then, false) { Err(refusal) } else { Ok(()) }
}

const BARE_HEADER: &str = "the value is only the header of a Redis collection, without its elements. Copy a collection with \
    COPY in a Redis client, or with `raftmap export` and `raftmap import`. Change its expiry with `raftmap extend`";

fn has_bare_header(operations: &[Operation], has_conditions: bool) -> bool {
    let adds_elements = |nth: usize, key: &Bytes| matches!(operations.get(nth), Some(Operation::Elements(entry)) if entry.key == *key && !entry.changes.bytes().is_empty());
    operations.iter().enumerate().any(|(nth, operation)| match operation {
        Operation::Put(entry) => needs_elements(&entry.value) && !adds_elements(nth + 1, &entry.key),
        // Only with a condition can the writer know that the key has its elements already.
        Operation::Elements(entry) => {
            !has_conditions && needs_elements(&entry.value) && !adds_elements(nth, &entry.key)
        }
        _ => false,
    })
}
