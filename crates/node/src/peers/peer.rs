//! The state of each peer, connected or not.

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use raftmap_raft::NodeId;
use raftmap_replica::PeerBatch;
use raftmap_replica::copies::ProcessId;
use raftmap_state::Member;
use tokio::sync::{MutexGuard as ActiveGuard, Semaphore, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::events::{PeerInfo, Refusal, Room};
use super::limits::PeerLimits;
use super::meters::{Dropped, Meters};
use super::outbox::{Outbox, OutboxLimits};
use super::wire::Purpose;

/// Another server.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) id: NodeId,
    pub(super) meters: Meters,
    /// Which of the IP addresses of its host name to try first, as an index.
    pub(super) first_address: AtomicUsize,
    outbox_limits: OutboxLimits,
    /// Limits the bytes that were received from the peer, but not processed yet. Each permit is one byte.
    inbox: Arc<Semaphore>,
    inbox_bytes_max: u32,
    state: Mutex<State>,
    /// Locked by the active connection, from its `Connected` event to its `Lost`.
    active: tokio::sync::Mutex<()>,
    /// Whether the peer is connected.
    connected: watch::Sender<bool>,
}

#[derive(Debug)]
struct State {
    /// The address to dial, as `host:port`; `None` if it is not to be dialed.
    address: Option<String>,
    /// Cancelled when the peer is not to be dialed any more.
    forgotten: CancellationToken,
    connection: Option<OpenConnection>,
    /// The process that was admitted last.
    admitted: ProcessId,
    /// When the last connection ended, or else when this server started.
    closed_at: Instant,
    /// Why the peer is not connected.
    disconnect_reason: Option<DisconnectReason>,
    /// Cancelled when a newer connection replaces the current one.
    newest: CancellationToken,
}

impl State {
    fn new() -> Self {
        Self {
            address: None,
            forgotten: CancellationToken::new(),
            connection: None,
            admitted: ProcessId::default(),
            closed_at: Instant::now(),
            disconnect_reason: None,
            newest: CancellationToken::new(),
        }
    }
}

/// An open connection.
#[derive(Debug)]
struct OpenConnection {
    member: Member,
    process: ProcessId,
    info: PeerInfo,
    outbox: Arc<Outbox>,
    /// Whether the last batch was dropped. Only the first of consecutive drops is logged.
    full: bool,
}

impl Peer {
    pub(super) fn new(id: NodeId, limits: &PeerLimits) -> Self {
        let outbox_limits =
            OutboxLimits { messages: limits.outbox_messages_max, bytes: limits.outbox_bytes_max };
        Self {
            id,
            meters: Meters::new(id),
            first_address: AtomicUsize::new(0),
            outbox_limits,
            inbox: Arc::new(Semaphore::new(limits.inbox_bytes_max as usize)),
            inbox_bytes_max: limits.inbox_bytes_max,
            state: Mutex::new(State::new()),
            active: tokio::sync::Mutex::new(()),
            connected: watch::Sender::new(false),
        }
    }

    pub(super) fn address(&self) -> Option<String> {
        self.state().address.clone()
    }

    /// The address that the peer announced, if it is connected.
    pub(super) fn announced_address(&self) -> Option<String> {
        let state = self.state();
        let announced = state.connection.as_ref().map(|connection| connection.info.peer_address.clone());
        announced.filter(|announced| !announced.is_empty())
    }

    pub(super) fn connected_process(&self) -> Option<ProcessId> {
        self.state().connection.as_ref().map(|connection| connection.process)
    }

    /// Whether this process is connected, or else was admitted last.
    pub(super) fn is_admitted(&self, process: ProcessId) -> bool {
        let state = self.state();
        state.connection.as_ref().map_or(state.admitted, |connection| connection.process) == process
    }

    pub(super) fn admit(&self, process: ProcessId) {
        self.state().admitted = process;
    }

    /// Sets the address to dial.
    pub(super) fn locate(&self, address: String) -> Located {
        let mut state = self.state();
        if state.address.replace(address).is_some() {
            return Located::Updated;
        }
        state.forgotten = CancellationToken::new();
        Located::First
    }

    /// Stops dialing the peer.
    pub(super) fn forget(&self) {
        let mut state = self.state();
        state.address = None;
        state.forgotten.cancel();
    }

    /// Cancelled when the peer is not to be dialed any more.
    pub(super) fn forgotten(&self) -> CancellationToken {
        self.state().forgotten.clone()
    }

    /// Waits until the peer has been disconnected for this long.
    pub(super) async fn unconnected_for(&self, duration: Duration) {
        let mut connected = self.connected.subscribe();
        loop {
            // This cannot fail, since `self` owns the sender.
            let _ = connected.wait_for(|connected| !connected).await;
            if duration.is_zero()
                || timeout(duration, connected.wait_for(|connected| *connected)).await.is_err()
            {
                return;
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nothing panics while it holds this lock")
    }

    /// Announces a new connection, which ends the previous one. The returned token is cancelled when a newer one
    /// arrives.
    pub(super) fn replace_connection(&self) -> CancellationToken {
        let newest = CancellationToken::new();
        let before = std::mem::replace(&mut self.state().newest, newest.clone());
        before.cancel();
        newest
    }

    /// Waits until no other connection to the peer is active.
    pub(super) async fn activate(&self) -> ActiveGuard<'_, ()> {
        self.active.lock().await
    }

    /// Makes this connection the active one, and returns its queue.
    pub(super) fn open(&self, member: Member, process: ProcessId, info: PeerInfo) -> Arc<Outbox> {
        let outbox = Arc::new(Outbox::new(self.outbox_limits));
        let mut state = self.state();
        state.admitted = process;
        state.connection =
            Some(OpenConnection { member, process, info, outbox: Arc::clone(&outbox), full: false });
        state.disconnect_reason = None;
        drop(state);
        self.connected.send_replace(true);
        self.meters.connected(true);
        outbox
    }

    /// The queue of the open connection, if the connected server has the same ID and data directory as `member`.
    pub(super) fn outbox_for(&self, member: &Member) -> Option<Arc<Outbox>> {
        let state = self.state();
        let connection = state.connection.as_ref().filter(|connection| connection.member == *member);
        connection.map(|connection| Arc::clone(&connection.outbox))
    }

    /// Marks the peer as disconnected, and drops its queue.
    pub(super) fn close(&self) {
        let mut state = self.state();
        if state.connection.take().is_some() {
            state.closed_at = Instant::now();
        }
        drop(state);
        self.connected.send_replace(false);
        self.meters.connected(false);
    }

    /// Records why the peer is not connected. A refusal is kept even if later attempts fail for other reasons, since
    /// the refused server may have exited.
    pub(super) fn set_trouble(&self, reason: &str, refused: bool) {
        let mut state = self.state();
        let has_refusal =
            state.disconnect_reason.as_ref().is_some_and(|disconnect_reason| disconnect_reason.refused);
        if refused || !has_refusal {
            state.disconnect_reason = Some(DisconnectReason { reason: reason.to_owned(), refused });
        }
    }

    pub(super) fn send(&self, batch: PeerBatch) {
        let mut state = self.state();
        let Some(connection) = &mut state.connection else {
            return self.meters.dropped(Dropped::Unconnected);
        };
        if connection.outbox.push(batch) {
            connection.full = false;
            return;
        }
        self.meters.dropped(Dropped::Full);
        if !std::mem::replace(&mut connection.full, true) {
            let queued_bytes = connection.outbox.bytes();
            warn!(peer = %self.id, queued_bytes, "the peer is too slow: its queue is full, so messages are dropped");
        }
    }

    /// Asks the peer to open a further connection. Returns false if it is not connected.
    pub(super) fn ask_for_callback(&self, purpose: Purpose) -> bool {
        self.state().connection.as_ref().inspect(|open| open.outbox.ask_for_callback(purpose)).is_some()
    }

    pub(super) fn refuse(&self, refusal: Refusal) {
        if let Some(connection) = &self.state().connection {
            connection.outbox.refuse(refusal);
        }
    }

    /// Waits until there is room for a received frame of this size.
    pub(super) async fn room(&self, bytes: usize) -> Room {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.inbox_bytes_max);
        let permit = Arc::clone(&self.inbox).acquire_many_owned(bytes).await;
        Room { _permit: permit.expect("the semaphore is never closed") }
    }

    pub(super) fn status(&self) -> PeerStatus {
        let state = self.state();
        PeerStatus {
            id: self.id,
            connected: state.connection.as_ref().map(|connection| connection.info.clone()),
            away_since: state.connection.is_none().then_some(state.closed_at),
            disconnect_reason: state.disconnect_reason.clone(),
            queued_bytes: state.connection.as_ref().map_or(0, |connection| connection.outbox.bytes()),
            dropped_batches: self.meters.dropped_batches(),
        }
    }
}

/// The result of [`Peer::locate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Located {
    /// The peer had no address, so a task that dials it must be started.
    First,
    /// The task that dials it uses the new address.
    Updated,
}

/// Why a peer is not connected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DisconnectReason {
    /// The reason, for operators.
    pub reason: String,
    /// Whether one side refused the other on their last connection.
    pub refused: bool,
}

/// The status of a peer and its connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// Its ID.
    pub id: NodeId,
    /// Information from the peer, if it is connected.
    pub connected: Option<PeerInfo>,
    /// Since when it has been disconnected, if it is.
    pub away_since: Option<Instant>,
    /// Why it is disconnected, if known.
    pub disconnect_reason: Option<DisconnectReason>,
    /// Size of the queue to it.
    pub queued_bytes: usize,
    /// Number of batches dropped since this server started, because the queue was full or the peer was not connected.
    pub dropped_batches: u64,
}
