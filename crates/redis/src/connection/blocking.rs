//! Commands that wait for items. The connection keeps their time, and goes on reading, to notice a client that is gone.

use std::pin::pin;
use std::sync::Arc;

use futures::FutureExt;
use raftmap_node::front::Io;
use raftmap_redis_data::command::{Wait, Wanted, resolve_ids};
use raftmap_redis_data::refusal::{NO_PERMISSION, Refusal, WRONG_TYPE};
use raftmap_redis_data::reply::Reply;
use tokio::io::AsyncReadExt;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::deliveries::{Popper, put_back, sleep_until};
use super::shared::Shared;
use super::{Connection, ConnectionEnd, READ_BYTES};
use crate::map::{Map, MapError};
use crate::run::{self, Origin};
use crate::server::clients::Blocked;
use crate::unit::{Step, Task, Unit, UnitResult};

/// Each key of a waiting command takes some KiB.
const KEYS_MAX: usize = 1000;
/// What a connection holds for each key that it waits for, and for each stream that it follows.
const KEY_BYTES: usize = 128;
const STREAM_BYTES: usize = 768;

/// Why a command stops waiting.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Leave {
    Timeout,
    /// It is to wait at the next leader.
    Moved,
    /// This server closes the connection.
    Closing,
    ClientIsGone,
}

impl Connection<'_> {
    /// Runs a command as soon as it finds something, or ends it with a null reply when its time is over.
    pub(super) async fn block(
        &mut self,
        unit: Unit,
        wait: Wait,
        io: &mut Io,
    ) -> Result<Result<Reply, MapError>, ConnectionEnd> {
        if wait.keys.len() > KEYS_MAX {
            let refusal = Refusal(format!("ERR a command can wait for up to {KEYS_MAX} keys").into());
            return Ok(Err(MapError::Invalid(refusal)));
        }
        let key_bytes = if wait.wanted == Wanted::Entry { STREAM_BYTES } else { KEY_BYTES };
        let bytes = wait.keys.iter().map(|key| key_bytes + 2 * key.len()).sum();
        let memory = self.shared.runner.lasting();
        if let Err(refusal) = memory.grow(bytes, bytes) {
            return Ok(Err(MapError::Refused(refusal)));
        }
        let (shared, map, unit) = (self.shared, self.map, Arc::new(unit.charged_to(&self.claim)));
        let deadline = wait.timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        self.deliveries.probe_often(io);
        let blocked = self.listed.may_block();
        let (mut result, reason) = loop {
            let (mut links, leave) = (shared.relay.links(), CancellationToken::new());
            let link = links.borrow_and_update().clone();
            let mut result = pin!(async {
                if wait.wanted == Wanted::Entry {
                    return read_entries(shared, map, &unit, &wait, &leave, &blocked).await;
                }
                if let Some(link) = link.inspect(|_| blocked.begin())
                    && let Some(result) = link.wait(map.database, &unit, &leave).await
                {
                    return result;
                }
                run::wait_here(&shared.runner, map.database, &unit, &wait, leave.clone(), || blocked.begin())
                    .await
            });
            let reason = tokio::select! {
                biased;
                result = &mut result => break (result, None),
                reason = self.interrupted(io) => reason,
                () = sleep_until(deadline) => Leave::Timeout,
                Ok(()) = links.changed(), if wait.wanted != Wanted::Entry => Leave::Moved,
            };
            leave.cancel();
            match result.await {
                Ok(None) if reason == Leave::Moved => {}
                result => break (result, Some(reason)),
            }
        };
        let receipt = unit.take_receipt(&mut result).map(|name| shared.receipts.hold(map.database, name));
        let Ok(Some(mut replies)) = result else {
            let is_open = !matches!(reason, Some(Leave::Closing | Leave::ClientIsGone));
            return if is_open { Ok(result.map(|_| Reply::NullArray)) } else { Err(ConnectionEnd::Unknown) };
        };
        let may_run = |step: &Step| {
            self.accepted
                .rights()
                .is_ok_and(|rights| map.check_rights(&rights, step.command, &step.words).is_ok())
        };
        let is_allowed = unit.steps().all(may_run);
        let reason = reason
            .filter(|reason| *reason == Leave::ClientIsGone)
            .or_else(|| self.interrupted(io).now_or_never());
        if !is_allowed || reason == Some(Leave::ClientIsGone) {
            Box::pin(put_back(shared, receipt)).await;
            return if is_allowed {
                Err(ConnectionEnd::Unknown)
            } else {
                Ok(Err(MapError::Refused(NO_PERMISSION)))
            };
        }
        self.is_closing |= reason == Some(Leave::Closing);
        self.deliveries.add(receipt, Popper::Command, self.muting.is_muted());
        Ok(Ok(replies.swap_remove(0)))
    }

    /// Reads further requests, until the connection is to end.
    async fn interrupted(&mut self, io: &mut Io) -> Leave {
        loop {
            let reads = self.may_read_ahead() && self.accepted.hold(self.bytes()).is_ok();
            self.requests.buffer().reserve(READ_BYTES / 16);
            tokio::select! {
                biased;
                read = io.read_buf(self.requests.buffer()), if reads => {
                    if !matches!(read, Ok(1..)) {
                        self.deliveries.is_broken |= read.is_err_and(|error| self.is_failure(&error));
                        return Leave::ClientIsGone;
                    }
                }
                () = self.deliveries.acknowledged() => self.deliveries.settle_due(),
                _ = self.accepted.distrusted() => return Leave::ClientIsGone,
                () = self.listed.entry.killed.cancelled() => return Leave::Closing,
                () = self.shared.stop.cancelled() => return Leave::Closing,
            }
        }
    }
}

/// `XREAD` takes nothing, so it can run again and again on any server.
async fn read_entries(
    shared: &Shared,
    map: &Map,
    unit: &Unit,
    wait: &Wait,
    leave: &CancellationToken,
    blocked: &Blocked,
) -> UnitResult {
    let Some(Step { command, words, .. }) = unit.steps().next() else { return Ok(None) };
    let (changes, words) = (map.changes(&wait.keys), words.clone());
    // Both runs are boxed, so that the command is small while it waits.
    let words = Box::pin(map.read(wait.keys.len(), move |draft| resolve_ids(draft, &words))).await?;
    let unit =
        Arc::new(Unit { claim: unit.claim.clone(), ..Unit::of(Task::Command(Step::new(command, words))) });
    let mut has_waited = false;
    loop {
        let replies = Box::pin(run::run_one(&shared.runner, map, &unit, Origin::Client)).await?;
        // A key may have another type for a while.
        let is_nothing = |reply: &Reply| {
            reply.is_null() || (has_waited && matches!(reply, Reply::Error(error) if *error == WRONG_TYPE.0))
        };
        if !replies.iter().flatten().all(is_nothing) {
            return Ok(replies);
        }
        has_waited = true;
        unit.release_memory();
        blocked.begin();
        if leave.run_until_cancelled(changes.next()).await.is_none() {
            return Ok(None);
        }
    }
}
