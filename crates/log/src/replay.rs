//! Replays the records of a log, even if the first ones were removed.
//!
//! After old segments were removed, the first remaining one starts in the middle: entries lack their predecessors, and
//! truncations and bases refer to removed entries. Such a replay is *provisional* until a base covers everything that
//! is missing.

use raftmap_raft::{Base, LogIndex, LogPosition, Membership, Term};

use crate::base::INDEX_MAX;
use crate::index::{Index, OutOfOrder, Span};

/// The state of the log after the records so far.
#[derive(Debug)]
pub(crate) struct Replay {
    /// Whether the log starts with its very first record.
    has_first_record: bool,
    /// `None`: no record has shown yet where the entries start. While the replay is provisional, the term of the
    /// index's base is unknown (0).
    index: Option<Index>,
    /// The newest base, and the segment of its record.
    base: Option<(Base, u64)>,
    memberships: Vec<(LogIndex, Membership)>,
}

/// A record that cannot follow the previous ones.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Impossible;

impl From<OutOfOrder> for Impossible {
    fn from(_: OutOfOrder) -> Self {
        Self
    }
}

impl Replay {
    /// Starts a replay with the very first record, or with the first remaining one.
    pub(crate) fn new(has_first_record: bool) -> Self {
        let index = has_first_record.then(Index::default);
        Self { has_first_record, index, base: None, memberships: Vec::new() }
    }

    /// Whether the replay is complete, not provisional.
    pub(crate) fn is_complete(&self) -> bool {
        let base = match &self.base {
            Some((base, _)) => base.position,
            None if self.has_first_record => LogPosition::default(),
            None => return false,
        };
        self.index.as_ref().is_some_and(|index| index.base() == base)
    }

    /// The valid entries; provisional unless [`Self::is_complete`].
    pub(crate) fn index(&self) -> Index {
        self.index.clone().unwrap_or_default()
    }

    /// The last valid entry.
    pub(crate) fn last(&self) -> LogPosition {
        self.index.as_ref().map_or(LogPosition::default(), Index::last)
    }

    /// The newest base.
    pub(crate) fn base(&self) -> Option<&Base> {
        self.base.as_ref().map(|(base, _)| base)
    }

    /// The memberships in entries after the base.
    pub(crate) fn memberships(&self) -> &[(LogIndex, Membership)] {
        &self.memberships
    }

    /// Adds an entry.
    pub(crate) fn entry(&mut self, at: Span, term: Term) -> Result<(), Impossible> {
        if at.first == LogIndex(0) || at.first > INDEX_MAX {
            return Err(Impossible);
        }
        if self.index.is_none() {
            self.start_after(at.first.previous())?;
        }
        Ok(self.index.as_mut().ok_or(Impossible)?.append(at, term)?)
    }

    /// Adds the membership of the entry at `index`, which must be the last one.
    pub(crate) fn membership(&mut self, index: LogIndex, membership: Membership) {
        self.memberships.push((index, membership));
    }

    /// Applies a truncation. If it is to an index before the first known entry, the next entry follows there.
    pub(crate) fn truncate(&mut self, to: LogIndex) -> Result<(), Impossible> {
        if to > INDEX_MAX {
            return Err(Impossible);
        }
        self.memberships.truncate(self.memberships.partition_point(|(index, _)| *index <= to));
        let whole = self.is_complete();
        match &mut self.index {
            Some(index) if whole || to >= index.base().index => Ok(index.truncate(to)?),
            _ => self.start_after(to),
        }
    }

    /// Applies a base. The log then ends at `last`; the record is in `segment`.
    pub(crate) fn base_at(&mut self, base: Base, last: LogIndex, segment: u64) -> Result<(), Impossible> {
        let to = base.position;
        if self.base().is_some_and(|old| to.index < old.position.index) {
            return Err(Impossible);
        }
        if last == to.index {
            self.index = Some(Index::starting_at(to, segment));
        } else {
            if self.index.is_none() {
                self.start_after(last)?;
            }
            let index = self.index.as_mut().ok_or(Impossible)?;
            if to.index >= index.base().index {
                index.rebase(to, last, segment)?;
            } else if last != index.last().index {
                return Err(Impossible);
            }
        }
        let stays = |(index, _): &(LogIndex, Membership)| last > to.index && *index > to.index;
        self.memberships.retain(stays);
        self.base = Some((base, segment));
        Ok(())
    }

    /// Starts the index after `before`, where no entry is known.
    fn start_after(&mut self, before: LogIndex) -> Result<(), Impossible> {
        let unknown = LogPosition { term: Term(0), index: before };
        self.index = Some(match &self.base {
            Some((base, _)) if before < base.position.index => return Err(Impossible),
            Some((base, segment)) if before == base.position.index => {
                Index::starting_at(base.position, *segment)
            }
            _ => Index::starting_at(unknown, 0),
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use raftmap_raft::{NodeId, StateId};

    use super::*;

    fn entry(replay: &mut Replay, index: u64, term: u64) -> Result<(), Impossible> {
        let at =
            Span { first: LogIndex(index), segment: 3, sequence: index, block_number: 0, start: 56, end: 80 };
        replay.entry(at, Term(term))
    }

    fn entries(replay: &mut Replay, indexes: std::ops::RangeInclusive<u64>, term: u64) {
        indexes.for_each(|index| entry(replay, index, term).unwrap());
    }

    fn base(replay: &mut Replay, term: u64, index: u64, last: u64) -> Result<(), Impossible> {
        let base = Base {
            position: LogPosition { term: Term(term), index: LogIndex(index) },
            membership: Membership::of_voters([NodeId(1)]),
            durable: LogIndex(index),
            state: StateId(0),
        };
        replay.base_at(base, LogIndex(last), 3)
    }

    /// The base and the last entry.
    fn base_and_last(replay: &Replay) -> (u64, u64) {
        assert!(replay.is_complete());
        (replay.index().base().index.0, replay.last().index.0)
    }

    #[test]
    fn a_log_that_starts_in_the_middle_is_complete_once_a_base_covers_the_gap() {
        for covering in [49, 50, 60] {
            let mut replay = Replay::new(false);
            assert!(!replay.is_complete());
            entries(&mut replay, 50..=60, 2);
            assert!(!replay.is_complete());
            base(&mut replay, 1, 40, 60).unwrap();
            assert!(!replay.is_complete(), "41 to 49 are missing");
            base(&mut replay, if covering < 50 { 1 } else { 2 }, covering, 60).unwrap();
            assert_eq!(base_and_last(&replay), (covering, 60));
            entry(&mut replay, 61, 2).unwrap();
            assert_eq!(base_and_last(&replay), (covering, 61));
        }
    }

    #[test]
    fn a_base_without_later_entries_completes_any_replay() {
        for (before, to) in [(None, 7), (Some(50..=60), 49), (Some(50..=60), 30), (Some(50..=60), 99)] {
            let mut replay = Replay::new(false);
            if let Some(before) = before {
                entries(&mut replay, before, 2);
            }
            base(&mut replay, 9, to, to).unwrap();
            assert_eq!(base_and_last(&replay), (to, to));
            entry(&mut replay, to + 1, 9).unwrap();
        }
    }

    #[test]
    fn a_truncation_before_the_known_entries_sets_the_next_index() {
        let mut replay = Replay::new(false);
        entries(&mut replay, 50..=60, 2);
        replay.truncate(LogIndex(40)).unwrap();
        assert_eq!(entry(&mut replay, 50, 2), Err(Impossible));
        entries(&mut replay, 41..=55, 3);
        assert!(!replay.is_complete());
        base(&mut replay, 3, 45, 55).unwrap();
        assert_eq!(base_and_last(&replay), (45, 55));
        assert_eq!(replay.truncate(LogIndex(44)), Err(Impossible), "the base is committed");
    }

    #[test]
    fn a_truncation_to_the_base_completes_the_replay() {
        let mut replay = Replay::new(false);
        base(&mut replay, 1, 10, 12).unwrap();
        assert!(!replay.is_complete(), "11 and 12 are missing");
        assert_eq!(entry(&mut replay, 12, 1), Err(Impossible));
        replay.truncate(LogIndex(11)).unwrap();
        assert!(!replay.is_complete(), "11 is missing");
        replay.truncate(LogIndex(10)).unwrap();
        assert_eq!(base_and_last(&replay), (10, 10));
        assert_eq!((replay.last().term, replay.index().first_segment()), (Term(1), 3));
        entry(&mut replay, 11, 4).unwrap();
    }

    #[test]
    fn a_log_without_a_base_is_complete_only_from_its_first_record() {
        let mut replay = Replay::new(false);
        entries(&mut replay, 1..=3, 1);
        assert!(!replay.is_complete(), "a truncation may be missing as well");
        let mut replay = Replay::new(true);
        assert_eq!(base_and_last(&replay), (0, 0));
        assert_eq!(entry(&mut replay, 2, 1), Err(Impossible));
        entries(&mut replay, 1..=3, 1);
        assert_eq!(base_and_last(&replay), (0, 3));
    }

    /// Scenario 33: a membership after the base does not return after its truncation, and earlier ones are replaced by
    /// that of the base.
    #[test]
    fn memberships_before_the_base_are_dropped_and_later_ones_roll_back() {
        let of = |id| Membership::of_voters([NodeId(id)]);
        let kept =
            |replay: &Replay| replay.memberships().iter().map(|(index, _)| index.0).collect::<Vec<_>>();
        let mut replay = Replay::new(true);
        for index in 1..=6 {
            entry(&mut replay, index, 1).unwrap();
            replay.membership(LogIndex(index), of(index));
        }
        base(&mut replay, 1, 3, 6).unwrap();
        assert_eq!(kept(&replay), [4, 5, 6]);
        replay.truncate(LogIndex(5)).unwrap();
        assert_eq!(kept(&replay), [4, 5]);
        base(&mut replay, 2, 4, 4).unwrap();
        assert_eq!(kept(&replay), [0; 0]);
    }

    #[test]
    fn records_that_contradict_each_other_are_found() {
        let mut replay = Replay::new(true);
        entries(&mut replay, 1..=6, 1);
        assert_eq!(base(&mut replay, 2, 4, 6), Err(Impossible), "another term");
        assert_eq!(base(&mut replay, 1, 4, 7), Err(Impossible), "another last index");
        base(&mut replay, 1, 4, 6).unwrap();
        assert_eq!(base(&mut replay, 1, 3, 6), Err(Impossible), "a base before the previous one");
        assert_eq!(entry(&mut replay, 8, 1), Err(Impossible), "a gap");
        let mut replay = Replay::new(false);
        assert_eq!(entry(&mut replay, 0, 1), Err(Impossible));
        assert_eq!(entry(&mut replay, u64::MAX, 1), Err(Impossible));
        assert_eq!(replay.truncate(LogIndex(u64::MAX)), Err(Impossible));
        entries(&mut replay, 5..=6, 1);
        assert_eq!(base(&mut replay, 1, 3, 7), Err(Impossible), "another last index");
    }
}
