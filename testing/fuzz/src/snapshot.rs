//! Snapshots with arbitrary bytes, and with correct or wrong checksums.

use bytes::{Bytes, BytesMut};
use raftmap_raft::GroupId;
use raftmap_state::{
    Digest, MemoryEngine, MemoryIngest, SnapshotError, SnapshotHeader, SnapshotInstall, StateMachine,
};
use xxhash_rust::xxh3::xxh3_128;

/// The group of the snapshot. Chunks may name another one.
const GROUP: GroupId = GroupId(1);

const VERSION: u8 = 1;
/// The content of a chunk of this kind is used as it is, without an added header or checksums.
const RAW: u8 = u8::MAX;

/// Installs the snapshot that `bytes` describe. The result must be an error, or a state whose own snapshot can be
/// installed.
pub fn snapshot(bytes: &[u8]) {
    let chunks = chunks(bytes);
    let Some((header, rest)) = chunks.split_first() else { return };
    let decoded = SnapshotHeader::decode(header);
    let Ok(machine) = install(header, rest) else { return };
    let snapshot = machine.reader().snapshot().expect("the installed state is readable");
    assert_eq!(
        *snapshot.header(),
        decoded.expect("an installed snapshot has a valid header"),
        "the state differs from the header"
    );
    let again: Vec<Bytes> = snapshot.chunks(100).map(|chunk| chunk.expect("the state is readable")).collect();
    let again = install(snapshot.header_bytes(), &again).expect("what was sent can be installed");
    assert_eq!(content(&again), content(&machine), "the state changed in a round trip");
}

fn install(header: &Bytes, chunks: &[Bytes]) -> Result<StateMachine<MemoryEngine>, SnapshotError> {
    let mut install = SnapshotInstall::new(GROUP, header, MemoryIngest::default())?;
    for chunk in chunks {
        install.take(chunk)?;
    }
    install.finish()
}

pub(crate) fn content(machine: &StateMachine<MemoryEngine>) -> Option<Digest> {
    let mut digest = machine.reader().content_digest().expect("memory can be read");
    digest.advance(u64::MAX).expect("memory can be read")
}

/// Parses the input as a sequence of chunks: kind (1 byte), number of rows (1 byte), content length (2 bytes) and
/// content. The last one may be incomplete. Each chunk gets a valid number and valid checksums, unless its kind is `RAW`.
pub(crate) fn chunks(mut bytes: &[u8]) -> Vec<Bytes> {
    let mut chunks = Vec::new();
    let mut chain = 0u128;
    while let [kind, rows, len_low, len_high, rest @ ..] = bytes {
        let len = usize::from(u16::from_le_bytes([*len_low, *len_high]));
        let (content, rest) = rest.split_at(len.min(rest.len()));
        bytes = rest;
        if *kind == RAW {
            chunks.push(Bytes::copy_from_slice(content));
        } else {
            let number = chunks.len() as u64;
            chunks.push(seal(*kind, number, *rows, content, &mut chain));
        }
    }
    chunks
}

/// A chunk in the format of docs/format.md.
fn seal(kind: u8, number: u64, rows: u8, content: &[u8], chain: &mut u128) -> Bytes {
    let mut head = vec![VERSION, kind, 0, 0];
    head.extend(number.to_le_bytes());
    head.extend(u32::try_from(content.len()).expect("the length fits in two bytes").to_le_bytes());
    head.extend(u32::from(rows).to_le_bytes());
    *chain = xxh3_128(&[&chain.to_le_bytes()[..], &head, content].concat());
    let checked = [&head[..], &chain.to_le_bytes(), content].concat();
    let mut chunk = BytesMut::from(&crc32c::crc32c(&checked).to_le_bytes()[..]);
    chunk.extend_from_slice(&checked);
    chunk.freeze()
}
