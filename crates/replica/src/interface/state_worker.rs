//! Carries out the effects of a replica that concern its state machine, and reports the results as events.

use raftmap_raft::{Entry, LogIndex, NodeId, Payload};
use raftmap_state::limits::answer_bytes;
use raftmap_state::{
    Awaited, Command, ContentDigest, Engine, Member, MemberAddress, Outcome, Records, StateError,
    StateMachine,
};

use super::event::Event;
use crate::state::digests::StateDigest;
use crate::state::view::StateView;

/// A result of this size does not wait for the later commits of its batch.
const LARGE_ANSWER_BYTES: u64 = 1 << 10;

/// The state machine as its thread runs it.
pub struct StateWorker<E: Engine> {
    machine: StateMachine<E>,
    members: Vec<Member>,
    removed: Vec<NodeId>,
    member_addresses: Vec<MemberAddress>,
    waiting_learners: Vec<NodeId>,
    has_identity: bool,
    introduced: LogIndex,
    scan: Option<ContentDigest>,
}

impl<E: Engine> StateWorker<E> {
    pub fn new(machine: StateMachine<E>) -> Result<Self, StateError> {
        let reader = machine.reader();
        let (members, removed) = (reader.members()?, reader.removed()?);
        let (introduced, member_addresses) = reader.member_addresses()?;
        let waiting_learners = waiting_learners(&reader.records());
        let has_identity = reader.records().cluster_identity().is_some();
        Ok(Self {
            machine,
            members,
            removed,
            member_addresses,
            waiting_learners,
            has_identity,
            introduced,
            scan: None,
        })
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
        StateView {
            applied: self.machine.applied().index,
            applied_term: self.machine.applied().term,
            terms: self.machine.terms().clone(),
            log_time_ms: self.machine.log_time_ms(),
            time_offset: self.machine.time_offset(),
            next_deadline_ms: self.machine.next_deadline_ms(),
            level: self.machine.level(),
            has_identity: self.has_identity,
            digest: self.machine.running_digest().0,
            milestone: self
                .machine
                .milestone()
                .map(|(index, digest)| StateDigest { index, digest: digest.0 }),
            members: self.members.clone(),
            removed: self.removed.clone(),
            member_addresses: self.member_addresses.clone(),
            waiting_learners: self.waiting_learners.clone(),
            users_version: self.machine.users_version(),
            scanned_ms: self.machine.scanned_ms(),
            satisfied: self.machine.satisfied(),
            members_index: self
                .introduced
                .max(self.machine.membership().map_or(LogIndex(0), |known| known.0)),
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
            let reader = self.machine.reader();
            self.members = reader.members()?;
            self.removed = reader.removed()?;
            self.has_identity = reader.records().cluster_identity().is_some();
            self.waiting_learners = waiting_learners(&reader.records());
            (self.introduced, self.member_addresses) = reader.member_addresses()?;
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

fn waiting_learners(records: &Records) -> Vec<NodeId> {
    records.of_members(Records::WAITS_FOR_PROMOTION).map(|(id, _)| id).collect()
}

fn is_scan(entry: &Entry) -> bool {
    matches!(&entry.payload, Payload::Command(bytes) if Command::is_scan(bytes))
}
