//! Compares a backup with the cluster, and lists the keys to write in a temporary file.

use std::cmp::Ordering;
use std::collections::{HashMap, VecDeque};
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use indicatif::ProgressBar;
use raftmap_client::{Client, Pages};
use raftmap_proto::v1::ChangeEtcdRequest;
use raftmap_state::internal::{is_import_key, is_timer};
use raftmap_state::{KeyRange, MapName, ScanCursor};
use xxhash_rust::xxh3::{xxh3_128, xxh3_128_with_seed};

use super::loaded::{Loaded, unusable_copy};
use crate::exit::Failure;
use crate::import::progress::progress_bar;

pub(super) const PAGE_BYTES: u64 = 1 << 20;
/// How many keys are shown.
const SAMPLES_MAX: usize = 20;
/// The leases of so many keys are looked up at once. Keys of 32 KiB then fit into a request.
const LOOKUPS_MAX: usize = 100;
/// For how many leases it is remembered whether they exist.
const LEASES_MAX: usize = 100_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Difference {
    /// Only the backup has the key.
    Missing,
    /// Its value, its elements, its expiry time or its lease differ.
    Changed,
    /// Only the cluster has it.
    Newer,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    pub(super) missing: u64,
    pub(super) changed: u64,
    pub(super) newer: u64,
    /// Keys of the backup whose time or lease has ended.
    pub(super) expired: u64,
    pub(super) same: u64,
}

impl Counts {
    pub(super) fn in_backup(self) -> u64 {
        self.missing + self.changed + self.expired + self.same
    }
}

pub(super) struct Sample {
    pub(super) map: MapName,
    pub(super) key: Bytes,
    pub(super) difference: Difference,
}

/// A record of the file.
pub(super) enum Step {
    /// The following keys are in this map.
    Map(MapName),
    Put(Bytes),
    Delete(Bytes),
}

pub(super) struct Plan {
    pub(super) counts: Counts,
    /// The number of keys to write, and the first ones.
    pub(super) writes: u64,
    pub(super) samples: Vec<Sample>,
    removes_newer: bool,
    file: BufWriter<File>,
    /// Whether leases exist.
    leases: HashMap<i64, bool>,
}

impl Plan {
    pub(super) async fn of(
        backup: &Loaded,
        client: &Client,
        (maps, ranges): (&[MapName], &[KeyRange]),
        removes_newer: bool,
    ) -> Result<Self, Failure> {
        let file = BufWriter::new(tempfile::tempfile().map_err(unusable_copy)?);
        let (counts, samples, leases) = Default::default();
        let mut plan = Self { counts, writes: 0, samples, removes_newer, file, leases };
        let bar = progress_bar(backup.summary.keys, 0);
        for map in maps {
            plan.record(b'm', map.as_str().as_bytes())?;
            for range in ranges {
                plan.compare(backup, &client.map(map.as_str()), map, range, &bar).await?;
            }
        }
        bar.finish_and_clear();
        Ok(plan)
    }

    async fn compare(
        &mut self,
        backup: &Loaded,
        client: &Client,
        map: &MapName,
        range: &KeyRange,
        bar: &ProgressBar,
    ) -> Result<(), Failure> {
        let scan = client.scan().start(range.start.clone()).end(range.end.clone()).elements();
        let mut saved_keys = Keys::of(Source::Backup(backup.scan(map, range.clone())?));
        let mut current_keys = Keys::of(Source::Cluster(scan.await.map_err(Failure::of_read)?));
        let mut equal = Vec::new();
        let (mut saved, mut current) = (saved_keys.next().await?, current_keys.next().await?);
        loop {
            let order = match (&saved, &current) {
                (None, None) => return self.compare_leases(backup, client, map, &mut equal).await,
                (Some(saved), Some(current)) => saved.key.cmp(&current.key),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
            };
            let (mut then, mut now) = (None, None);
            if order.is_le() {
                then = std::mem::replace(&mut saved, saved_keys.next().await?);
                bar.inc(1);
            }
            if order.is_ge() {
                now = std::mem::replace(&mut current, current_keys.next().await?);
            }
            match (then, now) {
                (Some(then), Some(now)) if then == now && map.is_versioned() => equal.push(then),
                (Some(then), Some(now)) if then == now => self.counts.same += 1,
                (Some(then), None) => self.put_back(backup, client, map, then, Difference::Missing).await?,
                (Some(then), Some(_)) => {
                    self.put_back(backup, client, map, then, Difference::Changed).await?
                }
                (None, Some(now)) => self.add(map, now.key, Difference::Newer)?,
                (None, None) => {}
            }
            if equal.len() == LOOKUPS_MAX {
                self.compare_leases(backup, client, map, &mut equal).await?;
            }
        }
    }

    /// Takes keys of the map `etcd` with equal values. A scan does not show their leases.
    async fn compare_leases(
        &mut self,
        backup: &Loaded,
        client: &Client,
        map: &MapName,
        equal: &mut Vec<Key>,
    ) -> Result<(), Failure> {
        if equal.is_empty() {
            return Ok(());
        }
        let request =
            ChangeEtcdRequest { keys: equal.iter().map(|it| it.key.clone()).collect(), ..Default::default() };
        let leases = client.change_etcd(request).await.map_err(Failure::of_read)?.key_leases;
        for (saved, lease) in equal.drain(..).zip(leases) {
            match backup.lease_of(&saved.key)? == lease {
                true => self.counts.same += 1,
                false => self.put_back(backup, client, map, saved, Difference::Changed).await?,
            }
        }
        Ok(())
    }

    /// If the saved key has expired, that of the cluster stays: it may be a session that was renewed.
    async fn put_back(
        &mut self,
        backup: &Loaded,
        client: &Client,
        map: &MapName,
        saved: Key,
        difference: Difference,
    ) -> Result<(), Failure> {
        if self.has_expired(backup, client, map, &saved).await? {
            self.counts.expired += 1;
            return Ok(());
        }
        self.add(map, saved.key, difference)
    }

    async fn has_expired(
        &mut self,
        backup: &Loaded,
        client: &Client,
        map: &MapName,
        saved: &Key,
    ) -> Result<bool, Failure> {
        if !map.is_versioned() {
            let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
            return Ok(saved.expires_at_ms.is_some_and(|at_ms| u128::from(at_ms) <= now_ms));
        }
        let lease = backup.lease_of(&saved.key)?;
        if lease != 0 && !self.leases.contains_key(&lease) {
            let request = ChangeEtcdRequest { leases: vec![lease], ..Default::default() };
            let exists =
                client.change_etcd(request).await.map_err(Failure::of_read)?.missing_leases.is_empty();
            if self.leases.len() >= LEASES_MAX {
                self.leases.clear();
            }
            self.leases.insert(lease, exists);
        }
        Ok(self.leases.get(&lease) == Some(&false))
    }

    fn add(&mut self, map: &MapName, key: Bytes, difference: Difference) -> Result<(), Failure> {
        match difference {
            Difference::Missing => self.counts.missing += 1,
            Difference::Changed => self.counts.changed += 1,
            Difference::Newer => self.counts.newer += 1,
        }
        if difference == Difference::Newer && !self.removes_newer {
            return Ok(());
        }
        self.writes += 1;
        self.record(if difference == Difference::Newer { b'd' } else { b'p' }, &key)?;
        if self.samples.len() < SAMPLES_MAX {
            self.samples.push(Sample { map: map.clone(), key: Bytes::copy_from_slice(&key), difference });
        }
        Ok(())
    }

    fn record(&mut self, kind: u8, bytes: &[u8]) -> Result<(), Failure> {
        let parts = [&[kind][..], &(bytes.len() as u64).to_le_bytes(), bytes];
        parts.iter().try_for_each(|part| self.file.write_all(part)).map_err(unusable_copy)
    }

    pub(super) fn into_steps(self) -> Result<impl Iterator<Item = Result<Step, Failure>>, Failure> {
        let mut file = self.file.into_inner().map_err(unusable_copy)?;
        file.rewind().map_err(unusable_copy)?;
        let mut file = BufReader::new(file);
        Ok(std::iter::from_fn(move || read_step(&mut file).map_err(unusable_copy).transpose()))
    }
}

fn read_step(file: &mut impl BufRead) -> io::Result<Option<Step>> {
    if file.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let (mut head, mut bytes) = ([0; 9], Vec::new());
    file.read_exact(&mut head)?;
    let [kind, length @ ..] = head;
    file.take(u64::from_le_bytes(length)).read_to_end(&mut bytes)?;
    Ok(Some(match kind {
        b'p' => Step::Put(bytes.into()),
        b'd' => Step::Delete(bytes.into()),
        _ => Step::Map(MapName::new(&String::from_utf8_lossy(&bytes)).map_err(io::Error::other)?),
    }))
}

/// A key, with a digest of its value and its elements.
#[derive(PartialEq, Eq)]
struct Key {
    key: Bytes,
    expires_at_ms: Option<u64>,
    digest: u128,
}

enum Source {
    Backup(ScanCursor),
    Cluster(Pages),
}

/// The keys of a scan, without the internal ones.
struct Keys {
    source: Source,
    /// The rest of a page. `true`: a part of the elements of the key before.
    rows: VecDeque<(Key, bool)>,
}

impl Keys {
    fn of(source: Source) -> Self {
        Self { source, rows: VecDeque::new() }
    }

    async fn next(&mut self) -> Result<Option<Key>, Failure> {
        while let Some(mut found) = self.next_row(false).await? {
            while let Some(part) = self.next_row(true).await? {
                found.digest =
                    xxh3_128_with_seed([found.digest, part.digest].map(u128::to_le_bytes).as_flattened(), 1);
            }
            if !is_timer(&found.key) && !is_import_key(&found.key) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// The next row, if it is of this kind.
    async fn next_row(&mut self, has_elements: bool) -> Result<Option<Key>, Failure> {
        while self.rows.is_empty() {
            let row = |key, value: &[u8], revision: u64, expires_at_ms| {
                (Key { key, expires_at_ms, digest: xxh3_128(value) }, revision == 0)
            };
            match &mut self.source {
                Source::Backup(cursor) if cursor.is_done() => break,
                Source::Backup(cursor) => {
                    let records = cursor.next_page(PAGE_BYTES).map_err(unusable_copy)?.records.into_iter();
                    self.rows
                        .extend(records.map(|it| {
                            row(it.key, &it.value, it.revision.0, it.expires_at_ms.map(u64::from))
                        }));
                }
                Source::Cluster(pages) => {
                    let Some(page) = pages.next_page().await.map_err(Failure::of_read)? else { break };
                    self.rows.extend(
                        page.entries
                            .into_iter()
                            .map(|it| row(it.key, &it.value, it.revision, it.expires_at_ms)),
                    );
                }
            }
        }
        Ok(self.rows.pop_front_if(|(_, is_elements)| *is_elements == has_elements).map(|(key, _)| key))
    }
}
