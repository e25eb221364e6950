//! Many watches on one stream.
//!
//! A watch has no queue: it is a revision, and reads its next changes when the client has room for them. So a slow
//! client costs little memory, and loses nothing unless its changes are compacted.

mod events;
mod start;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, OptionFuture};
use futures::stream::{self, FuturesUnordered};
use futures::{FutureExt, Stream, StreamExt};
use raftmap_etcd_proto::etcdserverpb::watch_request::RequestUnion;
use raftmap_etcd_proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use raftmap_state::versioned::Page;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

use self::start::{Refusal, Start, Started, Watch};
use crate::call::Call;
use crate::encoding::format::Format;
use crate::error::Error;
use crate::wire::{MessageMemory, Requests};

/// The ID in a response that is for no watch, or for all of them.
const NO_WATCH: i64 = -1;

/// How often a watch without events receives its revision, if it has asked for that.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The responses of several watches are sent together up to this size, which saves a frame and a system call for each.
const TOGETHER_BYTES: usize = 8 << 10;

/// Serves a stream. It continues when the client has sent its last request.
pub(crate) fn serve(
    call: Arc<Call>,
    requests: Requests<WatchRequest>,
) -> impl Stream<Item = Result<Bytes, Error>> + Send {
    let interval = call.shared.own().map_or(PROGRESS_INTERVAL, |own| own.progress_interval);
    let mut ticks = interval_at(Instant::now() + interval, interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let watches = Watches {
        memory: MessageMemory::new(&call),
        call,
        requests: Some(requests),
        starting: None,
        confirmed_bytes: 0,
        by_id: BTreeMap::new(),
        next_id: 0,
        started: 0,
        due: FuturesUnordered::new(),
        ticks,
        progress: None,
        responses: VecDeque::new(),
    };
    stream::unfold(watches, |mut watches| async { Some((watches.next_messages().await, watches)) })
}

/// The watches of one stream.
struct Watches {
    call: Arc<Call>,
    /// `None` after the last one.
    requests: Option<Requests<WatchRequest>>,
    /// The watch that is being started. Further requests wait for it, since clients rely on their order.
    starting: Option<BoxFuture<'static, Result<Started, Error>>>,
    /// How much of the requests had arrived when the leader was last asked. One answer serves all of those.
    confirmed_bytes: u64,
    /// Counts the events in `responses`, until the last of them is sent.
    memory: MessageMemory,
    /// Each watch with its number among those that were ever started, since a client can use an ID again.
    by_id: BTreeMap<i64, (u64, Watch)>,
    next_id: i64,
    started: u64,
    /// One future for each watch, which returns its ID and number when it has something to read.
    due: FuturesUnordered<BoxFuture<'static, (i64, u64)>>,
    ticks: Interval,
    progress: Option<Progress>,
    responses: VecDeque<WatchResponse>,
}

/// Watches that are brought to one revision, to tell the client that it has all their events up to there. Nothing else
/// is read meanwhile, because the client would go back to that revision when it resumes.
struct Progress {
    revision: i64,
    unfinished: Vec<i64>,
    /// Whether the client has requested it, for the whole stream. Otherwise each watch gets its own response.
    is_for_all: bool,
}

impl Watches {
    /// Encodes the next response, and those that can follow without waiting for a change.
    async fn next_messages(&mut self) -> Result<Bytes, Error> {
        let format = self.call.format;
        let mut messages = vec![format.encode_in_stream(&self.next().await?)];
        let mut bytes = messages[0].len();
        // A client of the gateway may take each piece for one message.
        while format == Format::Grpc && bytes < TOGETHER_BYTES {
            if let Some(response) = self.responses.pop_front() {
                let message = format.encode_in_stream(&response);
                bytes += message.len();
                messages.push(message);
            } else if self.progress.is_none()
                && let Some(Some(due)) = self.due.next().now_or_never()
            {
                // Also for a read without events, so that the messages do not wait for many of those.
                bytes += TOGETHER_BYTES / 64;
                self.read_due(due).await?;
            } else {
                break;
            }
        }
        Ok(if messages.len() == 1 { messages.remove(0) } else { messages.concat().into() })
    }

    async fn next(&mut self) -> Result<WatchResponse, Error> {
        loop {
            if let Some(response) = self.responses.pop_front() {
                return Ok(response);
            }
            // Reads need not wait, so a watch that is far behind would otherwise keep the thread from other clients.
            tokio::task::coop::consume_budget().await;
            self.memory.release();
            if let Some(progress) = self.progress.take() {
                self.advance(progress).await?;
                continue;
            }
            let requests = self.requests.as_mut().filter(|_| self.starting.is_none());
            tokio::select! {
                Some(request) = async { Some(requests?.next().await) } => match request? {
                    Some(Ok(request)) => self.handle(request).await?,
                    Some(Err(invalid)) => self.refuse(Refusal::of(&self.call, &invalid))?,
                    None => self.requests = None,
                },
                Some(started) = OptionFuture::from(self.starting.as_mut()) => self.add(started?)?,
                Some(due) = self.due.next() => self.read_due(due).await?,
                _ = self.ticks.tick() => self.notify_idle_watches().await?,
            }
        }
    }

    async fn handle(&mut self, request: WatchRequest) -> Result<(), Error> {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => self.create(request)?,
            Some(RequestUnion::CancelRequest(request)) => {
                self.cancel(request.watch_id, WatchResponse::default())?
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                let revision = self.call.shared.node.latest_watched_revision().await?;
                // As in etcd, there is no response while a watch starts in the future.
                if self.by_id.values().all(|(_, watch)| watch.start_revision <= revision + 1) {
                    let unfinished = self.by_id.keys().copied().collect();
                    self.progress = Some(Progress { revision, unfinished, is_for_all: true });
                }
            }
            None => {}
        }
        Ok(())
    }

    fn create(&mut self, request: WatchCreateRequest) -> Result<(), Error> {
        if request.watch_id != 0 && self.by_id.contains_key(&request.watch_id) {
            return self.refuse(Refusal("mvcc: duplicate watch ID provided on the WatchStream".to_owned()));
        }
        let (taken_bytes, arrived_bytes) = self.requests.as_ref().map_or((0, 0), Requests::positions);
        let asks_leader = request.start_revision == 0 && taken_bytes > self.confirmed_bytes;
        if asks_leader {
            self.confirmed_bytes = arrived_bytes;
        }
        let (call, has_others) = (Arc::clone(&self.call), !self.by_id.is_empty());
        self.starting = Some(Start { call, request, asks_leader, has_others }.run().boxed());
        Ok(())
    }

    fn refuse(&mut self, Refusal(cancel_reason): Refusal) -> Result<(), Error> {
        let refused = self.response(NO_WATCH, self.call.shared.node.versioned_revision()?);
        self.responses.push_back(WatchResponse { created: true, canceled: true, cancel_reason, ..refused });
        Ok(())
    }

    fn add(&mut self, Started { id, revision, compacted, watch }: Started) -> Result<(), Error> {
        self.starting = None;
        let watch = match watch {
            Ok(watch) => watch,
            Err(refusal) => return self.refuse(refusal),
        };
        let id = if id == 0 { self.unused_id() } else { id };
        self.responses.push_back(WatchResponse { created: true, ..self.response(id, revision) });
        let is_compacted = watch.start_revision < compacted;
        self.started += 1;
        self.by_id.insert(id, (self.started, watch));
        if is_compacted {
            return self
                .cancel(id, WatchResponse { compact_revision: compacted, ..WatchResponse::default() });
        }
        self.schedule(id);
        Ok(())
    }

    fn unused_id(&mut self) -> i64 {
        loop {
            self.next_id += 1;
            if !self.by_id.contains_key(&(self.next_id - 1)) {
                return self.next_id - 1;
            }
        }
    }

    /// Ends a watch, if it exists. `why` has the fields that give the reason.
    fn cancel(&mut self, id: i64, why: WatchResponse) -> Result<(), Error> {
        if self.by_id.remove(&id).is_some() {
            let header = self.call.shared.current_header()?.into();
            self.responses.push_back(WatchResponse { header, watch_id: id, canceled: true, ..why });
        }
        Ok(())
    }

    fn response(&self, watch_id: i64, revision: i64) -> WatchResponse {
        WatchResponse {
            header: self.call.shared.header(revision).into(),
            watch_id,
            ..WatchResponse::default()
        }
    }

    async fn read_due(&mut self, (id, number): (i64, u64)) -> Result<(), Error> {
        if self.by_id.get(&id).is_some_and(|(current, _)| *current == number) {
            self.read(id, i64::MAX).await?;
            self.schedule(id);
        }
        Ok(())
    }

    /// Adds the future of a watch to `due`.
    fn schedule(&mut self, id: i64) {
        let Some((number, watch)) = self.by_id.get(&id) else { return };
        let (due, changed) = ((id, *number), (!watch.changes.is_behind()).then(|| watch.changes.changed()));
        self.due.push(OptionFuture::from(changed).map(move |_| due).boxed());
    }

    /// Reads the next events of a watch, up to a revision, and queues their responses.
    async fn read(&mut self, id: i64, through: i64) -> Result<(), Error> {
        let Some((_, watch)) = self.by_id.get_mut(&id) else { return Ok(()) };
        // Events that find no memory are read again later, so that they use none meanwhile.
        let page = loop {
            let mut bytes = 0;
            let fits = |page: &Page| {
                bytes = events::bytes(page);
                self.memory.try_hold(bytes)
            };
            match watch.changes.read_if(through, fits).await? {
                Some(page) => break page,
                None => self.memory.hold(bytes).await?,
            }
        };
        let watcher = watch.changes.watcher();
        if let Err(error) = self.call.check(|rights| rights.check_read_keys(&watcher.keys)) {
            return self
                .cancel(id, WatchResponse { cancel_reason: error.as_reason(), ..WatchResponse::default() });
        }
        match page {
            Page::Compacted(compact_revision) => {
                self.cancel(id, WatchResponse { compact_revision, ..WatchResponse::default() })?;
            }
            Page::Events(events) if events.is_empty() => {}
            Page::Events(events) => {
                // Some clients resume after the revision in the header, so it must not be above what was read.
                let (revision, has_fragments) = (watcher.next - 1, watch.has_fragments);
                watch.is_idle = false;
                let response = self.response(id, revision);
                self.responses.extend(events::responses(&response, events, has_fragments));
            }
        }
        Ok(())
    }

    /// Starts the progress notifications for the watches that want them and had no events since the last tick.
    async fn notify_idle_watches(&mut self) -> Result<(), Error> {
        let mut unfinished = Vec::new();
        for (id, (_, watch)) in &mut self.by_id {
            // One that is behind would keep all others waiting until it has caught up.
            if std::mem::replace(&mut watch.is_idle, true)
                && watch.notifies_progress
                && !watch.changes.is_behind()
            {
                unfinished.push(*id);
            }
        }
        if !unfinished.is_empty() {
            let revision = self.call.shared.node.latest_watched_revision().await?;
            unfinished.retain(|id| self.by_id[id].1.start_revision <= revision + 1);
            self.progress = Some(Progress { revision, unfinished, is_for_all: false });
        }
        Ok(())
    }

    /// Reads one page of the next unfinished watch.
    async fn advance(&mut self, mut progress: Progress) -> Result<(), Error> {
        let Progress { revision, is_for_all, .. } = progress;
        let Some(&id) = progress.unfinished.last() else {
            self.responses.extend(is_for_all.then(|| self.response(NO_WATCH, revision)));
            return Ok(());
        };
        self.read(id, revision).await?;
        let next = self.by_id.get(&id).map(|(_, watch)| watch.changes.watcher().next);
        if next.is_none_or(|next| next > revision) {
            progress.unfinished.pop();
            self.responses.extend((!is_for_all && next.is_some()).then(|| self.response(id, revision)));
        }
        self.progress = Some(progress);
        Ok(())
    }
}
