//! Turns: how a leader lets a transaction read and commit without a conflict.
//!
//! A transaction that keeps losing to other writes, or to expiry, *begins* a turn with an empty commit, which
//! [claims](Claim) the keys that it reads and writes. From that entry on, the leader *holds* the other writes to the keys
//! that it reads, and those keys do not expire. The transaction reads the state after that entry, and its commit *ends*
//! the turn.
//!
//! **Invariant:** no running turn claims to write a key that another one reads. So two payments that read one price run
//! at once, a change of the price waits for both, and a third payment waits for that change.
//!
//! Turns exist only in the leader's memory. They make a commit succeed; its conditions keep it correct without them.
//! One of these conditions is decided here, since only the leader has seen all earlier entries: that keys are
//! [`Unwritten`].
//!
//! | file | decides |
//! |---|---|
//! | `ceilings` | how far keys may expire |
//! | `recent` | what the latest entries have written |

mod ceilings;
mod recent;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use raftmap_raft::{LogIndex, NodeId};
use raftmap_state::{Blocks, Body, Claim, MapName, SessionTag, Turn, TurnId, TurnStep, Unwritten, Written};

use self::ceilings::Ceilings;
pub use self::ceilings::TurnTime;
use self::recent::Recent;

/// A turn ends if its holder is silent for this long.
pub const TURN_SILENCE_MS_MAX: u64 = 5000;

/// A staged commit is held for this long at most, and then staged again. Its parts are removed after twice that.
const STAGED_HELD_MS_MAX: u64 = 15_000;

/// A write is held only until its session is this far ahead of it. A session stops at 1,024 writes after its oldest
/// pending one, and a server has one session for many clients. They send the write again, with a new sequence.
const SEQUENCES_AHEAD_MAX: u64 = 256;
/// The held writes are searched only at one of so many sequences.
const SEQUENCES_PER_SEARCH: u64 = 32;

/// A command on its way to the log. `ticket` is whatever the caller needs to propose it.
#[derive(Debug)]
pub struct Proposal<T> {
    pub ticket: T,
    pub body: Body,
    /// The server that has forwarded it.
    peer: Option<NodeId>,
    /// It is held until this time at most.
    until_ms: u64,
    /// Known once it was compared with a turn.
    written: Option<Written>,
    /// When it first came to [`Turns::admit`].
    arrived_ms: Option<u64>,
}

impl<T> Proposal<T> {
    pub fn new(ticket: T, body: Body, peer: Option<NodeId>, until_ms: u64) -> Self {
        Self { ticket, body, peer, until_ms, written: None, arrived_ms: None }
    }

    fn turn(&self) -> Option<&Turn> {
        if let Body::Commit(commit) = &self.body { commit.turn.as_ref() } else { None }
    }

    fn session(&self) -> Option<SessionTag> {
        match &self.body {
            Body::Write(write) => write.session,
            Body::Commit(commit) => commit.session,
            _ => None,
        }
    }

    /// Whether this held command would be held again by a turn that begins now.
    fn is_passed_by(&self, claim: &Claim) -> bool {
        match self.turn() {
            Some(Turn { step: TurnStep::Begin(own), .. }) => own.may_collide(claim),
            _ => self.is_held_by(claim),
        }
    }

    fn is_held_by(&self, claim: &Claim) -> bool {
        self.written.as_ref().is_some_and(|written| claim.read.holds(written))
    }
}

/// A command to propose now.
#[derive(Debug)]
pub struct Admitted<T> {
    pub ticket: T,
    pub body: Body,
}

#[derive(Debug)]
struct Running {
    id: TurnId,
    claim: Claim,
    peer: Option<NodeId>,
    began_ms: u64,
    heard_ms: u64,
    /// No later entry has a write that it would hold.
    last_write: LogIndex,
}

/// The turns of one leader in one term.
#[derive(Debug)]
pub struct Turns<T> {
    running: Vec<Running>,
    ceilings: Ceilings,
    /// In order of arrival.
    held: Vec<Proposal<T>>,
    held_bytes: usize,
    /// Whether a held command may be free to go.
    has_news: bool,
    recent: Recent,
}

impl<T> Turns<T> {
    /// `last` is the last entry of the log. All later commands must pass [`Self::admit`] and [`Self::proposed`].
    pub fn new(last: LogIndex) -> Self {
        let (running, held, recent) = (Vec::new(), Vec::new(), Recent::new(last));
        Self { running, ceilings: Ceilings::default(), held, held_bytes: 0, has_news: false, recent }
    }

    /// Whether a turn runs, or anything of one is left.
    pub fn is_active(&self) -> bool {
        !self.running.is_empty() || !self.ceilings.is_empty() || !self.held.is_empty()
    }

    /// The maps in which a command at this cluster time must not let all keys expire, each with the time up to which
    /// they may. Ask before a command is [admitted](Self::admit) or after: the answer is the same.
    pub fn held_expiry(&self, cluster_ms: u64) -> Vec<(MapName, u64)> {
        self.ceilings.passed(cluster_ms)
    }

    /// Whether time has passed a further ceiling, so that [`Self::held_expiry`] must be logged even if it is the same. A
    /// map loses its hold with its last key, and may have got new keys since.
    pub(crate) fn has_unlogged_ceiling(&self, cluster_ms: u64) -> bool {
        self.ceilings.has_unlogged(cluster_ms)
    }

    /// Notes that [`Self::held_expiry`] has entered the log.
    pub(crate) fn ceilings_logged(&mut self, cluster_ms: u64) {
        self.ceilings.logged(cluster_ms);
    }

    /// Keeps the keys of the running turns through a correction of cluster time.
    pub(crate) fn time_corrected(&mut self, now: TurnTime) {
        self.ceilings.stop_at(now);
    }

    pub fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// Lets a command become the entry `index`, or returns it to be [held](Self::hold).
    ///
    /// # Errors
    /// If it must wait for a turn.
    pub fn admit(
        &mut self,
        now: TurnTime,
        index: LogIndex,
        mut proposal: Proposal<T>,
    ) -> Result<Admitted<T>, Box<Proposal<T>>> {
        let waited_ms = now.monotonic_ms.saturating_sub(*proposal.arrived_ms.get_or_insert(now.monotonic_ms));
        let mut own = proposal.turn().and_then(|turn| self.running.iter().position(|it| it.id == turn.id));
        if !self.running.is_empty() {
            proposal.written.get_or_insert_with(|| Written::by(&proposal.body));
            proposal.session().into_iter().for_each(|tag| self.make_way_for(tag));
        }
        // No commit is held while its turn runs, so turns cannot wait for each other in a circle.
        if let Some(nth) = own.take_if(|nth| self.oversteps(*nth, &proposal)) {
            self.end(nth, now, LogIndex(0));
        }
        if own.is_none() && self.must_wait(now, waited_ms, &proposal) {
            if matches!(&proposal.body, Body::Commit(commit) if matches!(commit.blocks, Blocks::Staged { .. }))
            {
                proposal.until_ms = proposal.until_ms.min(now.monotonic_ms + STAGED_HELD_MS_MAX);
            }
            return Err(Box::new(proposal));
        }
        let Proposal { ticket, mut body, peer, written, .. } = proposal;
        let mut turn = None;
        if let Body::Commit(commit) = &mut body {
            turn = commit.turn.take();
            if let Some(unwritten) = commit.unwritten.take()
                && !self.is_unwritten(&unwritten, own)
            {
                commit.unwritten = Some(Unwritten::never());
            }
        }
        written.iter().for_each(|written| self.note_passing(now, index, written));
        match (turn, own) {
            (Some(Turn { step: TurnStep::End, .. }), Some(own)) => self.end(own, now, index),
            (Some(Turn { id, step: TurnStep::End }), None) => self.withdraw(id),
            (Some(Turn { step: TurnStep::Continue, .. }), Some(own)) => {
                self.running[own].heard_ms = now.monotonic_ms;
            }
            (Some(Turn { id, step: TurnStep::Begin(claim) }), None) => {
                debug_assert!(self.running.iter().all(|it| it.id != id), "a turn begins twice");
                debug_assert!(!self.running.iter().any(|it| it.claim.may_collide(&claim)), "turns overlap");
                self.ceilings.add(id, &claim, now, waited_ms);
                let began_ms = now.monotonic_ms;
                self.running.push(Running {
                    id,
                    claim,
                    peer,
                    began_ms,
                    heard_ms: began_ms,
                    last_write: index,
                });
            }
            _ => {}
        }
        Ok(Admitted { ticket, body })
    }

    /// Tells the running turns of a write that enters the log.
    fn note_passing(&mut self, now: TurnTime, index: LogIndex, written: &Written) {
        for running in &mut self.running {
            if running.claim.read.holds(written) {
                running.last_write = index;
            } else {
                // A new TTL in a listed range. It may be a short one, and the listing must stay as it is.
                let hit = written.parts().filter(|part| running.claim.read.is_hit_by(part));
                hit.filter_map(Written::map).for_each(|map| self.ceilings.add_now(running.id, map, now));
            }
        }
    }

    /// Whether the last commit of the turn at `own` writes a key that another turn reads, and so has not claimed. It
    /// then waits like any write, or turns could lose to each other for ever.
    fn oversteps(&self, own: usize, commit: &Proposal<T>) -> bool {
        let mut others = self.running.iter().enumerate().filter(|(nth, _)| *nth != own);
        matches!(commit.turn(), Some(Turn { step: TurnStep::End, .. }))
            && commit.written.as_ref().is_some_and(Written::is_exact)
            && others.any(|(_, other)| commit.is_held_by(&other.claim))
    }

    /// Keeps a turn from beginning whose caller has left. It would hold writes until it has been silent for too long.
    fn withdraw(&mut self, id: TurnId) {
        for held in &mut self.held {
            let bytes = held.body.size_bytes();
            if let Body::Commit(commit) = &mut held.body
                && commit.turn.take_if(|turn| turn.id == id).is_some()
            {
                self.held_bytes -= bytes - held.body.size_bytes();
                self.has_news = true;
            }
        }
    }

    /// Makes the held writes overdue that would soon stop a session.
    fn make_way_for(&mut self, tag: SessionTag) {
        let is_far_behind = |sequence: u64| tag.sequence.saturating_sub(sequence) >= SEQUENCES_AHEAD_MAX;
        if tag.sequence.is_multiple_of(SEQUENCES_PER_SEARCH) && is_far_behind(tag.acknowledged_below) {
            let is_in_way = |it: SessionTag| it.session_id == tag.session_id && is_far_behind(it.sequence);
            self.held
                .iter_mut()
                .filter(|held| held.session().is_some_and(is_in_way))
                .for_each(|held| held.until_ms = 0);
        }
    }

    fn must_wait(&self, now: TurnTime, waited_ms: u64, proposal: &Proposal<T>) -> bool {
        let mut claims = self.running.iter().map(|running| &running.claim);
        let Some(Turn { step: TurnStep::Begin(claim), .. }) = proposal.turn() else {
            return claims.any(|claim| proposal.is_held_by(claim));
        };
        claims.any(|other| other.may_collide(claim))
            || self.held.iter().any(|held| held.is_passed_by(claim))
            || self.ceilings.is_too_late_for(claim, now, waited_ms)
    }

    /// `own` is the place of the commit's turn.
    fn is_unwritten(&mut self, unwritten: &Unwritten, own: Option<usize>) -> bool {
        let shows_it =
            |turn: &Running| turn.last_write <= unwritten.since && turn.claim.read.covers(&unwritten.scope);
        !unwritten.is_never()
            && (own.is_some_and(|own| shows_it(&self.running[own])) || self.recent.is_unwritten(unwritten))
    }

    /// Keeps a command until [`Self::take_released`] or [`Self::take_overdue`] returns it.
    pub fn hold(&mut self, proposal: Proposal<T>) {
        self.held_bytes += proposal.body.size_bytes();
        self.held.push(proposal);
    }

    /// Notes the encoding of an admitted command that has entered the log.
    pub fn proposed(&mut self, index: LogIndex, body: &Body, command: &Bytes) {
        let may_write = match body {
            Body::Write(_) => true,
            Body::Commit(commit) => commit.unwritten.is_none(),
            _ => false,
        };
        if may_write {
            self.recent.add(index, command.clone());
        }
    }

    /// `last` is the last entry of the turn.
    fn end(&mut self, nth: usize, now: TurnTime, last: LogIndex) {
        let Running { id, began_ms, .. } = self.running.remove(nth);
        self.ceilings.turn_ended(id, now, now.monotonic_ms.saturating_sub(began_ms), last);
        self.has_news = true;
    }

    fn end_where(&mut self, now: TurnTime, is_over: impl Fn(&Running) -> bool) {
        while let Some(nth) = self.running.iter().position(&is_over) {
            self.end(nth, now, LogIndex(0));
        }
    }

    /// Ends the turns of a server that is no longer connected.
    pub fn end_of_peer(&mut self, now: TurnTime, peer: NodeId) {
        self.end_where(now, |running| running.peer == Some(peer));
    }

    /// The held commands, if some may be free to go. Admit them again, in order and before any other command, and
    /// repeat until there are none.
    pub fn take_released(&mut self, now: TurnTime, applied: LogIndex) -> Vec<Proposal<T>> {
        self.end_where(now, |running| running.heard_ms + TURN_SILENCE_MS_MAX <= now.monotonic_ms);
        // The held writes come before expiry resumes: one of them may renew a lock.
        let has_news = std::mem::take(&mut self.has_news) && !self.held.is_empty();
        if has_news || self.ceilings.lift(now, applied) { self.take_held() } else { Vec::new() }
    }

    /// The commands that cannot be held any longer.
    pub fn take_overdue(&mut self, now_ms: u64) -> Vec<Proposal<T>> {
        let overdue: Vec<_> = self.held.extract_if(.., |held| held.until_ms <= now_ms).collect();
        self.held_bytes -= overdue.iter().map(|held| held.body.size_bytes()).sum::<usize>();
        // A turn may have waited behind one of them.
        self.has_news |= !overdue.is_empty();
        overdue
    }

    pub fn take_held(&mut self) -> Vec<Proposal<T>> {
        let bytes = || self.held.iter().map(|held| held.body.size_bytes()).sum::<usize>();
        debug_assert_eq!(self.held_bytes, bytes(), "the held commands are miscounted");
        self.held_bytes = 0;
        std::mem::take(&mut self.held)
    }
}
