//! Carries out a plan. Each write has the condition that its key is still as the comparison saw it.

use std::iter::Peekable;
use std::time::Instant;

use futures::stream::{FuturesUnordered, StreamExt};
use raftmap_client::{Client, Code, Error, Expected, Operation};
use raftmap_proto::v1::{EtcdChange, SwapEtcdRequest};
use raftmap_state::Record;

use super::compare::{Comparison, Difference};
use super::plan::{Counts, Plan, SAMPLES_MAX, Step, Steps};
use crate::backups::temporary::unusable_copy;
use crate::exit::Failure;
use crate::import::send::batches::{BATCH_BYTES_MAX, BATCH_LINES_MAX};
use crate::import::send::collection::{Collection, CollectionError};
use crate::import::send::in_flight::{InFlight, slow_link_hint};
use crate::io::progress;

const REQUESTS_MAX: usize = 32;

/// What has become of a plan.
#[derive(Default)]
pub(super) struct Outcome {
    /// Those of the plan, without the conflicts.
    pub(super) counts: Counts,
    /// The number of keys that others have written since the comparison, and the first ones.
    pub(super) conflicts: u64,
    pub(super) samples: Vec<Step>,
}

#[derive(Debug, thiserror::Error)]
enum WriteError {
    #[error("{0}{hint}", hint = slow_link_hint(.0))]
    Cluster(#[from] Error),
    #[error(transparent)]
    Other(#[from] Failure),
}

impl From<CollectionError> for WriteError {
    fn from(error: CollectionError) -> Self {
        match error {
            CollectionError::Cluster(error) => Self::Cluster(error),
            error => Self::Other(Failure::Failed(error.to_string())),
        }
    }
}

pub(super) struct Writer<'a> {
    pub(super) comparison: &'a Comparison<'a>,
}

impl Writer<'_> {
    pub(super) async fn run(&self, plan: &Plan, steps: Steps) -> Result<Outcome, Failure> {
        let (bar, mut steps) = (progress::of_keys(plan.writes), steps.peekable());
        let mut outcome = Outcome { counts: plan.counts, ..Outcome::default() };
        let (mut in_flight, mut running) = (InFlight::new(REQUESTS_MAX), FuturesUnordered::new());
        let write_all = async {
            loop {
                while in_flight.has_room()
                    && let Some(batch) = next_batch(&mut steps)?
                {
                    let sent = in_flight.begin(batch.iter().map(|step| step.bytes).sum(), Instant::now());
                    running.push(async move { (sent, batch.len(), self.write(&batch).await) });
                }
                let Some((sent, keys, left)) = running.next().await else { return Ok(()) };
                in_flight.end(sent, Instant::now());
                left?.into_iter().for_each(|(step, difference)| outcome.leave(step, difference));
                bar.inc(keys as u64);
            }
        };
        let written: Result<(), Failure> = write_all.await;
        bar.finish_and_clear();
        written.map(|()| outcome).map_err(|failure| {
            Failure::OutcomeUnknown(format!(
                "{failure}\nSome keys may have been reverted. Run the command again for the rest."
            ))
        })
    }

    /// Returns the keys that it has left as they are, each with its new difference.
    async fn write(&self, batch: &[Step]) -> Result<Vec<(Step, Difference)>, Failure> {
        let (mut parts, mut left) = (vec![batch], Vec::new());
        while let Some(part) = parts.pop() {
            match (self.write_all_or_none(part).await, part) {
                (Ok(true), _) => {}
                // The other write may have been an earlier attempt of this one.
                (Ok(false), [step]) => match self.comparison.again(&step.map, step.key.clone()).await? {
                    None | Some(Difference::Same) => {}
                    Some(difference) => left.push((step.clone(), difference)),
                },
                (Ok(false), _) => parts.extend(part.chunks(part.len().div_ceil(2)).rev()),
                (Err(WriteError::Cluster(error)), [_, _, ..])
                    if error.cause().code == Some(Code::TOO_LARGE) =>
                {
                    parts.extend(part.chunks(1).rev());
                }
                (Err(error), _) => {
                    let key = String::from_utf8_lossy(&part[0].key);
                    return Err(Failure::Failed(format!("the key {}: {error}", key.escape_debug())));
                }
            }
        }
        Ok(left)
    }

    /// Returns `false` if one of the keys has changed since the comparison, or its time in the backup has passed.
    async fn write_all_or_none(&self, steps: &[Step]) -> Result<bool, WriteError> {
        let client = self.comparison.client.map(steps[0].map.as_str());
        match &steps[0] {
            step if step.map.is_versioned() => self.write_etcd(&client, steps).await,
            step if step.writes_elements => self.write_collection(&client, step).await,
            _ => self.write_values(&client, steps).await,
        }
    }

    async fn write_values(&self, client: &Client, steps: &[Step]) -> Result<bool, WriteError> {
        let mut txn = client.txn();
        for Step { map, key, difference, revision, expires_at_ms, .. } in steps {
            txn = txn.when(key.clone(), Expected::Revision(*revision));
            if *difference == Difference::Newer {
                txn = txn.then(Operation::delete(key.clone()));
                continue;
            }
            let (saved, _) = self.comparison.backup.get(map, key)?;
            let Some(expiry) = self.expiry_of(&saved) else { return Ok(false) };
            txn = match (difference, saved.expires_at_ms) {
                // The key keeps its revision, which is the token of a lock. So does a renewal, hence the condition.
                (Difference::Shortened, _) => {
                    txn.when(saved.key, Expected::ExpiresAt(*expires_at_ms)).then(expiry)
                }
                (_, None) => txn.then(Operation::put(saved.key, saved.value)),
                (_, Some(_)) => txn.then(Operation::put(saved.key, saved.value)).then(expiry),
            };
        }
        Ok(match steps {
            // An ordinary transaction returns the value that it replaces, which may be too large.
            [step] => txn.commit_large(step.bytes).await?,
            _ => txn.await?.succeeded,
        })
    }

    async fn write_collection(&self, client: &Client, step: &Step) -> Result<bool, WriteError> {
        let (saved, mut elements) = self.comparison.backup.get(&step.map, &step.key)?;
        let Some(expiry) = self.expiry_of(&saved) else { return Ok(false) };
        let mut collection = Collection::new(client, saved.key);
        while let Some(part) = elements.next_page(0).map_err(unusable_copy)?.records.pop() {
            collection.add(part.value).await?;
        }
        Ok(collection.finish(saved.value, expiry, Some(Expected::Revision(step.revision))).await?)
    }

    async fn write_etcd(&self, client: &Client, steps: &[Step]) -> Result<bool, WriteError> {
        let (backup, mut changes) = (self.comparison.backup, Vec::new());
        for Step { map, key, difference, .. } in steps {
            let saved = (*difference != Difference::Newer).then(|| backup.get(map, key)).transpose()?;
            let value = saved.map(|(saved, _)| saved.value);
            changes.push(EtcdChange { key: key.clone(), value, lease: backup.lease_of(key)? });
        }
        let mod_revisions = steps.iter().map(|step| step.revision.cast_signed()).collect();
        Ok(client.swap_etcd(SwapEtcdRequest { changes, mod_revisions, ..Default::default() }).await?)
    }

    /// What gives a key the expiry time that it has in the backup. `None` if that would delete it.
    fn expiry_of(&self, saved: &Record) -> Option<Operation> {
        match saved.expires_at_ms.map(u64::from) {
            time_ms if self.comparison.time.is_past(time_ms) => None,
            Some(time_ms) => Some(Operation::expire_at(saved.key.clone(), time_ms)),
            None => Some(Operation::persist(saved.key.clone())),
        }
    }
}

impl Outcome {
    fn leave(&mut self, step: Step, difference: Difference) {
        *self.counts.of(step.difference) -= 1;
        if difference == Difference::Expired {
            self.counts.expired += 1;
            return;
        }
        self.conflicts += 1;
        if self.samples.len() < SAMPLES_MAX {
            self.samples.push(step);
        }
    }
}

/// The next keys that fit into one request. A collection with elements is alone, and has one request at a time.
fn next_batch(steps: &mut Peekable<Steps>) -> Result<Option<Vec<Step>>, Failure> {
    let Some(first) = steps.next().transpose()? else { return Ok(None) };
    let (mut bytes, mut batch) = (first.bytes, vec![first]);
    while batch.len() < BATCH_LINES_MAX && !batch[0].writes_elements {
        let fits = |step: &Step| {
            step.map == batch[0].map && !step.writes_elements && bytes + step.bytes <= BATCH_BYTES_MAX
        };
        let Some(Ok(step)) = steps.next_if(|step| step.as_ref().is_ok_and(fits)) else { break };
        bytes += step.bytes;
        batch.push(step);
    }
    Ok(Some(batch))
}
