//! The start of a replica: combines the stored log and state machine, and checks that they match.

use raftmap_log::{Disk, Formation, Identity, Log, LogError, Recovered};
use raftmap_raft::{Base, LogIndex, LogPosition, Restored, StateId};
use raftmap_state::{Member, StateError};

use crate::cluster::formation::{JoinState, first_membership, is_alone};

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
    /// The state machine exists and has applied entries up to this one. The index is 0 if it lost data and was replaced
    /// by an empty one.
    Present(LogPosition),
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
/// | the state machine is ahead of the log | the disk lost the log's last batch after its sync; the log cannot detect that before [`Log::mark`] | damaged; a single-node cluster does not start |
/// | the state machine is behind what the log says was durable ([`Recovered::is_state_complete`]) | the state machine lost data | the caller has replaced it by an empty one until a snapshot arrives |
/// | the state machine with the ID in the log is missing | the log lost the record with the current ID | damaged |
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
        FoundState::Present(applied) => applied,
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
    if JoinState::of(recovered).is_new() {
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
