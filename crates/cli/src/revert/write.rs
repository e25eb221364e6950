//! Carries out a plan. Each request is safe to repeat.

use std::num::NonZeroU64;

use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use raftmap_client::{Client, Operation};
use raftmap_proto::v1::{ChangeEtcdRequest, EtcdChange};
use raftmap_state::internal::needs_elements;
use raftmap_state::{KeyRange, MapName, Record, ScanCursor};

use super::loaded::{Loaded, unusable_copy};
use super::plan::{PAGE_BYTES, Plan, Step};
use crate::exit::Failure;
use crate::import::batches::{BATCH_BYTES_MAX, BATCH_LINES_MAX, InFlight};
use crate::import::collection::{Collection, CollectionError, is_large};
use crate::import::features::Features;
use crate::import::progress::progress_bar;

const REQUESTS_MAX: usize = 32;

enum Request {
    Put(Vec<(Bytes, Bytes)>),
    Delete(Vec<Bytes>),
    Etcd(Vec<EtcdChange>),
    /// A key that expires, is large or is a collection, and the cursor of its elements.
    Alone(Record, Box<ScanCursor>),
}

/// A request, and what it counts for.
struct Batch {
    map: MapName,
    request: Request,
    keys: usize,
    bytes: usize,
}

pub(super) async fn all(
    backup: &Loaded,
    client: &Client,
    features: Features,
    plan: Plan,
) -> Result<(), Failure> {
    let bar = progress_bar(plan.writes, 0);
    let mut batches = Batches { backup, steps: plan.into_steps()?, map: MapName::default(), next: None };
    let (mut in_flight, mut running) = (InFlight::new(REQUESTS_MAX), FuturesUnordered::new());
    let write_all = async {
        loop {
            while in_flight.has_room()
                && let Some(Batch { map, request, keys, bytes }) = batches.next()?
            {
                in_flight.begin(bytes);
                let client = client.map(map.as_str());
                running.push(async move { request.send(&client, features).await.map(|()| (keys, bytes)) });
            }
            let Some((keys, bytes)) = running.next().await.transpose()? else { return Ok(()) };
            in_flight.end(bytes);
            bar.inc(keys as u64);
        }
    };
    let written: Result<(), Failure> = write_all.await;
    bar.finish_and_clear();
    written.map_err(|failure| {
        Failure::OutcomeUnknown(format!(
            "{failure}\nSome keys may have been reverted. Run the command again for the rest."
        ))
    })
}

struct Batches<'a, S> {
    backup: &'a Loaded,
    steps: S,
    map: MapName,
    /// The first key of the next batch.
    next: Option<Batch>,
}

impl<S: Iterator<Item = Result<Step, Failure>>> Batches<'_, S> {
    fn next(&mut self) -> Result<Option<Batch>, Failure> {
        let Some(mut batch) = self.next.take().map_or_else(|| self.one_key(), |next| Ok(Some(next)))? else {
            return Ok(None);
        };
        while let Some(mut one) = self.one_key()? {
            let fits = one.map == batch.map
                && batch.keys < BATCH_LINES_MAX
                && batch.bytes + one.bytes <= BATCH_BYTES_MAX;
            match (&mut batch.request, &mut one.request) {
                (Request::Put(all), Request::Put(more)) if fits => all.append(more),
                (Request::Delete(all), Request::Delete(more)) if fits => all.append(more),
                (Request::Etcd(all), Request::Etcd(more)) if fits => all.append(more),
                _ => {
                    self.next = Some(one);
                    break;
                }
            }
            (batch.keys, batch.bytes) = (batch.keys + 1, batch.bytes + one.bytes);
        }
        Ok(Some(batch))
    }

    fn one_key(&mut self) -> Result<Option<Batch>, Failure> {
        let (bytes, request) = loop {
            match self.steps.next().transpose()? {
                None => return Ok(None),
                Some(Step::Map(map)) => self.map = map,
                Some(Step::Put(key)) => break self.put(key)?,
                Some(Step::Delete(key)) if self.map.is_versioned() => {
                    break (key.len(), Request::Etcd(vec![EtcdChange { key, value: None, lease: 0 }]));
                }
                Some(Step::Delete(key)) => break (key.len(), Request::Delete(vec![key])),
            }
        };
        Ok(Some(Batch { map: self.map.clone(), request, keys: 1, bytes }))
    }

    fn put(&self, start: Bytes) -> Result<(usize, Request), Failure> {
        let mut cursor =
            self.backup.scan(&self.map, KeyRange { end: [&start[..], &[0]].concat().into(), start })?;
        // A page has at least one record.
        let found = cursor.next_page(0).map_err(unusable_copy)?.records.pop();
        let record = found.ok_or_else(|| unusable_copy("a key is missing"))?;
        let bytes = record.key.len() + record.value.len();
        let has_elements = !cursor.is_done() || needs_elements(&record.value);
        Ok(match record {
            Record { key, value, .. } if self.map.is_versioned() => (
                bytes,
                Request::Etcd(vec![EtcdChange {
                    lease: self.backup.lease_of(&key)?,
                    key,
                    value: Some(value),
                }]),
            ),
            Record { key, value, expires_at_ms: None, .. } if !has_elements && !is_large(value.len()) => {
                (bytes, Request::Put(vec![(key, value)]))
            }
            record => (
                bytes + usize::from(has_elements) * BATCH_BYTES_MAX,
                Request::Alone(record, Box::new(cursor)),
            ),
        })
    }
}

impl Request {
    async fn send(self, client: &Client, features: Features) -> Result<(), Failure> {
        let written = match self {
            Self::Put(entries) => client.put_many(entries).await.map(drop),
            Self::Delete(keys) => client.delete_many(keys).await.map(drop),
            Self::Etcd(changes) => {
                client.change_etcd(ChangeEtcdRequest { changes, ..Default::default() }).await.map(drop)
            }
            Self::Alone(record, cursor) => {
                let key = String::from_utf8_lossy(&record.key).escape_debug().to_string();
                let written = put_alone(client, features, record, *cursor).await?;
                return written.map_err(|error| Failure::Failed(format!("the key {key}: {error}")));
            }
        };
        written.map_err(|error| Failure::Failed(error.to_string()))
    }
}

/// The outer error is one of the backup's copy.
async fn put_alone(
    client: &Client,
    features: Features,
    Record { key, value, expires_at_ms, .. }: Record,
    mut elements: ScanCursor,
) -> Result<Result<(), CollectionError>, Failure> {
    let expiry = match expires_at_ms.map(NonZeroU64::get) {
        Some(time_ms) => Operation::expire_at(key.clone(), time_ms),
        None => Operation::persist(key.clone()),
    };
    if elements.is_done() && !needs_elements(&value) {
        let (bytes, txn) = (value.len(), client.txn().then(Operation::put(key, value)).then(expiry));
        // An ordinary transaction returns the value that it replaces, which may be too large.
        let written = if features.has_large_writes() {
            txn.commit_large(bytes).await.map(drop)
        } else {
            txn.await.map(drop)
        };
        return Ok(written.map_err(Into::into));
    }
    let mut collection = Collection::new(client, features, key);
    while !elements.is_done() {
        for part in elements.next_page(PAGE_BYTES).map_err(unusable_copy)?.records {
            if let Err(error) = collection.add(part.value).await {
                return Ok(Err(error));
            }
        }
    }
    Ok(collection.finish(value, expiry).await)
}
