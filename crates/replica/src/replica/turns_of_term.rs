//! A leader's [turns](crate::turns), which end with its term.

use raftmap_raft::{Ctx, NodeId, Term};
use raftmap_state::TraceContext;

use crate::interface::event::Now;
use crate::turns::Turns;

pub(super) type Ticket = (Ctx, Option<TraceContext>);

/// The turns of the term in which this server leads, if it does.
#[derive(Debug, Default)]
pub(super) struct TurnsOfTerm(pub(super) Option<(Term, Turns<Ticket>)>);

impl TurnsOfTerm {
    pub(super) fn are_active(&self) -> bool {
        self.0.as_ref().is_some_and(|(_, turns)| turns.is_active())
    }

    pub(super) fn end_of_peer(&mut self, now: Now, peer: NodeId) {
        self.0.iter_mut().for_each(|(_, turns)| turns.end_of_peer(now.monotonic_ms, peer));
    }
}
