//! Runs what followers forward: the leader's end of the links of [`crate::relay`].
//!
//! While 16 MiB of replies wait for a follower, the leader starts none of that follower's commands, and its blocked
//! clients lose their places in line. Closing the link instead would delay the popped items in those replies.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use foldhash::HashMap;
use raftmap_redis_data::command::{Wait, Wanted};
use raftmap_redis_data::memory::UNCOUNTED_BYTES_MAX;
use raftmap_redis_data::refusal::OUT_OF_MEMORY;
use raftmap_state::locked;
use tokio_util::sync::CancellationToken;

use super::Origin;
use super::runner::Runner;
use super::upkeep::fire;
use crate::host::{HeldMemory, LinkReader, LinkWriter, bridge, limit_bytes, sleep, spawn, spawn_blocking};
use crate::map::MapError;
use crate::relay::mesh::{self, Mesh};
use crate::relay::messages::{ToFollower, ToLeader};
use crate::relay::transport::{self, Inbox, MEMORY_TIMEOUT, Outbox};
use crate::relay::units::Tables;
use crate::unit::{self, Unit};

/// How long a link stays open after its port has closed. Meanwhile, the server transfers its leadership.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// If this many of the largest requests fit into memory, forwarded ones reserve none: each follower limits its own.
const AMPLE_REQUESTS: usize = 16;
/// Decoded arguments take about so many times the size of their message, unless they are very short.
const DECODED_FACTOR: usize = 3;

/// Accepts links, as long as the port is open.
pub(crate) async fn accept(runner: Arc<Runner>, mesh: Arc<Mesh>, stop: CancellationToken) {
    let mut links = runner.databases.default_map().node.accept_links();
    while let Some(link) = links.recv().await {
        spawn(serve(Arc::clone(&runner), Arc::clone(&mesh), stop.clone(), link));
    }
}

struct Accepted {
    runner: Arc<Runner>,
    mesh: Arc<Mesh>,
    /// Cancelled when the port closes.
    stop: CancellationToken,
    outbox: Outbox,
    /// The token that cancels each blocked command, by the number of its request.
    waiting: Mutex<HashMap<u64, CancellationToken>>,
    ended: CancellationToken,
}

async fn serve(
    runner: Arc<Runner>,
    mesh: Arc<Mesh>,
    stop: CancellationToken,
    link: (LinkReader, LinkWriter),
) {
    let (inbox, outbox, write) = transport::open(link);
    runner.relay.add_follower(&outbox);
    let accepted = Arc::new(Accepted {
        runner,
        mesh,
        stop,
        outbox,
        waiting: Mutex::default(),
        ended: CancellationToken::new(),
    });
    let _ends = accepted.ended.drop_guard_ref();
    let stopped = async {
        accepted.stop.cancelled().await;
        sleep(DRAIN_TIMEOUT).await;
    };
    tokio::select! {
        biased;
        () = stopped => {}
        () = write => {}
        _ = accepted.read(inbox) => {}
    }
}

/// A transaction can have a million commands, so another thread decodes a long message.
async fn decode(message: Bytes, receiver: &mut Tables) -> Option<(u64, ToLeader)> {
    const SHORT_BYTES_MAX: usize = 1 << 20;
    if message.len() <= SHORT_BYTES_MAX {
        return ToLeader::decode(message, receiver);
    }
    let mut taken = std::mem::take(receiver);
    let (decoded, taken) =
        spawn_blocking(move || (ToLeader::decode(message, &mut taken), taken)).await.ok()?;
    *receiver = taken;
    decoded
}

impl Accepted {
    /// Ends with the link, or at a message that no follower sends.
    async fn read(self: &Arc<Self>, mut inbox: Inbox) -> Option<()> {
        let mut receiver = Tables::default();
        loop {
            self.outbox.until_room().await;
            let memory = self.wait_for_memory(inbox.next_bytes().await?).await;
            let message = inbox.next().await?;
            if let Some(server) = mesh::hello_of(&message) {
                self.runner.relay.remove_follower(&self.outbox);
                let this = bridge(&*self.runner.server);
                mesh::answer(
                    &self.mesh,
                    this,
                    self.runner.databases.cursors(),
                    server,
                    inbox,
                    &self.outbox,
                    &self.stop,
                )
                .await;
                return None;
            }
            let (number, message) = decode(message, &mut receiver).await?;
            let (this, mut waiting) = (Arc::clone(self), locked(&self.waiting));
            match message {
                ToLeader::Run(database, units) => {
                    spawn(this.run(number, database, units, memory));
                }
                ToLeader::Wait(database, unit) => {
                    let wait = unit.steps().next()?.wait().filter(|wait| wait.wanted != Wanted::Entry)?;
                    let leave = waiting.entry(number).insert_entry(self.ended.child_token()).get().clone();
                    this.wait(number, database, unit, wait, leave);
                }
                ToLeader::Leave => waiting.get(&number).into_iter().for_each(CancellationToken::cancel),
            }
        }
    }

    /// Reserves memory for a long message, if that is possible in time. The message is read in any case, because later
    /// ones refer to its scripts.
    async fn wait_for_memory(&self, message_bytes: usize) -> Option<HeldMemory> {
        let bytes_max = self.runner.limits.request_bytes_max();
        if message_bytes <= UNCOUNTED_BYTES_MAX || limit_bytes() / AMPLE_REQUESTS >= bytes_max {
            return None;
        }
        let memory = self.runner.server.acceptor.request_memory();
        let _timed_out =
            memory.hold_within(bytes_max.min(DECODED_FACTOR * message_bytes), MEMORY_TIMEOUT).await;
        Some(memory)
    }

    async fn run(
        self: Arc<Self>,
        number: u64,
        database: usize,
        units: Vec<Arc<Unit>>,
        memory: Option<HeldMemory>,
    ) {
        let (runner, claim) = (&self.runner, self.runner.server.claim(None));
        units.iter().for_each(|unit| drop(unit.claim.set(Arc::clone(&claim))));
        let held =
            memory.as_ref().map(|memory| memory.hold(units.iter().map(|unit| unit.request_bytes()).sum()));
        let results = match held {
            Some(Err(_)) => vec![Err(MapError::Refused(OUT_OF_MEMORY))],
            _ => super::run(runner, runner.databases.get(database), &units, Origin::Server, None).await,
        };
        claim.keep_replies(|| unit::reply_bytes(&results));
        self.outbox.send(ToFollower::Done(number, results).encode());
        unit::free(units);
        // The replies stay claimed while they queue.
        if self.outbox.is_full() {
            self.ended.run_until_cancelled(self.outbox.until_room()).await;
        }
    }

    fn wait(
        self: Arc<Self>,
        number: u64,
        database: usize,
        unit: Arc<Unit>,
        wait: Wait,
        leave: CancellationToken,
    ) {
        // It gets its place now, in the order of the messages.
        let (runner, queued, time) = (Arc::clone(&self.runner), Arc::clone(&unit), wait.timeout);
        let queue = move |pause| super::wait_here(&runner, database, &queued, &wait, pause, || ());
        let mut pause = leave.child_token();
        let attempt = queue(pause.clone());
        spawn(async move {
            let mut attempt = pin!(attempt);
            // The follower ends the wait earlier, unless it has stalled.
            let mut time_is_over = pin!(sleep(time.unwrap_or(Duration::MAX)));
            let mut result = loop {
                tokio::select! {
                    biased;
                    result = &mut attempt => break result,
                    () = &mut time_is_over => leave.cancel(),
                    // The follower reads too slowly. Take no items for it, so that other servers' clients get them.
                    () = self.outbox.until_full() => pause.cancel(),
                }
                let result = attempt.as_mut().await;
                if !matches!(result, Ok(None))
                    || leave.run_until_cancelled(self.outbox.until_room()).await.is_none()
                {
                    break result;
                }
                pause = leave.child_token();
                attempt.set(queue(pause.clone()));
            };
            locked(&self.waiting).remove(&number);
            if !self.outbox.send(ToFollower::Done(number, vec![result.clone()]).encode())
                && let Some(receipt) = unit.take_receipt(&mut result)
            {
                fire(&self.runner, self.runner.databases.get(database), vec![receipt]).await;
            }
        });
    }
}
