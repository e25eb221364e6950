//! Follows popped elements on their way to the client, and puts them back if they do not arrive.
//!
//! Without a receipt, they count as delivered once they are written to the connection. With one, that takes the answer
//! to a further request, an orderly close, or a time in which TCP would have given up without an acknowledgment. A client
//! that could not record what it has got may drop it. So the request alone does not count, nor does a close after a loss
//! of the leader or after an error. If the server refuses a request, the receipts are left to their timers, which put the
//! elements back.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use raftmap::front::Io;
use raftmap_os::sockets::limit_unacknowledged_time;
use socket2::{SockRef, Socket, TcpKeepalive};
use tokio::io::Interest;
use tokio::time::{Instant, sleep};

use super::shared::Shared;
use crate::run::upkeep::Undo;

/// A client that has waited for items is probed after so long a silence, and then in this interval.
const PROBE_AFTER: Duration = Duration::from_secs(10);
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// A connection with receipts breaks if what it has sent is not acknowledged within this time.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(5);
/// So a reply has arrived after this one, which is well below [`raftmap_redis_data::timers::RECEIPT_MS`].
const ACKNOWLEDGED_AFTER: Duration = Duration::from_secs(6);
/// A client that has closed its connection before a reply arrives resets it within this time.
const RESET_WITHIN: Duration = Duration::from_millis(500);

/// What has popped an item.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Popper {
    Command,
    /// Its client may pass the item on with any number of commands, and drop it if one of them fails, as Sidekiq's
    /// scheduler does. So their answers do not end the receipt.
    Script,
}

/// The receipt of a reply that is written.
struct Sent {
    database: usize,
    receipt: Bytes,
    popped_by: Popper,
    /// The time by which the reply must have arrived.
    due: Instant,
}

#[derive(Default)]
pub(super) struct Deliveries {
    /// With their databases.
    unsent: Vec<(usize, Undo, Popper)>,
    sent: VecDeque<Sent>,
    /// How many of them came before the client's latest request.
    arrived: usize,
    /// Whether the client has asked for further work since the last batch: by a script, or by a blocking command.
    has_asked_again: bool,
    /// Whether a request of this batch was refused, and whether one has got another error.
    is_refused: bool,
    has_failed: bool,
    /// Whether a request of the last batch has got an error.
    last_has_failed: bool,
    /// Whether the connection has failed.
    pub(super) is_broken: bool,
    /// The term of the last reply with a receipt.
    term: u64,
    probes_often: bool,
    /// Whether a reply that does not arrive breaks the connection. Otherwise, silence proves nothing.
    breaks_in_time: bool,
}

fn socket(io: &Io) -> SockRef<'_> {
    match io {
        Io::Left(socket) => socket.into(),
        Io::Right(tls) => tls.get_ref().0.into(),
    }
}

/// On this machine, a reply arrives or the connection is reset at once.
fn is_local(socket: &Socket) -> bool {
    let peer = socket.peer_addr().ok().and_then(|address| address.as_socket());
    peer.is_some_and(|address| address.ip().to_canonical().is_loopback())
}

/// Waits until the client has closed its connection, without reading from it.
pub(super) async fn client_is_gone(io: &Io) {
    const INTERVAL: Duration = Duration::from_secs(1);
    let stream = match io {
        Io::Left(socket) => socket,
        Io::Right(tls) => tls.get_ref().0,
    };
    loop {
        sleep(INTERVAL).await;
        if !stream.ready(Interest::READABLE).await.is_ok_and(|ready| !ready.is_read_closed()) {
            return;
        }
    }
}

/// Without a time, it never ends.
pub(super) async fn sleep_until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time).await,
        None => std::future::pending().await,
    }
}

impl Deliveries {
    /// A blocked client sends nothing, so only probes show that it is gone.
    pub(super) fn probe_often(&mut self, io: &Io) {
        let probes = TcpKeepalive::new().with_time(PROBE_AFTER).with_interval(PROBE_INTERVAL);
        self.probes_often = self.probes_often || socket(io).set_tcp_keepalive(&probes).is_ok();
    }

    /// Call this before the reply is added to the output.
    pub(super) fn add(&mut self, database: usize, undo: Option<Undo>, popped_by: Popper, io: &Io) {
        if matches!(undo, Some(Undo::Receipt(_))) && !self.breaks_in_time {
            let socket = socket(io);
            self.breaks_in_time =
                limit_unacknowledged_time(&socket, ACKNOWLEDGE_TIMEOUT) || is_local(&socket);
        }
        self.unsent.extend(undo.map(|undo| (database, undo, popped_by)));
    }

    /// Call this instead of [`Self::add`] if the client has asked for no reply. As in Redis, the item is gone.
    pub(super) fn discard(shared: &Shared, database: usize, undo: Option<Undo>) {
        if let (Some(Undo::Receipt(receipt)), Some(receipts)) = (undo, &shared.receipts) {
            receipts.settle(database, receipt);
        }
    }

    /// Call this when all output is written.
    pub(super) fn written(&mut self, shared: &Shared) {
        for (database, undo, popped_by) in self.unsent.drain(..) {
            // Libraries drop all replies of a pipeline if one is an error.
            if let Undo::Receipt(receipt) = undo
                && !self.is_refused
            {
                self.term = shared.server.cluster.term();
                self.sent.push_back(Sent {
                    database,
                    receipt,
                    popped_by,
                    due: Instant::now() + ACKNOWLEDGED_AFTER,
                });
            }
        }
    }

    /// Waits until a written reply must have arrived. Then call [`Self::settle_due`].
    pub(super) fn acknowledged(&self) -> impl Future<Output = ()> + use<> {
        sleep_until(self.sent.front().filter(|_| self.breaks_in_time).map(|sent| sent.due))
    }

    pub(super) fn settle_due(&mut self, shared: &Shared) {
        let now = Instant::now();
        while self.sent.front().is_some_and(|sent| sent.due <= now) {
            self.settle_first(shared);
        }
    }

    fn settle_first(&mut self, shared: &Shared) {
        self.arrived = self.arrived.saturating_sub(1);
        if let Some((sent, receipts)) = self.sent.pop_front().zip(shared.receipts.as_ref()) {
            receipts.settle(sent.database, sent.receipt);
        }
    }

    /// Call this when all written replies have arrived, as a further request shows.
    pub(super) fn note_arrival(&mut self) {
        self.arrived = self.sent.len();
    }

    /// Call this when a script has run, or a command is about to block.
    pub(super) fn note_asking_again(&mut self) {
        self.has_asked_again = true;
    }

    /// Call this when the server has refused a request, which may have been the one that stores an item.
    pub(super) fn note_refusal(&mut self) {
        self.sent.clear();
        (self.arrived, self.is_refused) = (0, true);
    }

    /// Call this after an error that Redis would return, too. Clients expect some, such as `NOSCRIPT`, so what they do
    /// next decides.
    pub(super) fn note_failure(&mut self) {
        self.has_failed = true;
    }

    /// Call this when the replies so far are written.
    pub(super) fn end_batch(&mut self) {
        (self.last_has_failed, self.is_refused) = (std::mem::take(&mut self.has_failed), false);
    }

    /// Call this when the client's requests are answered or blocked, outside of a transaction.
    pub(super) fn settle_arrived(&mut self, shared: &Shared) {
        let has_asked_again = std::mem::take(&mut self.has_asked_again);
        if self.has_failed {
            return;
        }
        let is_done = |sent: &Sent| has_asked_again || sent.popped_by == Popper::Command;
        while self.arrived > 0 && self.sent.front().is_some_and(is_done) {
            self.settle_first(shared);
        }
    }

    /// Closes the connection, and puts back what may not have arrived.
    pub(super) async fn end(mut self, shared: &Shared, io: Io) {
        if !self.sent.is_empty() && !self.is_broken && !self.last_has_failed {
            // The client sees the end at once.
            let _broken = socket(&io).shutdown(std::net::Shutdown::Write);
            sleep(RESET_WITHIN).await;
            let has_same_leader =
                shared.server.cluster.is_ready() && shared.server.cluster.term() == self.term;
            if has_same_leader && matches!(socket(&io).take_error(), Ok(None)) {
                (0..self.sent.len()).for_each(|_| self.settle_first(shared));
            }
        }
        drop(io);
        let sent = self.sent.into_iter().map(|sent| (sent.database, Undo::Receipt(sent.receipt)));
        let unsent = self.unsent.into_iter().map(|(database, undo, _)| (database, undo));
        for (database, undo) in sent.chain(unsent).rev() {
            undo.run(&shared.runner, shared.databases.get(database)).await;
        }
    }
}
