//! Runs some units until their transaction is committed.
//!
//! If all are operations of the map (`direct`), they are sent as they are. Otherwise they run on a draft (`execute`),
//! whose transaction fails if another server has changed what they read. Then they run again, until the request
//! timeout is over.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmap::state::{Operation, Txn};
use raftmap_raft::LogIndex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::execute::{Executed, Failed, execute};
use super::lanes::Worker;
use super::serving::Serving;
use crate::unit::{Direct, Step, Task, Unit, UnitResult, lane_key};
use crate::collection::Type;
use crate::draft::Draft;
use crate::map::{Committed, Map, MapError, Snapshot};
use crate::refusal::{KEYS_ARE_BUSY, Refusal};
use crate::reply::Reply;
use crate::script::{self, Interpreter};
use crate::shared::Shared;

/// The pause between two checks of the feature level of a new cluster.
const LEVEL_PAUSE: Duration = Duration::from_millis(20);

/// Far more than the value of a large collection has once its removals are complete.
const BACKLOG_BYTES: usize = 256 << 10;

/// The worker of a lane runs the units, and may stop without a result.
#[derive(Clone, Copy)]
pub(super) struct InLane {
    pub(super) worker: Worker,
    pub(super) may_yield: bool,
    pub(super) may_forward: bool,
}

/// Why no unit has run.
pub(super) enum Stopped {
    /// They use keys of another batch, and are to run after it.
    Yielded,
    /// They have conflicted, and are to run at the leader.
    BusyElsewhere,
}

/// How many of the units to run again after their transaction has failed for the `conflicts`th time.
fn kept_after_conflict(units: &[Arc<Unit>], conflicts: usize) -> usize {
    // Direct units never conflict when they are sent as they are. On a draft, the keys that they read become
    // conditions, which can fail the whole transaction. So separate them from the other units.
    match units.iter().position(|unit| unit.is_direct() != units[0].is_direct()) {
        Some(boundary) => boundary,
        // The first conflict may come from a stale read. After further ones, fewer units have a better chance.
        None if conflicts > 1 => units.len().div_ceil(2),
        None => units.len(),
    }
}

/// The attempts to run some units.
pub(super) struct Run<'a> {
    shared: &'a Arc<Shared>,
    map: &'a Map,
    /// The units of the next attempt. A failure reduces their number.
    units: &'a [Arc<Unit>],
    lane: Option<InLane>,
    stopped: Option<Stopped>,
    may_be_direct: bool,
    /// False once a transaction was refused that had served waiters, too.
    may_serve: bool,
    conflicts: usize,
    has_advanced_time: bool,
    /// Why the transaction was refused when it converted hashes to rows. Further attempts keep them as single values.
    refused_rows: Option<MapError>,
}

/// The replies to the first units; `None` if another attempt is needed.
type Attempt = Result<Option<Vec<Option<Vec<Reply>>>>, MapError>;

impl<'a> Run<'a> {
    pub(super) fn new(
        shared: &'a Arc<Shared>,
        map: &'a Map,
        units: &'a [Arc<Unit>],
        lane: Option<InLane>,
    ) -> Self {
        Self {
            shared,
            map,
            units,
            lane,
            stopped: None,
            may_be_direct: true,
            may_serve: true,
            conflicts: 0,
            has_advanced_time: false,
            refused_rows: None,
        }
    }

    /// The results of the first units, at least of one.
    pub(super) async fn finish(mut self) -> Result<Vec<UnitResult>, Stopped> {
        let (all, deadline) = (self.units, Instant::now() + self.map.timeout);
        loop {
            let conflicts = self.conflicts;
            let writes = self.units.iter().any(|unit| unit.writes());
            let is_direct = writes && self.may_be_direct && self.units.iter().all(|unit| unit.is_direct());
            let attempt =
                if is_direct { self.attempt_direct().await } else { self.attempt_draft(writes).await };
            self.stopped.take().map_or(Ok(()), Err)?;
            match attempt {
                Ok(Some(replies)) => return Ok(replies.into_iter().map(Ok).collect()),
                // Even an attempt on an up-to-date snapshot has conflicted, and the timeout is over. Fail all units:
                // they have waited just as long, and others wait in the lane.
                Ok(None) if self.conflicts > conflicts.max(1) && Instant::now() >= deadline => {
                    return Ok(vec![Err(MapError::Refused(KEYS_ARE_BUSY)); all.len()]);
                }
                Ok(None) => {}
                // The error may be that of a later unit, or all together may be too large.
                Err(MapError::Invalid(_)) if self.units.len() > 1 => self.keep(self.units.len() / 2),
                // The map's response may have been too large. A Redis reply may be larger than that, so try again on a
                // draft.
                Err(MapError::Invalid(_)) if is_direct => self.may_be_direct = false,
                Err(error) => return Ok(vec![Err(error); self.units.len()]),
            }
        }
    }

    fn keep(&mut self, units: usize) {
        self.units = &self.units[..units];
    }

    async fn attempt_direct(&mut self) -> Attempt {
        let directs =
            |unit: &'a Arc<Unit>| unit.steps().filter_map(|step| Some((step.direct?, &step.words[..])));
        if let [unit] = self.units
            && let [Task::Command(Step { direct: Some(Direct::Delete), words, .. })] = &unit.tasks[..]
        {
            let deleted = self.map.delete(words.iter()).await?;
            return Ok(Some(vec![Some(vec![Reply::Integer(i64::try_from(deleted).unwrap_or(i64::MAX))])]));
        }
        let mut txn = Txn { then: Vec::with_capacity(self.units.len()), ..Txn::default() };
        self.units
            .iter()
            .flat_map(directs)
            .for_each(|(direct, words)| direct.add_operations(words, &mut txn.then));
        let Committed::Yes(_, results) = self.map.commit(&txn).await? else {
            // A draft finds out which command fails, and why.
            self.may_be_direct = false;
            return Ok(None);
        };
        let mut results = results.into_iter();
        let replies =
            |unit| Some(directs(unit).map(|(direct, words)| direct.reply(words, &mut results)).collect());
        Ok(Some(self.units.iter().map(replies).collect()))
    }

    async fn attempt_draft(&mut self, writes: bool) -> Attempt {
        // The first read of a write may be stale, because the conditions of its transaction reveal that.
        let is_fresh = !writes || self.conflicts > 0;
        let snapshot = self.map.snapshot(is_fresh).await?;
        // A new cluster would refuse sets for a moment.
        if writes && snapshot.is_at_first_level() && self.shared.cluster.is_starting() {
            sleep(LEVEL_PAUSE).await;
            return Ok(None);
        }
        let executed = self.execute(&snapshot).await?;
        snapshot.check()?;
        let Executed { replies, mut draft, serving } = match executed {
            Ok(executed) => executed,
            Err(Failed { nth, error }) => {
                self.keep(nth.max(1));
                return if nth == 0 { Err(error) } else { Ok(None) };
            }
        };
        let serving = serving.filter(|serving| !serving.is_empty());
        if !replies.is_empty() {
            self.keep(replies.len());
        }
        if self.yields(&draft, serving.is_some()) {
            self.stopped = Some(Stopped::Yielded);
            return Ok(None);
        }
        // A script may have selected another database.
        let map = self.shared.databases.get(draft.database);
        if let Some(overdue) = draft.overdue.take().filter(|_| !self.has_advanced_time) {
            self.has_advanced_time = true;
            return map.advance_time(overdue).await.map(|()| None);
        }
        // All messages are published in the default map, so for another database they need a second transaction, after
        // its changes.
        let messages = if map.database == 0 { Vec::new() } else { draft.take_messages() };
        let messages = (!messages.is_empty()).then(|| Txn { then: messages, ..Txn::default() });
        messages.iter().try_for_each(|messages| map.check_limits(messages))?;
        let txn = draft.take_transaction();
        // If waiters have found nothing because the snapshot is stale, the change that it lacks wakes them again.
        let has_result = serving.is_some() || !self.units.iter().all(|unit| unit.only_wakes());
        let to_verify =
            if txn.is_none() && !is_fresh && has_result { draft.read_states() } else { Vec::new() };
        let ranks = draft.take_ranks();
        drop((draft, snapshot));
        let revision = match &txn {
            Some(txn) => match map.commit(txn).await {
                Ok(Committed::Yes(revision, _)) => Some(revision),
                Ok(Committed::No) => None,
                Err(error) => return self.after_error(txn, serving, error),
            },
            None => map.are_unchanged(to_verify).await?.then_some(LogIndex(0)),
        };
        let Some(revision) = revision else {
            self.after_conflict(txn.as_ref(), map.database);
            return Ok(None);
        };
        self.shared.runner.kept_ranks.keep(ranks, revision);
        serving.into_iter().for_each(|serving| serving.finish(None));
        if let Some(messages) = messages {
            match self.shared.databases.default_map().commit(&messages).await {
                // The changes are committed, so the client must not be told that nothing was applied.
                Err(MapError::Refused(refusal) | MapError::Invalid(refusal)) if txn.is_some() => {
                    return Err(MapError::Unknown(refusal.0.into_owned()));
                }
                published => drop(published?),
            }
        }
        Ok((!replies.is_empty()).then_some(replies))
    }

    /// Tells the lane which keys were used, if the units could not name all. Returns whether to give way to another batch.
    fn yields(&self, draft: &Draft, has_served: bool) -> bool {
        let Some(lane) =
            self.lane.filter(|_| has_served || !self.units.iter().all(|unit| unit.names_all_keys()))
        else {
            return false;
        };
        let keys = draft.keys().map(|key| lane_key(draft.database, key)).collect();
        !self.shared.runner.of(self.map.database).lanes().claim(lane.worker, keys) && lane.may_yield
    }

    fn after_error(&mut self, txn: &Txn, serving: Option<Serving>, error: MapError) -> Attempt {
        let is_alone = self.units.len() == 1;
        match (&error, serving) {
            (MapError::Unknown(_), Some(serving)) => serving.finish(Some(&error)),
            (MapError::Invalid(_), Some(serving)) if is_alone && self.units[0].wakes() => {
                serving.finish(Some(&error))
            }
            // The cause may be what the waiters do.
            (MapError::Invalid(_), Some(_)) if is_alone => {
                self.may_serve = false;
                return Ok(None);
            }
            (MapError::Invalid(_), None) if is_alone => return self.after_refusal(txn, error),
            _ => {}
        }
        Err(error)
    }

    /// A hash takes up to three times as much space in rows as in one value. So a transaction that is too large with
    /// rows gets another attempt without them.
    fn after_refusal(&mut self, txn: &Txn, error: MapError) -> Attempt {
        // The value of a large collection only grows with the ranges of rows that wait for their removal. That of a list
        // grows with its gaps, where no wait helps.
        let has_backlog = |value: &[u8]| value.len() > BACKLOG_BYTES && Type::of(value) != Type::List;
        let is_backlog = |operation: &Operation| matches!(operation, Operation::Elements(entry) if has_backlog(&entry.value));
        if txn.then.iter().any(is_backlog) {
            return Err(MapError::Refused(Refusal::new(
                "LOADING the space of removed elements is still being freed",
            )));
        }
        let has_rows = txn.then.iter().any(|operation| matches!(operation, Operation::Elements(_)));
        match self.refused_rows.take() {
            None if has_rows => self.refused_rows = Some(error),
            first => return Err(first.unwrap_or(error)),
        }
        Ok(None)
    }

    /// Without a transaction, only the snapshot was stale.
    fn after_conflict(&mut self, txn: Option<&Txn>, database: usize) {
        self.conflicts += 1;
        if let Some((lane, txn)) = self.lane.zip(txn) {
            match self.shared.relay.link() {
                Some(_) => self.stopped = lane.may_forward.then_some(Stopped::BusyElsewhere),
                None if self.conflicts > 1 => {
                    self.shared
                        .relay
                        .announce_busy(txn.conditions.iter().map(|it| lane_key(database, &it.key)));
                }
                None => {}
            }
        }
        let kept = kept_after_conflict(self.units, self.conflicts);
        // The unit that needed a draft may be among the others.
        self.may_be_direct |= kept < self.units.len();
        self.keep(kept);
    }

    async fn execute(&self, snapshot: &Snapshot) -> Result<Result<Executed, Failed>, MapError> {
        let (units, mut draft) = (self.units.to_vec(), self.map.draft(snapshot));
        draft.keeps_hashes_whole = self.refused_rows.is_some();
        let (runner, waiters) = (&self.shared.runner, &self.shared.runner.of(self.map.database).waiters);
        draft.subscribers = Some(Arc::clone(&self.shared.broker.counts));
        draft.kept_ranks = self.lane.map(|_| Arc::clone(&runner.kept_ranks));
        let serves = self.lane.is_some() && self.may_serve && !waiters.lock().is_empty();
        let serving = serves.then(|| Serving::new(waiters.clone()));
        if !units.iter().any(|unit| unit.has_scripts()) {
            let rows = units.iter().map(|unit| unit.rows()).sum();
            return self.map.read_rows(rows, move || execute(&units, draft, serving, None)).await;
        }
        // Scripts may take long, so they do not use the threads of reads.
        let _permit = runner.script_threads.acquire().await.expect("it is never closed");
        let (sender, executed) = oneshot::channel();
        let (shared, runtime) = (Arc::clone(self.shared), Handle::current());
        let run = move || execute(&units, draft, serving, Some(Interpreter::new(shared, runtime)));
        // The client may have disconnected.
        script::spawn(run, |executed| drop(sender.send(executed)));
        executed.await.map_err(|_| MapError::Invalid(Refusal::new("ERR the script failed")))
    }
}
