//! Commands on ranges of sorted sets: by rank, by score, or by member.

use bytes::Bytes;

use super::collections::{collect, names, pairs};
use super::definition::Outcome;
use super::words::{is, number};
use crate::collection::Kind::SortedSet;
use crate::collection::{Collection, LAST_POSITION, after_score, encode_score};
use crate::draft::Draft;
use crate::notification::Class;
use crate::number::parse_double;
use crate::refusal::{Refusal, SYNTAX};
use crate::reply::Reply;
use crate::source::Pairs;

/// What the bounds of a range are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum By {
    Rank,
    Score,
    Member,
}

enum Range {
    /// The first and the last rank. Negative ones count from the end.
    Ranks(i64, i64),
    /// The first position (inclusive) and the last one (exclusive).
    Positions(Bytes, Bytes),
    Members(MemberBound, MemberBound),
}

/// A position between members.
enum MemberBound {
    First,
    Before(Bytes),
    Last,
}

/// Parses a score into the start or end position of a range. The prefix `(` makes the bound exclusive.
fn score_bound(word: &[u8], is_end: bool) -> Result<Bytes, Refusal> {
    let (digits, is_excluded) = word.strip_prefix(b"(").map_or((word, false), |digits| (digits, true));
    // Redis reads an empty bound as 0.
    let score = if digits.is_empty() { Some(0.0) } else { parse_double(digits) };
    let score = score.ok_or(Refusal::new("ERR min or max is not a float"))?;
    Ok(if is_excluded == is_end { encode_score(score) } else { after_score(score) })
}

fn member_bound(word: &Bytes, is_end: bool) -> Result<MemberBound, Refusal> {
    match &word[..] {
        b"-" => Ok(MemberBound::First),
        b"+" => Ok(MemberBound::Last),
        [bracket @ (b'(' | b'['), member @ ..] if (*bracket == b'(') == is_end => {
            Ok(MemberBound::Before(word.slice_ref(member)))
        }
        [b'(' | b'[', member @ ..] => Ok(MemberBound::Before([member, &[0]].concat().into())),
        _ => Err(Refusal::new("ERR min or max not valid string range item")),
    }
}

impl Range {
    fn parse(by: By, min: &Bytes, max: &Bytes) -> Result<Self, Refusal> {
        Ok(match by {
            By::Rank => Self::Ranks(number(min)?, number(max)?),
            By::Score => Self::Positions(score_bound(min, false)?, score_bound(max, true)?),
            By::Member => Self::Members(member_bound(min, false)?, member_bound(max, true)?),
        })
    }

    /// The first position (inclusive) and the last one (exclusive). For ranks, these are the ends of the set.
    fn positions(&self, set: &Collection) -> (Bytes, Bytes) {
        let of_member = |bound: &MemberBound| match bound {
            MemberBound::First => Bytes::new(),
            MemberBound::Before(member) => set.position_of_member(member),
            MemberBound::Last => Bytes::from_static(LAST_POSITION),
        };
        match self {
            Self::Ranks(..) => (Bytes::new(), Bytes::from_static(LAST_POSITION)),
            Self::Positions(start, end) => (start.clone(), end.clone()),
            Self::Members(start, end) => (of_member(start), of_member(end)),
        }
    }

    /// For a range of ranks, the first one and their number.
    fn ranks(&self, set: &Collection) -> Option<(i64, i64)> {
        let Self::Ranks(first, last) = *self else { return None };
        let len = i64::try_from(set.len()).unwrap_or(i64::MAX);
        let [first, last] = [first, last].map(|rank| if rank < 0 { rank + len } else { rank });
        Some((first.max(0), (last.min(len - 1) + 1).saturating_sub(first.max(0)).max(0)))
    }

    /// Like [`Self::positions`], also for ranks.
    fn exact_positions(&self, set: &Collection) -> (Bytes, Bytes) {
        let Some((first, count)) = self.ranks(set) else { return self.positions(set) };
        match [first, count].map(|number| usize::try_from(number).unwrap_or(0)) {
            [_, 0] => Default::default(),
            [0, count] => (Bytes::new(), set.position_at(count)),
            [first, count] => (set.position_at(first), set.position_at(first + count)),
        }
    }

    /// The members of the range. `limit` is the number to skip and the number to return.
    fn members<'a>(&self, set: &'a Collection, reverse: bool, limit: Option<(i64, i64)>) -> Pairs<'a> {
        let (skipped, count) = self.ranks(set).or(limit).unwrap_or((0, -1));
        let Ok(skipped) = usize::try_from(skipped) else { return Box::new(std::iter::empty()) };
        let (start, end) = self.positions(set);
        Box::new(
            set.range((&start, &end), reverse, skipped).take(usize::try_from(count).unwrap_or(usize::MAX)),
        )
    }
}

/// The arguments of `ZRANGE` and of its older forms.
struct Query {
    range: Range,
    reverse: bool,
    limit: Option<(i64, i64)>,
    with_scores: bool,
}

impl Query {
    /// Parses the arguments after the key. `fixed` is the type of range and the direction, if the command implies them.
    fn parse(words: &[Bytes], fixed: Option<(By, bool)>) -> Result<Self, Refusal> {
        let (mut by, mut reverse) = fixed.unzip();
        let (mut limit, mut with_scores, mut rest) = (None, false, &words[2..]);
        while let Some((option, values)) = rest.split_first() {
            rest = values;
            match values {
                _ if is(option, "WITHSCORES") => with_scores = true,
                [offset, count, more @ ..] if is(option, "LIMIT") => {
                    (limit, rest) = (Some((number(offset)?, number(count)?)), more)
                }
                _ if is(option, "REV") && reverse.is_none() => reverse = Some(true),
                _ if is(option, "BYSCORE") && by.is_none() => by = Some(By::Score),
                _ if is(option, "BYLEX") && by.is_none() => by = Some(By::Member),
                _ => return Err(SYNTAX),
            }
        }
        let (by, reverse) = (by.unwrap_or(By::Rank), reverse.unwrap_or(false));
        if by == By::Rank && limit.is_some_and(|(_, count)| count != -1) {
            return Err(Refusal::new(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if by == By::Member && with_scores {
            return Err(Refusal::new("ERR syntax error, WITHSCORES not supported in combination with BYLEX"));
        }
        let (min, max) =
            if reverse && by != By::Rank { (&words[1], &words[0]) } else { (&words[0], &words[1]) };
        Ok(Self { range: Range::parse(by, min, max)?, reverse, limit, with_scores })
    }

    fn members<'a>(&self, set: &'a Collection) -> Pairs<'a> {
        self.range.members(set, self.reverse, self.limit)
    }
}

pub(super) fn get(draft: &mut Draft, words: &[Bytes], fixed: Option<(By, bool)>) -> Outcome {
    let query = Query::parse(&words[1..], fixed)?;
    let members = collect(draft.reply_limit(), query.members(draft.collection(&words[0], SortedSet)?))?;
    Ok(if query.with_scores { Reply::Pairs(pairs(SortedSet, members)) } else { Reply::Array(names(members)) })
}

pub(super) fn store(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let query = Some(Query::parse(&words[2..], None)?).filter(|query| !query.with_scores).ok_or(SYNTAX)?;
    draft.load(&words[1], &[SortedSet])?;
    let set = draft.build(SortedSet, query.members(draft.loaded(&words[1])))?;
    Ok(Reply::count(draft.store(&words[0], set, "zrangestore")))
}

pub(super) fn count(draft: &mut Draft, words: &[Bytes], by: By) -> Outcome {
    let range = Range::parse(by, &words[1], &words[2])?;
    let set = draft.collection(&words[0], SortedSet)?;
    let (start, end) = range.positions(set);
    Ok(Reply::count(set.rank(&end).saturating_sub(set.rank(&start))))
}

pub(super) fn remove(draft: &mut Draft, words: &[Bytes], by: By) -> Outcome {
    let range = Range::parse(by, &words[1], &words[2])?;
    let (start, end) = range.exact_positions(draft.collection(&words[0], SortedSet)?);
    let removed = draft.change(&words[0], SortedSet, |set| Ok(set.remove_range(start, end)))?;
    if removed > 0 {
        let event = match by {
            By::Rank => "zremrangebyrank",
            By::Score => "zremrangebyscore",
            By::Member => "zremrangebylex",
        };
        draft.notify_removal(Class::SortedSet, event, &words[0]);
    }
    Ok(Reply::count(removed))
}
