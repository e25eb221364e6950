//! Requests over several maps. They can only be created within a node's limits.

use raftmap_state::internal::check_then_headers;
use raftmap_state::validate::{InvalidRequest, RequestLimits};
use raftmap_state::{Get, GetAnswer, MapName, MapTxn, SessionTag, TurnId};

/// Reads keys of several maps, linearizably and at one revision.
#[derive(Debug)]
pub struct MultiGet {
    pub(crate) gets: Vec<(MapName, Get)>,
}

impl MultiGet {
    pub(crate) fn new(gets: Vec<(MapName, Get)>, limits: &RequestLimits) -> Result<Self, InvalidRequest> {
        limits.check_map_gets(&gets).map(|()| Self { gets })
    }
}

/// The result of a [`MultiGet`].
#[derive(Debug)]
pub struct MultiGetAnswer {
    pub(crate) answer: GetAnswer,
    pub(crate) cluster_time_ms: u64,
    pub(crate) turn: Option<TurnId>,
}

/// Commits a transaction over several maps, and ends its turn.
#[derive(Debug)]
pub struct MultiCommit {
    /// Empty if it only ends the turn.
    pub(crate) parts: Vec<MapTxn>,
    pub(crate) session: Option<SessionTag>,
    pub(crate) turn: Option<TurnId>,
}

impl MultiCommit {
    pub(crate) fn new(
        parts: Vec<MapTxn>,
        session: Option<SessionTag>,
        turn: Option<TurnId>,
        limits: &RequestLimits,
    ) -> Result<Self, InvalidRequest> {
        if !parts.is_empty() || turn.is_none() {
            limits.check_map_txns(&parts, session.as_ref())?;
        }
        parts.iter().try_for_each(|part| check_then_headers(&part.then))?;
        Ok(Self { parts, session, turn })
    }
}
