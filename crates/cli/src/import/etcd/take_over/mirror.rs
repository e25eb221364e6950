//! Keeps the map equal to an etcd that is being written.
//!
//! The watch is applied before each page of keys, and the page is read at the revision that the watch has reached. So
//! all pages so far are always at one recent revision, and a compaction of older ones does no harm.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use bytes::Bytes;
use futures::TryStreamExt;
use futures::future::try_join_all;
use raftmap_client::{Client, Entry};
use raftmap_etcd_proto::mvccpb::KeyValue;
use raftmap_proto::v1::EtcdEntry;

use super::changes::Changes;
use super::error::Error;
use super::leases::SentLeases;
use super::reads;
use crate::client::etcd::access::Access;
use crate::client::etcd::source::{Cursor, Leases, Snapshot, Source};
use crate::import::etcd::parts::{Part, Parts};
use crate::import::etcd::target::{Target, with_retries};
use crate::io::progress;

/// How many bytes of changes are collected before they are written.
const CHANGES_BYTES: usize = 4 << 20;

/// What to do with keys that differ between etcd and the map.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Differences {
    Write,
    Fail,
}

pub(super) struct Mirror<'a> {
    pub(super) source: Source<'a>,
    pub(super) target: Target<'a>,
    /// Reads the map.
    map: Client,
    changes: Changes<'a>,
    /// The number of keys in etcd at the revision of the watch.
    pub(super) keys: u64,
    pub(super) leases: SentLeases,
    /// The keys that have changed since they were compared.
    unverified: BTreeSet<Bytes>,
}

impl<'a> Mirror<'a> {
    pub(super) fn new(
        access: &'a Access,
        (source, snapshot): (Source<'a>, Snapshot),
        target: Target<'a>,
        map: Client,
    ) -> Self {
        Self {
            source,
            target,
            map,
            changes: Changes::after(access, snapshot.revision),
            keys: snapshot.keys,
            leases: SentLeases::default(),
            unverified: BTreeSet::new(),
        }
    }

    /// The revision of etcd that the map has.
    pub(super) fn revision(&self) -> i64 {
        self.changes.revision
    }

    /// Continues the watch at etcd's current revision. All keys must be compared again.
    pub(super) async fn skip_lost_changes(&mut self, access: &'a Access) -> Result<(), Error> {
        let (source, Snapshot { revision, keys, .. }) = Source::open(access).await?;
        (self.source, self.changes, self.keys) = (source, Changes::after(access, revision), keys);
        Ok(())
    }

    /// Compares all keys of both sides.
    pub(super) async fn compare_all(&mut self, differences: Differences) -> Result<(), Error> {
        self.unverified.clear();
        let bar = progress::of_keys(self.keys);
        let mut cursor = Cursor::new(self.revision());
        while let Some(start) = cursor.start.clone() {
            self.catch_up().await?;
            if differences == Differences::Write {
                self.unverified.clear();
            }
            cursor.revision = self.revision();
            let page = match self.source.page(&mut cursor).await {
                Err(error) if reads::is_compacted(&error) => continue,
                page => page?.unwrap_or_default(),
            };
            bar.inc(page.len() as u64);
            let end = cursor.start.clone().unwrap_or_default();
            let different = with_retries(async || self.differences(&page, &start, &end).await).await;
            let different = different.map_err(|error| self.target.failure(error))?;
            match different.first() {
                Some(first) if differences == Differences::Fail => return Err(mismatch(&first.key)),
                _ => self.write_keys(different).await?,
            }
        }
        bar.finish_and_clear();
        Ok(())
    }

    /// The changes that make the keys of the map from `start` to `end` equal to `page`.
    async fn differences(
        &self,
        page: &[KeyValue],
        start: &Bytes,
        end: &Bytes,
    ) -> Result<Vec<KeyValue>, raftmap_client::Error> {
        let mut missing: BTreeMap<&[u8], &KeyValue> = page.iter().map(|kv| (&kv.key[..], kv)).collect();
        let mut changes = Vec::new();
        let scan = self.map.scan().start(start.clone());
        let mut entries = if end.is_empty() { scan } else { scan.end(end.clone()) }.await?.entries();
        while let Some(entry) = entries.try_next().await? {
            match missing.remove(&entry.key[..]) {
                Some(wanted) if is_same(wanted, &entry) => {}
                Some(wanted) => changes.push(wanted.clone()),
                None => {
                    let key = Bytes::copy_from_slice(&entry.key);
                    changes.push(KeyValue { key, mod_revision: self.revision(), ..KeyValue::default() });
                }
            }
        }
        changes.extend(missing.into_values().cloned());
        Ok(changes)
    }

    /// Copies the changes of keys and leases up to now, and compares the keys that have changed.
    pub(super) async fn update(&mut self) -> Result<(), Error> {
        self.catch_up().await?;
        let listed = self.source.lease_ids().await?;
        let mut leases = self.leases.end_others(&listed);
        // The keys of these leases were deleted before the list was made.
        self.catch_up().await?;
        leases.retain(|id, _| !self.leases.contains(*id));
        // This includes expired leases, which a read-only etcd cannot remove.
        let granted = self.source.look_up_leases(&self.leases.unknown(&listed), |_| true).await?;
        leases.extend(self.leases.learn(granted));
        self.write(Vec::new(), &leases).await?;
        self.verify_changed().await
    }

    /// Starts the remaining leases, and checks that no client has changed the map.
    pub(super) async fn finish(&mut self) -> Result<(), Error> {
        self.write(Vec::new(), &self.leases.short()).await?;
        Ok(self.target.write(Part::default()).await?)
    }

    async fn verify_changed(&mut self) -> Result<(), Error> {
        while !self.unverified.is_empty() {
            let keys: Vec<Bytes> = self.unverified.iter().take(reads::IN_FLIGHT).cloned().collect();
            let in_etcd = match reads::keys(&mut self.source, &keys, self.changes.revision).await {
                Err(error) if reads::is_compacted(&error) => {
                    self.catch_up().await?;
                    continue;
                }
                in_etcd => in_etcd?,
            };
            let get = |key: &Bytes| self.map.get(key.clone()).into_future();
            let in_map = with_retries(async || try_join_all(keys.iter().map(get)).await).await;
            let in_map = in_map.map_err(|error| self.target.failure(error))?;
            for (key, pair) in keys.iter().zip(in_etcd.iter().zip(&in_map)) {
                match pair {
                    (None, None) => {}
                    (Some(wanted), Some(entry)) if is_same(wanted, entry) => {}
                    _ => return Err(mismatch(key)),
                }
                self.unverified.remove(key);
            }
        }
        Ok(())
    }

    /// Applies the watch up to etcd's current revision.
    async fn catch_up(&mut self) -> Result<(), Error> {
        let current = reads::revision(&mut self.source).await?;
        while self.revision() < current {
            // Only the last change of each key is sent, so that a request can be repeated.
            let (mut latest, mut bytes) = (BTreeMap::new(), 0);
            while self.revision() < current && bytes < CHANGES_BYTES {
                for change in self.changes.next().await? {
                    bytes += change.key.len() + change.value.len();
                    self.keys += u64::from(change.version == 1);
                    self.keys = self.keys.saturating_sub(u64::from(change.version == 0));
                    self.unverified.insert(Bytes::copy_from_slice(&change.key));
                    latest.insert(change.key.clone(), change);
                }
            }
            self.write_keys(latest.into_values().collect()).await?;
        }
        Ok(())
    }

    async fn write_keys(&mut self, changes: Vec<KeyValue>) -> Result<(), Error> {
        let leases = self.leases.of_keys(changes.iter().map(|change| change.lease));
        self.write(changes, &leases).await
    }

    async fn write(&mut self, changes: Vec<KeyValue>, leases: &Leases) -> Result<(), Error> {
        changes.iter().for_each(|change| self.target.sizes.add(change));
        let entry = |KeyValue { key, create_revision, mod_revision, version, value, lease }| {
            Ok(EtcdEntry { key, create_revision, mod_revision, version, value, lease })
        };
        let mut parts = Parts::new(changes.into_iter().map(entry), leases);
        while let Some(part) = parts.next(Instant::now()).expect("the entries are in memory") {
            self.target.write(part).await?;
        }
        Ok(())
    }
}

/// The other fields of a key only change together with its `mod_revision`.
fn is_same(in_etcd: &KeyValue, in_map: &Entry) -> bool {
    in_etcd.mod_revision.cast_unsigned() == in_map.revision && in_etcd.value == in_map.value
}

fn mismatch(key: &[u8]) -> Error {
    Error::failed(format!(
        "the key \"{}\" differs between etcd and the map\nStop the clients of raftmap's etcd port, and run the import \
         again.",
        key.escape_ascii()
    ))
}
