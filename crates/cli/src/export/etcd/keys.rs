//! The keys of a snapshot, which etcd sorts by revision. The port sends them in their own order, so they wait in a
//! temporary file, and only an index is sorted.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;

use buffa::Message;
use raftmap_etcd::Entries;
use raftmap_etcd_proto::mvccpb::KeyValue;

use crate::client::etcd::source::Leases;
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

    pub(super) fn sort(self) -> Result<Keys, Failure> {
        let Self { file, mut index } = self;
        index.sort_unstable_by_key(|stored| (stored.revision, stored.offset));
        Ok(Keys { file: file.into_inner().map_err(|error| failed(error.into_error()))?, index })
    }
}

/// All keys, in the order of their revisions.
pub(super) struct Keys {
    file: File,
    index: Vec<Stored>,
}

impl Entries for Keys {
    fn count(&self) -> usize {
        self.index.len()
    }

    fn revision(&self, index: usize) -> i64 {
        self.index[index].revision
    }

    fn message_bytes(&self, index: usize) -> usize {
        self.index[index].bytes
    }

    fn append_message(&self, index: usize, out: &mut Vec<u8>) -> io::Result<()> {
        let (stored, start) = (&self.index[index], out.len());
        out.resize(start + stored.bytes, 0);
        self.file.read_exact_at(&mut out[start..], stored.offset)
    }
}

pub(super) fn failed(error: io::Error) -> Failure {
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

        let keys = unsorted.sort().unwrap();
        let read = |index| {
            let mut value = Vec::new();
            keys.append_message(index, &mut value).unwrap();
            KeyValue::decode_from_slice(&value).unwrap()
        };
        let [a, _, c, d] = entries;
        assert_eq!((0..keys.count()).map(read).collect::<Vec<_>>(), [c, a, d]);
    }
}
