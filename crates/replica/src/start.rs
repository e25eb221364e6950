//! The start of a replica: combines the stored log and state machine, and checks that they match.

use raftmap_log::{Disk, Formation, Identity, Log, LogError, Recovered};
use raftmap_raft::{Base, Entry, LogIndex, LogPosition, NodeId, Payload, Restored, StateId};
use raftmap_state::{
    Awaited, Command, ContentDigest, Engine, Introduction, Member, StateError, StateMachine,
};

use crate::digests::StateDigest;
use crate::event::Event;
use crate::formation::{Standing, first_membership, is_alone};
use crate::view::StateView;

/// Why a replica cannot start. The attempt changes no data.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The log and the state machine have different histories.
    #[error(
        "the state machine has applied index {} in term {}, but the log has term {log_term} there: they do \
         not belong together; replace this server, or if it is the only one, restore a backup",
        .applied.index, .applied.term
    )]
    Diverged {
        /// The last entry that the state machine has applied.
        applied: LogPosition,
        /// The term of the log's entry at that index.
        log_term: u64,
    },
    /// The log of a single-server cluster lost entries that the state machine has applied.
    #[error(
        "the log ends at index {last}, but the state machine has applied index {applied}: the log lost \
         entries, and no other server has them; restore a backup"
    )]
    LogLost {
        /// The last entry in the log.
        last: LogIndex,
        /// The last entry that the state machine has applied.
        applied: LogIndex,
    },
    /// The state machine of a single-server cluster lost data that the log has compacted.
    #[error(
        "the state machine ends at index {applied}, but had index {durable} on disk: it lost data, and no \
         other server has a copy; restore a backup"
    )]
    StateLost {
        /// The last entry that the state machine has applied.
        applied: LogIndex,
        /// The last entry that it had made durable.
        durable: LogIndex,
    },
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    State(#[from] StateError),
}

/// A server's identity from its data directory.
pub fn member_of(identity: &Identity) -> Member {
    Member {
        node_id: identity.node(),
        incarnation: u128::from(identity.incarnation()),
        founding_hash: identity.founding_hash(),
    }
}

/// The state machine that the log records, as found at the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FoundState {
    /// The state machine exists and has applied entries up to this one. If it was set aside because it lost data,
    /// this is the default position.
    There(LogPosition),
    /// There is no state machine with the recorded ID. Either this is the first start, or the log lost the record
    /// with the current ID.
    Missing,
}

/// Combines the log and the state machine into the data from which a node starts.
///
/// The state machine applies only entries that are durable in this server's log. So the two must match:
///
/// | found | meaning | result |
/// |---|---|---|
/// | the state machine is ahead of the log | the disk lost the log's last batch after its sync and before the next mark, which the log itself cannot show | damaged; a single-node cluster does not start |
/// | the state machine is behind what the log says was durable ([`Recovered::is_state_complete`]) | the state machine lost data | the caller has set it aside; an empty one takes its place until a snapshot arrives |
/// | the log names a state machine that is missing | the log lost the record that named the next one | damaged |
/// | the terms at the last applied entry differ | two histories | the server does not start |
///
/// The terms may differ if the log is already damaged, because a log that lost a truncation contains entries that
/// were never committed. They are then compared after a leader has re-sent the log.
///
/// One case looks like two histories: the lost last batch was a truncation followed by entries, some of which were
/// applied. That server does not start either. The other servers have everything that it had acknowledged.
///
/// # Errors
/// If the log and the state machine do not match, or the log cannot be written.
pub fn restore<D: Disk>(
    log: &mut Log<D>,
    recovered: &Recovered,
    state: FoundState,
) -> Result<Restored, StartError> {
    let applied = match state {
        FoundState::There(applied) => applied,
        FoundState::Missing => LogPosition::default(),
    };
    let last = recovered.last.index;
    let mut hard_state = recovered.hard_state;
    let base = recovered.base.as_ref();
    let base_position = base.map(|base| base.position).unwrap_or_default();
    let alone = is_alone(recovered);
    if !recovered.is_state_complete(applied.index) {
        if alone {
            let durable = base.map_or(LogIndex(0), |base| base.durable);
            return Err(StartError::StateLost { applied: applied.index, durable });
        }
    } else if applied.index <= last {
        let log_term = recovered.term_at(applied.index).unwrap_or_default();
        if log_term != applied.term && !hard_state.damaged {
            return Err(StartError::Diverged { applied, log_term: log_term.0 });
        }
    } else if !hard_state.damaged {
        if alone {
            return Err(StartError::LogLost { last, applied: applied.index });
        }
        hard_state = log.flag_damaged(applied.index)?;
    }
    let lost_state_record = state == FoundState::Missing && last > LogIndex(0);
    if lost_state_record && !alone && !hard_state.damaged {
        hard_state = log.flag_damaged(last)?;
    }
    // A new server must not vote or count for quorums, like one with a damaged disk.
    if Standing::of(recovered).is_new() {
        if recovered.formation.is_none() {
            log.formation().store(Some(&Formation::Pending))?;
        }
        hard_state.damaged = true;
    } else if recovered.formation == Some(Formation::Pending) && !alone {
        // A crash came between the acceptance by a leader and the removal of this record.
        log.formation().store(None)?;
    }
    let first = (base_position.index, first_membership(recovered));
    Ok(Restored {
        hard_state,
        base: base_position,
        terms: recovered.terms.clone(),
        last,
        state: base.map_or(StateId(0), |base| base.state),
        applied: applied.index,
        state_invalid: base.is_some_and(Base::is_state_invalid),
        memberships: std::iter::once(first).chain(recovered.memberships.iter().cloned()).collect(),
    })
}

/// The state machine as its thread runs it.
pub struct StateWorker<E: Engine> {
    machine: StateMachine<E>,
    members: Vec<Member>,
    removed: Vec<NodeId>,
    introductions: Vec<Introduction>,
    introduced: LogIndex,
    scan: Option<ContentDigest>,
}

impl<E: Engine> StateWorker<E> {
    pub fn new(machine: StateMachine<E>) -> Result<Self, StateError> {
        let reader = machine.reader();
        let (members, removed) = (reader.members()?, reader.removed()?);
        let (introduced, introductions) = reader.introductions()?;
        Ok(Self { machine, members, removed, introductions, introduced, scan: None })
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
            self.machine.await_for(number, awaited)?;
        }
        Ok(Event::Applied { outcomes: Vec::new(), view: self.view() })
    }

    pub fn view(&self) -> StateView {
        StateView {
            applied: self.machine.applied().index,
            applied_term: self.machine.applied().term,
            log_time_ms: self.machine.log_time_ms(),
            time_offset: self.machine.time_offset(),
            next_deadline_ms: self.machine.next_deadline_ms(),
            level: self.machine.level(),
            digest: self.machine.running_digest().0,
            milestone: self
                .machine
                .milestone()
                .map(|(index, digest)| StateDigest { index, digest: digest.0 }),
            members: self.members.clone(),
            removed: self.removed.clone(),
            introductions: self.introductions.clone(),
            scanned_ms: self.machine.scanned_ms(),
            reached: self.machine.reached(),
            members_index: self
                .introduced
                .max(self.machine.membership().map_or(LogIndex(0), |known| known.0)),
        }
    }

    /// Carries out [`crate::Effect::Await`]. It may read from disk.
    ///
    /// # Errors
    /// If the engine fails.
    pub fn await_for(&mut self, number: u64, awaited: Awaited) -> Result<Event, StateError> {
        self.machine.await_for(number, awaited)?;
        Ok(Event::Reached(self.machine.reached()))
    }

    /// Carries out [`crate::Effect::Forget`].
    pub fn forget(&mut self, number: u64) {
        self.machine.forget(number);
    }

    /// Carries out [`crate::Effect::Apply`].
    ///
    /// # Errors
    /// After any error, the server must exit.
    pub fn apply(&mut self, entries: &[Entry]) -> Result<Event, StateError> {
        let mut outcomes = Vec::with_capacity(entries.len());
        for part in entries.split_inclusive(is_scan) {
            outcomes.extend(self.machine.apply(part)?);
            if part.last().is_some_and(is_scan) {
                self.scan = Some(self.machine.reader().content_digest()?);
            }
        }
        // Only entries with this result can change the recorded members, and they are rare.
        if outcomes.iter().any(|outcome| matches!(outcome.result, Ok(raftmap_state::Answer::Done))) {
            let reader = self.machine.reader();
            self.members = reader.members()?;
            self.removed = reader.removed()?;
            (self.introduced, self.introductions) = reader.introductions()?;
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
    /// [`Event::Scanned`] or [`Event::ScanFailed`], unless the state machine was replaced meanwhile.
    pub fn take_scan(&mut self) -> Option<ContentDigest> {
        self.scan.take()
    }
}

fn is_scan(entry: &Entry) -> bool {
    matches!(&entry.payload, Payload::Command(bytes) if Command::is_scan(bytes))
}
