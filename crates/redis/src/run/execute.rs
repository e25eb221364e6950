//! Runs units one after the other on one draft.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftmap_redis_data::command;
use raftmap_redis_data::draft::{Changes, Draft, DraftRanks, Invalid, KeyState, Lookups, Uncommitted};
use raftmap_redis_data::limits::Size;
use raftmap_redis_data::memory::meter::{self, Shortage};
use raftmap_redis_data::refusal::Refusal;
use raftmap_redis_data::reply::Reply;
use raftmap_redis_data::timers::Action;
use raftmap_state::{PackedTxn, Scope};

use super::contention::Used;
use super::reservations::{Earlier, Reserved};
use super::script_host::HostedInterpreter;
use super::serving::Serving;
use crate::host::now;
use crate::map::cursors::Cursors;
use crate::map::{MapError, listing};
use crate::unit::{Key, Task, Unit, caller, lane_key, write_receipt};

/// No further unit joins a draft that has reached one of these limits. They keep a transaction within one log
/// entry, and keep others from waiting long for its keys.
const KEYS_MAX: usize = 2000;
const BYTES_MAX: usize = 1 << 20;
const TIME_MAX: Duration = Duration::from_millis(50);
const IN_PLACE_TIME_MAX: Duration = Duration::from_millis(5);

/// At most so many keys of a draft are reported to lanes, reservations and turns. That includes all of a small one.
pub(super) const REPORTED_KEYS_MAX: usize = Scope::KEYS_MAX;

/// The replies to the tasks of a unit; `None` if a watched key has changed.
pub(super) type Replies = Option<Vec<Reply>>;

/// What a transaction achieves.
pub(super) enum Achieved {
    /// The first units have run, at least one.
    Replies(Vec<Replies>),
    /// Only work that must be committed before they can run.
    Upkeep,
}

/// What must succeed before the results of a draft count.
#[expect(clippy::large_enum_variant, reason = "a box would cost each transaction an allocation")]
pub(super) enum Check {
    /// It has only looked for items for waiters, and found none. If its snapshot is stale, the change that it lacks
    /// wakes them again.
    Needless,
    Commit(PackedTxn),
    /// It changes nothing, and has read these states from a snapshot that may be stale.
    States(Vec<(Bytes, KeyState)>),
    /// Its replies depend on more than such states, so the units must run again on a fresh snapshot.
    Impossible,
}

impl Check {
    pub(super) fn txn(&mut self) -> Option<&mut PackedTxn> {
        if let Self::Commit(txn) = self { Some(txn) } else { None }
    }
}

/// What is left of a draft.
pub(super) struct Executed {
    pub(super) achieved: Achieved,
    /// Set if it has served waiters.
    pub(super) serving: Option<Serving>,
    pub(super) keys: Vec<Key>,
    /// A script may have selected another database than that of its client.
    pub(super) used: Used,
    pub(super) overdue: Option<Bytes>,
    pub(super) check: Check,
    pub(super) ranks: DraftRanks,
    /// See [`Draft::take_changes`].
    pub(super) changes: Option<Changes>,
    /// They count once the replies do.
    pub(super) lookups: Lookups,
}

impl Executed {
    /// Whether one transaction in this database, or a check of what was read, is all that is left to do.
    pub(super) fn may_overlap(&self, database: usize) -> bool {
        matches!(self.achieved, Achieved::Replies(_))
            && self.used.database == database
            && self.overdue.is_none()
            && self.changes.is_some()
            && !matches!(self.check, Check::Impossible)
    }
}

/// A unit has stopped as a whole. The draft has some of its changes, so it is discarded.
pub(super) struct Stopped {
    /// The index of the unit.
    pub(super) nth: usize,
    pub(super) cause: Cause,
}

pub(super) enum Cause {
    Failed(MapError),
    /// It changes a key that is reserved.
    Waits(Arc<Reserved>),
    LacksMemory(usize),
    /// It was in place, and takes too long for that.
    NeedsThread,
    /// It needs this size, and has used these keys so far.
    Outgrown(Size, Vec<Key>),
}

impl From<Shortage> for Cause {
    fn from(shortage: Shortage) -> Self {
        match shortage {
            Shortage::Passing(bytes) => Self::LacksMemory(bytes),
            Shortage::Lasting(refusal) => Self::Failed(MapError::Invalid(refusal)),
            Shortage::Thread => Self::NeedsThread,
        }
    }
}

/// What units need to run, besides their draft.
pub(super) struct Execution {
    pub(super) serving: Option<Serving>,
    pub(super) earlier: Earlier,
    /// Whether the snapshot has all acknowledged writes.
    pub(super) is_fresh: bool,
    /// Whether an earlier attempt of these units has failed.
    pub(super) has_conflicted: bool,
    pub(super) cursors: Arc<Cursors>,
    /// Set if the draft may overlap with others: those before it; see [`Draft::after`].
    pub(super) predecessors: Option<Vec<Arc<Uncommitted>>>,
    /// Whether it runs on a thread that serves other clients, too; see [`meter`].
    pub(super) is_in_place: bool,
}

/// The reserved keys that a draft has used. It may read them.
#[derive(Default)]
struct Overlap {
    checked: usize,
    keys: Vec<(Bytes, Arc<Reserved>)>,
}

impl Overlap {
    fn check(&mut self, draft: &Draft, earlier: &Earlier) -> Result<(), Cause> {
        if earlier.is_empty() {
            return Ok(());
        }
        let reserved =
            |key: &Bytes| earlier.of_key(lane_key(draft.database(), key)).map(|by| (key.clone(), by));
        self.keys.extend(draft.keys(self.checked).filter_map(reserved));
        self.checked = draft.len();
        let changed = self.keys.iter().find(|(key, _)| draft.is_changed(key));
        changed.map_or(Ok(()), |(_, by)| Err(Cause::Waits(Arc::clone(by))))
    }
}

fn reported_keys(draft: &Draft) -> Vec<Key> {
    draft.keys(0).take(REPORTED_KEYS_MAX).map(|key| lane_key(draft.database(), key)).collect()
}

impl Execution {
    /// Runs at least one unit, and as many more as fit into a transaction. Scripts need an `interpreter`.
    pub(super) fn run(
        mut self,
        units: &[Arc<Unit>],
        mut draft: Draft,
        mut interpreter: Option<HostedInterpreter>,
    ) -> Result<Executed, Stopped> {
        let (began, database, mut overlap) = (now(), draft.database(), Overlap::default());
        let (mut replies, mut reply_bytes) = (Vec::with_capacity(units.len()), 0);
        if let Some(predecessors) = self.predecessors.take() {
            draft = draft.after(predecessors);
        }
        if self.serving.is_some() {
            draft.note_changes();
        }
        let metered = meter::begin(self.is_in_place);
        let time_max = if self.is_in_place { IN_PLACE_TIME_MAX } else { TIME_MAX };
        for (nth, unit) in units.iter().enumerate() {
            metered.charge_to(unit.claim.get(), !unit.wakes());
            // Any other cause may be a consequence of a shortage.
            let stopped = |cause| Stopped { nth, cause: metered.shortage().map_or(cause, Cause::from) };
            let failed = |error| stopped(Cause::Failed(error));
            let is_unchanged = unit.finds_watched_unchanged(&mut draft, self.has_conflicted);
            #[cfg(test)]
            super::simulation::trace::unit(nth, unit, is_unchanged, draft.now_ms());
            let (mut of_unit, mut checked) = (Vec::with_capacity(unit.tasks.len()), draft.check_results());
            for task in unit.tasks.iter().take_while(|_| is_unchanged) {
                let earlier = of_unit.len();
                draft = self.run_task((unit, task), draft, &mut interpreter, &mut of_unit).map_err(failed)?;
                let bytes = of_unit[earlier..].iter().map(Reply::bytes).sum::<usize>();
                meter::end_command(size_of::<Task>() + bytes);
                reply_bytes += bytes;
                if let Err(refusal) = draft.reply_limit().check(reply_bytes) {
                    draft.refuse(refusal);
                }
                if draft.database() != database
                    && (nth > 0 || unit.tasks.len() > 1 || !unit.watched.is_empty())
                {
                    let reason =
                        "ERR a script in a transaction can only use keys of the transaction's database";
                    draft.refuse(Refusal::new(reason));
                }
                // The server's own tasks move what was accepted, in steps that have their own bounds.
                let is_own = matches!(task, Task::Wake { .. } | Task::Timer(_));
                checked = if is_own { draft.check_results() } else { draft.check() };
                if checked.is_err() {
                    break;
                }
            }
            if checked.is_ok() && draft.database() == database {
                self.serving.iter_mut().for_each(|serving| serving.serve(&mut draft, &[]));
            }
            meter::check().map_err(|refusal| failed(MapError::Invalid(refusal)))?;
            match (checked, overlap.check(&draft, &self.earlier)) {
                (Err(Invalid::Refused(refusal)), _) => return Err(failed(MapError::Invalid(refusal))),
                (_, Err(cause)) => return Err(stopped(cause)),
                (Err(Invalid::Outgrown(size)), _) => {
                    return Err(stopped(Cause::Outgrown(size, reported_keys(&draft))));
                }
                (Err(Invalid::Behind(key)), _) => {
                    (draft, self.serving) = (draft.for_database(draft.database()), None);
                    drop(metered);
                    draft.tend(&key);
                    return Ok(self.finish(Achieved::Upkeep, draft, false));
                }
                (Ok(()), Ok(())) => replies.push(is_unchanged.then_some(of_unit)),
            }
            let is_full = draft.len() >= KEYS_MAX
                || reply_bytes.max(draft.handled_bytes()) >= BYTES_MAX
                || self.serving.as_ref().is_some_and(Serving::is_full);
            if is_full || draft.database() != database || now() - began >= time_max {
                break;
            }
        }
        drop(metered);
        let only_wakes = units[..replies.len()].iter().all(|unit| unit.only_wakes());
        Ok(self.finish(Achieved::Replies(replies), draft, only_wakes))
    }

    fn run_task(
        &mut self,
        (unit, task): (&Unit, &Task),
        mut draft: Draft,
        interpreter: &mut Option<HostedInterpreter>,
        replies: &mut Vec<Reply>,
    ) -> Result<Draft, MapError> {
        draft.set_caller(match task {
            Task::Command(step) => step.rights.as_ref().map(|rights| caller(rights, false)),
            Task::Script(_, rights) => Some(caller(rights, true)),
            _ => None,
        });
        match task {
            Task::Command(step) if unit.tasks.len() > 1 => {
                let outcome = step.command.run_as_part(&mut draft, &step.words);
                replies.push(outcome.unwrap_or_else(|refusal| Reply::Error(refusal.0)));
            }
            Task::Command(step) => step.run(&mut draft, unit.needs_receipt, replies),
            Task::Listing(it) => {
                let outcome = listing::run((it.command, &it.words), &it.rights, &self.cursors, &mut draft);
                replies.push(outcome.unwrap_or_else(|refusal| Reply::Error(refusal.0)));
            }
            Task::Refused(refusal) => replies.push(Reply::Error(refusal.0.clone())),
            Task::Script(call, rights) => {
                let interpreter = interpreter.as_mut().expect("units with scripts have an interpreter");
                let (reply, undo);
                (reply, draft, undo) = interpreter.run(call, rights, draft, unit.needs_receipt)?;
                replies.push(reply);
                replies.extend(undo.and_then(|undo| write_receipt(&mut draft, &undo)));
            }
            Task::Timer(key) => replies.push(draft.with_timers(|draft| fire(draft, key))),
            Task::Wake { keys, new } => self.serving.iter_mut().for_each(|serving| {
                serving.serve(&mut draft, keys);
                new.inspect(|id| serving.try_first(&mut draft, *id));
            }),
        }
        Ok(draft)
    }

    /// Encodes and frees the draft on this thread, since both take long for a large one.
    fn finish(self, achieved: Achieved, mut draft: Draft, only_wakes: bool) -> Executed {
        let (database, keys, overdue) = (draft.database(), reported_keys(&draft), draft.overdue());
        let (txn, ranks) = draft.pack();
        let serving = self.serving.filter(|serving| !serving.is_empty());
        let check = match txn {
            txn if only_wakes
                && serving.is_none()
                && !txn.as_ref().is_some_and(PackedTxn::has_operations) =>
            {
                Check::Needless
            }
            Some(txn) => Check::Commit(txn),
            None if !draft.depends_only_on_states(self.is_fresh) => Check::Impossible,
            None if self.is_fresh => Check::States(Vec::new()),
            None => Check::States(draft.read_states()),
        };
        let changes = draft.take_changes();
        let lookups = draft.lookups();
        let used = Used {
            database,
            has_more_keys: draft.len() > REPORTED_KEYS_MAX,
            absences: draft.absences(),
            first_expiry_ms: draft.first_expiry_ms(),
            keys: draft.into_keys(REPORTED_KEYS_MAX),
        };
        Executed { achieved, serving, keys, used, overdue, check, ranks, changes, lookups }
    }
}

/// Does what a [timer](raftmap_redis_data::timers) says, and deletes it. The reply tells whether that has put elements back.
fn fire(draft: &mut Draft, timer: &Bytes) -> Reply {
    let action = match draft.string(timer) {
        Ok(value) => value.and_then(Action::decode),
        Err(_) => {
            draft.list(timer).ok().and_then(|list| Action::of(list.range(0..list.len(), false).collect()))
        }
    };
    draft.delete(timer);
    match action {
        Some(Action::Tend(key)) => draft.tend(&key),
        Some(Action::PutBack(request)) => {
            let done =
                command::find(&request).and_then(|command| command.run_for_receipt(draft, &request[1..]));
            return done.map_or_else(|refusal| Reply::Error(refusal.0), |_| Reply::bool(true));
        }
        _ => {}
    }
    Reply::bool(false)
}
