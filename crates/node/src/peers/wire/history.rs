//! The message with the history of a server's terms.

use raftmap_proto::peer;
use raftmap_raft::LogPosition;
use raftmap_replica::History;
use raftmap_state::{TermHistory, TermStart};

use super::fields::{WireError, index, term};

pub(super) fn into_wire(History { terms, last }: &History) -> peer::History {
    let start = |start: &TermStart| peer::TermStart {
        term: start.term.0,
        first_index: start.first.0,
        time_ms: start.time_ms,
    };
    let terms = terms.starts().iter().map(start).collect();
    peer::History { terms, last_index: last.index.0, last_term: last.term.0 }
}

pub(super) fn from_wire(history: &peer::History) -> Result<History, WireError> {
    let start = |start: &peer::TermStart| {
        let first = index("the first index of a term", start.first_index)?;
        Ok(TermStart { term: term("a term of a history", start.term)?, first, time_ms: start.time_ms })
    };
    let starts = history.terms.iter().map(start).collect::<Result<_, WireError>>()?;
    let count = history.terms.len() as u64;
    let unordered = WireError::Number { what: "the number of ascending terms in a history", value: count };
    let last = LogPosition {
        term: term("the last term of a history", history.last_term)?,
        index: index("the last index of a history", history.last_index)?,
    };
    Ok(History { terms: TermHistory::new(starts).ok_or(unordered)?, last })
}

pub(super) fn content_bytes(history: &History) -> usize {
    size_of_val(history.terms.starts())
}
