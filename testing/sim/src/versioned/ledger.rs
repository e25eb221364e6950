//! Feeds the model with the committed entries, and remembers what it expects after each.
//!
//! A real state machine applies the same entries one by one. It must agree with the model after each entry. The model
//! takes only one decision from it: whether a session has refused a write.

use std::collections::{BTreeMap, VecDeque};

use raftmap_raft::{Entry, GroupId, LogIndex, Payload, Term};
use raftmap_state::versioned::{Answer, GRACE_MS, Outcome, Position, Rejection};
use raftmap_state::{
    Answer as AnyAnswer, Body, Command, Engine, LEVEL_OF_RENEWALS, LEVEL_OF_VALUE_FILES,
    LEVEL_OF_WHOLE_LEASES, MemoryEngine, Refusal, SessionId, Snapshot, StateMachine, TimeOffset, Write,
    WriteRequest,
};

use super::model::{Change, Lease, Model};
use super::{Counts, expect_equal};
use crate::oracle::{Checked, Violation, broken};
use crate::plan::Versioned;
use crate::time::Time;

/// No lease expires for this long after the first command of a term.
const EXPIRY_PAUSE_MS: u64 = 1000;
/// Log time and real time are both rounded to milliseconds.
const ROUNDING_MS: u64 = 2;

/// The first bytes of the row keys in some tables.
const OLD_DELETIONS: u8 = 25;
const OLD_CHANGES: u8 = 26;
const DELETED: u8 = 27;
const SWEEPS: u8 = 28;
const HISTORY: u8 = 29;

/// The expected state after an entry.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    pub(crate) revision: i64,
    pub(crate) compacted: i64,
    /// The revision of the last compaction whose grace time is over. All changes from there on must be stored.
    pub(crate) kept_from: i64,
    pub(crate) leases: BTreeMap<i64, Lease>,
    pub(crate) offset: TimeOffset,
}

pub(crate) struct Ledger {
    pub(crate) usage: Versioned,
    pub(crate) model: Model,
    pub(crate) counts: Counts,
    engine: MemoryEngine,
    machine: StateMachine<MemoryEngine>,
    /// The first revision after the rise to the level of value files.
    first_new_revision: Option<i64>,
    /// By log index, from 0.
    states: Vec<State>,
    /// The writes that ran, without their retries.
    writes: BTreeMap<LogIndex, (Write, Answer)>,
    /// The entry in which each tagged write ran.
    tagged: BTreeMap<(SessionId, u64), LogIndex>,
    /// The log time and the revision of the compactions whose grace time lasts.
    recent_compactions: VecDeque<(u64, i64)>,
    term: Term,
    /// The log time of the first command of the term.
    term_start_ms: Option<u64>,
    /// Whether the term began at a feature level that pauses expiry.
    has_pause: bool,
    /// Whether a turn holds expiry at the last command, and whether the pause lasted before that.
    is_held: bool,
    is_paused: bool,
    /// The last log time at which leases could expire.
    unpaused_ms: u64,
    /// When the last term with leases started, and the log time up to which interruptions extend leases.
    spared_ms: (u64, u64),
    /// The log time of the last outage.
    outage_ms: Option<u64>,
    offset: TimeOffset,
    /// How much faster than real time a clock can run.
    drift_ppm: u32,
}

impl Ledger {
    pub(crate) fn new(usage: Versioned, drift_ppm: u32) -> Self {
        let engine = MemoryEngine::new();
        let mut machine = StateMachine::open(engine.clone(), GroupId::DEFAULT).expect("the engine is empty");
        usage.configure(&mut machine);
        Self {
            usage,
            model: Model::default(),
            counts: Counts::default(),
            machine,
            first_new_revision: None,
            engine,
            states: vec![State { revision: 1, ..State::default() }],
            writes: BTreeMap::new(),
            tagged: BTreeMap::new(),
            recent_compactions: VecDeque::new(),
            term: Term(0),
            term_start_ms: None,
            has_pause: false,
            is_held: false,
            is_paused: false,
            unpaused_ms: 0,
            spared_ms: (0, 0),
            outage_ms: None,
            offset: TimeOffset(0),
            drift_ppm,
        }
    }

    pub(crate) fn state_at(&self, index: LogIndex) -> &State {
        &self.states[usize::try_from(index.0).expect("logs fit into memory")]
    }

    /// Applies the next committed entry, which was proposed at this real time.
    pub(crate) fn commit(&mut self, entry: &Entry, proposed: Time) -> Checked {
        self.model.real_ms = (self.machine.level() >= LEVEL_OF_WHOLE_LEASES).then_some(proposed.0 / 1000);
        if std::mem::replace(&mut self.term, entry.term) != entry.term {
            (self.term_start_ms, self.has_pause) = (None, self.machine.level() >= LEVEL_OF_RENEWALS);
            self.is_held = false;
        }
        let result = self.machine.apply(std::slice::from_ref(entry))?.remove(0).result;
        if let Payload::Command(bytes) = &entry.payload {
            let decoded = Command::decode(bytes.clone()).map_err(|error| Violation(error.to_string()))?;
            self.is_held = Command::holds_expiry(bytes);
            self.command(entry.index, decoded.command, &result)?;
        }
        if self.machine.level() >= LEVEL_OF_VALUE_FILES && self.first_new_revision.is_none() {
            self.first_new_revision = Some(self.model.revision() + 1);
            self.counts.add("histories that began at feature level 9", self.model.revision() > 1);
        }
        self.counts.add("entries during a bulk deletion", self.stored(SWEEPS) > 0);
        self.expire_leases()?;
        self.counts.add("compactions by age", self.model.compact_by_age());
        let state = self.next_state();
        let view = self.machine.reader().open_versioned_view()?;
        let found = (view.revision(), view.compacted());
        expect_equal(
            ("the revision and compaction at", entry.index),
            &found,
            &(state.revision, state.compacted),
        )?;
        let mut leases = view.leases()?;
        leases.sort_unstable();
        expect_equal(("the leases at", entry.index), &leases, &state.leases.keys().copied().collect())?;
        self.states.push(state);
        Ok(())
    }

    fn command(&mut self, index: LogIndex, command: Command, result: &Result<AnyAnswer, Refusal>) -> Checked {
        if let Some(time_ms) = command.stamped_time_ms {
            self.model.log_time_ms = self.model.log_time_ms.max(time_ms);
            self.term_start_ms.get_or_insert(self.model.log_time_ms);
        }
        match command.body {
            Body::SetTimeOffset(offset) => self.offset = offset,
            Body::Outage => self.outage_ms = Some(self.model.log_time_ms),
            Body::Write(write) => {
                let WriteRequest::Versioned(versioned) = &write.request else { return Ok(()) };
                if command.stamped_time_ms.is_none() {
                    return broken!(
                        "versioned map: entry {index} has no time, so leases and history end early"
                    );
                }
                let tag = write.session.map(|tag| (tag.session_id, tag.sequence));
                let expected = if tag.is_some() && result.is_err() {
                    self.counts.add("writes that a session refused", true);
                    return Ok(());
                } else if let Some(first) = tag.and_then(|tag| self.tagged.get(&tag)) {
                    self.counts.add("retries of applied writes", true);
                    self.writes[first].1.clone()
                } else {
                    let result = self.model.write(versioned);
                    self.counts.add(case_of(&result), true);
                    let answer = Answer { index, revision: self.model.revision(), result };
                    self.tagged.extend(tag.map(|tag| (tag, index)));
                    self.writes.insert(index, (write, answer.clone()));
                    answer
                };
                return expect_equal(
                    ("the result at", index),
                    result,
                    &Ok(AnyAnswer::Versioned(expected.into())),
                );
            }
            _ => {}
        }
        Ok(())
    }

    /// Extends or ends all overdue leases. Clients have too few keys to reach the limit of one entry.
    fn expire_leases(&mut self) -> Checked {
        if !self.is_held {
            let is_early = |start_ms| self.model.log_time_ms < start_ms + EXPIRY_PAUSE_MS;
            self.is_paused = self.has_pause && self.term_start_ms.is_none_or(is_early);
        }
        if !self.is_paused {
            if self.is_held {
                self.counts.add("expiries that a turn delayed", !self.model.overdue_leases().is_empty());
                return Ok(());
            }
            self.unpaused_ms = self.model.log_time_ms;
        } else if let Some(start_ms) = self.term_start_ms.filter(|_| !self.model.leases.is_empty()) {
            let is_whole = self.machine.level() >= LEVEL_OF_WHOLE_LEASES;
            let until_ms = if is_whole { u64::MAX } else { start_ms + (start_ms - self.unpaused_ms) };
            self.spared_ms = (start_ms, self.spared_ms.1.max(until_ms));
        }
        for lease in self.model.overdue_leases() {
            if self.is_paused {
                self.counts.add("expiries that a new term delayed", true);
                break;
            }
            let overdue = self.model.leases.get_mut(&lease).expect("it was just listed");
            let deadline_ms = match overdue.is_extended {
                true => self.outage_ms.map_or(0, |outage_ms| outage_ms + 1000 * overdue.ttl_seconds),
                false => self.spared_ms.1.min(self.spared_ms.0 + 1000 * overdue.ttl_seconds),
            };
            if deadline_ms > self.model.log_time_ms {
                self.counts.add("leases that a further outage extended", overdue.is_extended);
                (overdue.deadline_ms, overdue.is_extended) = (deadline_ms, true);
                self.counts.add("leases that an interruption extended", true);
                continue;
            }
            if let Some((now_ms, renewed_ms)) = self.model.real_ms.zip(overdue.renewed_real_ms) {
                let (ttl_ms, lived_ms) = (1000 * overdue.ttl_seconds, now_ms - renewed_ms);
                // A new leader may use a time that a fast clock has advanced since long before the renewal.
                let drift_ms = (now_ms * u64::from(self.drift_ppm)).div_ceil(1_000_000);
                if lived_ms + ROUNDING_MS + drift_ms < ttl_ms {
                    return broken!("a lease of {ttl_ms} ms ends {lived_ms} ms after its renewal");
                }
            }
            let changes = self.model.changes.len();
            self.model.end_lease(lease);
            self.counts.add("expired leases", true);
            self.counts.add("expired leases with several keys", self.model.changes.len() > changes + 1);
        }
        Ok(())
    }

    fn next_state(&mut self) -> State {
        let Model { compacted, purged, log_time_ms, .. } = self.model;
        let before = self.states.last().expect("index 0 has a state");
        if compacted != before.compacted {
            self.recent_compactions.push_back((log_time_ms, compacted));
        }
        let mut kept_from = before.kept_from.max(purged);
        while let Some(&(time_ms, revision)) = self.recent_compactions.front()
            && time_ms + GRACE_MS <= log_time_ms
        {
            kept_from = kept_from.max(revision);
            self.recent_compactions.pop_front();
        }
        let (revision, leases) = (self.model.revision(), self.model.leases.clone());
        State { revision, compacted, kept_from, leases, offset: self.offset }
    }

    /// Checks the response that a client receives for `sent`.
    pub(crate) fn check_response(&mut self, sent: &Write, answer: &AnyAnswer) -> Checked {
        let AnyAnswer::Versioned(answer) = answer else {
            return broken!("versioned map: a client receives {answer:?}");
        };
        let Some((write, expected)) = self.writes.get(&answer.index) else {
            return broken!("versioned map: a client receives {answer:?}, but no write ran in that entry");
        };
        let identity = |write: &Write| write.session.map(|tag| (tag.session_id, tag.sequence));
        let (sent, ran) = ((&sent.request, identity(sent)), (&write.request, identity(write)));
        expect_equal(("the write at", answer.index), &sent, &ran)?;
        self.counts.add("responses", true);
        expect_equal("a response", &**answer, expected)
    }

    /// What an idle cluster has yet to do: end all leases and, in some runs, remove all compacted rows.
    pub(crate) fn unfinished_work(&self) -> Option<String> {
        if !self.model.leases.is_empty() {
            return Some(format!("abandoned leases do not expire: {:?}", self.model.leases));
        }
        if !self.usage.awaits_removal {
            return None;
        }
        if self.model.will_compact() {
            return Some("old revisions are not compacted".to_owned());
        }
        let start = Position::start_of(self.model.compacted);
        let kept = &self.model.changes[self.model.count_before(start)..];
        let first_new = self.first_new_revision.unwrap_or(i64::MAX);
        let (old, new) = kept.split_at(kept.partition_point(|change| change.position.revision < first_new));
        let deletions =
            |changes: &[Change]| changes.iter().filter(|change| change.event.is_deletion()).count();
        let old_versions = if start.revision < first_new { self.model.map_at(start).count() } else { 0 };
        let expected = [deletions(old), old.len() + old_versions, deletions(new), 0];
        if let Err(error) = self.engine.clean() {
            return Some(format!("the cleaner fails: {error}"));
        }
        let found = [OLD_DELETIONS, OLD_CHANGES, DELETED, SWEEPS].map(|table| self.stored(table));
        // A bulk deletion is one row for many changes.
        let history = new.iter().filter(|change| !change.continues).count()..=new.len();
        let keys = self.machine.reader().open_versioned_view().ok()?.key_count();
        let expected_keys = self.model.map_at(Position::after(self.model.revision())).count() as u64;
        if found != expected {
            Some(format!("tables {OLD_DELETIONS} to {SWEEPS} have {found:?} rows, not {expected:?}"))
        } else if !history.contains(&self.stored(HISTORY)) {
            Some(format!("the history does not have {history:?} rows"))
        } else {
            keys.filter(|keys| *keys != expected_keys)
                .map(|keys| format!("{keys} keys are counted, not {expected_keys}"))
        }
    }

    /// The number of rows in a table.
    fn stored(&self, table: u8) -> usize {
        self.engine.snapshot().range(&[table], &[table + 1]).count()
    }

    /// Records that a run has ended without [`Self::unfinished_work`].
    pub(crate) fn count_end(&mut self) {
        self.counts.add(
            "runs that removed all compacted rows",
            self.usage.awaits_removal && self.model.compacted > 1,
        );
    }
}

fn case_of(result: &Result<Outcome, Rejection>) -> &'static str {
    match result {
        Ok(Outcome::Txn(txn)) if txn.branches.len() > 1 => "nested transactions",
        Ok(Outcome::Txn(txn)) if txn.deleted.iter().any(|count| *count > 1) => "deletes of several keys",
        Ok(Outcome::Txn(_)) => "other transactions",
        Ok(Outcome::Lease { .. }) => "grants and renewals",
        Ok(Outcome::Done) => "compactions and revocations",
        Err(Rejection::KeyNotFound) => "rejections: no key",
        Err(Rejection::Compacted | Rejection::FutureRevision) => "rejections: revision",
        Err(_) => "rejections: lease",
    }
}
