//! The keys of the source, in temporary files.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};

use buffa::Message;
use raftmap_etcd_proto::mvccpb::KeyValue;
use raftmap_proto::v1::EtcdEntry;

/// Two files of entries, each after its length: those without a lease, and those with one.
pub(super) struct KeyCopy {
    unleased: BufWriter<File>,
    leased: BufWriter<File>,
    /// The leases that keys have.
    pub(super) leases: BTreeSet<i64>,
    pub(super) sizes: Sizes,
}

/// The limits that servers need for all entries of a copy.
#[derive(Clone, Copy, Default)]
pub(super) struct Sizes {
    pub(super) key_bytes_max: usize,
    pub(super) entry_bytes_max: usize,
}

impl Sizes {
    pub(super) fn add(&mut self, KeyValue { key, value, .. }: &KeyValue) {
        self.key_bytes_max = self.key_bytes_max.max(key.len());
        self.entry_bytes_max = self.entry_bytes_max.max(key.len() + value.len());
    }
}

impl KeyCopy {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            unleased: BufWriter::new(tempfile::tempfile()?),
            leased: BufWriter::new(tempfile::tempfile()?),
            leases: BTreeSet::new(),
            sizes: Sizes::default(),
        })
    }

    pub(super) fn add(&mut self, entry: KeyValue) -> io::Result<()> {
        self.sizes.add(&entry);
        let KeyValue { key, create_revision, mod_revision, version, value, lease } = entry;
        let file = if lease == 0 {
            &mut self.unleased
        } else {
            self.leases.insert(lease);
            &mut self.leased
        };
        let encoded = EtcdEntry { key, create_revision, mod_revision, version, value, lease }.encode_to_vec();
        file.write_all(&encoded.len().to_le_bytes())?;
        file.write_all(&encoded)
    }

    /// All entries, those with a lease last.
    pub(super) fn into_entries(self) -> io::Result<impl Iterator<Item = io::Result<EtcdEntry>>> {
        let mut input = BufReader::new(rewound(self.unleased)?.chain(rewound(self.leased)?));
        Ok(std::iter::from_fn(move || read_entry(&mut input).transpose()))
    }
}

fn rewound(file: BufWriter<File>) -> io::Result<File> {
    let mut file = file.into_inner().map_err(io::IntoInnerError::into_error)?;
    file.rewind()?;
    Ok(file)
}

fn read_entry(input: &mut impl BufRead) -> io::Result<Option<EtcdEntry>> {
    if input.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let mut length = [0; size_of::<usize>()];
    input.read_exact(&mut length)?;
    let mut encoded = vec![0; usize::from_le_bytes(length)];
    input.read_exact(&mut encoded)?;
    EtcdEntry::decode_from_slice(&encoded).map(Some).map_err(io::Error::other)
}
