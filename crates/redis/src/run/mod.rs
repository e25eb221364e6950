//! Runs commands, scripts and transactions on a database. Consecutive ones share one read and one log entry.
//!
//! If all are operations of the map (`direct`), they are sent as they are. Otherwise they run on a draft (`execute`),
//! whose transaction fails if another server has changed what they read. Then they run again, until the request
//! timeout is over.

mod direct;
mod execute;
mod locks;
mod runner;
mod unit;

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmap::state::{Operation, Txn};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::sleep;

use self::direct::Direct;
use self::execute::{Executed, Failed, execute};
pub(crate) use self::runner::Runner;
pub(crate) use self::unit::{Step, Task, Unit, UnitResult};
use crate::map::{Committed, Map, MapError, Snapshot};
use crate::refusal::{KEYS_ARE_BUSY, Refusal};
use crate::reply::Reply;
use crate::script::{self, Interpreter};
use crate::shared::Shared;

/// No further unit joins a request whose arguments have this size.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// The pause between two checks of the feature level of a new cluster.
const LEVEL_PAUSE: Duration = Duration::from_millis(20);

/// Runs a prefix of `units`, in order and in one step, and returns its results. The prefix may be empty. The remaining
/// units have had no effect: call this again for them.
pub(crate) async fn run(shared: &Arc<Shared>, map: &Map, units: &[Arc<Unit>]) -> Vec<UnitResult> {
    let units = within_size(units);
    if !units.iter().any(|unit| unit.writes()) || units.iter().all(|unit| unit.is_direct()) {
        return Run::new(shared, map, units).finish().await;
    }
    let run = |all: Vec<Arc<Unit>>| async move { Run::new(shared, map, within_size(&all)).finish().await };
    shared.runner.locks.run((map.database, map.timeout), units, run).await
}

/// The first units, up to the size of a request.
fn within_size(units: &[Arc<Unit>]) -> &[Arc<Unit>] {
    let mut bytes = 0;
    let fitting = units.iter().take_while(|unit| {
        bytes += unit.bytes();
        bytes <= REQUEST_BYTES_MAX
    });
    &units[..fitting.count().max(1)]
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
struct Run<'a> {
    shared: &'a Arc<Shared>,
    map: &'a Map,
    /// The units of the next attempt. A failure reduces their number.
    units: &'a [Arc<Unit>],
    may_be_direct: bool,
    conflicts: usize,
    has_advanced_time: bool,
    /// Why the transaction was refused when it converted hashes to rows. Further attempts keep them as single values.
    refused_rows: Option<MapError>,
}

/// The replies to the first units; `None` if another attempt is needed.
type Attempt = Result<Option<Vec<Option<Vec<Reply>>>>, MapError>;

impl<'a> Run<'a> {
    fn new(shared: &'a Arc<Shared>, map: &'a Map, units: &'a [Arc<Unit>]) -> Self {
        Self {
            shared,
            map,
            units,
            may_be_direct: true,
            conflicts: 0,
            has_advanced_time: false,
            refused_rows: None,
        }
    }

    async fn finish(mut self) -> Vec<UnitResult> {
        let (all, deadline) = (self.units, Instant::now() + self.map.timeout);
        loop {
            let conflicts = self.conflicts;
            let writes = self.units.iter().any(|unit| unit.writes());
            let is_direct = writes && self.may_be_direct && self.units.iter().all(|unit| unit.is_direct());
            let attempt =
                if is_direct { self.attempt_direct().await } else { self.attempt_draft(writes).await };
            match attempt {
                Ok(Some(replies)) => return replies.into_iter().map(Ok).collect(),
                // Even an attempt on an up-to-date snapshot has conflicted, and the timeout is over. Fail all units:
                // they have waited just as long, and other connections need the locks.
                Ok(None) if self.conflicts > conflicts.max(1) && Instant::now() >= deadline => {
                    return all.iter().map(|_| Err(MapError::Refused(KEYS_ARE_BUSY))).collect();
                }
                Ok(None) => {}
                // The error may be that of a later unit, or all together may be too large.
                Err(MapError::Invalid(_)) if self.units.len() > 1 => self.keep(self.units.len() / 2),
                // The map's response may have been too large. A Redis reply may be larger than that, so try again on a
                // draft.
                Err(MapError::Invalid(_)) if is_direct => self.may_be_direct = false,
                Err(error) => return self.units.iter().map(|_| Err(error.clone())).collect(),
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
        let Committed::Yes(results) = self.map.commit(&txn).await? else {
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
        let Executed { replies, mut draft } = match executed {
            Ok(executed) => executed,
            Err(Failed { nth, error }) => {
                self.keep(nth.max(1));
                return if nth == 0 { Err(error) } else { Ok(None) };
            }
        };
        self.keep(replies.len());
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
        let to_verify = if txn.is_none() && !is_fresh { draft.read_states() } else { Vec::new() };
        drop((draft, snapshot));
        let is_done = match &txn {
            Some(txn) => match map.commit(txn).await {
                Ok(committed) => matches!(committed, Committed::Yes(_)),
                Err(error @ MapError::Invalid(_)) if self.units.len() == 1 => {
                    return self.after_refusal(txn, error);
                }
                Err(error) => return Err(error),
            },
            None => map.are_unchanged(to_verify).await?,
        };
        if !is_done {
            self.after_conflict();
            return Ok(None);
        }
        if let Some(messages) = messages {
            match self.shared.databases.default_map().commit(&messages).await {
                // The changes are committed, so the client must not be told that nothing was applied.
                Err(MapError::Refused(refusal) | MapError::Invalid(refusal)) if txn.is_some() => {
                    return Err(MapError::Unknown(refusal.0.into_owned()));
                }
                published => drop(published?),
            }
        }
        Ok(Some(replies))
    }

    /// A hash takes up to three times as much space in rows as in one value. So a transaction that is too large with
    /// rows gets another attempt without them.
    fn after_refusal(&mut self, txn: &Txn, error: MapError) -> Attempt {
        let has_rows = txn.then.iter().any(|operation| matches!(operation, Operation::Elements(_)));
        match self.refused_rows.take() {
            None if has_rows => self.refused_rows = Some(error),
            first => return Err(first.unwrap_or(error)),
        }
        Ok(None)
    }

    fn after_conflict(&mut self) {
        self.conflicts += 1;
        let kept = kept_after_conflict(self.units, self.conflicts);
        // The unit that needed a draft may be among the others.
        self.may_be_direct |= kept < self.units.len();
        self.keep(kept);
    }

    async fn execute(&self, snapshot: &Snapshot) -> Result<Result<Executed, Failed>, MapError> {
        let (units, mut draft) = (self.units.to_vec(), self.map.draft(snapshot));
        draft.keeps_hashes_whole = self.refused_rows.is_some();
        if !units.iter().any(|unit| unit.has_scripts()) {
            let rows = units.iter().map(|unit| unit.rows()).sum();
            return self.map.read_rows(rows, move || execute(&units, draft, None)).await;
        }
        // Scripts may take long, so they do not use the threads of reads.
        let _permit = self.shared.runner.script_threads.acquire().await.expect("it is never closed");
        let (sender, executed) = oneshot::channel();
        let (shared, runtime) = (Arc::clone(self.shared), Handle::current());
        script::spawn(move || {
            // The client may have disconnected.
            drop(sender.send(execute(&units, draft, Some(Interpreter::new(shared, runtime)))));
            script::prepare();
        });
        executed.await.map_err(|_| MapError::Invalid(Refusal::new("ERR the script failed")))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::command::find;

    fn unit(line: &'static str) -> Arc<Unit> {
        let request: Vec<Bytes> = line.split(' ').map(Bytes::from).collect();
        Arc::new(Unit::of(Task::Command(Step::new(find(&request).unwrap(), request[1..].to_vec()))))
    }

    #[test]
    fn a_conflict_separates_direct_commands_from_the_others() {
        for (lines, expected) in [
            ("INCR n, HGET other f", [1, 1]),
            ("INCR n, SET a 1, GET n, HGET other f", [3, 3]),
            ("HSET h f 1, INCR n, INCR n, HSET h f 2", [1, 1]),
            ("HSET h f 1, HGET h f, HSET h f 2", [3, 2]),
            ("HSET h f 1", [1, 1]),
        ] {
            let units: Vec<_> = lines.split(", ").map(unit).collect();
            assert_eq!([1, 2].map(|conflicts| kept_after_conflict(&units, conflicts)), expected, "{lines}");
        }
    }
}
