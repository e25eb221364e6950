//! Keeps the [receipts](raftmap_redis_data::timers) of popped items that are on their way to this server's clients.
//!
//! **Invariant:** a receipt is not due while its connection holds it, as long as this server can write. So an item
//! returns only after a failure, however slow its client is.
//!
//! For example, a pop at 0 s writes a receipt that is due at 10 s. Its reply waits for a long pipeline, so at 7 s the
//! receipt is renamed to one that is due at 17 s. The reply arrives at 12 s, and the receipt is deleted. Had this server
//! died, the leader would have put the item back at 17 s.

use std::time::Duration;

use bytes::Bytes;
use foldhash::HashMap;
use futures::{StreamExt, stream};
use raftmap_node::node::Change;
use raftmap_redis_data::source::DATABASES;
use raftmap_redis_data::timers::{RECEIPT_MS, new_receipt, time_of};
use raftmap_state::{Operation, PackedTxn, RenameEntry};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::databases::Databases;
use super::write::deletion_of;
use super::{Map, MapError};

/// Deletions gather for this long, so that they add few log entries. If the server dies, their items come twice.
const GATHER_TIME: Duration = Duration::from_millis(20);
/// A receipt is renewed when it has less time left.
const RENEW_BEFORE_MS: u64 = 3500;
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How many receipts one write changes, and how many such writes run at once.
const BATCH_MAX: usize = 256;
const WRITES_MAX: usize = 16;

enum Message {
    Held(Bytes, TaskTrackerToken),
    Ended { name: Bytes, has_arrived: bool },
}

/// A receipt that is being renewed. If it is dropped without [`Self::settle`], its items return when it is due.
pub(crate) struct Receipt {
    pub(crate) database: usize,
    /// The name with which it was written.
    pub(crate) name: Bytes,
    has_arrived: bool,
    keeper: mpsc::UnboundedSender<Message>,
}

impl Receipt {
    /// Deletes it, because the client has its items.
    pub(crate) fn settle(mut self) {
        self.has_arrived = true;
    }
}

impl Drop for Receipt {
    fn drop(&mut self) {
        let name = std::mem::take(&mut self.name);
        // The task ends earlier only with its runtime.
        drop(self.keeper.send(Message::Ended { name, has_arrived: self.has_arrived }));
    }
}

pub(crate) struct Receipts {
    /// One for each database, since a turn can hold back all writes to one of them.
    keepers: [mpsc::UnboundedSender<Message>; DATABASES],
    open: TaskTracker,
}

impl Receipts {
    /// Needs a tokio runtime. `open` counts the receipts that are held, or yet to be deleted. The tasks end when this is
    /// dropped, after the last deletion.
    pub(crate) fn start(databases: &Databases, open: TaskTracker) -> Self {
        let start = |database| {
            let ((sender, messages), databases) = (mpsc::unbounded_channel(), databases.clone());
            tokio::spawn(async move { keep(databases.get(database), messages).await });
            sender
        };
        Self { keepers: std::array::from_fn(start), open }
    }

    pub(crate) fn hold(&self, database: usize, name: Bytes) -> Receipt {
        // A copy, since a forwarded name shares its memory with the popped items.
        let (name, keeper) = (Bytes::copy_from_slice(&name), self.keepers[database].clone());
        drop(keeper.send(Message::Held(name.clone(), self.open.token())));
        Receipt { database, name, has_arrived: false, keeper }
    }
}

struct Held {
    /// The name that the receipt has. After a renewal with an unknown outcome, there are several.
    names: Vec<Bytes>,
    _open: TaskTrackerToken,
}

async fn keep(map: &Map, mut messages: mpsc::UnboundedReceiver<Message>) {
    let mut held = HashMap::<Bytes, Held>::default();
    loop {
        let interval = if held.is_empty() { Duration::MAX } else { CHECK_INTERVAL };
        let first = match timeout(interval, messages.recv()).await {
            Ok(None) => return,
            received => received.ok().flatten(),
        };
        sleep(GATHER_TIME).await;
        let mut settled = Vec::new();
        for message in first.into_iter().chain(std::iter::from_fn(|| messages.try_recv().ok())) {
            match message {
                Message::Held(name, open) => {
                    drop(held.insert(name.clone(), Held { names: vec![name], _open: open }))
                }
                Message::Ended { name, has_arrived } => {
                    settled.extend(held.remove(&name).filter(|_| has_arrived))
                }
            }
        }
        let soon_ms = map.node.cluster_clock().now_ms().saturating_add(RENEW_BEFORE_MS);
        let mut due: Vec<_> = held.values_mut().filter(|it| time_of(&it.names[0]) < Some(soon_ms)).collect();
        // Collected, because the compiler cannot prove that a future with these closures is `Send`.
        let deletions: Vec<_> = settled.chunks(BATCH_MAX).map(|batch| delete(map, batch)).collect();
        let renewals: Vec<_> = due.chunks_mut(BATCH_MAX).map(|batch| renew(map, batch)).collect();
        tokio::join!(run_all(deletions), run_all(renewals));
    }
}

async fn run_all(writes: Vec<impl Future<Output = ()>>) {
    stream::iter(writes).buffer_unordered(WRITES_MAX).collect().await
}

async fn delete(map: &Map, batch: &[Held]) {
    let deadline = Instant::now() + Duration::from_millis(RECEIPT_MS);
    loop {
        match map.commit(deletion_of(batch.iter().flat_map(|held| &held.names)), None).await {
            // The turn holds back the timers, too.
            Err(error) if error.was_held() => {}
            Err(MapError::Refused(_) | MapError::Unknown(_)) if Instant::now() < deadline => {
                sleep(RETRY_PAUSE).await;
            }
            _ => return,
        }
    }
}

async fn renew(map: &Map, batch: &mut [&mut Held]) {
    let (mut txn, now_ms) = (PackedTxn::default(), map.node.cluster_clock().now_ms());
    let later: Vec<_> = batch.iter().map(|_| new_receipt(now_ms)).collect();
    for (held, to) in batch.iter().zip(&later) {
        for name in &held.names {
            txn.then(&Operation::Rename(RenameEntry { key: name.clone(), to: to.clone() }));
        }
    }
    txn.allow_on_full_disk();
    let outcome = map.commit(Change::Packed(txn), None).await;
    for (held, name) in batch.iter_mut().zip(later) {
        match outcome {
            Ok(_) => held.names = vec![name],
            Err(MapError::Unknown(_)) => held.names.push(name),
            Err(MapError::Refused(_) | MapError::Invalid(_)) => {}
        }
    }
}
