//! Commands on single members of sorted sets, and commands that pop the lowest or highest members.

use bytes::Bytes;

use super::budget::Budget;
use super::collections::{Elements, pairs, parse_multiple_pop, pop_count, remove_found};
use super::definition::Outcome;
use super::words::{is, wrong_number};
use crate::collection::Kind::SortedSet;
use crate::collection::{Collection, LAST_POSITION, decode_score, encode_score};
use crate::draft::Draft;
use crate::memory::meter;
use crate::notification::Class;
use crate::number::parse_double;
use crate::refusal::{NOT_A_FLOAT, Refusal, SYNTAX};
use crate::reply::Reply;

/// A pop of more members removes them as a range.
const POPPED_SINGLY_MAX: usize = 32;

/// The options of `ZADD`.
#[derive(Default)]
struct AddOptions {
    only_new: bool,
    only_existing: bool,
    only_greater: bool,
    only_less: bool,
    counts_changed: bool,
    increments: bool,
}

impl AddOptions {
    /// Parses the options. Returns them, and the scores and members after them.
    fn parse(mut words: &[Bytes]) -> Result<(Self, &[Bytes]), Refusal> {
        let mut options = Self::default();
        while let Some((word, rest)) = words.split_first() {
            let flags = [
                ("NX", &mut options.only_new),
                ("XX", &mut options.only_existing),
                ("GT", &mut options.only_greater),
                ("LT", &mut options.only_less),
                ("CH", &mut options.counts_changed),
                ("INCR", &mut options.increments),
            ];
            let Some((_, flag)) = flags.into_iter().find(|(name, _)| is(word, name)) else { break };
            (*flag, words) = (true, rest);
        }
        let Self { only_new, only_existing, only_greater, only_less, increments, .. } = options;
        if words.is_empty() || !words.len().is_multiple_of(2) {
            Err(SYNTAX)
        } else if only_new && only_existing {
            Err(Refusal::new("ERR XX and NX options at the same time are not compatible"))
        } else if u8::from(only_new) + u8::from(only_greater) + u8::from(only_less) > 1 {
            Err(Refusal::new("ERR GT, LT, and/or NX options at the same time are not compatible"))
        } else if increments && words.len() > 2 {
            Err(Refusal::new("ERR INCR option supports a single increment-element pair"))
        } else {
            Ok((options, words))
        }
    }

    /// The new score of a member; `None` if the options leave it as it is.
    fn new_score(&self, before: Option<f64>, score: f64) -> Result<Option<f64>, Refusal> {
        let Some(before) = before else { return Ok((!self.only_existing).then_some(score)) };
        if self.only_new {
            return Ok(None);
        }
        let score = if self.increments { before + score } else { score };
        if score.is_nan() {
            return Err(Refusal::new("ERR resulting score is not a number (NaN)"));
        }
        let is_excluded = self.only_greater && score <= before || self.only_less && score >= before;
        Ok((!is_excluded).then_some(score))
    }

    fn add(&self, draft: &mut Draft, key: &Bytes, pairs: &[Bytes]) -> Outcome {
        let parse = |pair: &[Bytes]| parse_double(&pair[0]).ok_or(NOT_A_FLOAT);
        let scores = pairs.chunks(2).map(parse).collect::<Result<Vec<f64>, _>>()?;
        let mut is_changed = false;
        let reply = draft.change(key, SortedSet, |set| {
            let (mut count, mut last) = (0, None);
            for (member, score) in pairs.iter().skip(1).step_by(2).zip(scores) {
                let mut new = Ok(None);
                let before = set.set_with(member.clone(), |before| {
                    new = self.new_score(before.map(|before| decode_score(before)), score);
                    new.clone().ok()?.map(encode_score)
                });
                last = new?;
                let differs =
                    last.is_some_and(|new| before.as_ref().is_none_or(|before| *before != encode_score(new)));
                count += usize::from(differs && (before.is_none() || self.counts_changed));
                is_changed |= differs;
            }
            Ok(if self.increments { last.map_or(Reply::Null, Reply::Double) } else { Reply::count(count) })
        })?;
        if is_changed {
            draft.notify(Class::SortedSet, if self.increments { "zincr" } else { "zadd" }, key);
        }
        Ok(reply)
    }
}

pub(super) fn add(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let (options, pairs) = AddOptions::parse(&words[1..])?;
    options.add(draft, &words[0], pairs)
}

pub(super) fn incr_by(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    AddOptions { increments: true, ..AddOptions::default() }.add(draft, &words[0], &words[1..])
}

fn score_reply(set: &Collection, member: &[u8]) -> Reply {
    set.get(member).map_or(Reply::Null, |score| Reply::Double(decode_score(&score)))
}

pub(super) fn score(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    Ok(score_reply(draft.collection(&words[0], SortedSet)?, &words[1]))
}

pub(super) fn scores(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let set = draft.collection(&words[0], SortedSet)?;
    Ok(Reply::Array(words[1..].iter().map(|member| score_reply(set, member)).collect()))
}

pub(super) fn rank(draft: &mut Draft, words: &[Bytes], reverse: bool) -> Outcome {
    let with_score = match &words[2..] {
        [] => false,
        [option] if is(option, "WITHSCORE") => true,
        [_] => return Err(SYNTAX),
        _ => return Err(wrong_number(if reverse { "zrevrank" } else { "zrank" })),
    };
    let set = draft.collection(&words[0], SortedSet)?;
    let Some((rank, score)) = set.rank_of(&words[1]) else {
        return Ok(if with_score { Reply::NullArray } else { Reply::Null });
    };
    let rank = Reply::count(if reverse { set.len().saturating_sub(rank + 1) } else { rank });
    Ok(if with_score { Reply::Array(vec![rank, Reply::Double(decode_score(&score))]) } else { rank })
}

/// Removes and returns the members with the lowest scores, or with the highest.
fn pop_end(draft: &mut Draft, key: &Bytes, count: usize, highest: bool) -> Result<Elements, Refusal> {
    // Before the set is loaded, since a discarded draft loses its kept ranks.
    meter::expect_elements(count)?;
    let mut budget = Budget::new(draft.reply_limit());
    let wanted = draft.collection(key, SortedSet)?.range((&[], LAST_POSITION), highest, 0).take(count);
    let popped =
        wanted.map(|pair| budget.pop(pair.0.len()).map(|()| pair)).collect::<Result<Elements, _>>()?;
    if popped.len() > POPPED_SINGLY_MAX {
        draft.change(key, SortedSet, |set| {
            let first = if highest { set.len().saturating_sub(popped.len()) } else { 0 };
            Ok(set.remove_range(set.position_at(first), set.position_at(first + popped.len())))
        })?;
    } else {
        remove_found(draft, key, SortedSet, &popped)?;
    }
    if !popped.is_empty() {
        draft.notify_removal(Class::SortedSet, if highest { "zpopmax" } else { "zpopmin" }, key);
    }
    Ok(popped)
}

pub(super) fn pop(draft: &mut Draft, words: &[Bytes], highest: bool) -> Outcome {
    let count = pop_count(&words[1..])?;
    let popped = pairs(SortedSet, pop_end(draft, &words[0], count.unwrap_or(1), highest)?);
    Ok(match count {
        Some(_) => Reply::Pairs(popped),
        None => Reply::Array(popped.into_iter().flat_map(<[Reply; 2]>::from).collect()),
    })
}

/// `ZMPOP`: pops from the first of several sorted sets that exists.
pub(super) fn pop_first(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let is_highest = |end: &[u8]| (is(end, "MIN") || is(end, "MAX")).then(|| is(end, "MAX")).ok_or(SYNTAX);
    let (keys, highest, count) = parse_multiple_pop(words, is_highest)?;
    let Some(key) = keys.iter().find(|key| draft.exists(key)) else { return Ok(Reply::NullArray) };
    let popped = pairs(SortedSet, pop_end(draft, key, count, highest)?);
    let popped = popped.into_iter().map(|(member, score)| Reply::Array(vec![member, score]));
    Ok(Reply::Array(vec![Reply::Bulk(key.clone()), Reply::Array(popped.collect())]))
}
