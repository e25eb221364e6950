//! Follows popped items on their way to the client, and puts them back if they do not arrive.
//!
//! **Invariant:** the [receipt](crate::map::receipts) of an item is deleted only when the client has the item. That is
//! assumed in three cases:
//!
//! - The server has answered a further request. The request alone is not enough: a client may drop an item if it cannot
//!   record it.
//! - The client has closed the connection in order, and the leader has not changed.
//! - The connection still works after TCP would have given up on the reply.
//!
//! For example, `BRPOP` returns a job at 0 s, and the worker then sends nothing. TCP breaks the connection if the reply
//! is not acknowledged by 5 s, and the job returns to its list. If the connection still works at 6 s, the receipt is deleted.
//!
//! If the server refuses a request that Redis would run, the receipts are left to their timers, which put the items back.

use std::collections::VecDeque;
use std::time::Duration;

use raftmap_node::front::Io;
use raftmap_os::sockets::limit_unacknowledged_time;
use socket2::{SockRef, Socket, TcpKeepalive};
use tokio::io::Interest;
use tokio::time::{Instant, sleep};

use super::shared::{SEND_TIMEOUT, Shared};
use crate::map::receipts::Receipt;
use crate::run::upkeep::fire;

/// A client that has waited for items is probed after so long a silence, and then in this interval.
const PROBE_AFTER: Duration = Duration::from_secs(10);
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// A connection with receipts breaks if what it has sent is not acknowledged within this time.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(5);
/// That timeout also runs while the client's buffer is full. So after more than this, it gets [`SEND_TIMEOUT`].
const BUFFERED_BYTES_MAX: usize = 32 << 10;
/// A reply has arrived if the connection still works so long after its timeout.
const ACKNOWLEDGE_MARGIN: Duration = Duration::from_secs(1);
/// A client that has closed its connection before a reply arrives resets it within this time.
const RESET_WITHIN: Duration = Duration::from_millis(500);
/// A client is done with the requests that record an item after this time, unless they fail.
pub(crate) const RECORDED_WITHIN: Duration = Duration::from_millis(500);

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
    receipt: Receipt,
    popped_by: Popper,
    written: Instant,
    /// Whether the client has sent a request since.
    has_arrived: bool,
}

#[derive(Default)]
pub(super) struct Deliveries {
    unsent: Vec<(Receipt, Popper)>,
    sent: VecDeque<Sent>,
    /// Whether the client is done with what it had before this batch: it has run a script, blocked or quit.
    has_asked_again: bool,
    /// Whether a request of this batch was refused.
    is_refused: bool,
    /// Whether the connection has failed.
    pub(super) is_broken: bool,
    /// The term of the last reply with a receipt.
    term: u64,
    probes_often: bool,
    /// The output since the client's latest request.
    unread_bytes: usize,
    /// How long the connection may go without an acknowledgment; zero: as long as the system allows.
    timeout: Duration,
    is_local: Option<bool>,
}

/// Returns the items of receipts at once. Those of a renewed one return when it is due.
pub(super) async fn put_back(shared: &Shared, receipts: impl IntoIterator<Item = Receipt>) {
    for receipt in receipts {
        fire(&shared.runner, shared.databases.get(receipt.database), vec![receipt.name.clone()]).await;
    }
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

    /// Call this before the reply is added to the output. If the client has asked for no reply, the item is gone, as in
    /// Redis.
    pub(super) fn add(&mut self, receipt: Option<Receipt>, popped_by: Popper, is_muted: bool) {
        match receipt {
            Some(receipt) if is_muted => receipt.settle(),
            Some(receipt) => self.unsent.push((receipt, popped_by)),
            None => {}
        }
    }

    /// Call this before output is written. While there are receipts, a reply that does not arrive must break the
    /// connection in time.
    pub(super) fn prepare_write(&mut self, bytes: usize, io: &Io) {
        self.unread_bytes = self.unread_bytes.saturating_add(bytes);
        let timeout = match self.unread_bytes {
            _ if self.unsent.is_empty() && self.sent.is_empty() => Duration::ZERO,
            ..=BUFFERED_BYTES_MAX => ACKNOWLEDGE_TIMEOUT,
            _ => SEND_TIMEOUT,
        };
        if timeout != self.timeout
            && !*self.is_local.get_or_insert_with(|| is_local(&socket(io)))
            && limit_unacknowledged_time(&socket(io), timeout)
        {
            self.timeout = timeout;
        }
    }

    /// Call this when all output is written.
    pub(super) fn written(&mut self, shared: &Shared) {
        // Libraries drop all replies of a pipeline if one is an error.
        for (receipt, popped_by) in self.unsent.drain(..).filter(|_| !self.is_refused) {
            self.term = shared.server.cluster.term();
            self.sent.push_back(Sent { receipt, popped_by, written: Instant::now(), has_arrived: false });
        }
    }

    /// The time after which silence shows that a reply has arrived.
    fn silence(&self) -> Duration {
        self.timeout.max(ACKNOWLEDGE_TIMEOUT) + ACKNOWLEDGE_MARGIN
    }

    /// Waits until a written reply must have arrived. Then call [`Self::settle_due`].
    pub(super) fn acknowledged(&self) -> impl Future<Output = ()> + use<> {
        sleep_until(self.sent.front().map(|sent| sent.written + self.silence()))
    }

    pub(super) fn settle_due(&mut self) {
        self.settle_older(self.silence());
    }

    fn settle_older(&mut self, age: Duration) {
        self.settle_while(|sent| sent.written.elapsed() >= age);
    }

    fn settle_while(&mut self, is_done: impl Fn(&Sent) -> bool) {
        while let Some(sent) = self.sent.pop_front_if(|sent| is_done(sent)) {
            sent.receipt.settle();
        }
    }

    /// Call this when all written replies have arrived, as a further request shows.
    pub(super) fn note_arrival(&mut self) {
        self.unread_bytes = 0;
        self.sent
            .iter_mut()
            .rev()
            .take_while(|sent| !sent.has_arrived)
            .for_each(|sent| sent.has_arrived = true);
    }

    /// Call this when a script has run, or the client is about to block or quit.
    pub(super) fn note_asking_again(&mut self) {
        self.has_asked_again = true;
    }

    /// Call this when the server has refused a request that Redis would run. It may have been the one that stores an item.
    pub(super) fn note_refusal(&mut self) {
        self.sent.clear();
        self.is_refused = true;
    }

    /// Call this when a write has found no space. Workers must be able to drain a queue then. But Sidekiq's scheduler
    /// would pop and drop all its jobs.
    pub(super) fn note_full(&mut self) {
        self.sent.retain(|sent| sent.popped_by == Popper::Command);
    }

    /// Call this when the replies so far are written.
    pub(super) fn end_batch(&mut self) {
        self.is_refused = false;
    }

    /// Call this when the client's requests are answered or blocked, outside of a transaction.
    pub(super) fn settle_arrived(&mut self) {
        let has_asked_again = std::mem::take(&mut self.has_asked_again);
        self.settle_while(|sent| sent.has_arrived && (has_asked_again || sent.popped_by == Popper::Command));
    }

    /// Closes the connection, and puts back what may not have arrived.
    pub(super) async fn end(mut self, shared: &Shared, io: Io) {
        if !self.sent.is_empty() && !self.is_broken {
            // If this server stops, the client cannot record its latest items any more.
            let age = if shared.stop.is_cancelled() { RECORDED_WITHIN } else { Duration::ZERO };
            // The client sees the end at once.
            let _broken = socket(&io).shutdown(std::net::Shutdown::Write);
            shared.stop.run_until_cancelled(sleep(RESET_WITHIN)).await;
            let has_same_leader =
                shared.server.cluster.is_ready() && shared.server.cluster.term() == self.term;
            if has_same_leader && matches!(socket(&io).take_error(), Ok(None)) {
                self.settle_older(age);
            }
        }
        drop(io);
        let mut receipts = Vec::from_iter(self.sent.into_iter().map(|sent| sent.receipt));
        receipts.extend(self.unsent.into_iter().map(|(receipt, _)| receipt));
        put_back(shared, receipts.into_iter().rev()).await;
    }
}
