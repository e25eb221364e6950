//! The file of `etcdctl snapshot save`: etcd's database, followed by its SHA-256.
//!
//! It has no members, log position or storage version. A restore adds the first two, and without the third, every
//! version of etcd since 3.4 takes the database as its own.

use aws_lc_rs::digest::{Context, SHA256};
use buffa::encoding::encode_varint;

use super::bolt::{self, Pairs, Records};
use super::keys::{Keys, revision_key};
use crate::etcd::source::Leases;
use crate::exit::Failure;
use crate::sink::Sink;

/// Writes the snapshot of an etcd that is at `revision`, and compacted up to it. Returns its size.
pub(super) fn write(keys: &Keys, leases: &Leases, revision: i64, sink: &mut Sink) -> Result<u64, Failure> {
    let compaction = |name: &str| (name.as_bytes().to_vec(), revision_key(revision, 0));
    let meta = vec![compaction("finishedCompactRev"), compaction("scheduledCompactRev")];
    let mut leases: Pairs = leases.iter().map(|(id, ttl)| lease_record(*id, *ttl)).collect();
    // As bytes, negative IDs come last.
    leases.sort_unstable();
    let empty = Pairs::new();
    let buckets: [(&str, &dyn Records); 10] = [
        ("alarm", &empty),
        ("auth", &empty),
        ("authRoles", &empty),
        ("authUsers", &empty),
        ("cluster", &empty),
        ("key", keys),
        ("lease", &leases),
        ("members", &empty),
        ("members_removed", &empty),
        ("meta", &meta),
    ];
    let (mut hash, mut bytes) = (Context::new(&SHA256), 0);
    bolt::write(&buckets, |pages| {
        hash.update(pages);
        bytes += pages.len() as u64;
        sink.write(pages)
    })?;
    let hash = hash.finish();
    sink.write(hash.as_ref())?;
    Ok(bytes + hash.as_ref().len() as u64)
}

/// The value is a protobuf message with the ID in field 1, and the granted time to live in field 2.
fn lease_record(id: i64, ttl_seconds: u64) -> (Vec<u8>, Vec<u8>) {
    let mut message = Vec::new();
    for (field, number) in [(1, id.cast_unsigned()), (2, ttl_seconds)] {
        encode_varint(field << 3, &mut message);
        encode_varint(number, &mut message);
    }
    (id.to_be_bytes().to_vec(), message)
}
