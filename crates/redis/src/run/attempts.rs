//! Runs some *units* (commands, scripts or `MULTI` blocks) until their transaction is committed. [`Run::write`] is the
//! whole path; the other methods are its steps and its special cases.
//!
//! The units run on a draft, whose transaction fails if what they read has changed or expired. Then they run again in a
//! [turn](super::contention). Units that only read take the same path, and have nothing to commit.
//!
//! A *direct* unit, such as `SET`, is an operation of the map and needs no draft. *Waiters* are blocked commands, such
//! as `BLPOP`. A large unit *reserves* its keys, so that later writes to them wait.

use std::sync::Arc;

use raftmap_node::node::Change;
use raftmap_raft::LogIndex;
use raftmap_redis_data::draft::{Draft, Uncommitted};
use raftmap_redis_data::limits::Size;
use raftmap_redis_data::reply::Reply;
use raftmap_state::{Answer, Txn};

use super::contention::{Contention, Used};
use super::execute::{Achieved, Cause, Executed, Execution, Stopped};
use super::lanes::Worker;
use super::progress::Progress;
use super::reservations::{Earlier, Reservation};
use super::runner::Runner;
use super::serving::Serving;
use super::threads;
use crate::host::HeldTurn;
use crate::map::{CommitOutcome, Map, MapError, Snapshot, change_of, deletion_of};
use crate::unit::{Key, Unit};

/// A run in a lane. It may end without a result: to yield to another batch, or to forward its units to the leader.
#[derive(Clone, Copy)]
pub(super) struct InLane {
    pub(super) worker: Worker,
    pub(super) may_yield: bool,
    pub(super) may_forward: bool,
}

/// The attempts to run some units.
pub(super) struct Run<'a> {
    runner: &'a Arc<Runner>,
    map: &'a Map,
    /// The units of the next attempt. A failure reduces their number.
    units: &'a [Arc<Unit>],
    lane: Option<InLane>,
    size: Size,
    reservation: Option<&'a Reservation>,
    /// A fresh snapshot for the first attempt, if the caller has one.
    snapshot: Option<Snapshot>,
    may_be_direct: bool,
    /// False once a transaction was refused that had served waiters, too.
    may_serve: bool,
    /// Whether the units move to the leader after a conflict.
    may_forward: bool,
    conflicts: usize,
    contention: Contention,
    turn: Option<HeldTurn>,
    has_advanced_time: bool,
}

/// The result of running units on a draft. The inner error names the unit that could not finish, and the cause.
pub(super) type Drafted = Result<Result<Executed, Stopped>, MapError>;

/// How the run ends, or `None` if another attempt follows.
type Ending = Option<Progress>;

impl<'a> Run<'a> {
    pub(super) fn new(
        runner: &'a Arc<Runner>,
        map: &'a Map,
        units: &'a [Arc<Unit>],
        lane: Option<InLane>,
    ) -> Self {
        Self {
            runner,
            map,
            units,
            lane,
            size: Size::Small,
            reservation: None,
            snapshot: None,
            may_be_direct: true,
            may_serve: true,
            may_forward: lane.is_some_and(|lane| lane.may_forward),
            conflicts: 0,
            contention: Contention::default(),
            turn: None,
            has_advanced_time: false,
        }
    }

    /// For one unit that is not small.
    pub(super) fn with_size(
        self,
        size: Size,
        reservation: Option<&'a Reservation>,
        may_forward: bool,
    ) -> Self {
        Self { size, reservation, may_forward, may_be_direct: false, ..self }
    }

    pub(super) fn with_snapshot(self, snapshot: Option<Snapshot>) -> Self {
        Self { snapshot, ..self }
    }

    pub(super) fn finish(self) -> impl Future<Output = Progress> {
        self.finish_after(None)
    }

    /// Runs the units once, after uncommitted drafts of their lane. Commits nothing.
    pub(super) async fn draft_after(
        &self,
        snapshot: Snapshot,
        predecessors: Vec<Arc<Uncommitted>>,
    ) -> Drafted {
        self.execute(snapshot, false, Some(predecessors)).await
    }

    /// Like [`Self::finish`]. `first` is the draft of the first attempt, which must have no predecessors.
    pub(super) async fn finish_after(mut self, mut first: Option<Box<Drafted>>) -> Progress {
        loop {
            match self.write(first.take()).await {
                Ok(progress) => return progress,
                Err(error) if error.was_held() => {}
                // The error may be that of a later unit, or all together may be too large.
                Err(MapError::Invalid(_)) if self.units.len() > 1 => self.keep(self.units.len() / 2),
                Err(error) => return Progress::Done(vec![Err(error); self.units.len()]),
            }
        }
    }

    /// The path of a write. Each round of the loop is one attempt.
    async fn write(&mut self, mut first: Option<Box<Drafted>>) -> Result<Progress, MapError> {
        loop {
            let drafted = if let Some(drafted) = first.take() {
                // The caller has done steps 1 and 2 of the first attempt.
                (*drafted)?
            } else if let Some(change) = self.direct_change() {
                // The map can run these commands itself, so they need none of the steps.
                let Some(progress) = self.write_direct(change).await? else { continue };
                return Ok(progress);
            } else {
                // 1. Open a snapshot of this server's state. After a conflict, take a turn first.
                if let (Some(claim), None) = (self.contention.turn(), &self.turn) {
                    let turn = self.map.take_turn(claim.clone(), Arc::clone(&self.contention.keys));
                    // Boxed, so that the future of other writes is small.
                    self.turn = Some(Box::pin(turn).await?);
                }
                let is_fresh = self.needs_fresh_snapshot();
                let snapshot = self.open_snapshot(is_fresh).await?;

                // 2. Run the commands on a draft of it, and make the draft's transaction.
                self.execute(snapshot, is_fresh, None).await?
            };
            let executed = match drafted {
                Ok(executed) => executed,
                Err(stopped) => {
                    let Some(progress) = self.after_stop(stopped)? else { continue };
                    return Ok(progress);
                }
            };
            let Executed { achieved, serving, keys, used, mut check, .. } = executed;
            let (map, has_changes) = (self.runner.databases.get(used.database), check.txn().is_some());
            if let Achieved::Replies(replies) = &achieved {
                self.keep(replies.len());
            }

            // 3. Discard the draft if it would conflict, or has seen an expired key.
            if has_changes && self.lane.is_none() && self.size == Size::Small && !self.writes() {
                return Ok(Progress::NeedsLane);
            }
            if self.yields(&keys, serving.is_some()) && self.turn.is_none() {
                return Ok(Progress::Yielded);
            }
            if let Some(overdue) = executed.overdue.filter(|_| !self.has_advanced_time && self.turn.is_none())
            {
                self.has_advanced_time = true;
                map.advance_time(overdue).await?;
                continue;
            }

            // 4. Commit. Without changes, only confirm that what was read is current.
            let is_last = matches!(achieved, Achieved::Replies(_));
            if let (Some(turn), Some(txn)) = (&self.turn, check.txn()) {
                turn.include(txn, is_last);
            }
            let committed = self.runner.commit(map, check, None).await;
            // Only upkeep that has succeeded keeps the turn, for the units that follow it.
            let has_failed = matches!(committed, Ok(CommitOutcome::Conflict) | Err(_));
            if let Some(turn) = self.turn.take_if(|_| is_last || has_failed)
                && is_last
                && has_changes
                && committed.is_ok()
            {
                turn.mark_ended();
            }

            // 5. After a conflict, run the commands again.
            let revision = match committed {
                Ok(CommitOutcome::Written(revision, _)) => revision,
                // Its ranks all have the revisions of their sets.
                Ok(CommitOutcome::NothingToWrite) => LogIndex::default(),
                Ok(CommitOutcome::Conflict) => {
                    let lost = has_changes.then_some((keys, used));
                    let Some(progress) = self.after_conflict(lost) else { continue };
                    return Ok(progress);
                }
                Err(error) => {
                    self.after_error(serving, error)?;
                    continue;
                }
            };
            self.runner.kept_ranks.keep(executed.ranks, &revision.into());

            // 6. Reply: first to the blocked commands that the draft has served, then to the units.
            serving.into_iter().for_each(|serving| serving.finish(None));
            if let Achieved::Replies(replies) = achieved {
                self.runner.server.stats.count_lookups(executed.lookups);
                return Ok(Progress::Done(replies.into_iter().map(Ok).collect()));
            }
            // The draft held only upkeep that had to be committed first. The units run in the next attempt.
        }
    }

    fn writes(&self) -> bool {
        self.units.iter().any(|unit| unit.writes())
    }

    /// Leaves all but the first units to a later run.
    fn keep(&mut self, units: usize) {
        self.units = &self.units[..units];
    }

    /// Only a draft checks the limits of the port, so a unit that may exceed them needs one.
    fn is_direct(&self, unit: &Unit) -> bool {
        let limits = &self.runner.limits;
        unit.is_direct()
            && unit.bytes() <= limits.write_bytes_max
            && unit.keys().count() <= limits.write_keys_max
    }

    fn earlier(&self) -> Earlier {
        self.runner.reservations.before(self.reservation)
    }

    /// The first direct unit that writes, and names a reserved key.
    fn first_waiting(&self) -> Option<Stopped> {
        let earlier = Some(self.earlier()).filter(|earlier| !earlier.is_empty())?;
        self.units.iter().enumerate().filter(|(_, unit)| unit.writes()).find_map(|(nth, unit)| {
            let reserved = unit.lane_keys(self.map.database).find_map(|key| earlier.of_key(key))?;
            Some(Stopped { nth, cause: Cause::Waits(reserved) })
        })
    }

    /// The change that runs the units without a draft, and so without conflicts, if there is one.
    fn direct_change(&self) -> Option<Change> {
        // Its own turn would hold it back.
        if self.contention.turn().is_some() {
            return None;
        }
        let are_direct =
            self.writes() && self.may_be_direct && self.units.iter().all(|it| self.is_direct(it));
        if !are_direct || self.runner.server.broker.wants_events(self.map.database) {
            return None;
        }
        if let [unit] = self.units
            && let Some(keys) = unit.deleted_keys()
        {
            return Some(deletion_of(keys));
        }
        let mut txn = Txn { then: Vec::with_capacity(self.units.len()), ..Txn::default() };
        for (direct, words) in self.units.iter().flat_map(|unit| unit.directs()) {
            direct.add_operations(words, &mut txn.then);
        }
        Some(change_of(txn))
    }

    async fn write_direct(&mut self, change: Change) -> Result<Ending, MapError> {
        if let Some(stopped) = self.first_waiting() {
            return self.after_stop(stopped);
        }
        #[cfg(test)]
        super::simulation::trace::direct(self.units);
        let results = match self.map.commit(change, None).await {
            Ok(CommitOutcome::Written(_, Answer::Delete(answer))) => {
                return Ok(Some(Progress::Done(vec![Ok(Some(vec![Reply::unsigned(answer.deleted)]))])));
            }
            Ok(CommitOutcome::Written(_, Answer::Txn(answer))) => answer.results,
            Ok(CommitOutcome::Written(..)) => Vec::new(),
            Err(error) if self.units.len() > 1 || !matches!(error, MapError::Invalid(_)) => {
                return Err(error);
            }
            // A draft finds out which command fails, and why. The limits of the client port do not apply to it.
            _ => {
                self.may_be_direct = false;
                return Ok(None);
            }
        };
        let mut values = results.iter().map(|result| Some(result.record()?.value.clone()));
        let replies = |unit: &Arc<Unit>| {
            Ok(Some(unit.directs().map(|(direct, words)| direct.reply(words, &mut values)).collect()))
        };
        Ok(Some(Progress::Done(self.units.iter().map(replies).collect())))
    }

    /// The first read of a small write may be stale, because the conditions of its transaction reveal that.
    fn needs_fresh_snapshot(&self) -> bool {
        (!self.writes() && self.lane.is_none())
            || self.conflicts > 0
            || self.size > Size::Small
            || self.units.iter().any(|unit| unit.witness.has_returned())
    }

    async fn open_snapshot(&mut self, is_fresh: bool) -> Result<Snapshot, MapError> {
        match self.snapshot.take() {
            Some(snapshot) => Ok(snapshot),
            // The start of a turn has confirmed the leader.
            None => self.map.snapshot(is_fresh && self.turn.is_none()).await,
        }
    }

    /// Tells the lane which keys were used, if the units could not name all. Returns whether to give way to another batch.
    pub(super) fn yields(&self, keys: &[Key], has_served: bool) -> bool {
        let Some(lane) =
            self.lane.filter(|_| has_served || !self.units.iter().all(|unit| unit.names_all_keys()))
        else {
            return false;
        };
        !self.runner.of(self.map.database).lanes().claim(lane.worker, keys.to_vec()) && lane.may_yield
    }

    /// The units before the one that has stopped run without it.
    fn after_stop(&mut self, Stopped { nth, cause }: Stopped) -> Result<Ending, MapError> {
        #[cfg(test)]
        super::simulation::trace::stop(self.units);
        self.keep(nth.max(1));
        Ok(match cause {
            _ if nth > 0 => None,
            Cause::Failed(error) => return Err(error),
            Cause::Waits(reserved) => Some(Progress::Waits(reserved)),
            Cause::NeedsThread => unreachable!("such units have run again"),
            Cause::LacksMemory(bytes) => Some(Progress::LacksMemory(bytes)),
            // Reserved at once, so that it keeps its place before the next units of its lane.
            Cause::Outgrown(size, keys) => {
                let is_next = self.lane.is_some() && self.units[0].writes();
                Some(Progress::Outgrown(size, is_next.then(|| self.runner.reservations.reserve(keys))))
            }
        })
    }

    /// Tells the served waiters of an error that is theirs, too. Returns it, unless another attempt can avoid it.
    fn after_error(&mut self, serving: Option<Serving>, error: MapError) -> Result<(), MapError> {
        let is_alone = self.units.len() == 1;
        match (&error, serving) {
            (MapError::Unknown(_), Some(serving)) => serving.finish(Some(&error)),
            (MapError::Invalid(_), Some(serving)) if is_alone && self.units[0].wakes() => {
                serving.finish(Some(&error))
            }
            // The cause may be what the waiters do.
            (MapError::Invalid(_), Some(_)) if is_alone => {
                self.may_serve = false;
                return Ok(());
            }
            _ => {}
        }
        Err(error)
    }

    /// `lost` is what the transaction has used. Without one, only the snapshot was stale.
    fn after_conflict(&mut self, lost: Option<(Vec<Key>, Used)>) -> Ending {
        self.conflicts += 1;
        let (keys, used) = lost?;
        match (self.runner.relay.link(), self.lane) {
            (Some(_), _) if self.may_forward => return Some(Progress::BusyElsewhere),
            // In its lane, the writes of followers share its commits instead of waiting for its turns.
            (None, Some(_)) => self.runner.relay.announce_busy(keys.into_iter()),
            _ => {}
        }
        self.contention.add_conflict(&used);
        None
    }

    fn open_draft(&self, snapshot: &Snapshot) -> Draft {
        let draft = self
            .map
            .draft(snapshot)
            .with_subscribers(Arc::clone(&self.runner.server.broker.counts) as _)
            .with_notifications(self.runner.server.broker.demand())
            .with_size_max(self.size);
        match (self.lane, self.reservation) {
            (Some(_), _) => draft.with_kept_ranks(&self.runner.kept_ranks),
            (None, Some(reservation)) => draft.with_key_observer(reservation.extender()),
            (None, None) => draft.with_borrowed_ranks(&self.runner.kept_ranks),
        }
    }

    /// Runs the units, and the blocked commands that they can serve, on a draft of `snapshot`.
    async fn execute(
        &self,
        snapshot: Snapshot,
        is_fresh: bool,
        predecessors: Option<Vec<Arc<Uncommitted>>>,
    ) -> Drafted {
        let begin = || {
            let waiters = &self.runner.of(self.map.database).waiters;
            let serves = self.lane.is_some() && self.may_serve && !waiters.lock().is_empty();
            let execution = Execution {
                serving: serves.then(|| Serving::new(waiters.clone())),
                earlier: self.earlier(),
                is_fresh,
                has_conflicted: self.conflicts > 0,
                cursors: Arc::clone(self.runner.databases.cursors()),
                predecessors: predecessors.clone(),
                is_in_place: false,
            };
            (execution, self.open_draft(&snapshot))
        };
        let executed = threads::run(self.runner, self.map, (self.units, self.size), begin).await?;
        snapshot.check().map(|()| executed)
    }
}
