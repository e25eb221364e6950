//! The state machine: applies committed entries, in order, to the rows of an engine.

mod awaited;
mod batch_cost;
mod changes;
mod expiry_holds;
mod large;
mod losses;
mod map;
mod map_txns;
mod maps;
mod records;
mod sessions;
mod versioned;
mod writes;

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use raftmap_raft::{Entry, GroupId, LogIndex, LogPosition, Membership, Payload};

use self::batch_cost::{BatchCost, latest_stamp_ms};
use self::sessions::Sessions;
use crate::engine::Engine;
use crate::engine::maps::Maps;
use crate::error::StateError;
use crate::format::{
    Applied, decode_member, encode_member, encode_member_address, encode_membership, encode_scanned,
    encode_terms, put_result, table,
};
use crate::large::{Lookahead, Stages};
use crate::limits::answer_bytes;
use crate::model::answer::{Answer, Outcome, Refusal};
use crate::model::command::{Body, Command, Member, MemberAddress, NewSession};
use crate::model::expiry_holds::ExpiryHolds;
use crate::model::expiry_time::ExpiryTime;
use crate::model::level::{LEVEL_OF_RENEWALS, LEVEL_OF_TERM_HISTORY};
use crate::model::request::SessionId;
use crate::model::term_history::TermHistory;
use crate::model::time_offset::TimeOffset;
use crate::read::reader::Reader;
use crate::rows::digest::Digest;
use crate::rows::expiry::Deadlines;
use crate::rows::lookup::{read_expiry_holds, read_membership, read_scanned, read_terms};
use crate::rows::overlay::{Buffers, Overlay};
use crate::rows::records::{PublishedRecords, Records};
use crate::rows::tracker::Tracker;
use crate::validate::check_possible;
use crate::versioned::VersionedMap;
use crate::watch::{AllAwaited, Change, ChangeLog, HeldTimes, Moment};

/// The state of one replica. Servers that applied the same entries hold the same rows and returned the same results.
/// How entries were batched, and how often a server crashed meanwhile, makes no difference.
pub struct StateMachine<E: Engine> {
    engine: E,
    applied: Applied,
    sessions: Sessions,
    deadlines: Deadlines,
    expiry_holds: ExpiryHolds,
    /// The same, as watchers were last told.
    held_times: HeldTimes,
    maps: Maps,
    stages: Stages,
    lookahead: Lookahead,
    /// Whether the current entry commits staged parts. It takes long enough, so it ends its batch, and later entries
    /// free space in its place.
    has_committed_stage: bool,
    versioned: VersionedMap,
    records: Arc<Records>,
    published_records: Arc<PublishedRecords>,
    membership: Option<(LogIndex, Membership)>,
    milestone: Option<(LogIndex, Digest)>,
    scanned_ms: Option<u64>,
    terms: TermHistory,
    tracker: Arc<Tracker>,
    changes: Arc<ChangeLog>,
    /// Whether `changes` keeps anything.
    keeps_changes: bool,
    change_buffer: BytesMut,
    awaited: AllAwaited,
    /// Whether the current batch dropped a map, which [`Self::recheck_awaited`] has to consider.
    dropped_map: bool,
    /// See [`Self::dropped_keys`].
    dropped_keys: u64,
    buffers: Buffers,
    /// A buffer for the encoded result of a write.
    result: Vec<u8>,
    /// After an error, memory and engine can differ, so nothing more is applied.
    stopped: bool,
}

/// A task that persists all entries that were applied before it was created.
pub struct Persistence<E: Engine> {
    engine: E,
    position: LogPosition,
}

impl<E: Engine> Persistence<E> {
    /// Writes the entries to disk. Returns the last durable position.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn run(self) -> Result<LogPosition, StateError> {
        self.engine.persist()?;
        Ok(self.position)
    }
}

/// The distance between two milestones, in log entries; see [`StateMachine::milestone`].
pub const MILESTONE_ENTRIES: u64 = 64;

/// A commit ends after the entry with which its changes and results take this much memory, in bytes. Small entries can
/// change or return many rows.
const COMMIT_BYTES_MAX: usize = 8 << 20;

/// The context in which a command is applied.
struct Step<'a, 'o, E: Engine> {
    overlay: &'a mut Overlay<'o, E>,
    index: LogIndex,
    log_time_ms: u64,
    expiry: ExpiryTime,
    offset: TimeOffset,
}

impl Applied {
    fn moment(&self) -> Moment {
        Moment::new(self.position.index, self.expiry, self.offset)
    }
}

impl<E: Engine> StateMachine<E> {
    /// Opens the state machine of `group` from the engine. Continue with the log entry after [`Self::applied`].
    ///
    /// # Errors
    /// If the engine fails, or has the state of another group or of a newer version.
    pub fn open(engine: E, group: GroupId) -> Result<Self, StateError> {
        let snapshot = engine.snapshot();
        let applied = Applied::read(&snapshot, group)?;
        let sessions = Sessions::load(&snapshot)?;
        let deadlines = Deadlines::load(&snapshot)?;
        let maps = Maps::load(&snapshot, applied.default_map)?;
        let (membership, scanned_ms) = (read_membership(&snapshot)?, read_scanned(&snapshot)?);
        let (records, published_records) = (Arc::new(Records::load(&snapshot)?), PublishedRecords::default());
        published_records.set(&records);
        let mut machine = Self {
            engine,
            records,
            published_records: Arc::new(published_records),
            applied,
            sessions,
            deadlines,
            expiry_holds: read_expiry_holds(&snapshot)?,
            held_times: HeldTimes::default(),
            maps,
            stages: Stages::load(&snapshot)?,
            lookahead: Lookahead::default(),
            has_committed_stage: false,
            versioned: VersionedMap::load(&snapshot, applied.level)?,
            membership,
            milestone: None,
            scanned_ms,
            terms: read_terms(&snapshot)?,
            tracker: Arc::new(Tracker::new(applied.position.index)),
            changes: Arc::new(ChangeLog::new(applied.moment())),
            keeps_changes: false,
            change_buffer: BytesMut::new(),
            awaited: AllAwaited::default(),
            dropped_map: false,
            dropped_keys: 0,
            buffers: Buffers::default(),
            result: Vec::new(),
            stopped: false,
        };
        machine.publish_held_times(applied.position.index);
        Ok(machine)
    }

    /// The last applied entry; index 0 before the first.
    pub fn applied(&self) -> LogPosition {
        self.applied.position
    }

    /// Log time in milliseconds: the latest timestamp in an applied entry.
    pub fn log_time_ms(&self) -> u64 {
        self.applied.log_time_ms
    }

    /// The offset between log time and the times that clients see.
    pub fn time_offset(&self) -> TimeOffset {
        self.applied.offset
    }

    /// The cluster's feature level, which limits the commands that a leader may propose; see [`crate::LEVEL`].
    pub fn level(&self) -> u8 {
        self.applied.level
    }

    /// The version of the [users](Records::USERS).
    pub fn users_version(&self) -> LogIndex {
        self.records.version(Records::USERS)
    }

    /// The running digest after the last applied entry.
    pub fn running_digest(&self) -> Digest {
        Digest(self.applied.running_digest)
    }

    /// The running digest at the last multiple of [`MILESTONE_ENTRIES`] that was applied since the start. Servers
    /// compare their digests there, since they apply entries in different batches.
    pub fn milestone(&self) -> Option<(LogIndex, Digest)> {
        self.milestone
    }

    /// The current members and the index of the entry that set them. `None`: there was no such entry yet, so the
    /// initial members are current.
    pub fn membership(&self) -> Option<(LogIndex, Membership)> {
        self.membership.clone()
    }

    /// The log time in milliseconds at which the next key, lease or stage may expire, or history is to be removed. When
    /// it is reached without other traffic, the leader proposes [`Body::Time`].
    ///
    /// The value can be earlier than the actual next deadline, so one such proposal may remove nothing. Each entry
    /// removes a bounded number of rows, so several proposals may be necessary. At the start of a term, the value is 0,
    /// so that the leader proposes a command at once: expiry resumes one second after the first command of the term. It
    /// is also 0 while rows of dropped maps remain. `None`: no key expires.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        if self.maps.any_dropped() {
            return Some(0);
        }
        let expiry = self.applied.expiry;
        let deadlines_ms = self.deadlines.earliest_ms().into_iter().chain(self.stages.earliest_ms());
        let deadlines_ms = deadlines_ms.chain(self.expiry_holds.has_inherited().then_some(0));
        let of_rows = deadlines_ms.map(|deadline_ms| expiry.effective_ms(deadline_ms));
        of_rows.chain(self.versioned.due_ms(expiry, || self.engine.is_nearly_full())).min()
    }

    /// The log time of the last [`Body::Scan`], in milliseconds; `None` before the first.
    pub fn scanned_ms(&self) -> Option<u64> {
        self.scanned_ms
    }

    /// The terms of the applied entries.
    pub fn terms(&self) -> &TermHistory {
        &self.terms
    }

    /// Returns the engine.
    pub fn into_engine(self) -> E {
        self.engine
    }

    /// Creates a handle for reads from any thread.
    pub fn reader(&self) -> Reader<E> {
        let (summaries, records) = (self.versioned.summaries(), Arc::clone(&self.published_records));
        let (changes, tracker) = (Arc::clone(&self.changes), Arc::clone(&self.tracker));
        Reader::new(self.engine.clone(), self.applied.group, changes, summaries, records, tracker)
    }

    /// Keeps about `bytes_max` bytes of recent changes in memory for [`crate::Watcher`]. Without them, a watcher
    /// receives all records again after each change. A quarter as much is kept for lagging watchers of the versioned
    /// map, which otherwise each read the history.
    pub fn keep_changes(&mut self, bytes_max: usize) {
        self.changes.keep(bytes_max);
        self.keeps_changes = bytes_max > 0;
        self.versioned.keep_summaries(bytes_max / 4);
    }

    /// Makes deletions in the versioned map take smaller steps, so that tests reach them with few keys. This changes the
    /// format: all servers must use the same value.
    pub fn set_step_bytes(&mut self, bytes: usize) {
        self.versioned.step_bytes = bytes.max(1);
    }

    /// The number of leases in the versioned map.
    pub fn lease_count(&self) -> usize {
        self.versioned.lease_count()
    }

    /// Like [`Self::apply`], but only if that is certain to be quick and needs no disk access. Otherwise returns `None`
    /// and applies nothing.
    ///
    /// # Errors
    /// See [`Self::apply`].
    pub fn apply_without_disk(&mut self, entries: &[Entry]) -> Option<Result<Vec<Outcome>, StateError>> {
        let reaches = |due_ms| due_ms <= self.applied.log_time_ms.max(latest_stamp_ms(entries));
        let has_versioned_work = self.versioned.due_ms(self.applied.expiry, || false).is_some_and(reaches);
        let removes_rows = self.maps.any_dropped() || self.stages.earliest_ms().is_some_and(reaches);
        if !self.engine.has_room() || removes_rows || has_versioned_work {
            return None;
        }
        let mut cost = BatchCost {
            engine: &self.engine,
            snapshot: None,
            sessions: &self.sessions,
            maps: &self.maps,
            puts_read: self.deadlines.any_may_exist(self.applied.level) || self.maps.any_elements,
            earliest_ms: self.deadlines.earliest_ms().unwrap_or(u64::MAX),
            log_time_ms: self.applied.log_time_ms,
            offset: self.applied.offset,
            history_seconds: self.versioned.history_seconds(),
            bytes: 0,
            largest_bytes: 0,
        };
        let are_quick = entries.iter().all(|entry| cost.is_quick(entry));
        let snapshot = cost.snapshot;
        are_quick.then(|| {
            let mut outcomes = self.apply_now(entries, snapshot)?;
            if outcomes.len() < entries.len() {
                outcomes.extend(self.apply(&entries[outcomes.len()..])?);
            }
            Ok(outcomes)
        })
    }

    /// Applies the next entries after [`Self::applied`] in one atomic commit of the engine, or in several if they
    /// change very much. The entries must be committed, and durable on this server. Returns one outcome per entry.
    ///
    /// # Errors
    /// After any error the node must stop. The engine has no entry in part, and the state machine applies
    /// nothing more.
    pub fn apply(&mut self, entries: &[Entry]) -> Result<Vec<Outcome>, StateError> {
        let mut outcomes = self.apply_first(entries)?;
        while outcomes.len() < entries.len() {
            outcomes.extend(self.apply_first(&entries[outcomes.len()..])?);
        }
        Ok(outcomes)
    }

    /// Like [`Self::apply`], but only for the entries of the first commit. Small entries can have large results, which the
    /// caller can pass on before it continues.
    ///
    /// # Errors
    /// See [`Self::apply`].
    pub fn apply_first(&mut self, entries: &[Entry]) -> Result<Vec<Outcome>, StateError> {
        if !self.stopped
            && let Err(error) = self.engine.wait_for_room()
        {
            self.stopped = true;
            return Err(error.into());
        }
        self.apply_now(entries, None)
    }

    /// `snapshot`: the current state of the engine, if the caller has already opened it.
    fn apply_now(
        &mut self,
        entries: &[Entry],
        snapshot: Option<E::Snapshot>,
    ) -> Result<Vec<Outcome>, StateError> {
        if self.stopped {
            return Err(StateError::Stopped);
        }
        let mut outcomes = Vec::with_capacity(entries.len());
        let applied = self.apply_batch(entries, snapshot, &mut outcomes);
        self.stopped = applied.is_err();
        applied.map(|()| outcomes)
    }

    /// Makes all applied entries durable and returns the last one's position. Blocks until the disk is done.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn persist(&self) -> Result<LogPosition, StateError> {
        self.persistence().run()
    }

    /// Returns the work of [`Self::persist`], which can run on any thread while more entries are applied.
    pub fn persistence(&self) -> Persistence<E> {
        Persistence { engine: self.engine.clone(), position: self.applied.position }
    }

    /// Applies the first entries in one commit, and adds their outcomes.
    fn apply_batch(
        &mut self,
        entries: &[Entry],
        snapshot: Option<E::Snapshot>,
        outcomes: &mut Vec<Outcome>,
    ) -> Result<(), StateError> {
        if entries.is_empty() {
            return Ok(());
        }
        let (level_before, users_before) = (self.applied.level, self.users_version());
        let (engine, mut buffers) = (self.engine.clone(), std::mem::take(&mut self.buffers));
        let mut overlay = Overlay::new(&engine, snapshot, &mut buffers);
        let mut changes = Vec::with_capacity(if self.keeps_changes { entries.len() } else { 0 });
        let mut times_changed_at = None;
        for entry in entries {
            let offset = self.applied.offset;
            let result = self.apply_entry(&mut overlay, entry, &mut changes)?;
            if self.applied.offset != offset {
                times_changed_at = Some(entry.index);
            }
            let answer_bytes = result.as_ref().map_or(0, answer_bytes);
            overlay.add_bytes(usize::try_from(answer_bytes).unwrap_or(COMMIT_BYTES_MAX));
            outcomes.push(Outcome { index: entry.index, result });
            if std::mem::take(&mut self.has_committed_stage) || overlay.bytes() >= COMMIT_BYTES_MAX {
                break;
            }
        }
        self.changes.add(changes);
        self.sessions.write(&mut overlay);
        let records_member = overlay.changes_any(table::MEMBERS_SPAN);
        overlay.write(Bytes::from_static(&table::APPLIED_KEY), self.applied.encode());
        // Before the rows, so that no reader sees a later write under earlier rights.
        if overlay.changes_any(table::RECORDS_SPAN) {
            self.published_records.set(&self.records);
        }
        let batch = overlay.into_batch();
        self.lookahead.note_changes(&batch);
        self.tracker.applied_to(self.applied.position.index);
        self.engine.commit(batch)?;
        self.changes.applied_to(self.applied.moment(), times_changed_at);
        if times_changed_at.is_some() || std::mem::take(&mut self.dropped_map) {
            self.recheck_awaited()?;
        }
        self.buffers = buffers;
        if records_member || self.applied.level > level_before || self.users_version() > users_before {
            // These changes are rare. A restarting server must know the members before it applies the log again;
            // otherwise, a wiped server could vote under a known ID meanwhile. It must know the users, since it serves
            // stale reads meanwhile. A raised level must be durable, so that older versions refuse to open this state.
            self.engine.persist()?;
        }
        Ok(())
    }

    fn apply_entry(
        &mut self,
        overlay: &mut Overlay<'_, E>,
        entry: &Entry,
        changes: &mut Vec<Change>,
    ) -> Result<Result<Answer, Refusal>, StateError> {
        let position = entry.position();
        let applied = self.applied.position;
        if position.index != applied.index.next() || position.term < applied.term {
            return Err(StateError::NotContiguous { applied, found: position });
        }
        if position.term > applied.term && self.applied.level >= LEVEL_OF_RENEWALS {
            self.applied.expiry.pause();
            self.set_expiry_holds(overlay, self.expiry_holds.inherited())?;
        }
        let result = match &entry.payload {
            Payload::Noop => Ok(Answer::Done),
            Payload::Membership(membership) => {
                self.change_members(overlay, position.index, membership)?;
                Ok(Answer::Done)
            }
            Payload::Command(bytes) => self.apply_command(overlay, position.index, bytes.clone())?,
        };
        if self.applied.level >= LEVEL_OF_TERM_HISTORY && self.terms.record(entry, self.applied.log_time_ms) {
            overlay.set(Bytes::from_static(&table::TERMS_KEY), encode_terms(&self.terms));
        }
        if self.expiry_holds.has_inherited() && !self.applied.expiry.is_paused() {
            self.set_expiry_holds(overlay, self.expiry_holds.without_inherited())?;
        }
        if let Some(stage) = self.stages.abandoned(self.applied.expiry) {
            self.remove_stage(overlay, stage);
        }
        if self.has_committed_stage {
            self.maps.drop_elements(overlay.take_dropped_elements());
        } else {
            self.deadlines.remove_expired(overlay, self.applied.expiry, &self.expiry_holds)?;
            self.remove_dropped_rows(overlay)?;
        }
        let is_idle = matches!(&entry.payload, Payload::Command(bytes) if Command::is_time(bytes));
        self.versioned.do_due_work(
            overlay,
            position.index,
            self.applied.log_time_ms,
            self.applied.expiry,
            is_idle,
        )?;
        self.sessions.remove_expired(overlay, self.applied.expiry);

        overlay.maps_of_expired(&self.maps).for_each(|map| self.tracker.count_expired(map));
        self.publish_held_times(position.index);
        if self.keeps_changes || self.changes.has_listeners() {
            self.add_changes(overlay, position.index, changes)?;
        }
        if !self.awaited.is_empty() {
            self.update_awaited(overlay)?;
        }
        let Applied { log_time_ms, level, .. } = self.applied;
        let put_result = |out: &mut Vec<u8>| put_result(out, &result);
        let digest =
            overlay.end_entry().finish(self.running_digest(), position, log_time_ms, level, put_result);
        self.applied.running_digest = digest.0;
        self.applied.position = position;
        if position.index.0.is_multiple_of(MILESTONE_ENTRIES) {
            self.milestone = Some((position.index, self.running_digest()));
        }
        Ok(result)
    }

    /// Sets the current members and records the removed ones permanently: their IDs are never used again. Comparing
    /// with the previous membership finds every removed member: a voter is in the joint configuration before its
    /// removal, and a learner was added by an earlier entry.
    fn change_members(
        &mut self,
        overlay: &mut Overlay<'_, E>,
        index: LogIndex,
        membership: &Membership,
    ) -> Result<(), StateError> {
        let members_now = membership.all();
        let before = self.membership.as_ref().map(|(_, before)| before.all()).unwrap_or_default();
        for removed in before.difference(&members_now) {
            overlay.set(table::removed_key(*removed), Bytes::new());
            self.delete_records_of(overlay, *removed);
            let member_address = table::member_address_key(*removed);
            if overlay.get(&member_address)?.is_some() {
                overlay.remove(member_address);
            }
        }
        overlay.set(Bytes::from_static(&table::MEMBERSHIP_KEY), encode_membership(index, membership));
        self.membership = Some((index, membership.clone()));
        Ok(())
    }

    fn apply_command(
        &mut self,
        overlay: &mut Overlay<'_, E>,
        index: LogIndex,
        bytes: Bytes,
    ) -> Result<Result<Answer, Refusal>, StateError> {
        let holds_expiry = Command::holds_expiry(&bytes);
        let decoded = Command::decode(bytes).map_err(|source| StateError::Command { index, source })?;
        check_possible(&decoded.command).map_err(|source| StateError::Impossible { index, source })?;
        let expiry_before = self.applied.expiry;
        // Log time never decreases, even if two leaders have different clocks.
        if let Some(stamped_ms) = decoded.command.stamped_time_ms {
            self.applied.log_time_ms = self.applied.log_time_ms.max(stamped_ms);
            if !holds_expiry {
                self.applied.expiry.advance(self.applied.log_time_ms);
            }
        }
        let Applied { log_time_ms, expiry, offset, .. } = self.applied;
        let mut step = Step { overlay, index, log_time_ms, expiry, offset };
        let guard = decoded.guard();
        match decoded.command.body {
            Body::Write(write) => self.apply_write(&mut step, write, &decoded.request, guard),
            Body::Part(part) => self.apply_part(&mut step, &part).map(|()| Ok(Answer::Done)),
            Body::Commit(commit) => self.apply_commit(&mut step, *commit, &decoded.request, guard),
            Body::OpenSession(limits) => {
                // This older command closes the least recently used session even if it is in use.
                let session = NewSession { session_id: SessionId(index.0), limits, in_use_ms: 0 };
                Ok(self.open_session(&mut step, session))
            }
            Body::OpenDrawnSession(session) => Ok(self.open_session(&mut step, session)),
            Body::Time => Ok(Ok(Answer::Done)),
            Body::RecordMember(member) => record_member(step.overlay, member),
            Body::IntroduceMember(member_address) => introduce_member(&mut step, &member_address),
            Body::RaiseLevel(level) => {
                self.applied.level = self.applied.level.max(level);
                self.versioned.raise_level(step.overlay, self.applied.level)?;
                Ok(Ok(Answer::Done))
            }
            Body::Scan => {
                self.scanned_ms = Some(step.log_time_ms);
                step.overlay.set(Bytes::from_static(&table::SCANNED_KEY), encode_scanned(step.log_time_ms));
                Ok(Ok(Answer::Done))
            }
            Body::Outage => self.versioned.note_outage(step.overlay, log_time_ms).map(|()| Ok(Answer::Done)),
            Body::HoldExpiry(ceilings) => {
                self.hold_expiry(step.overlay, ceilings, expiry_before).map(|()| Ok(Answer::Done))
            }
            Body::SetTimeOffset(offset) => {
                self.applied.offset = offset;
                Ok(Ok(Answer::Done))
            }
        }
    }

    fn open_session(&mut self, step: &mut Step<'_, '_, E>, session: NewSession) -> Result<Answer, Refusal> {
        let opened = self.sessions.open(step.overlay, session, step.index, step.log_time_ms, step.expiry);
        opened.map(Answer::SessionOpened)
    }
}

/// Records or confirms the identity of a member. A node ID belongs to one data directory forever: a server with a wiped
/// disk has lost entries that it acknowledged, so it must not vote under its old ID. All members must have the same
/// initial members.
fn record_member<E: Engine>(
    overlay: &mut Overlay<'_, E>,
    member: Member,
) -> Result<Result<Answer, Refusal>, StateError> {
    let key = table::member_key(member.node_id);
    let (start, end) = table::MEMBERS_SPAN;
    let known = overlay.get(&key)?.map(decode_member).transpose()?;
    let contradicts = if let Some(known) = known {
        known != member
    } else if let Some((_, other)) = overlay.first_rows(&start, &end, 1)?.pop() {
        decode_member(other)?.founding_hash != member.founding_hash
    } else {
        false
    };
    if contradicts {
        return Ok(Err(Refusal::MemberMismatch { node_id: member.node_id }));
    }
    if known.is_none() {
        overlay.set(key, encode_member(&member));
    }
    Ok(Ok(Answer::Done))
}

/// Sets the addresses of a server that is or will become a member. Removed members are ignored.
fn introduce_member<E: Engine>(
    step: &mut Step<'_, '_, E>,
    member_address: &MemberAddress,
) -> Result<Result<Answer, Refusal>, StateError> {
    let (index, id) = (step.index, member_address.node_id);
    if step.overlay.get(&table::removed_key(id))?.is_none() {
        step.overlay.set(table::member_address_key(id), encode_member_address(index, member_address));
    }
    Ok(Ok(Answer::Done))
}
