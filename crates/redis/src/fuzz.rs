//! Checks the parsers with arbitrary input, for `raftmap-fuzz`. A failed check panics.

use bytes::BytesMut;
use raftmap_redis_data::collection::Type;
use raftmap_redis_data::dump::{Item, Reader};
use raftmap_redis_data::reply::{Reply, Version};
use raftmap_redis_data::request::{Request, Requests};
use raftmap_redis_lua::round_trip;

/// The requests in some bytes that arrive in parts of this size, and whether an error follows them.
fn parse(bytes: &[u8], part_bytes: usize) -> (Vec<Request>, bool) {
    let (mut requests, mut parsed) = (Requests::default(), Vec::new());
    for part in bytes.chunks(part_bytes) {
        requests.buffer().extend_from_slice(part);
        loop {
            match requests.next(false) {
                Ok(Some(request)) => parsed.push(request),
                Ok(None) => break,
                Err(_) => return (parsed, true),
            }
        }
    }
    (parsed, false)
}

/// Requests of a client.
pub fn requests(bytes: &[u8]) {
    let (parsed, has_failed) = parse(bytes, usize::MAX);
    assert_eq!(parse(bytes, 3), (parsed.clone(), has_failed), "it does not matter how the bytes arrive");
    let mut encoded = BytesMut::new();
    for request in &parsed {
        Reply::Array(request.iter().cloned().map(Reply::Bulk).collect()).put(&mut encoded, Version::Two);
    }
    assert_eq!(parse(&encoded, usize::MAX), (parsed, false), "requests round-trip through their encoding");
}

/// Input of `cjson.decode`.
pub fn json(bytes: &[u8]) {
    round_trip("json", bytes);
}

/// Input of `cmsgpack.unpack`.
pub fn message_pack(bytes: &[u8]) {
    round_trip("message_pack", bytes);
}

/// A format of `struct`, a line feed, and the data to unpack.
pub fn structs(bytes: &[u8]) {
    round_trip("struct", bytes);
}

/// A message between servers.
pub fn forwarded(bytes: &[u8]) {
    crate::relay::fuzz(bytes);
}

/// A dump file. Each of its values is encoded, or has a reason why not.
pub fn dump(bytes: &[u8]) {
    for item in Reader::new(bytes).into_iter().flatten() {
        if let Ok(Item::Key { value: Ok(value), .. }) = item {
            let name = value.type_name();
            let encoded = value.encode().ok().filter(|_| name != "string");
            assert!(
                encoded.is_none_or(|(value, _)| Type::of(&value).name() == name),
                "the value keeps its type"
            );
        }
    }
}
