//! Reads etcd's log, only to learn whose it is and how far it goes.
//!
//! A segment is a sequence of frames, and then zeros. A frame is a little-endian u64 and a record. The u64 has the
//! length of the record in its lower 56 bits, and that of the padding after it in the next three. Each record has a
//! CRC-32C of all data so far.

use std::io::{self, ErrorKind, Read};

use buffa::Message;
use bytes::Bytes;
use raftmap_etcd_proto::filespb::{WalEntry, WalMetadata, WalRecord, WalSnapshot};

use super::bolt_reader::damaged;

const METADATA: i64 = 1;
const ENTRY: i64 = 2;
const HARD_STATE: i64 = 3;
const CRC: i64 = 4;
const SNAPSHOT: i64 = 5;

/// The size of a segment, which no request reaches.
const RECORD_BYTES_MAX: u64 = 64 << 20;

/// What the segments so far have shown.
#[derive(Debug, Default)]
pub(crate) struct Wal {
    pub(crate) metadata: Option<WalMetadata>,
    /// The last entry that changes anything.
    pub(crate) last_change: u64,
    last_index: u64,
    snapshot_index: u64,
    /// Whether a leader has added an entry.
    is_used: bool,
    crc: u32,
}

impl Wal {
    /// The number of members, if `etcdutl snapshot restore` wrote it, and no server has run on it since.
    pub(crate) fn restored_members(&self) -> Option<u64> {
        (!self.is_used && self.last_index > 0 && self.snapshot_index == self.last_index)
            .then_some(self.last_index)
    }

    /// Reads the next segment.
    pub(crate) fn read(&mut self, mut segment: impl Read) -> io::Result<()> {
        loop {
            let mut head = [0; 8];
            match segment.read_exact(&mut head) {
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(()),
                read => read?,
            }
            let (bytes, padding) = (u64::from_le_bytes(head) & (u64::MAX >> 8), u64::from(head[7] & 7));
            if bytes == 0 {
                return Ok(());
            }
            let mut record = Vec::new();
            segment.by_ref().take(bytes.min(RECORD_BYTES_MAX)).read_to_end(&mut record)?;
            if record.len() as u64 != bytes {
                return Err(damaged("a record is incomplete or too large"));
            }
            io::copy(&mut segment.by_ref().take(padding), &mut io::sink())?;
            self.add(decode(record.into())?)?;
        }
    }

    fn add(&mut self, WalRecord { kind, crc, data }: WalRecord) -> io::Result<()> {
        // The first record of a segment repeats the checksum, since earlier segments may be gone.
        self.crc = if kind == CRC && self.crc == 0 { crc } else { crc32c::crc32c_append(self.crc, &data) };
        if self.crc != crc {
            return Err(damaged("a record has a wrong checksum"));
        }
        match kind {
            METADATA => self.metadata = Some(decode(data)?),
            ENTRY => {
                let entry: WalEntry = decode(data)?;
                self.is_used |= entry.term > 1 || entry.kind == 0;
                self.last_index = entry.index;
                if !entry.data.is_empty() {
                    self.last_change = self.last_change.max(entry.index);
                }
            }
            SNAPSHOT => self.snapshot_index = decode::<WalSnapshot>(data)?.index,
            HARD_STATE | CRC => {}
            _ => return Err(damaged(format!("a record has the unknown type {kind}"))),
        }
        Ok(())
    }
}

fn decode<M: Message>(mut bytes: Bytes) -> io::Result<M> {
    M::decode(&mut bytes).map_err(|error| damaged(format!("a record is damaged: {error}")))
}
