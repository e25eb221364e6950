//! Special destinations for the rows of a snapshot.

use bytes::Bytes;
use raftmap_raft::{LogIndex, LogPosition};

use crate::engine::{EngineError, Ingest, MemoryEngine};
use crate::format::Applied;
use crate::format::table::{self, Table};

/// Keeps no rows, to verify a snapshot only.
#[derive(Debug, Default)]
pub struct Discarded;

impl Ingest for Discarded {
    type Engine = MemoryEngine;

    fn add(&mut self, _: Bytes, _: Bytes) -> Result<(), EngineError> {
        Ok(())
    }

    /// Returns an empty engine.
    fn finish(self) -> Result<MemoryEngine, EngineError> {
        Ok(MemoryEngine::new())
    }
}

/// Turns a snapshot into the initial state of a new cluster. Omits everything about the old cluster's members: their
/// identities, addresses and used IDs. The new log starts after a higher index than the old cluster's last one.
/// Everything else stays: revisions, sessions and log time.
#[derive(Debug)]
pub struct OfNewCluster<I> {
    ingest: I,
    begins_at: LogIndex,
}

impl<I> OfNewCluster<I> {
    /// Writes to `ingest`, as if all entries up to `begins_at` had been applied.
    pub fn new(ingest: I, begins_at: LogIndex) -> Self {
        Self { ingest, begins_at }
    }

    fn begin(&self, applied: Applied) -> Applied {
        Applied { position: LogPosition { index: self.begins_at, ..applied.position }, ..applied }
    }
}

impl<I: Ingest> Ingest for OfNewCluster<I> {
    type Engine = I::Engine;

    fn add(&mut self, key: Bytes, value: Bytes) -> Result<(), EngineError> {
        // Rows that cannot be decoded were rejected before.
        let value = match table::of(&key) {
            Ok(
                Table::Members | Table::Membership | Table::Removed | Table::MemberAddresses | Table::Scanned,
            ) => return Ok(()),
            Ok(Table::Applied) => {
                let applied = Applied::decode(value.clone());
                applied.map_or(value, |applied| self.begin(applied).encode())
            }
            _ => value,
        };
        self.ingest.add(key, value)
    }

    fn finish(self) -> Result<I::Engine, EngineError> {
        self.ingest.finish()
    }
}
