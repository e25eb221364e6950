//! One watch for each namespace, and one for all node leases. So each write causes one event.

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Instant;

use bytes::Bytes;
use futures::future::try_join_all;
use h2::SendStream;
use raftmap_etcd_proto::etcdserverpb::watch_request::RequestUnion;
use raftmap_etcd_proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use raftmap_etcd_proto::mvccpb::event::EventType;
use tokio::task::spawn_local;
use xxhash_rust::xxh3::xxh3_64;

use super::grpc::{CallError, Responses, Servers, WATCH};
use super::ledger::{Change, Ledger};
use super::objects::{LEASES, Objects, end_of, namespace};
use super::tally::Tally;
use crate::exit::Failure;

const WATCHES_PER_STREAM: usize = 100;

/// What writers and watches record.
#[derive(Default)]
pub(super) struct Records {
    pub(super) ledger: Ledger,
    /// Since the last line of progress.
    pub(super) tally: Tally,
}

struct Watch {
    prefix: String,
    /// The server has sent all events up to this revision.
    revision: i64,
}

/// The watches of one call. Their IDs count from 1.
struct Stream {
    watches: Vec<Watch>,
    _requests: SendStream<Bytes>,
    responses: Responses,
    objects: Objects,
    records: Rc<RefCell<Records>>,
}

/// Starts all watches after `revision`, and returns when the servers have confirmed them.
pub(super) async fn start(
    servers: &Servers,
    objects: Objects,
    revision: i64,
    records: &Rc<RefCell<Records>>,
) -> Result<(), Failure> {
    let count = objects.namespaces.get();
    let ranges =
        (0..count).step_by(WATCHES_PER_STREAM).map(|first| first..count.min(first + WATCHES_PER_STREAM));
    let streams =
        ranges.map(|range: Range<usize>| range.map(namespace).collect()).chain([vec![LEASES.to_owned()]]);
    let open = async |prefixes: Vec<String>| {
        let watches: Vec<_> = prefixes.into_iter().map(|prefix| Watch { prefix, revision }).collect();
        let (requests, responses) =
            servers.stream(WATCH, watches.iter().zip(1..).map(create_request)).await?;
        let mut stream =
            Stream { watches, _requests: requests, responses, objects, records: Rc::clone(records) };
        let mut created = 0;
        while created < stream.watches.len() {
            created += usize::from(stream.receive().await?);
        }
        spawn_local(stream.follow());
        Ok::<_, Failure>(())
    };
    try_join_all(streams.map(open)).await.map(drop)
}

fn create_request((watch, watch_id): (&Watch, i64)) -> WatchRequest {
    let create = WatchCreateRequest {
        key: watch.prefix.clone().into(),
        range_end: end_of(&watch.prefix),
        start_revision: watch.revision + 1,
        prev_kv: true,
        progress_notify: true,
        watch_id,
        ..WatchCreateRequest::default()
    };
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

impl Stream {
    async fn follow(mut self) {
        loop {
            if let Err(error) = self.receive().await {
                return self.records.borrow_mut().ledger.violation(format!("a watch stream ended: {error}"));
            }
        }
    }

    /// Receives and checks one message. Returns whether it confirms a new watch.
    async fn receive(&mut self) -> Result<bool, Failure> {
        let response: WatchResponse = self.responses.next().await?.ok_or(CallError::Ended)?;
        let (id, arrived) = (response.watch_id, Instant::now());
        if response.canceled {
            let (reason, compacted) = (&response.cancel_reason, response.compact_revision);
            return Err(Failure::Failed(format!(
                "a watch was canceled: {reason:?}, compacted at {compacted}"
            )));
        }
        let watch = usize::try_from(id).ok().and_then(|id| self.watches.get_mut(id.checked_sub(1)?));
        let watch = watch.ok_or_else(|| Failure::Failed(format!("there is no watch with the ID {id}")))?;
        if response.events.is_empty() && !response.created {
            watch.revision = watch.revision.max(response.header.revision);
        }
        let Records { ledger, tally } = &mut *self.records.borrow_mut();
        for event in &response.events {
            let (key, revision) = (&event.kv.key, event.kv.mod_revision);
            if revision <= watch.revision {
                ledger.violation(format!(
                    "{} received revision {revision} after {}",
                    watch.prefix, watch.revision
                ));
            }
            watch.revision = revision;
            let is_expected = event.r#type == EventType::PUT && key.starts_with(watch.prefix.as_bytes());
            let Some(object) = self.objects.with_key(key).filter(|_| is_expected) else {
                ledger.violation(format!(
                    "{} received an unexpected event for {}",
                    watch.prefix,
                    key.escape_ascii()
                ));
                continue;
            };
            let change = Change {
                object,
                previous_revision: event.prev_kv.mod_revision,
                value_hash: xxh3_64(&event.kv.value),
            };
            ledger.check_previous(revision, change, xxh3_64(&event.prev_kv.value));
            if let Some(delay) = ledger.observed(revision, change, arrived) {
                tally.events.record(delay);
            }
        }
        Ok(response.created)
    }
}
