//! Decides whether members may start on copies of their data directories, if the others have no majority without them
//! (docs/decisions.md, "Copied directories").

use raftmap::stopped::Survivor;
use raftmap_raft::{LogPosition, RoleName};
use serde::{Deserialize, Serialize};

/// A term and an index. They compare as logs do in an election.
type Position = (u64, u64);

fn position(LogPosition { term, index }: LogPosition) -> Position {
    (term.0, index.0)
}

/// How far the data of a voter reaches.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(super) struct Standing {
    is_copy: bool,
    term: u64,
    has_voted: bool,
    last: Position,
    /// The last entry that must not be lost.
    kept: Position,
}

impl Standing {
    /// `None` if the data is damaged.
    pub(super) fn of_copy(data: &Survivor) -> Option<Self> {
        let ((term, vote), (_, last)) = data.term.zip(data.log).filter(|_| data.wrong.is_empty())?;
        let (last, kept) = (position(last), position(data.served()));
        Some(Self { is_copy: true, term: term.0, has_voted: vote.is_some(), last, kept })
    }

    /// Whether a member that has started like this has neither voted nor received an entry since.
    pub(super) fn is_unchanged(&self, raft: &raftmap_raft::Status) -> bool {
        (self.term, self.has_voted, self.last) == (raft.term.0, raft.vote.is_some(), position(raft.last))
    }

    /// `None` for a leader, which remembers what the others had before they were copied.
    pub(super) fn of_running(raft: &raftmap_raft::Status) -> Option<Self> {
        // A leader that is now an old copy may have acknowledged any of its entries.
        let (last, has_voted) = (position(raft.last), raft.vote.is_some());
        (raft.role != RoleName::Leader && !raft.damaged).then_some(Self {
            is_copy: false,
            term: raft.term.0,
            has_voted,
            last,
            kept: last,
        })
    }
}

/// What the copies among some voters do.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Start,
    /// The originals are a majority. Their leader will repair the copies.
    Wait,
    /// The copies are from different times. Contains the place of the voter with the most complete log.
    Differ(usize),
}

pub(super) fn verdict(voters: &[Standing]) -> Verdict {
    let is_majority =
        |test: &dyn Fn(&Standing) -> bool| 2 * voters.iter().filter(|it| test(it)).count() > voters.len();
    if is_majority(&|voter| !voter.is_copy) {
        return Verdict::Wait;
    }
    let kept = voters.iter().map(|voter| voter.kept).max().unwrap_or_default();
    let last_term = voters.iter().map(|voter| voter.last.0).max().unwrap_or_default();
    let could_lose_an_entry = is_majority(&|voter| voter.last < kept);
    let could_elect_twice =
        last_term > 0 && is_majority(&|voter| (voter.term, voter.has_voted) < (last_term, true));
    match (0..voters.len()).max_by_key(|place| voters[*place].last) {
        Some(best) if could_lose_an_entry || could_elect_twice => Verdict::Differ(best),
        _ => Verdict::Start,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(last: Position, kept: Position) -> Standing {
        Standing { is_copy: true, term: last.0, has_voted: true, last, kept }
    }

    fn original(last: Position) -> Standing {
        Standing { is_copy: false, ..copy(last, last) }
    }

    #[test]
    fn copies_start_only_if_no_election_can_lose_what_one_of_them_has_served() {
        let (old, new, tail) = (copy((1, 5), (1, 5)), copy((1, 9), (1, 9)), copy((1, 12), (1, 9)));
        assert_eq!(verdict(&[old, new, tail]), Verdict::Start, "the first has lagged, or has stopped first");
        assert_eq!(verdict(&[old, tail, old]), Verdict::Differ(1));
        assert_eq!(verdict(&[old, original((1, 9))]), Verdict::Start, "each election needs the original");
        assert_eq!(verdict(&[new, new, original((1, 12))]), Verdict::Differ(2));
        assert_eq!(verdict(&[new, original((1, 9)), original((1, 9))]), Verdict::Wait);
    }

    #[test]
    fn copies_that_have_forgotten_an_election_do_not_repeat_it() {
        let (before, leader) = (copy((1, 9), (1, 9)), copy((2, 10), (1, 9)));
        assert_eq!(verdict(&[before, before, leader]), Verdict::Differ(2));
        assert_eq!(
            verdict(&[before, Standing { term: 2, has_voted: false, ..before }, leader]),
            Verdict::Differ(2)
        );
        assert_eq!(verdict(&[before, Standing { term: 2, ..before }, leader]), Verdict::Start);
    }
}
