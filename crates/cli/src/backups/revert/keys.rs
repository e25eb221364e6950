//! Reads the keys of a backup and of a cluster in the same way.

use std::collections::VecDeque;
use std::num::NonZeroU64;

use bytes::Bytes;
use raftmap_client::Pages;
use raftmap_raft::LogIndex;
use raftmap_state::internal::{is_import_key, is_timer};
use raftmap_state::{Record, ScanCursor};
use xxhash_rust::xxh3::{xxh3_128, xxh3_128_with_seed};

use crate::backups::temporary::unusable_copy;
use crate::exit::Failure;

const PAGE_BYTES: u64 = 1 << 20;

/// What is kept of a key's value and elements.
#[derive(Clone, Copy, Default)]
pub(super) struct Content {
    pub(super) digest: u128,
    pub(super) revision: u64,
    pub(super) expires_at_ms: Option<u64>,
    pub(super) value_bytes: usize,
    /// The size of the largest part of its elements; 0 if it has none.
    pub(super) part_bytes: usize,
}

pub(super) enum Source {
    Backup(ScanCursor),
    Cluster(Pages),
}

/// The keys of a scan, without the internal ones.
pub(super) struct Keys {
    source: Source,
    /// The rest of a page.
    rows: VecDeque<Record>,
}

/// Whether a row is a part of the elements of the key before it.
fn is_part(row: &Record) -> bool {
    row.revision.0 == 0
}

impl Keys {
    pub(super) fn of(source: Source) -> Self {
        Self { source, rows: VecDeque::new() }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Record>, Failure> {
        while let Some(row) = self.next_row_if(|_| true).await? {
            if !is_part(&row) && !is_timer(&row.key) && !is_import_key(&row.key) {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    /// Reads the elements of the key that [`Self::next`] has returned last, and shows each part of them to `see`.
    pub(super) async fn content(
        &mut self,
        key: &Record,
        mut see: impl FnMut(Bytes) -> Result<(), Failure>,
    ) -> Result<Content, Failure> {
        let (mut digest, mut part_bytes) = (xxh3_128(&key.value), 0);
        while let Some(Record { value, .. }) = self.next_row_if(is_part).await? {
            digest = xxh3_128_with_seed([digest, xxh3_128(&value)].map(u128::to_le_bytes).as_flattened(), 1);
            part_bytes = value.len().max(part_bytes);
            see(value)?;
        }
        let (revision, expires_at_ms) = (key.revision.0, key.expires_at_ms.map(u64::from));
        Ok(Content { digest, revision, expires_at_ms, value_bytes: key.value.len(), part_bytes })
    }

    async fn next_row_if(&mut self, is_wanted: fn(&Record) -> bool) -> Result<Option<Record>, Failure> {
        while self.rows.is_empty() {
            match &mut self.source {
                Source::Backup(cursor) if cursor.is_done() => break,
                Source::Backup(cursor) => {
                    self.rows.extend(cursor.next_page(PAGE_BYTES).map_err(unusable_copy)?.records)
                }
                Source::Cluster(pages) => {
                    let Some(page) = pages.next_page().await.map_err(Failure::of_read)? else { break };
                    self.rows.extend(page.entries.into_iter().map(|entry| Record {
                        key: entry.key,
                        value: entry.value,
                        revision: LogIndex(entry.revision),
                        expires_at_ms: entry.expires_at_ms.and_then(NonZeroU64::new),
                    }));
                }
            }
        }
        Ok(self.rows.pop_front_if(|row| is_wanted(row)))
    }
}
