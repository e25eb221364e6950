//! Checks every decoder with arbitrary input: it must not panic or use unlimited memory, and what it decodes must
//! encode to something that decodes to the same value.
//!
//! `testing/fuzz/libfuzzer/run TARGET` searches for failing inputs, guided by coverage (libFuzzer). `corpus/TARGET` holds up to a hundred
//! initial inputs, and every input that has ever failed. The tests replay them.

mod backup;
mod etcd;
mod log;
mod restore;
mod rows;
mod snapshot;
mod tuple_key;

use bytes::Bytes;
use raftmap_lincheck::{read_history, write_history};
use raftmap_raft::Payload;
use raftmap_state::{Command, decode_result, encode_result};

pub use backup::backup;
pub use etcd::etcd_requests;
pub use log::data_directory;
pub use restore::redis_restore;
pub use rows::state_rows;
pub use snapshot::snapshot;
pub use tuple_key::tuple_key;

/// The name of a fuzz target, and the function that runs it on an input.
pub type Target = (&'static str, fn(&[u8]));

/// All fuzz targets.
pub const TARGETS: [Target; 23] = [
    ("command", command),
    ("answer", response),
    ("payload", payload),
    ("peer_frame", peer_frame),
    ("client_request", client_request),
    ("data_directory", data_directory),
    ("state_rows", state_rows),
    ("snapshot", snapshot),
    ("backup", backup),
    ("history", history),
    ("tuple_key", tuple_key),
    ("etcd_requests", etcd_requests),
    ("etcd_frames", raftmap_etcd::fuzz_frames),
    ("etcd_database", raftmap_etcd::fuzz_database),
    ("etcd_log", raftmap_etcd::fuzz_log),
    ("etcd_settings", raftmap_etcd::program::fuzz_settings),
    ("redis_requests", raftmap_redis::fuzz::requests),
    ("redis_forwarded", raftmap_redis::fuzz::forwarded),
    ("redis_dump", raftmap_redis::fuzz::dump),
    ("redis_restore", redis_restore),
    ("lua_json", raftmap_redis::fuzz::json),
    ("lua_message_pack", raftmap_redis::fuzz::message_pack),
    ("lua_struct", raftmap_redis::fuzz::structs),
];

/// A command in a log entry.
pub fn command(bytes: &[u8]) {
    let Ok(decoded) = Command::decode(Bytes::copy_from_slice(bytes)) else { return };
    let again = decoded.command.encode_as_leader(decoded.guard(), Command::holds_expiry(bytes));
    assert_eq!(again, bytes, "a command has one encoding");
}

/// A response that a session keeps.
pub fn response(bytes: &[u8]) {
    let Ok(result) = decode_result(Bytes::copy_from_slice(bytes)) else { return };
    let again = encode_result(&result);
    assert_eq!(decode_result(again), Ok(result), "a result round-trips through its encoding");
}

/// The payload of a log entry. The first byte is its kind.
pub fn payload(bytes: &[u8]) {
    let Some((kind, bytes)) = bytes.split_first() else { return };
    let Ok(payload) = Payload::decode(*kind, Bytes::copy_from_slice(bytes)) else { return };
    let again = Payload::decode(payload.kind(), payload.to_bytes());
    assert_eq!(again, Ok(payload), "a payload round-trips through its encoding");
}

/// A message between servers.
pub fn peer_frame(bytes: &[u8]) {
    raftmap_node::peers::fuzz_frame(bytes);
}

/// A request of a client.
pub fn client_request(bytes: &[u8]) {
    raftmap_node::front::fuzz_request(bytes);
}

/// A recorded history.
pub fn history(bytes: &[u8]) {
    let Ok(history) = read_history(bytes) else { return };
    let mut written = Vec::new();
    write_history(&mut written, &history).expect("writes to memory succeed");
    let again = read_history(&written[..]).expect("what was written can be read");
    assert_eq!(again, history, "a history round-trips through its encoding");
}
