//! One client connection, which handles its requests in order.

mod asked;
mod blocking;
mod client;
mod commands;
mod config;
mod copies;
mod deliveries;
mod dispatch;
mod gets;
mod handshake;
mod measured;
mod muting;
mod output;
pub(crate) mod password;
mod pipeline;
pub(crate) mod plaintext;
mod queued;
mod refusals;
mod scripts;
pub(crate) mod shared;
mod stalls;
mod subscribed;
mod subscriptions;
mod transactions;

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::Either;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use raftmap_node::front::{AcceptedConnection, Io};
use raftmap_redis_data::refusal::{OUT_OF_MEMORY, Refusal};
use raftmap_redis_data::reply::{Reply, Version};
use raftmap_redis_data::request::{Request, RequestError, Requests};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::info;

use self::deliveries::Deliveries;
pub(crate) use self::deliveries::RECORDED_WITHIN;
use self::muting::Muting;
use self::queued::{Queued, Watched};
use self::shared::Shared;
use self::stalls::may_stall;
use self::subscribed::Subscribed;
use crate::lasting::Lasting;
use crate::map::Map;
use crate::memory::Claim;
use crate::pubsub::Queue;
use crate::relay::Answers;
use crate::server::clients::{Listed, Switches};
use crate::server::sentinel::ClientRoute;

/// The maximum number of received requests to handle as one batch.
const BATCH_REQUESTS_MAX: usize = 1024;
/// The minimum free space in the receive buffer.
const READ_BYTES: usize = 16 << 10;
/// How long a request waits for the memory of its arguments. Stalled clients give way sooner, but large writes may be
/// ahead of it.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(20);

/// The state of one connection.
pub(crate) struct Connection<'a> {
    shared: &'a Shared,
    accepted: AcceptedConnection,
    claim: Arc<Claim>,
    address: SocketAddr,
    id: u64,
    version: Version,
    name: Bytes,
    /// The map of the selected database.
    map: &'a Map,
    /// Whether the last `SELECT` failed. Commands for its database must not run in another one.
    is_select_refused: bool,
    /// The client library and its version.
    library: (Bytes, Bytes),
    last_command: &'static str,
    listed: Listed<'a>,
    /// The commands since `MULTI`, if a transaction is open.
    queued: Option<Queued>,
    watched: Watched,
    /// The database of the watched keys.
    watched_database: usize,
    topics: Subscribed,
    topics_memory: Lasting,
    messages: Arc<Queue>,
    /// The last change of the topics. Its confirmation is sent once the other servers count it.
    announced: Option<Answers>,
    /// The revision from which the last subscription began. Those that directly follow it in a batch share it.
    subscribed_since: Option<u64>,
    /// The last new script of `EVAL`. Its reply is sent once another server has it.
    shared_script: Option<Answers>,
    has_sent_readonly: bool,
    switches: Switches,
    muting: Muting,
    /// How the client has reached this server.
    route: ClientRoute,
    deliveries: Deliveries,
    is_closing: bool,
    requests: Requests,
    /// Whether the client has sent something since there was last no request to handle.
    has_input: bool,
    out: BytesMut,
    /// Output that a subscriber has yet to accept. Empty if only the flush remains.
    deferred: Option<BytesMut>,
}

/// Why a connection ends without the client having closed it.
enum ConnectionEnd {
    Broken(io::Error),
    /// A request gets no reply, for example because its outcome is unknown. Closing the connection tells the client so.
    Unknown,
}

impl From<io::Error> for ConnectionEnd {
    fn from(error: io::Error) -> Self {
        Self::Broken(error)
    }
}

/// Waits until a server that has been able to serve requests no longer is.
fn becomes_cut_off(mut cut_off: watch::Receiver<bool>) -> impl Future<Output = ()> {
    let is_cut_off = *cut_off.borrow();
    async move {
        if is_cut_off {
            drop(cut_off.wait_for(|cut_off| !cut_off).await);
        }
        drop(cut_off.wait_for(|cut_off| *cut_off).await);
    }
}

impl<'a> Connection<'a> {
    pub(crate) fn new(
        shared: &'a Shared,
        accepted: AcceptedConnection,
        address: SocketAddr,
        local_address: SocketAddr,
        route: ClientRoute,
    ) -> Self {
        let id = shared.server.clients.id_of(shared.server.connected());
        Self {
            shared,
            claim: shared.server.claim(Some(&accepted)),
            accepted,
            address,
            id,
            version: Version::default(),
            name: Bytes::new(),
            map: shared.databases.default_map(),
            is_select_refused: false,
            library: (Bytes::new(), Bytes::new()),
            last_command: "NULL",
            listed: shared.server.clients.add(id, address, local_address),
            queued: None,
            watched: Watched::default(),
            watched_database: 0,
            topics: Subscribed::default(),
            topics_memory: shared.runner.lasting(),
            messages: Arc::default(),
            announced: None,
            subscribed_since: None,
            shared_script: None,
            has_sent_readonly: false,
            switches: Switches::default(),
            muting: Muting::default(),
            route,
            deliveries: Deliveries::default(),
            is_closing: false,
            requests: Requests::new(shared.limits),
            has_input: false,
            out: BytesMut::new(),
            deferred: None,
        }
    }

    /// Handles requests until the client disconnects or the server stops.
    pub(crate) async fn serve(mut self, mut io: Io) -> io::Result<()> {
        let end = self.handle_requests(&mut io).await;
        self.unsubscribe_from_all();
        self.deliveries.is_broken |=
            matches!(&end, Err(ConnectionEnd::Broken(error)) if self.is_failure(error));
        let (shared, deliveries) = (self.shared, std::mem::take(&mut self.deliveries));
        drop(self);
        deliveries.end(shared, io).await;
        match end {
            Ok(()) | Err(ConnectionEnd::Unknown) => Ok(()),
            Err(ConnectionEnd::Broken(error)) => Err(error),
        }
    }

    /// Whether replies may have been lost with an error of the connection.
    fn is_failure(&self, error: &io::Error) -> bool {
        match error.kind() {
            // A client with TLS may end without saying so.
            io::ErrorKind::UnexpectedEof => false,
            // Jedis closes every connection with a reset. Other clients do that if they have not read a reply.
            io::ErrorKind::ConnectionReset => !self.library.0.starts_with(b"jedis"),
            _ => true,
        }
    }

    async fn handle_requests(&mut self, io: &mut Io) -> Result<(), ConnectionEnd> {
        // These wait for the whole connection, and are polled only when they were woken. Otherwise each request would
        // lock the lists of waiters, which all connections share.
        let (killed, stop) = (self.listed.entry.killed.clone(), &self.shared.stop);
        let mut closed = FuturesUnordered::from_iter([stop.run_until_cancelled(killed.cancelled())]);
        let mut cut_off =
            FuturesUnordered::from_iter([becomes_cut_off(self.shared.server.cluster.cut_off())]);
        while !self.is_closing {
            let mut batch = Vec::new();
            let unparsed_bytes = self.requests.buffer().len();
            let error = self.add_requests(&mut batch);
            self.shared.server.stats.count_input(unparsed_bytes.saturating_sub(self.requests.buffer().len()));
            self.has_input = !batch.is_empty() || error.is_some();
            if !self.has_input {
                if self.deferred.is_some() {
                    self.send(io).await?;
                    continue;
                }
                if self.accepted.hold_within(self.bytes_to_hold(), MEMORY_TIMEOUT).await.is_err() {
                    if self.give_up_request() {
                        continue;
                    }
                    self.reject(OUT_OF_MEMORY);
                    self.send(io).await?;
                    break;
                }
                self.requests.buffer().reserve(READ_BYTES);
                // Between commands, a client may be idle for as long as it likes.
                let is_within_command = self.requests.bytes() > 0 || self.queued.is_some();
                let read = match is_within_command {
                    true => Either::Left(may_stall(
                        &self.accepted,
                        self.switches,
                        io.read_buf(self.requests.buffer()),
                    )),
                    false => Either::Right(io.read_buf(self.requests.buffer()).map(Ok)),
                };
                tokio::select! {
                    read = read => match read {
                        Ok(read) => if read? == 0 { return Ok(()) } else { self.deliveries.note_arrival() },
                        Err(_) => return Err(self.give_way_within_command(io).await.into()),
                    },
                    () = self.deliveries.acknowledged() => self.deliveries.settle_due(),
                    reason = self.accepted.distrusted() => {
                        info!(address = %self.address, reason, "closing a Redis connection");
                        return Ok(());
                    }
                    // Sentinels close the connections to a former primary too, so that clients look for the next one.
                    _ = cut_off.next() => {
                        info!(address = %self.address, "closing a Redis connection: this server cannot serve requests");
                        return Ok(());
                    }
                    () = self.messages.filled(), if !self.topics.is_empty() => {
                        if !self.send_messages(io).await? {
                            return Ok(());
                        }
                    }
                    _ = closed.next() => return Ok(()),
                }
                continue;
            }
            // Without `cut_off`, a request that began before the server was cut off would wait for its timeout.
            {
                // Pinned in place, because moving so large a future would slow down a single `GET`.
                let handling = pin!(self.handle_batch(batch, io));
                tokio::select! {
                    biased;
                    handled = handling => handled?,
                    _ = cut_off.next() => return Err(ConnectionEnd::Unknown),
                }
            }
            if let Some(RequestError::Refused(refusal)) = error {
                let refusal = self.refuse(refusal);
                self.reject(refusal);
            } else if let Some(RequestError::Protocol(error)) = error {
                self.shared.server.acceptor.log(
                    self.address,
                    "closing a Redis connection",
                    &error.to_string(),
                );
                self.reject(Refusal(error.to_string().into()));
                self.is_closing = true;
            }
            self.send(io).await?;
            if self.last_command == "quit" {
                self.deliveries.note_asking_again();
            }
            // The rest of a transaction or a pipeline may still be refused.
            if self.queued.is_none() && self.requests.bytes() == 0 {
                self.deliveries.settle_arrived();
            }
            self.deliveries.end_batch();
        }
        io.shutdown().await?;
        Ok(())
    }

    /// Answers a request that was not read in full.
    fn reject(&mut self, refusal: Refusal) {
        self.note_error("", None, &refusal.0);
        self.muting.next_request();
        if !self.muting.is_muted() {
            Reply::Error(refusal.0).put(&mut self.out, self.version);
        }
    }

    /// A request that has grown large takes the memory for a whole write at once. So several of them wait for each
    /// other, instead of all getting stuck halfway.
    fn bytes_to_hold(&self) -> usize {
        let (bytes, write_bytes) = (self.bytes(), self.shared.limits.write_bytes_max);
        let is_large = bytes > write_bytes / 3;
        if is_large {
            bytes.max(self.shared.limits.request_bytes_max().min(write_bytes + write_bytes / 8))
        } else {
            bytes
        }
    }

    /// Frees an open transaction or a long request, which then fails with `OOM`. Returns whether there was one.
    fn give_up_request(&mut self) -> bool {
        let Some(queued) = self.queued.as_mut().filter(|queued| queued.bytes > 0) else {
            return self.requests.skip(READ_BYTES, OUT_OF_MEMORY);
        };
        queued.fail(OUT_OF_MEMORY);
        true
    }

    /// Tells the client why its connection is closed, unless that would wait.
    async fn give_way_within_command(&mut self, io: &mut Io) -> io::Error {
        self.reject(OUT_OF_MEMORY);
        let _unsent =
            timeout(Duration::ZERO, async { io.write_all(&self.out).await.and(io.flush().await) }).await;
        self.gave_way()
    }

    fn gave_way(&self) -> io::Error {
        info!(address = %self.address, "closing a Redis connection: it is stalled, and others need its memory");
        io::ErrorKind::OutOfMemory.into()
    }

    /// The memory that the connection uses between batches, in bytes.
    fn bytes(&self) -> usize {
        let queued = self.queued.as_ref().map_or(0, |queued| queued.bytes);
        self.requests.bytes() + queued + self.watched.bytes()
    }

    /// Adds the requests that have arrived. Returns the error after them, if any.
    fn add_requests(&mut self, batch: &mut Vec<Request>) -> Option<RequestError> {
        let is_unauthenticated = self.accepted.rights().is_err();
        // The first request may authenticate the client, which changes the limits for the next one.
        let batch_max = if is_unauthenticated { 1 } else { BATCH_REQUESTS_MAX };
        while batch.len() < batch_max {
            match self.requests.next(is_unauthenticated) {
                Ok(Some(request)) => batch.push(request),
                Ok(None) => break,
                Err(error) => return Some(error),
            }
        }
        None
    }
}
