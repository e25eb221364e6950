//! The clients of a port. They call `run` as a connection does, and record what they are told.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use raftmap_raft::LogIndex;
use raftmap_redis_data::command::Wait;
use raftmap_redis_data::reply::OK;
use raftmap_state::Txn;
use tokio_util::sync::CancellationToken;

use super::chance::{chance, has_fault, one_of, settings};
use super::cluster::{committed, with_cluster};
use super::commands::{any_blind_write, any_line, any_watched_key, unit};
use super::time::{latency, pause_up_to_ms, timeout, up_to};
use super::trace::{self, CallId};
use crate::map::{Map, MapError, change_of};
use crate::run::{self, Origin, Runner};
use crate::unit::{Unit, UnitResult, Witness, reply_bytes};

/// A command, script or transaction of a client. Times are the last committed entries.
pub(super) struct Call {
    pub(super) line: String,
    pub(super) began: LogIndex,
    /// Whether it follows the previous call in a pipeline.
    pub(super) is_pipelined: bool,
    pub(super) watched: Option<Watched>,
    pub(super) ended: Option<(LogIndex, UnitResult)>,
}

pub(super) struct Watched {
    pub(super) key: Bytes,
    /// When `WATCH` was sent, and when it returned.
    pub(super) began: LogIndex,
    pub(super) ended: LogIndex,
}

/// What all clients share.
#[derive(Default)]
pub(super) struct Calls {
    pub(super) all: RefCell<Vec<Call>>,
    /// Set at the end of a run. A blocked command then leaves only if it has nothing to take.
    pub(super) is_draining: Cell<bool>,
}

pub(super) struct Client {
    pub(super) runner: Arc<Runner>,
    pub(super) calls: Rc<Calls>,
}

pub(super) fn wait_of(unit: &Unit) -> Option<Wait> {
    unit.steps().next()?.wait()
}

impl Client {
    fn map(&self) -> &Map {
        self.runner.databases.default_map()
    }

    /// Begins the first call of `lines` that is not pending already.
    fn begin(&self, mut lines: impl FnMut() -> Option<String>, is_pipelined: bool) -> Option<(CallId, Unit)> {
        let mut calls = self.calls.all.borrow_mut();
        let (line, unit) = (0..10).find_map(|_| {
            let line = lines()?;
            let unit = unit(&line);
            trace::begin_call(&unit, calls.len()).then_some((line, unit))
        })?;
        with_cluster(|cluster| cluster.members[self.map().node.0].calls.insert(calls.len()));
        calls.push(Call { line, began: committed(), is_pipelined, watched: None, ended: None });
        Some((calls.len() - 1, unit))
    }

    fn end(&self, call: CallId, unit: &Unit, result: UnitResult) {
        if !matches!(result, Err(MapError::Unknown(_))) {
            trace::end_call(unit);
        }
        self.calls.all.borrow_mut()[call].ended = Some((committed(), result));
    }

    /// Sends one blocking command, a transaction after `WATCH`, or a pipeline.
    pub(super) async fn run(self) {
        let claim = self.runner.server.claim(None);
        let Some((first, mut unit)) = self.begin(|| Some(any_line()), false) else { return };
        if let Some(wait) = wait_of(&unit) {
            let unit = Arc::new(unit.charged_to(&claim));
            let result = self.block(&unit, &wait).await;
            return self.end(first, &unit, result);
        }
        let mut units = Vec::new();
        if chance(settings().transaction_share / 2) {
            if let Err(error) = self.watch(first, &mut unit).await {
                return self.end(first, &unit, Err(error));
            }
        } else {
            let line = || Some(any_line()).filter(|line| !line.starts_with('B'));
            units.extend((0..one_of(&[0, 0, 0, 1, 3])).map_while(|_| self.begin(line, true)).map(|it| it.1));
        }
        let units: Vec<_> =
            [unit].into_iter().chain(units).map(|it| Arc::new(it.charged_to(&claim))).collect();
        let mut done = 0;
        while done < units.len() {
            claim.release();
            let results = self.send(&units[done..]).await;
            claim.keep_replies(|| reply_bytes(&results));
            for result in results {
                // The connection closes, so the client learns nothing about the later units either.
                let ended = if matches!(result, Err(MapError::Unknown(_))) { units.len() } else { done + 1 };
                (done..ended).for_each(|nth| self.end(first + nth, &units[nth], result.clone()));
                done = ended;
                if done == units.len() {
                    break;
                }
            }
        }
    }

    /// After a fault, the client may disconnect before its replies.
    async fn send(&self, units: &[Arc<Unit>]) -> Vec<UnitResult> {
        let results = run::run(&self.runner, self.map(), units, Origin::Client, None);
        if !(chance(30) && has_fault()) {
            return results.await;
        }
        let disconnected = |_| vec![Err(MapError::Unknown("the client has disconnected".to_owned()))];
        timeout(up_to(4 * latency()), results).await.unwrap_or_else(disconnected)
    }

    async fn watch(&self, call: CallId, unit: &mut Unit) -> Result<(), MapError> {
        let (key, began) = (any_watched_key(), committed());
        let watch = self.map().watch(vec![key.clone()]).await?;
        let ended = committed();
        pause_up_to_ms(10).await;
        let has_absent_keys = watch.states.iter().any(|(_, state)| state.is_absent());
        unit.witness = Witness::here(vec![watch.tracked], has_absent_keys);
        unit.watched = watch.states;
        let call = &mut self.calls.all.borrow_mut()[call];
        call.watched = Some(Watched { key, began, ended });
        call.began = committed();
        Ok(())
    }

    async fn time_is_over(&self, wait: &Wait) {
        loop {
            pause_up_to_ms(40).await;
            let view = with_cluster(|cluster| cluster.leader.store.view());
            if !self.calls.is_draining.get() || wait.keys.iter().all(|key| view.state_of(key).is_absent()) {
                return;
            }
        }
    }

    /// Waits at the leader if there is a link, and moves on when that changes.
    async fn block(&self, unit: &Arc<Unit>, wait: &Wait) -> UnitResult {
        let is_patient = chance(50);
        let mut time_is_over = pin!(async {
            self.time_is_over(wait).await;
            while is_patient && !self.calls.is_draining.get() {
                self.time_is_over(wait).await;
            }
        });
        loop {
            let (mut links, leave) = (self.runner.relay.links(), CancellationToken::new());
            let link = links.borrow_and_update().clone();
            let mut result = pin!(async {
                if let Some(link) = link
                    && let Some(result) = link.wait(0, unit, &leave).await
                {
                    return result;
                }
                run::wait_here(&self.runner, 0, unit, wait, leave.clone(), || ()).await
            });
            let has_moved = tokio::select! {
                biased;
                result = &mut result => return result,
                () = &mut time_is_over => false,
                _ = links.changed() => true,
            };
            leave.cancel();
            match result.await {
                Ok(None) if has_moved => {}
                result => return result,
            }
        }
    }

    /// Writes past all lanes, as another port does.
    pub(super) async fn write_through_other_port(self) {
        let Some((call, unit)) = self.begin(|| Some(any_blind_write()), false) else { return };
        let (unit, mut txn) = (Arc::new(unit), Txn::default());
        unit.directs().for_each(|(direct, words)| direct.add_operations(words, &mut txn.then));
        trace::direct(std::slice::from_ref(&unit));
        let replies = |_| Some(vec![OK; unit.tasks.len()]);
        let result = self.map().commit(change_of(txn), None).map(|outcome| outcome.map(replies)).await;
        self.end(call, &unit, result);
    }
}
