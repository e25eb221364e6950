//! The client, and how it sends and retries requests.
//!
//! A call makes one or more attempts, each at one server. Writes belong to a session, so that a retry is applied once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use raftmap_proto::v1::OpenSessionRequest;
use raftmap_proto::v1::failure::Code;
use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::tagged_response::Response;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use crate::calls::{Call, StreamingCall, Write};
use crate::contended::Contended;
use crate::error::Error;
use crate::local::Local;
use crate::local_service::LocalService;
use crate::messages::Messages;
use crate::network::{READS_MAX, Target};
use crate::outside::{self, Closure};
use crate::passengers::Passengers;
use crate::queues::Queues;
use crate::retry::{Failed, History, Next};
use crate::servers::{Server, Servers};
use crate::session::{Sequence, SessionSlot, WaitingSessions};
use crate::timeouts::{Timeouts, sending_time};
use crate::write_limit::{IN_FLIGHT_BYTES_MAX, WriteLimit};

/// A client of one map of a cluster: the default one, unless it was created by [`Client::map`]. Clones are cheap and
/// share the connections and the session.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
    /// The name of the map; empty for the default one.
    map: Arc<str>,
}

/// What the clients of all maps share.
struct Inner {
    servers: Servers,
    timeouts: Timeouts,
    sessions: SessionSlot<Failed>,
    /// Separate sessions for transactions that wait at their server.
    waiting: WaitingSessions,
    contended: Contended,
    queues: Queues,
    passengers: Passengers,
    write_limit: WriteLimit,
    /// See [`Client::last_written`].
    written: AtomicU64,
}

#[doc(hidden)]
impl Client {
    /// Creates a client of a server in the same process, without a network, and with the default timeouts.
    pub fn local(service: Arc<dyn LocalService>) -> Self {
        Self::new(Servers::Local(Local(service)), Timeouts::default())
    }

    /// The revision of the last write that was acknowledged to this client or a clone.
    pub fn last_written(&self) -> u64 {
        self.inner.written.load(Ordering::Relaxed)
    }
}

impl Client {
    pub(crate) fn new(servers: Servers, timeouts: Timeouts) -> Self {
        let (sessions, waiting, write_limit) =
            (SessionSlot::default(), WaitingSessions::default(), WriteLimit::default());
        let (contended, queues, passengers) =
            (Contended::default(), Queues::default(), Passengers::default());
        let inner = Inner {
            servers,
            timeouts,
            sessions,
            waiting,
            contended,
            queues,
            passengers,
            write_limit,
            written: 0.into(),
        };
        Self { inner: Arc::new(inner), map: Arc::default() }
    }

    /// Returns a client for the map `name` of the same cluster. It is cheap to create, since it shares the connections,
    /// the session and the settings of this client. The name has 1 to 64 characters, which the servers check. An empty
    /// name stands for the default map.
    ///
    /// ```no_run
    /// # async fn example(client: raftmap_client::Client) -> Result<(), raftmap_client::Error> {
    /// let carts = client.map("carts");
    /// carts.put("ann", "3 apples").await?;
    /// assert_eq!(client.get("ann").await?, None, "the default map is another one");
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn map(&self, name: impl AsRef<str>) -> Self {
        Self { inner: Arc::clone(&self.inner), map: name.as_ref().into() }
    }

    /// The name of this client's map, for requests.
    pub(crate) fn map_name(&self) -> &Arc<str> {
        &self.map
    }

    pub(crate) fn contended(&self) -> &Contended {
        &self.inner.contended
    }

    pub(crate) fn queues(&self) -> &Queues {
        &self.inner.queues
    }

    pub(crate) fn passengers(&self) -> &Passengers {
        &self.inner.passengers
    }

    pub(crate) fn shares_connections_with(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.inner, &other.inner)
    }

    fn identity(&self) -> usize {
        Arc::as_ptr(&self.inner).addr()
    }

    /// Marks the closure of an update or a transaction of this client.
    pub(crate) fn closure(&self) -> Closure {
        Closure::of(self.identity())
    }

    /// Fails within the closure of an update or a transaction of this client.
    pub(crate) fn check_outside_closure(&self) -> Result<(), Error> {
        outside::check(self.identity())
    }

    pub(crate) fn servers(&self) -> &Servers {
        &self.inner.servers
    }

    /// The client's timeouts, with the call's own `timeout` if it has one.
    pub(crate) fn timeouts(&self, timeout: Option<Duration>) -> Timeouts {
        self.inner.timeouts.of_call(timeout)
    }

    /// The attempts of a call that starts now.
    pub(crate) fn attempts(&self, timeout: Option<Duration>) -> Result<Attempts<'_>, Error> {
        self.check_outside_closure()?;
        Ok(Attempts::new(self, self.timeouts(timeout)))
    }

    /// Makes a call that is safe to repeat, and retries it until a server responds.
    pub(crate) async fn call<C: Call>(&self, request: C) -> Result<C::Response, Error> {
        self.call_with_size(request, 0).await
    }

    /// Like [`Self::call`], with more time to send about this many bytes.
    pub(crate) async fn call_with_size<C: Call>(
        &self,
        request: C,
        bytes: usize,
    ) -> Result<C::Response, Error> {
        self.repeat(request, bytes, self.timeouts(None).call + sending_time(bytes)).await
    }

    /// Like [`Self::call`], with another timeout.
    pub(crate) async fn call_within<C: Call>(
        &self,
        request: C,
        timeout: Duration,
    ) -> Result<C::Response, Error> {
        self.repeat(request, 0, timeout).await
    }

    async fn repeat<C: Call>(
        &self,
        request: C,
        bytes: usize,
        timeout: Duration,
    ) -> Result<C::Response, Error> {
        let mut attempts = self.attempts(Some(timeout))?;
        loop {
            match attempts.call(&request, Target::Leader, bytes).await {
                Ok(response) => return Ok(response),
                Err(failed) => attempts.retry(&failed).await?,
            };
        }
    }

    /// Retries a streaming call until a server sends the first message. Each further message may take up to
    /// `message_timeout`.
    pub(crate) async fn open<C: StreamingCall>(
        &self,
        request: &C,
        target: Target,
        timeout: Option<Duration>,
        message_timeout: Duration,
    ) -> Result<Messages<C::Message>, Error> {
        let mut attempts = self.attempts(timeout)?;
        loop {
            match attempts.open(request, target, message_timeout).await {
                Ok(messages) => return Ok(messages),
                Err(failed) => attempts.retry(&failed).await?,
            };
        }
    }

    /// Retries a read until a server responds. Reads are always safe to repeat.
    pub(crate) async fn read(
        &self,
        request: &Request,
        target: Target,
        timeout: Option<Duration>,
    ) -> Result<Response, Error> {
        let mut attempts = self.attempts(timeout)?;
        // The wait for a permit comes first, so that it does not count towards the timeout of an attempt.
        let _permit = match self.servers().reads().map(|reads| (reads, reads.try_acquire())) {
            Some((reads, Err(_))) => Some(Box::pin(read_permit(reads, &mut attempts)).await?),
            Some((_, Ok(permit))) => Some(permit),
            None => None,
        };
        loop {
            match attempts.call(request, target, 0).await {
                Ok(response) => return Ok(response),
                Err(failed) => attempts.retry(&failed.of_read()).await?,
            };
        }
    }

    /// Takes the next sequence number of the session. Opens a session if there is none, and waits if it is full.
    async fn sequence(
        &self,
        sessions: &SessionSlot<Failed>,
        attempts: &mut Attempts<'_>,
    ) -> Result<Sequence, Error> {
        // A session belongs to the cluster, not to one map.
        let request = OpenSessionRequest::default();
        loop {
            let sequence = sessions.sequence(|| async {
                self.servers().check_isolation()?;
                let server = self.servers().pick(Target::Leader, attempts.deadline).await;
                match server.call(&request, attempts.attempt_deadline(0)).await {
                    Ok(opened) => Ok(opened),
                    Err(failed) => Err(attempts.failed_at(&server, failed).await),
                }
            });
            match tokio::time::timeout_at(attempts.deadline, sequence).await {
                Ok(Ok(sequence)) => return Ok(sequence),
                Ok(Err(failed)) => attempts.retry(&failed).await?,
                Err(_) => {
                    return Err(match sessions.in_flight_max() {
                        Some(limit) => attempts.give_up_waiting(limit, "writes"),
                        None => attempts.give_up(),
                    });
                }
            };
        }
    }

    /// Waits until the client may send a write of this size.
    async fn write_permit(
        &self,
        bytes: usize,
        attempts: &mut Attempts<'_>,
    ) -> Result<SemaphorePermit<'_>, Error> {
        let permit = self.inner.write_limit.acquire(bytes);
        let permit = tokio::time::timeout_at(attempts.deadline, permit).await;
        permit.map_err(|_| attempts.give_up_waiting(IN_FLIGHT_BYTES_MAX as usize, "bytes of writes"))
    }

    /// Sends a write within a session, so that it is applied once even if it is sent several times.
    pub(crate) async fn write<W: Write>(
        &self,
        request: &mut W,
        timeout: Option<Duration>,
    ) -> Result<W::Response, Error> {
        self.write_in(&self.inner.sessions, request, self.timeouts(timeout)).await
    }

    /// Like [`Self::write`], for a transaction that may wait at its server for up to `wait`.
    pub(crate) async fn write_waiting(
        &self,
        request: &mut Request,
        wait: Duration,
        timeout: Option<Duration>,
    ) -> Result<Response, Error> {
        let Timeouts { call, attempt } = self.timeouts(timeout);
        let sessions = self.inner.waiting.take();
        self.write_in(&sessions, request, Timeouts::new(call + wait, attempt + wait)).await
    }

    async fn write_in<W: Write>(
        &self,
        sessions: &SessionSlot<Failed>,
        request: &mut W,
        timeouts: Timeouts,
    ) -> Result<W::Response, Error> {
        self.check_outside_closure()?;
        let mut attempts = Attempts::new(self, timeouts);
        let bytes = request.bytes();
        // The write waits for a permit before it takes a sequence number, so that it does not delay later writes.
        let _permit = match WriteLimit::applies_to(bytes) {
            true => Some(Box::pin(self.write_permit(bytes, &mut attempts)).await?),
            false => None,
        };
        loop {
            let sequence = match sessions.try_sequence() {
                Some(sequence) => sequence,
                None => Box::pin(self.sequence(sessions, &mut attempts)).await?,
            };
            loop {
                request.set_session(sequence.tag());
                let failed = match attempts.call(&*request, Target::Leader, bytes).await {
                    Ok(response) => {
                        self.inner.written.fetch_max(W::revision(&response), Ordering::Relaxed);
                        return Ok(response);
                    }
                    Err(failed) => failed,
                };
                if failed.next == Next::NewSession {
                    sessions.forget(&sequence);
                }
                let next = attempts.retry(&failed).await?;
                // A write that waits for a turn takes a new sequence number. With its old one, the session's window
                // could not advance, and later writes would wait, too.
                if next == Next::NewSession || (failed.was_held() && !attempts.history.maybe_applied()) {
                    break;
                }
                if failed.maybe_applied {
                    // The client must learn the outcome of that attempt immediately, not after another wait.
                    request.stop_waiting();
                }
            }
        }
    }
}

/// Waits until the client is below its limit of reads in flight.
async fn read_permit<'a>(
    reads: &'a Semaphore,
    attempts: &mut Attempts<'_>,
) -> Result<SemaphorePermit<'a>, Error> {
    let permit = tokio::time::timeout_at(attempts.deadline, reads.acquire()).await;
    let permit = permit.map_err(|_| attempts.give_up_waiting(READS_MAX, "reads"))?;
    Ok(permit.expect("the semaphore is never closed"))
}

/// A write that has timed out waiting for a turn is not sent again with less time than this.
const HELD_MARGIN: Duration = Duration::from_millis(500);

/// The attempts of one call. Each sends the request to one server.
pub(crate) struct Attempts<'a> {
    client: &'a Client,
    timeouts: Timeouts,
    pub(crate) deadline: Instant,
    history: History,
    was_refused: AtomicBool,
}

impl<'a> Attempts<'a> {
    fn new(client: &'a Client, timeouts: Timeouts) -> Self {
        let deadline = Instant::now() + timeouts.call;
        Self { client, timeouts, deadline, history: History::default(), was_refused: false.into() }
    }

    /// The deadline of an attempt that starts now and sends `bytes` bytes.
    fn attempt_deadline(&self, bytes: usize) -> Instant {
        self.deadline.min(Instant::now() + self.timeouts.attempt + sending_time(bytes))
    }

    /// Makes one attempt: sends `request`, which has about `bytes` bytes, to a server and waits for the response.
    pub(crate) async fn call<C: Call>(
        &self,
        request: &C,
        target: Target,
        bytes: usize,
    ) -> Result<C::Response, Failed> {
        self.client.servers().check_isolation()?;
        let server = self.client.servers().pick(target, self.deadline).await;
        let response = server.call(request, self.attempt_deadline(bytes)).await;
        match response {
            Ok(response) => Ok(response),
            Err(failed) => Err(Box::pin(self.failed_at(&server, failed)).await),
        }
    }

    /// A refused token or certificate is retried if its files have a newer one.
    async fn failed_at(&self, server: &Server, failed: Failed) -> Failed {
        if failed.cause.code == Some(Code::UNAUTHENTICATED)
            && server.renew_credentials(!self.was_refused.swap(true, Ordering::Relaxed)).await
        {
            return Failed { next: Next::Again, ..failed };
        }
        self.record_failure(server, &failed);
        self.client.servers().explained(failed)
    }

    /// Makes one attempt to open a stream of messages, each of which may take up to `message_timeout`.
    pub(crate) async fn open<C: StreamingCall>(
        &self,
        request: &C,
        target: Target,
        message_timeout: Duration,
    ) -> Result<Messages<C::Message>, Failed> {
        self.client.servers().check_isolation()?;
        let server = self.client.servers().pick(target, self.deadline).await;
        let opened = Messages::open(server.clone(), request, self.attempt_deadline(0), message_timeout).await;
        match opened {
            Ok(messages) => Ok(messages),
            Err(failed) => Err(self.failed_at(&server, failed).await),
        }
    }

    /// Updates what is known of the servers after a failed attempt. If the attempt only failed because the whole call
    /// timed out, that says nothing about the server.
    fn record_failure(&self, server: &Server, failed: &Failed) {
        if Instant::now() < self.deadline {
            self.client.servers().record_failure(server, failed);
        }
    }

    /// Handles a failed attempt: waits before the next one and returns how to continue, or ends the call.
    pub(crate) async fn retry(&mut self, failed: &Failed) -> Result<Next, Error> {
        // Boxed because retries are rare: otherwise this future would enlarge the future of every call.
        Box::pin(self.retry_after_pause(failed)).await
    }

    async fn retry_after_pause(&mut self, failed: &Failed) -> Result<Next, Error> {
        if Instant::now() >= self.deadline {
            self.history.record_timeout(failed);
            return Err(self.give_up());
        }
        let next = self.history.record(failed);
        if next == Next::End {
            return Err(std::mem::take(&mut self.history).into_error());
        }
        if failed.needs_more_time {
            // Otherwise a cluster that is slower than one attempt would fail every call, whatever its timeout.
            self.timeouts = Timeouts::new(self.timeouts.call, 2 * self.timeouts.attempt);
        }
        let next_attempt = Instant::now() + self.history.pause(failed, fastrand::f64());
        // An attempt that is still held at the deadline would have an unknown outcome.
        let margin = if failed.was_held() { HELD_MARGIN.min(self.timeouts.call / 4) } else { Duration::ZERO };
        if next_attempt + margin >= self.deadline {
            return Err(self.give_up());
        }
        tokio::time::sleep_until(next_attempt).await;
        Ok(next)
    }

    /// The error of a call whose timeout has passed.
    pub(crate) fn give_up(&mut self) -> Error {
        std::mem::take(&mut self.history).give_up(self.timeouts.call)
    }

    /// The error of a call that could not be sent in time, because the client had too much in flight. `unit` names what
    /// `limit` counts, such as "reads".
    pub(crate) fn give_up_waiting(&mut self, limit: usize, unit: &str) -> Error {
        self.history.record_limit(limit, unit);
        self.give_up()
    }
}
