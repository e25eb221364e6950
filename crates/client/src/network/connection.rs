//! The connection to one server.

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock, Weak};
use std::time::Duration;

use buffa::Message;
use connectrpc::ConnectError;
use connectrpc::client::CallOptions;
use raftmap_proto::v1::{CLUSTER_MEMBERS_SPEC, MembersRequest, MembersResponse};
use tokio::sync::{Mutex, Notify, OwnedSemaphorePermit, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::affinity::{Sighting, Verdict};
use super::cluster_mark::{ClusterMark, ReportedIdentity};
use super::dial::{Channel, DialError, dial};
use super::endpoint::Endpoint;
use super::grpc::Grpc;
use super::home::Home;
use super::status::failed_call;
use super::version::is_for_any_version;
use crate::retry::{Failed, Next};

/// How long connecting usually takes at most. Servers that take longer are used after the others.
pub(super) const SLOW_CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a server may take to say which cluster it belongs to.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(10);

/// A server's response to `Members`.
pub(super) struct Greeting {
    pub(super) members: MembersResponse,
    pub(super) verdict: Verdict,
}

/// The connection to one server. It is opened when a call needs it, and again after it was lost.
pub(crate) struct Connection {
    endpoint: Endpoint,
    state: Mutex<State>,
    /// Further connections to the same server, opened while there are too many long calls for one.
    extra: Mutex<Vec<Weak<Channel>>>,
    reachability: RwLock<Reachability>,
    /// Whether this server was the leader and another one has replaced it.
    superseded: watch::Sender<bool>,
    /// Ends the shared stream, because the client is idle.
    released: Notify,
    /// Ends the shared stream, because its credentials are outdated.
    renewed: Notify,
    pub(super) home: Arc<Home>,
    /// Locked during the check of a new connection. If that fails, all callers that waited for it get the failure here.
    verifying: Mutex<Option<(Instant, Failed)>>,
    /// Whether the address led to another cluster at the last check.
    is_foreign: AtomicBool,
}

#[derive(Default)]
struct State {
    channel: Option<Arc<Channel>>,
    /// When and why the last attempt to connect failed. All callers that waited for that attempt get this error.
    failed: Option<(Instant, DialError)>,
}

/// What is known of the connection without waiting for [`State`]'s lock.
#[derive(Default)]
struct Reachability {
    /// The open connection, if any.
    channel: Weak<Channel>,
    /// When the client started to connect, unless it has succeeded since.
    connecting_since: Option<Instant>,
}

/// A connection with a permit for one long call. Keep it until the call has ended.
pub(crate) struct LongCalls {
    channel: Arc<Channel>,
    _permit: OwnedSemaphorePermit,
}

impl LongCalls {
    fn on(channel: Arc<Channel>) -> Option<Self> {
        let permit = Arc::clone(&channel.long_permits).try_acquire_owned().ok()?;
        Some(Self { channel, _permit: permit })
    }
}

impl Deref for LongCalls {
    type Target = Channel;

    fn deref(&self) -> &Channel {
        &self.channel
    }
}

impl Connection {
    /// Connects only when the first call is made.
    pub(super) fn new(endpoint: Endpoint, home: Arc<Home>) -> Self {
        Self {
            endpoint,
            state: Mutex::default(),
            extra: Mutex::default(),
            reachability: RwLock::default(),
            superseded: watch::Sender::new(false),
            released: Notify::new(),
            renewed: Notify::new(),
            home,
            verifying: Mutex::default(),
            is_foreign: AtomicBool::new(false),
        }
    }

    pub(super) fn server(&self) -> &str {
        self.endpoint.as_str()
    }

    /// Returns whether the server is connected.
    pub(super) fn is_open(&self) -> bool {
        let reachability = self.reachability.read().unwrap_or_else(PoisonError::into_inner);
        reachability.channel.upgrade().is_some_and(|channel| {
            channel.is_verified.load(Ordering::Acquire) && !channel.transport.is_closed()
        })
    }

    /// Returns whether connecting has taken longer than usual.
    pub(super) fn is_slow_to_connect(&self) -> bool {
        let reachability = self.reachability.read().unwrap_or_else(PoisonError::into_inner);
        reachability.connecting_since.is_some_and(|since| since.elapsed() >= SLOW_CONNECT_TIMEOUT)
    }

    /// Returns whether the address led to another cluster at the last check.
    pub(super) fn is_foreign(&self) -> bool {
        self.is_foreign.load(Ordering::Relaxed)
    }

    fn update_reachability(&self, change: impl FnOnce(&mut Reachability)) {
        change(&mut self.reachability.write().unwrap_or_else(PoisonError::into_inner));
    }

    /// Returns a connection to a server of the client's cluster. Fails if that server is too old.
    pub(super) async fn channel(&self) -> Result<Arc<Channel>, Failed> {
        let channel = self.channel_of_any_version().await?;
        channel.version.check()?;
        Ok(channel)
    }

    /// Like [`Self::channel`], but accepts an old server if the method `path` is needed for its upgrade.
    pub(crate) async fn channel_for(&self, path: &'static str) -> Result<Arc<Channel>, Failed> {
        let channel = self.channel_of_any_version().await?;
        if !is_for_any_version(path) {
            channel.version.check()?;
        }
        Ok(channel)
    }

    pub(super) async fn channel_of_any_version(&self) -> Result<Arc<Channel>, Failed> {
        let channel = self.unverified_channel().await?;
        if !channel.is_verified.load(Ordering::Acquire) {
            // Boxed, so that the future of each call stays small.
            Box::pin(self.verify(&channel)).await?;
        }
        Ok(channel)
    }

    async fn verify(&self, channel: &Channel) -> Result<(), Failed> {
        let began = Instant::now();
        let mut last_failure = self.verifying.lock().await;
        if channel.is_verified.load(Ordering::Acquire) {
            return Ok(());
        }
        if let Some((_, failed)) = last_failure.as_ref().filter(|(at, _)| *at >= began) {
            return Err(failed.clone());
        }
        let failed = match self.greet(channel, CallOptions::default().with_timeout(VERIFY_TIMEOUT)).await {
            Ok(Greeting { verdict: Verdict::Foreign, .. }) => Failed::other_cluster(self.server()),
            Ok(_) => return Ok(()),
            Err(error) => failed_call(self.server(), &error).without_effect(),
        };
        // Anything can be at a learned address, so its refusal does not end a call.
        let is_final = failed.next == Next::End && self.home.affinity().is_given(self.server());
        let failed = if is_final { failed } else { failed.retry_elsewhere() };
        *last_failure = Some((Instant::now(), failed.clone()));
        Err(failed)
    }

    /// Asks for the members, and so learns the cluster and the version of the server behind `channel`.
    pub(super) async fn greet(
        &self,
        channel: &Channel,
        options: CallOptions,
    ) -> Result<Greeting, ConnectError> {
        let request = MembersRequest::default().encode_to_bytes();
        let (headers, response) =
            channel.grpc.unary(CLUSTER_MEMBERS_SPEC.procedure, request, options).await?;
        let (identity, members) =
            (ReportedIdentity::of(&headers), Grpc::decode::<MembersResponse>(response)?);
        let addresses =
            members.members.iter().filter_map(|member| Endpoint::parse(&member.client_address).ok());
        let seen = Sighting {
            server: self.server().to_owned(),
            mark: ClusterMark { identity, name: members.cluster_id.clone() },
            members: addresses.map(|address| address.as_str().to_owned()).collect(),
        };
        channel.version.record(self.server(), &members);
        let verdict = self.home.judge(&seen);
        let is_foreign = verdict == Verdict::Foreign;
        channel.is_verified.store(!is_foreign, Ordering::Release);
        let was_foreign = self.is_foreign.swap(is_foreign, Ordering::Relaxed);
        if is_foreign {
            if !was_foreign && self.home.affinity().is_given(self.server()) {
                tracing::warn!("the endpoint {} leads to another cluster than this client's", self.server());
            }
            // The next connection to this address may lead to the right server.
            self.discard(channel).await;
        } else {
            self.update_reachability(|reachability| reachability.connecting_since = None);
        }
        Ok(Greeting { members, verdict })
    }

    /// Returns a connection for [`Self::greet`].
    pub(super) async fn unverified_channel(&self) -> Result<Arc<Channel>, Failed> {
        let began = Instant::now();
        let mut state = self.state.lock().await;
        if let Some(channel) = &state.channel
            && !channel.transport.is_closed()
        {
            return Ok(Arc::clone(channel));
        }
        state.channel = None;
        if let Some((at, error)) = &state.failed
            && *at >= began
        {
            return Err(self.not_connected(error));
        }
        self.update_reachability(|reachability| {
            reachability.connecting_since = reachability.connecting_since.or(Some(began))
        });
        match self.dial().await {
            Ok(channel) => {
                let channel = Arc::new(channel);
                self.update_reachability(|reachability| reachability.channel = Arc::downgrade(&channel));
                state.channel = Some(Arc::clone(&channel));
                Ok(channel)
            }
            Err(error) => {
                self.is_foreign.store(false, Ordering::Relaxed);
                let failed = self.not_connected(&error);
                state.failed = Some((Instant::now(), error));
                Err(failed)
            }
        }
    }

    /// Returns a connection for a call that takes long.
    pub(crate) async fn channel_for_long_call(&self) -> Result<LongCalls, Failed> {
        let main = self.channel().await?;
        if let Some(permit) = LongCalls::on(main) {
            return Ok(permit);
        }
        let mut extra = self.extra.lock().await;
        extra.retain(|extra| extra.upgrade().is_some_and(|channel| !channel.transport.is_closed()));
        for channel in extra.iter().filter_map(Weak::upgrade) {
            if let Some(permit) = LongCalls::on(channel) {
                return Ok(permit);
            }
        }
        let channel = Arc::new(self.dial().await.map_err(|error| self.not_connected(&error))?);
        Box::pin(self.verify(&channel)).await?;
        channel.version.check()?;
        extra.push(Arc::downgrade(&channel));
        Ok(LongCalls::on(channel).expect("a new connection has free permits"))
    }

    /// Connects on the client's runtime. Stops if the caller stops waiting.
    async fn dial(&self) -> Result<Channel, DialError> {
        let (endpoint, secured) = (self.endpoint.clone(), self.home.secured.clone());
        let cluster = Arc::clone(&self.home.header);
        let mut dialing = JoinSet::new();
        dialing.spawn_on(
            async move { dial(&endpoint, secured.as_deref(), cluster).await },
            &self.home.runtime.handle(),
        );
        match dialing.join_next().await {
            Some(Ok(dialed)) => dialed,
            _ => Err(DialError::Closing),
        }
    }

    fn not_connected(&self, error: &DialError) -> Failed {
        match error {
            DialError::Certificate(_) => Failed::certificate_rejected(self.server(), error.to_string()),
            _ => Failed::not_sent(self.server(), error.to_string()),
        }
    }

    /// Stops using a broken connection. The next call opens another one.
    pub(super) async fn discard(&self, broken: &Channel) {
        let mut state = self.state.lock().await;
        if state.channel.as_ref().is_some_and(|channel| std::ptr::eq(&**channel, broken)) {
            state.channel = None;
            self.update_reachability(|reachability| reachability.channel = Weak::new());
        }
    }

    /// Replaces the connection if its credentials are outdated. Returns whether a refused call should try again. Another
    /// call may have replaced the connection already, so a first refusal is retried after any renewal.
    pub(crate) async fn renew_credentials(&self, is_first_refusal: bool) -> bool {
        let Some(secured) = &self.home.secured else { return false };
        let current = secured.current().await;
        let channel = self.reachability.read().unwrap_or_else(PoisonError::into_inner).channel.upgrade();
        let is_outdated = |channel: &Arc<Channel>| {
            channel.credentials.as_ref().is_some_and(|it| !Arc::ptr_eq(it, &current))
        };
        let Some(outdated) = channel.filter(is_outdated) else {
            return current.is_renewed && is_first_refusal;
        };
        self.discard(&outdated).await;
        self.renewed.notify_waiters();
        true
    }

    /// Waits until the shared stream should end, because its credentials are outdated.
    pub(super) async fn renewed(&self) {
        self.renewed.notified().await;
    }

    /// Closes the connection, unless a call uses it. For a client that is idle.
    pub(super) async fn release(&self) {
        // The shared stream uses the connection, too. Once it has ended, it closes the connection.
        self.released.notify_waiters();
        self.close_unless_used(1).await;
    }

    /// Waits until the shared stream should end, because the client is idle.
    pub(super) async fn released(&self) {
        self.released.notified().await;
    }

    /// Closes the connection, unless it has more than this many `holders`. The next call opens another one.
    pub(super) async fn close_unless_used(&self, holders: usize) {
        let mut state = self.state.lock().await;
        if state.channel.as_ref().is_some_and(|channel| Arc::strong_count(channel) <= holders) {
            state.channel = None;
            self.update_reachability(|reachability| reachability.channel = Weak::new());
        }
    }

    /// Triggers a refresh because the server does not respond to pending requests: another one may be the leader.
    pub(super) fn report_silence(&self) {
        self.home.refresh_requested.notify_one();
    }

    /// Triggers a refresh because the server reported a membership change.
    pub(super) fn members_changed(&self) {
        self.home.refresh_requested.notify_one();
    }

    /// Sets whether another server has replaced this one as the leader.
    pub(super) fn set_superseded(&self, superseded: bool) {
        self.superseded.send_replace(superseded);
    }

    /// Waits until another server has replaced this one as the leader.
    pub(super) async fn superseded(&self) {
        let mut superseded = self.superseded.subscribe();
        superseded.wait_for(|superseded| *superseded).await.expect("the sender lives as long as this");
    }
}
