//! Requests over several maps. They can only be created within a node's limits.

use std::fmt;

use raftmap_state::internal::check_then_headers;
use raftmap_state::validate::{InvalidRequest, RequestLimits};
use raftmap_state::{
    Get, GetAnswer, MapName, MapRange, MapTxn, RangeCondition, RangeSummary, SessionTag, TurnId,
};

/// Reads keys and the summaries of ranges in several maps, linearizably and at one revision.
#[derive(Clone, Debug)]
pub struct MultiGet {
    pub(crate) gets: Vec<(MapName, Get)>,
    pub(crate) ranges: Vec<MapRange>,
}

impl MultiGet {
    pub(crate) fn new(
        gets: Vec<(MapName, Get)>,
        ranges: Vec<MapRange>,
        limits: &RequestLimits,
    ) -> Result<Self, InvalidRequest> {
        if !gets.is_empty() || ranges.is_empty() {
            limits.check_map_gets(&gets)?;
        }
        limits.check_map_ranges(ranges.iter())?;
        Ok(Self { gets, ranges })
    }
}

/// The result of a [`MultiGet`].
#[derive(Debug)]
pub struct MultiGetAnswer {
    pub(crate) answer: GetAnswer,
    pub(crate) ranges: Vec<RangeSummary>,
    pub(crate) cluster_time_ms: u64,
    pub(crate) turn: Option<ClientTurn>,
}

/// The turn that a [`MultiGet`] waits for. Without keys or ranges, the get takes none.
#[derive(Debug, Default)]
pub struct WantedTurn {
    /// `None`: the server chooses it.
    pub(crate) id: Option<TurnId>,
    pub(crate) read: Vec<(MapName, Get)>,
    pub(crate) written: Vec<(MapName, Get)>,
    /// The ranges that it reads.
    pub(crate) ranges: Vec<MapRange>,
}

/// What a client says about the turn that it asks for.
pub(crate) struct TurnRequest {
    pub(crate) id: Option<TurnId>,
    /// The keys that it expects to write.
    pub(crate) written: Vec<(MapName, Get)>,
    /// The ranges that it is going to read.
    pub(crate) ranges: Vec<MapRange>,
}

impl TurnRequest {
    /// The request of `Hold`, whose caller may write all that it reads.
    pub(crate) fn exclusive(read: &MultiGet) -> Self {
        Self { id: None, written: read.gets.clone(), ranges: Vec::new() }
    }

    /// Claims the keys and ranges that the user may write. One who can only read a key must not delay its writers.
    pub(crate) fn claim(
        self,
        read: &MultiGet,
        may_write: impl Fn(&MapName, &[u8]) -> bool,
        may_write_range: impl Fn(&MapRange) -> bool,
    ) -> WantedTurn {
        let Self { id, mut written, mut ranges } = self;
        let mut read = read.gets.clone();
        for (map, get) in read.iter_mut().chain(&mut written) {
            get.keys.retain(|key| may_write(map, key));
        }
        ranges.retain(may_write_range);
        WantedTurn { id, read, written, ranges }
    }
}

/// Owns the turn of a client, and ends it when it is dropped.
pub struct ClientTurn {
    id: TurnId,
    /// Called once, with whether the turn needs no end.
    finish: Option<Finish>,
}

type Finish = Box<dyn FnOnce(bool) + Send + Sync>;

impl ClientTurn {
    pub(crate) fn new(id: TurnId, finish: impl FnOnce(bool) + Send + Sync + 'static) -> Self {
        Self { id, finish: Some(Box::new(finish)) }
    }

    pub(crate) fn id(&self) -> TurnId {
        self.id
    }

    /// For a turn that has ended, or has another owner now.
    pub(crate) fn disown(mut self) {
        self.finish.take().into_iter().for_each(|finish| finish(true));
    }
}

impl Drop for ClientTurn {
    fn drop(&mut self) {
        self.finish.take().into_iter().for_each(|finish| finish(false));
    }
}

impl fmt::Debug for ClientTurn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.id.fmt(f)
    }
}

/// Commits a transaction over several maps, and ends its turn.
#[derive(Debug)]
pub struct MultiCommit {
    /// Empty if it only ends the turn.
    pub(crate) parts: Vec<MapTxn>,
    pub(crate) ranges: Vec<RangeCondition>,
    pub(crate) session: Option<SessionTag>,
    pub(crate) turn: Option<TurnId>,
}

impl MultiCommit {
    pub(crate) fn new(
        parts: Vec<MapTxn>,
        ranges: Vec<RangeCondition>,
        session: Option<SessionTag>,
        turn: Option<TurnId>,
        limits: &RequestLimits,
    ) -> Result<Self, InvalidRequest> {
        limits.check_map_ranges(ranges.iter().map(|condition| &condition.of))?;
        if !parts.is_empty() || !ranges.is_empty() || turn.is_none() {
            limits.check_map_txns(&parts, session.as_ref())?;
        }
        parts.iter().try_for_each(|part| check_then_headers(&part.then))?;
        Ok(Self { parts, ranges, session, turn })
    }
}
