//! The bucket `key` of etcd, which is sorted by revision. The port sends keys in their own order, so they wait in a
//! temporary file, and only an index is sorted.
//!
//! The key of a record is a revision, and its value is a `KeyValue` message:
//!
//! ```text
//! | revision: u64 | '_' | position in the transaction: u64 | 't' if the key was deleted |     big-endian
//! ```

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;

use buffa::Message;
use raftmap_etcd_proto::mvccpb::KeyValue;

use super::bolt::Records;
use crate::etcd::source::Leases;
use crate::exit::Failure;

/// The keys that have been read so far.
pub(super) struct Unsorted {
    file: BufWriter<File>,
    index: Vec<Stored>,
}

/// A message in the temporary file.
struct Stored {
    revision: i64,
    lease: i64,
    offset: u64,
    bytes: usize,
}

impl Unsorted {
    pub(super) fn new() -> Result<Self, Failure> {
        Ok(Self { file: BufWriter::new(tempfile::tempfile().map_err(failed)?), index: Vec::new() })
    }

    pub(super) fn add(&mut self, entry: &KeyValue) -> Result<(), Failure> {
        let encoded = entry.encode_to_vec();
        let offset = self.index.last().map_or(0, |last| last.offset + last.bytes as u64);
        self.index.push(Stored {
            revision: entry.mod_revision,
            lease: entry.lease,
            offset,
            bytes: encoded.len(),
        });
        self.file.write_all(&encoded).map_err(failed)
    }

    /// The leases that keys have.
    pub(super) fn leases(&self) -> BTreeSet<i64> {
        self.index.iter().map(|stored| stored.lease).filter(|lease| *lease != 0).collect()
    }

    /// Removes the keys whose lease is not in `leases`, which etcd would never delete. Returns their number.
    pub(super) fn remove_expired(&mut self, leases: &Leases) -> u64 {
        let before = self.index.len();
        self.index.retain(|stored| stored.lease == 0 || leases.contains_key(&stored.lease));
        (before - self.index.len()) as u64
    }

    /// The bucket of an etcd at `revision`, which is above those of all keys.
    pub(super) fn sort(self, revision: i64) -> Result<Keys, Failure> {
        let Self { file, mut index } = self;
        index.sort_unstable_by_key(|stored| (stored.revision, stored.offset));
        Ok(Keys { file: file.into_inner().map_err(|error| failed(error.into_error()))?, index, revision })
    }
}

/// A record for each key, and a last one at the current revision.
///
/// `snapshot status` and `snapshot restore --bump-revision` take the revision from the last record. It deletes the empty
/// key, which no client can read or watch.
pub(super) struct Keys {
    file: File,
    index: Vec<Stored>,
    revision: i64,
}

impl Keys {
    pub(super) fn keys(&self) -> u64 {
        self.index.len() as u64
    }
}

impl Records for Keys {
    fn count(&self) -> usize {
        self.index.len() + 1
    }

    fn key(&self, index: usize) -> Vec<u8> {
        let Some(stored) = self.index.get(index) else {
            return [&revision_key(self.revision, 0)[..], b"t"].concat();
        };
        // Positions only have to differ within a revision, and no client sees them.
        revision_key(stored.revision, index as u64)
    }

    fn value_bytes(&self, index: usize) -> usize {
        self.index.get(index).map_or(0, |stored| stored.bytes)
    }

    fn append_value(&self, index: usize, out: &mut Vec<u8>) -> Result<(), Failure> {
        let Some(stored) = self.index.get(index) else { return Ok(()) };
        let start = out.len();
        out.resize(start + stored.bytes, 0);
        self.file.read_exact_at(&mut out[start..], stored.offset).map_err(failed)
    }
}

pub(super) fn revision_key(revision: i64, position: u64) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &position.to_be_bytes()].concat()
}

fn failed(error: io::Error) -> Failure {
    Failure::Failed(format!(
        "cannot keep the keys in a temporary file: {error}\nSet TMPDIR to a folder with enough space, and run the \
         export again."
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_sorted_by_revision_and_lack_keys_of_expired_leases() {
        let entry = |key: &'static str, mod_revision, lease| KeyValue {
            key: key.into(),
            mod_revision,
            lease,
            ..KeyValue::default()
        };
        let entries = [entry("a", 256, 7), entry("bb", 3, 8), entry("ccc", 2, 0), entry("dddd", 256, 0)];
        let mut unsorted = Unsorted::new().unwrap();
        entries.iter().try_for_each(|entry| unsorted.add(entry)).unwrap();
        assert_eq!(unsorted.leases(), [7, 8].into());
        assert_eq!(unsorted.remove_expired(&[(7, 60)].into()), 1);

        let keys = unsorted.sort(1000).unwrap();
        let read = |index| {
            let mut value = Vec::new();
            keys.append_value(index, &mut value).unwrap();
            KeyValue::decode_from_slice(&value).unwrap()
        };
        let [a, _, c, d] = entries;
        assert_eq!((0..keys.count()).map(read).collect::<Vec<_>>(), [c, a, d, KeyValue::default()]);
        assert!((0..keys.count()).map(|index| keys.key(index)).is_sorted_by(|left, right| left < right));
        assert_eq!(keys.key(3), b"\0\0\0\0\0\0\x03\xe8_\0\0\0\0\0\0\0\0t");
    }
}
