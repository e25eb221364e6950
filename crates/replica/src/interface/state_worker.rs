//! Carries out the effects of a replica that concern its state machine, and reports the results as events.

use raftmap_raft::{Entry, LogIndex, Payload};
use raftmap_state::limits::answer_bytes;
use raftmap_state::{
    Awaited, Command, ContentDigest, Engine, Outcome, Reader, Records, StateError, StateMachine,
};

use super::event::Event;
use crate::state::digests::StateDigest;
use crate::state::view::StateView;

/// A result of this size does not wait for the later commits of its batch.
const LARGE_ANSWER_BYTES: u64 = 1 << 10;

/// The state machine as its thread runs it.
pub struct StateWorker<E: Engine> {
    machine: StateMachine<E>,
    /// The fields of the view that must be read from rows. They rarely change.
    recorded: StateView,
    scan: Option<ContentDigest>,
}

impl<E: Engine> StateWorker<E> {
    pub fn new(machine: StateMachine<E>) -> Result<Self, StateError> {
        Ok(Self { recorded: read_recorded(&machine.reader())?, machine, scan: None })
    }

    pub fn machine(&self) -> &StateMachine<E> {
        &self.machine
    }

    /// Replaces the state machine by that of a snapshot, for [`crate::Effect::Install`].
    ///
    /// # Errors
    /// If the engine fails.
    pub fn install(&mut self, machine: StateMachine<E>) -> Result<Event, StateError> {
        let awaited = self.machine.awaited();
        *self = Self::new(machine)?;
        for (number, awaited) in awaited {
            self.machine.subscribe(number, awaited)?;
        }
        Ok(Event::Applied { outcomes: Vec::new(), view: self.view() })
    }

    pub fn view(&self) -> StateView {
        let membership_index = self.machine.membership().map_or(LogIndex(0), |known| known.0);
        StateView {
            applied: self.machine.applied().index,
            applied_term: self.machine.applied().term,
            terms: self.machine.terms().clone(),
            log_time_ms: self.machine.log_time_ms(),
            time_offset: self.machine.time_offset(),
            next_deadline_ms: self.machine.next_deadline_ms(),
            level: self.machine.level(),
            digest: self.machine.running_digest().0,
            milestone: self
                .machine
                .milestone()
                .map(|(index, digest)| StateDigest { index, digest: digest.0 }),
            users_version: self.machine.users_version(),
            scanned_ms: self.machine.scanned_ms(),
            satisfied: self.machine.satisfied(),
            members_index: self.recorded.members_index.max(membership_index),
            ..self.recorded.clone()
        }
    }

    /// Carries out [`crate::Effect::Subscribe`]. It may read from disk.
    ///
    /// # Errors
    /// If the engine fails.
    pub fn subscribe(&mut self, number: u64, awaited: Awaited) -> Result<Event, StateError> {
        self.machine.subscribe(number, awaited)?;
        Ok(Event::Satisfied(self.machine.satisfied()))
    }

    /// Carries out [`crate::Effect::Unsubscribe`].
    pub fn unsubscribe(&mut self, number: u64) {
        self.machine.unsubscribe(number);
    }

    /// Carries out [`crate::Effect::Apply`].
    ///
    /// # Errors
    /// After any error, the server must exit.
    pub fn apply(&mut self, entries: &[Entry]) -> Result<Event, StateError> {
        self.apply_with(entries, |_| {})
    }

    /// Like [`Self::apply`], but may `report` [`Event::Answered`] meanwhile. Each of thousands of small entries can return
    /// megabytes.
    ///
    /// # Errors
    /// After any error, the server must exit.
    pub fn apply_and_answer(
        &mut self,
        entries: &[Entry],
        report: impl Fn(Event),
    ) -> Result<Event, StateError> {
        let is_large =
            |it: &mut Outcome| it.result.as_ref().is_ok_and(|it| answer_bytes(it) >= LARGE_ANSWER_BYTES);
        self.apply_with(entries, |outcomes| {
            report(Event::Answered(outcomes.extract_if(.., is_large).collect()))
        })
    }

    /// Calls `between` with the outcomes of each commit of the engine that another one follows.
    fn apply_with(
        &mut self,
        entries: &[Entry],
        between: impl Fn(&mut Vec<Outcome>),
    ) -> Result<Event, StateError> {
        let mut outcomes = Vec::with_capacity(entries.len());
        for part in entries.split_inclusive(is_scan) {
            let mut rest = part;
            while !rest.is_empty() {
                let mut first = self.machine.apply_first(rest)?;
                rest = &rest[first.len()..];
                if !rest.is_empty() {
                    between(&mut first);
                }
                outcomes.append(&mut first);
            }
            if part.last().is_some_and(is_scan) {
                self.scan = Some(self.machine.reader().content_digest()?);
            }
        }
        // Only entries with this result can change the recorded members, and they are rare.
        if outcomes.iter().any(|outcome| matches!(outcome.result, Ok(raftmap_state::Answer::Done))) {
            self.recorded = read_recorded(&self.machine.reader())?;
        }
        Ok(Event::Applied { outcomes, view: self.view() })
    }

    /// Like [`Self::apply`], but returns `None` and applies nothing if that might access the disk.
    ///
    /// # Errors
    /// After any error, the server must exit.
    pub fn apply_without_disk(&mut self, entries: &[Entry]) -> Option<Result<Event, StateError>> {
        let outcomes = self.machine.apply_without_disk(entries)?;
        Some(outcomes.map(|outcomes| Event::Applied { outcomes, view: self.view() }))
    }

    /// The scan that the last entries requested, if any. It must run in the background at a limited rate. Then report
    /// [`Event::IntegrityScanDone`] or [`Event::IntegrityScanFailed`], unless the state machine was replaced meanwhile.
    pub fn take_integrity_scan(&mut self) -> Option<ContentDigest> {
        self.scan.take()
    }
}

/// A view with only the members and the identity. Its `members_index` covers only their addresses.
fn read_recorded<E: Engine>(reader: &Reader<E>) -> Result<StateView, StateError> {
    let (members, removed) = (reader.members()?, reader.removed()?);
    let (members_index, member_addresses) = reader.member_addresses()?;
    let records = reader.records();
    Ok(StateView {
        members,
        removed,
        member_addresses,
        members_index,
        waiting_learners: records.of_members(Records::WAITS_FOR_PROMOTION).map(|(id, _)| id).collect(),
        has_identity: records.cluster_identity().is_some(),
        ..StateView::default()
    })
}

fn is_scan(entry: &Entry) -> bool {
    matches!(&entry.payload, Payload::Command(bytes) if Command::is_scan(bytes))
}
