//! [Turns](raftmap_replica::Turns), in which a transaction reads and commits without a conflict.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftmap_raft::LogIndex;
use raftmap_replica::{RequestKind, TURN_SILENCE_MS_MAX};
use raftmap_state::{Claim, MapName, MapRange, PackedTxn, StateError, Turn, TurnId, TurnStep};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use super::Node;
use super::large_writes::call;
use super::own_writes::Retries;
use crate::api::map_txns::ClientTurn;
use crate::api::{Call, Consistency, Failure, FailureOutcome, ReadOptions, random_id};

const SILENCE_MAX: Duration = Duration::from_millis(TURN_SILENCE_MS_MAX);
/// How often a turn is continued within that time.
const SIGNS_OF_LIFE: u32 = 5;

/// While it exists, the keys that it reads neither change nor expire. A new leader knows nothing of
/// it, so a commit needs its conditions as ever.
pub struct HeldTurn {
    node: Node,
    id: TurnId,
    has_ended: AtomicBool,
    continuing: Option<AbortOnDropHandle<()>>,
}

pub(super) fn new_turn_id() -> Result<TurnId, Failure> {
    // For clients, 0 stands for no turn.
    Ok(TurnId(random_id()?.max(1)))
}

impl Node {
    /// Waits for a turn. Returns it with the revision from which on its keys do not change. `keys` are
    /// the single keys that it reads, whose expiry times are looked up.
    ///
    /// # Errors
    /// Fails as a put does, but never with an unknown outcome.
    #[doc(hidden)]
    pub async fn take_turn(
        &self,
        claim: Claim,
        keys: Arc<[(MapName, Bytes)]>,
        timeout: Duration,
    ) -> Result<(HeldTurn, LogIndex), Failure> {
        let (mut turn, revision) = self.begin_turn(new_turn_id()?, claim, keys, &[], call(timeout)).await?;
        let (node, id) = (self.clone(), turn.id);
        turn.continuing = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            for nth in 1..=u32::MAX {
                sleep(SILENCE_MAX / SIGNS_OF_LIFE).await;
                if nth == SIGNS_OF_LIFE {
                    warn!(
                        "a Redis script or transaction that runs again after a conflict has taken over 5 s: \
                         writes to its keys wait, and keys of its database may expire late"
                    );
                }
                drop(node.step_turn(id, TurnStep::Continue, call(SILENCE_MAX)).await);
            }
        })));
        Ok((turn, revision))
    }

    /// Like [`Self::take_turn`], but nothing continues the turn, so the leader ends it after [`SILENCE_MAX`].
    pub(super) async fn begin_turn(
        &self,
        id: TurnId,
        mut claim: Claim,
        keys: Arc<[(MapName, Bytes)]>,
        ranges: &[MapRange],
        call: Call,
    ) -> Result<(HeldTurn, LogIndex), Failure> {
        for (map, time_ms) in self.expiry_times(&keys, ranges, call.deadline).await? {
            claim.add_expiry(&map, time_ms);
        }
        let mut is_repeated = false;
        loop {
            let (turn, min_revision) = self.send_claim(id, claim.clone(), call.clone()).await?;
            // A key may have got an earlier expiry time while the turn waited. Its renewals are held from now on.
            self.await_readable(ReadOptions { consistency: Consistency::Stale, min_revision }, call.clone())
                .await?;
            if !claim.add_unkept(self.expiry_times(&keys, ranges, call.deadline).await?, is_repeated) {
                return Ok((turn, min_revision));
            }
            turn.end(call.clone()).await?;
            is_repeated = true;
        }
    }

    /// When some keys and the first ones of some ranges expire, as far as this server knows.
    async fn expiry_times(
        &self,
        keys: &Arc<[(MapName, Bytes)]>,
        ranges: &[MapRange],
        deadline: Instant,
    ) -> Result<Vec<(MapName, u64)>, Failure> {
        let (state, count, keys) = (self.state()?, keys.len(), Arc::clone(keys));
        let read = move || {
            let (view, mut times) = (state.reader.open_element_view()?, Vec::new());
            for (map, key) in keys.iter() {
                let time_ms = view.head(view.map(map)?, key)?.and_then(|head| head.record.expires_at_ms);
                times.extend(time_ms.map(|time_ms| (map.clone(), time_ms.get())));
            }
            Ok::<_, StateError>(times)
        };
        let mut times =
            self.read_keys(count, deadline, read).await?.map_err(|error| self.state_failed(error))?;
        times.extend(self.first_expiry_times(ranges, deadline).await?);
        Ok(times)
    }

    async fn send_claim(
        &self,
        id: TurnId,
        claim: Claim,
        call: Call,
    ) -> Result<(HeldTurn, LogIndex), Failure> {
        // First, so that the turn also ends if only the response is lost.
        let turn = self.own_turn(id);
        match self.step_turn(id, TurnStep::Begin(claim), call).await {
            Ok(revision) => Ok((turn, revision)),
            Err(failure) => {
                // It has not begun, and its end could hit the client's next attempt.
                turn.has_ended.store(failure.was_held(), Ordering::Relaxed);
                Err(failure)
            }
        }
    }

    pub(super) fn own_turn(&self, id: TurnId) -> HeldTurn {
        HeldTurn { node: self.clone(), id, has_ended: false.into(), continuing: None }
    }

    /// Sends an empty commit. It needs no session, since a copy of it changes no key.
    pub(super) async fn step_turn(
        &self,
        id: TurnId,
        step: TurnStep,
        call: Call,
    ) -> Result<LogIndex, Failure> {
        let mut txn = PackedTxn::default();
        txn.set_turn(Turn { id, step });
        let commit = Box::new(txn.into_commit(MapName::default())?);
        loop {
            match self.write_entry(RequestKind::Commit(commit.clone(), None), call.clone()).await {
                Ok(answer) => return Ok(answer.into_txn().revision),
                Err(failure) if self.may_retry(&failure, Retries::AlsoIfBusy, &call).await => {}
                Err(failure) => return Err(Failure { outcome: FailureOutcome::NotApplied, ..failure }),
            }
        }
    }
}

impl HeldTurn {
    /// Ends the turn, and waits for that.
    async fn end(self, call: Call) -> Result<(), Failure> {
        self.node.step_turn(self.id, TurnStep::End, call).await?;
        self.has_ended.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Lets a port own the turn for its client.
    pub(super) fn for_client(self) -> ClientTurn {
        ClientTurn::new(self.id, move |has_ended| self.has_ended.store(has_ended, Ordering::Relaxed))
    }

    /// Makes a transaction a part of the turn. The turn ends with the one that `is_last`.
    pub fn include(&self, txn: &mut PackedTxn, is_last: bool) {
        txn.set_turn(Turn { id: self.id, step: if is_last { TurnStep::End } else { TurnStep::Continue } });
    }

    /// Notes that its last transaction is in the log, so that no further entry has to end it.
    pub fn mark_ended(&self) {
        self.has_ended.store(true, Ordering::Relaxed);
    }
}

impl Drop for HeldTurn {
    fn drop(&mut self) {
        // Without a runtime, the leader ends the turn once it is silent.
        if let (false, Ok(runtime)) = (*self.has_ended.get_mut(), tokio::runtime::Handle::try_current()) {
            let (node, id) = (self.node.clone(), self.id);
            runtime.spawn(async move { drop(node.step_turn(id, TurnStep::End, call(SILENCE_MAX)).await) });
        }
    }
}
