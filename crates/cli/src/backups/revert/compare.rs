//! Compares a backup with the cluster, and decides which differences are damage.

use std::cell::RefCell;
use std::cmp::Ordering;
use std::collections::HashMap;

use bytes::Bytes;
use raftmap_client::Client;
use raftmap_proto::v1::ChangeEtcdRequest;
use raftmap_redis::dump::SavedHash;
use raftmap_state::{ElementChanges, KeyRange, MapName, Record};
use raftmap_state_disk::DiskEngine;

use super::keys::{Content, Keys, Source};
use super::loaded::{Loaded, only};
use crate::backups::temporary::unusable_copy;
use crate::client::cluster_time::ClusterTime;
use crate::exit::Failure;

/// The leases of so many keys are looked up at once. Keys of 32 KiB then fit into a request.
const LOOKUPS_MAX: usize = 100;
/// For how many leases it is remembered whether they exist.
const LEASES_MAX: usize = 100_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Difference {
    /// Only the backup has the key.
    Missing,
    /// Its value or its elements differ, or it has got a lease.
    Changed,
    /// It only expires earlier.
    Shortened,
    /// Only the cluster has it.
    Newer,
    /// Its time or its lease in the backup has ended. If the cluster has a key of that name, that is another one.
    Expired,
    /// Only the backup has it, and it is a place in the queue of an etcd lock or election. Its client would never
    /// release it again.
    Released,
    /// It is equal, and lives at least as long.
    Same,
}

pub(super) struct Finding {
    pub(super) key: Bytes,
    pub(super) difference: Difference,
    /// The default for a key that is absent.
    pub(super) saved: Content,
    pub(super) current: Content,
    /// Its lease in the backup; 0: none.
    pub(super) lease: i64,
    /// Whether it is a hash with expiring fields in the backup.
    pub(super) has_expiring_fields: bool,
}

pub(super) struct Comparison<'a> {
    pub(super) backup: &'a Loaded,
    pub(super) client: &'a Client,
    pub(super) time: ClusterTime,
    /// Whether leases exist.
    leases: RefCell<HashMap<i64, bool>>,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(backup: &'a Loaded, client: &'a Client, time: ClusterTime) -> Self {
        Self { backup, client, time, leases: RefCell::default() }
    }

    /// The difference of a key as it is now. `None` if neither side has it.
    pub(super) async fn again(&self, map: &MapName, key: Bytes) -> Result<Option<Difference>, Failure> {
        self.leases.borrow_mut().clear();
        let mut difference = None;
        let keep = |finding: Finding| {
            difference = Some(finding.difference);
            Ok(())
        };
        self.run(map, &only(key), keep).await?;
        Ok(difference)
    }

    /// Calls `found` for each key of the range that either side has.
    pub(super) async fn run(
        &self,
        map: &MapName,
        range: &KeyRange,
        mut found: impl FnMut(Finding) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let client = self.client.map(map.as_str());
        let scan = client.scan().start(range.start.clone()).end(range.end.clone()).elements();
        let mut saved_keys = Keys::of(Source::Backup(self.backup.scan(map, range.clone())?));
        let mut current_keys = Keys::of(Source::Cluster(scan.await.map_err(Failure::of_read)?));
        let (mut saved, mut current) = (saved_keys.next().await?, current_keys.next().await?);
        let mut unleased = Vec::new();
        loop {
            let order = match (&saved, &current) {
                (None, None) => return self.find_new_leases(&mut unleased, &mut found).await,
                (Some(saved), Some(current)) => saved.key.cmp(&current.key),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
            };
            let then = saved.take_if(|_| order.is_le()).map(|key| (key, &mut saved_keys));
            let now = current.take_if(|_| order.is_ge()).map(|key| (key, &mut current_keys));
            let finding = self.one_key(map, then, now).await?;
            if map.is_versioned() && finding.difference == Difference::Same && finding.lease == 0 {
                unleased.push(finding);
            } else {
                found(finding)?;
            }
            if unleased.len() == LOOKUPS_MAX {
                self.find_new_leases(&mut unleased, &mut found).await?;
            }
            if order.is_le() {
                saved = saved_keys.next().await?;
            }
            if order.is_ge() {
                current = current_keys.next().await?;
            }
        }
    }

    /// Each side has the key, if it exists there, and the scan in which its elements follow.
    async fn one_key(
        &self,
        map: &MapName,
        then: Option<(Record, &mut Keys)>,
        now: Option<(Record, &mut Keys)>,
    ) -> Result<Finding, Failure> {
        // A slice would keep its whole page in memory.
        let key =
            then.as_ref().or(now.as_ref()).map(|(it, _)| Bytes::copy_from_slice(&it.key)).unwrap_or_default();
        let (mut saved, mut current, mut hash, mut lease) = (None, None, None, 0);
        if let Some((record, keys)) = then {
            saved = Some(keys.content(&record, |_| Ok(())).await?);
            let later = now.as_ref().map(|(record, _)| record);
            match map.is_versioned() {
                true => lease = self.backup.lease_of(&key)?,
                false => hash = self.backup.hash(map, &record, later, self.time.now_ms())?,
            }
        }
        if let Some((record, keys)) = now {
            hash.iter_mut().try_for_each(|hash| hash.see_value(&record.value)).map_err(unusable_copy)?;
            let see = |part| hash.as_mut().map_or(Ok(()), |hash| see_part(hash, part));
            current = Some(keys.content(&record, see).await?);
        }
        let difference = difference(saved, current, hash.as_ref().is_some_and(SavedHash::is_intact));
        let (saved, current) = (saved.unwrap_or_default(), current.unwrap_or_default());
        let has_expiring_fields = hash.as_ref().is_some_and(SavedHash::has_expiring_fields);
        let has_expired =
            self.time.is_past(saved.expires_at_ms) || hash.is_some_and(|hash| hash.has_expired());
        let difference = match difference {
            Difference::Same | Difference::Newer => difference,
            _ if has_expired || self.has_ended(lease).await? => Difference::Expired,
            Difference::Missing if lease != 0 && key.ends_with(format!("/{lease:x}").as_bytes()) => {
                Difference::Released
            }
            _ => difference,
        };
        Ok(Finding { key, difference, saved, current, lease, has_expiring_fields })
    }

    /// Takes equal keys of the map `etcd` that had no lease. A scan does not show whether they have one now.
    async fn find_new_leases(
        &self,
        equal: &mut Vec<Finding>,
        mut found: impl FnMut(Finding) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        if equal.is_empty() {
            return Ok(());
        }
        let request =
            ChangeEtcdRequest { keys: equal.iter().map(|it| it.key.clone()).collect(), ..Default::default() };
        let leases = self.client.change_etcd(request).await.map_err(Failure::of_read)?.key_leases;
        equal.drain(..).zip(leases).try_for_each(|(finding, lease)| match lease {
            0 => found(finding),
            _ => found(Finding { difference: Difference::Changed, ..finding }),
        })
    }

    async fn has_ended(&self, lease: i64) -> Result<bool, Failure> {
        let known = if lease == 0 { Some(true) } else { self.leases.borrow().get(&lease).copied() };
        if let Some(exists) = known {
            return Ok(!exists);
        }
        let request = ChangeEtcdRequest { leases: vec![lease], ..Default::default() };
        let exists =
            self.client.change_etcd(request).await.map_err(Failure::of_read)?.missing_leases.is_empty();
        let mut leases = self.leases.borrow_mut();
        if leases.len() >= LEASES_MAX {
            leases.clear();
        }
        leases.insert(lease, exists);
        Ok(!exists)
    }
}

/// `has_same_fields`: the key is a hash whose fields have only expired or been renewed.
fn difference(saved: Option<Content>, current: Option<Content>, has_same_fields: bool) -> Difference {
    let end_ms = |content: Content| content.expires_at_ms.unwrap_or(u64::MAX);
    match (saved, current) {
        (None, _) => Difference::Newer,
        (_, None) => Difference::Missing,
        (Some(saved), Some(current)) if saved.digest != current.digest && !has_same_fields => {
            Difference::Changed
        }
        (Some(saved), Some(current)) if end_ms(current) < end_ms(saved) => Difference::Shortened,
        _ => Difference::Same,
    }
}

fn see_part(hash: &mut SavedHash<DiskEngine>, part: Bytes) -> Result<(), Failure> {
    let invalid = |error| Failure::Failed(format!("the server has sent invalid elements: {error}"));
    let mut elements = ElementChanges::decode(part).map_err(invalid)?.iter();
    elements
        .try_for_each(|(name, value)| hash.see_element(&name, value.unwrap_or_default()))
        .map_err(unusable_copy)
}
