//! What the commands on hashes, sets and sorted sets have in common.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use bytes::Bytes;

use super::definition::Outcome;
use super::words::{bulk, is, number};
use crate::collection::{Kind, decode_score};
use crate::draft::Draft;
use crate::glob::matches;
use crate::limits::ReplyLimit;
use crate::memory::meter;
use crate::notification::Class;
use crate::number::format_double;
use crate::refusal::{Refusal, SYNTAX};
use crate::reply::Reply;
use crate::request::integer;

/// The maximum number of random elements in a reply, if they may repeat.
const REPEATED_MAX: i64 = 1 << 20;
/// The overhead of each element in the size of a reply, in addition to its name and value.
pub(super) const ELEMENT_BYTES: usize = 32;

pub(super) const OUT_OF_RANGE: Refusal = Refusal::new("ERR value is out of range");

pub(super) type Elements = Vec<(Bytes, Bytes)>;

/// Collects parts, unless they are too many for one reply.
pub(super) fn collect_within<T>(
    limit: ReplyLimit,
    parts: impl Iterator<Item = T>,
    bytes_of: impl Fn(&T) -> usize,
) -> Result<Vec<T>, Refusal> {
    let mut bytes = 0;
    let check = |part| {
        bytes += bytes_of(&part);
        limit.admit(bytes).map(|()| part)
    };
    parts.map(check).collect()
}

/// See [`collect_within`].
pub(super) fn collect(
    limit: ReplyLimit,
    elements: impl Iterator<Item = (Bytes, Bytes)>,
) -> Result<Elements, Refusal> {
    collect_within(limit, elements, |(name, value)| ELEMENT_BYTES + name.len() + value.len())
}

/// See [`collect_within`].
pub(super) fn collect_replies(
    limit: ReplyLimit,
    replies: impl Iterator<Item = Reply>,
) -> Result<Vec<Reply>, Refusal> {
    collect_within(limit, replies, Reply::bytes)
}

/// Parses the arguments of `LMPOP` and `ZMPOP`: the keys, the end to pop from, and the number of elements.
pub(super) fn parse_multiple_pop<E>(
    words: &[Bytes],
    parse_end: impl FnOnce(&[u8]) -> Result<E, Refusal>,
) -> Result<(&[Bytes], E, usize), Refusal> {
    let count = at_least(1, &words[0], "ERR numkeys should be greater than 0")?;
    let Some((keys, [end, options @ ..])) = words[1..].split_at_checked(count) else { return Err(SYNTAX) };
    let end = parse_end(end)?;
    let count = match options {
        [] => 1,
        [option, count, rest @ ..] if is(option, "COUNT") => {
            let count = at_least(1, count, "ERR count should be greater than 0")?;
            rest.is_empty().then_some(count).ok_or(SYNTAX)?
        }
        _ => return Err(SYNTAX),
    };
    Ok((keys, end, count))
}

pub(super) fn names(elements: Elements) -> Vec<Reply> {
    elements.into_iter().map(|(name, _)| Reply::Bulk(name)).collect()
}

/// Names with their values or scores.
pub(super) fn pairs(kind: Kind, elements: Elements) -> Vec<(Reply, Reply)> {
    let value = |value: Bytes| {
        if kind == Kind::SortedSet { Reply::Double(decode_score(&value)) } else { Reply::Bulk(value) }
    };
    elements.into_iter().map(|(name, content)| (Reply::Bulk(name), value(content))).collect()
}

/// Parses a number that must be at least `min`.
pub(super) fn at_least(min: usize, word: &[u8], refusal: &'static str) -> Result<usize, Refusal> {
    integer(word)
        .and_then(|count| usize::try_from(count).ok())
        .filter(|count| *count >= min)
        .ok_or(Refusal::new(refusal))
}

/// Parses the number of elements to pop.
pub(super) fn pop_count(words: &[Bytes]) -> Result<Option<usize>, Refusal> {
    match words {
        [] => Ok(None),
        [count] => at_least(0, count, "ERR value is out of range, must be positive").map(Some),
        _ => Err(SYNTAX),
    }
}

pub(super) fn len(draft: &mut Draft, words: &[Bytes], kind: Kind) -> Outcome {
    Ok(Reply::count(draft.collection(&words[0], kind)?.len()))
}

pub(super) fn contains(draft: &mut Draft, words: &[Bytes], kind: Kind) -> Outcome {
    Ok(Reply::bool(draft.collection(&words[0], kind)?.contains(&words[1])))
}

pub(super) fn remove(draft: &mut Draft, words: &[Bytes], kind: Kind) -> Outcome {
    let collection = draft.collection(&words[0], kind)?;
    let names: BTreeSet<&Bytes> = words[1..].iter().collect();
    // Removal needs the scores of a sorted set, but not the values of a hash, which may be large.
    let needed = |name: &[u8]| match kind {
        Kind::SortedSet => collection.get(name),
        Kind::Hash | Kind::Set => collection.contains(name).then(Bytes::new),
    };
    let found = names.into_iter().filter_map(|name| Some((name.clone(), needed(name)?))).collect();
    remove_found(draft, &words[0], kind, &found)?;
    if !found.is_empty() {
        let event = match kind {
            Kind::Hash => "hdel",
            Kind::Set => "srem",
            Kind::SortedSet => "zrem",
        };
        draft.notify_removal(Class::of(kind), event, &words[0]);
    }
    Ok(Reply::count(found.len()))
}

/// Removes elements that the collection contains.
pub(super) fn remove_found(
    draft: &mut Draft,
    key: &Bytes,
    kind: Kind,
    found: &Elements,
) -> Result<(), Refusal> {
    if found.is_empty() {
        return Ok(());
    }
    if found.len() == draft.collection(key, kind)?.len() {
        draft.delete(key);
        return Ok(());
    }
    // Each removal from a sorted set searches the preceding rows. In ascending order, it would have to skip all the rows
    // removed so far.
    let mut descending: Vec<&(Bytes, Bytes)> = found.iter().collect();
    descending.sort_unstable_by_key(|(name, value)| Reverse((value, name)));
    draft.change(key, kind, |collection| {
        for (name, _) in descending {
            collection.remove(name);
        }
        Ok(())
    })
}

/// Returns one random element, or `count` distinct ones. A negative `count` allows duplicates.
pub(super) fn random(draft: &mut Draft, words: &[Bytes], kind: Kind) -> Outcome {
    let Some(count) = words.get(1) else {
        return Ok(bulk(draft.collection(&words[0], kind)?.random(1, false).next().map(|(name, _)| name)));
    };
    let count = number(count)?;
    let with_values = match (&words[2..], kind) {
        ([], _) => false,
        ([option], Kind::Hash) if is(option, "WITHVALUES") => true,
        ([option], Kind::SortedSet) if is(option, "WITHSCORES") => true,
        _ => return Err(SYNTAX),
    };
    if count < -REPEATED_MAX {
        return Err(OUT_OF_RANGE);
    }
    let wanted = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
    meter::expect_elements(wanted)?;
    let elements =
        collect(draft.reply_limit(), draft.collection(&words[0], kind)?.random(wanted, count > 0))?;
    Ok(if with_values { Reply::Pairs(pairs(kind, elements)) } else { Reply::Array(names(elements)) })
}

/// `HSCAN`, `SSCAN` and `ZSCAN`.
pub(super) fn scan(draft: &mut Draft, words: &[Bytes], kind: Kind) -> Outcome {
    const COUNT_MAX: usize = 100_000;
    let cursor = std::str::from_utf8(&words[1]).ok().and_then(|digits| digits.parse().ok());
    let cursor = cursor.ok_or(Refusal::new("ERR invalid cursor"))?;
    let (mut pattern, mut count, mut with_values, mut options) =
        (None, 10, kind != Kind::Set, words[2..].iter());
    while let Some(option) = options.next() {
        if is(option, "MATCH") {
            pattern = Some(options.next().ok_or(SYNTAX)?);
        } else if is(option, "COUNT") {
            count = usize::try_from(number(options.next().ok_or(SYNTAX)?)?)
                .ok()
                .filter(|count| *count > 0)
                .ok_or(SYNTAX)?;
        } else if is(option, "NOVALUES") && kind == Kind::Hash {
            with_values = false;
        } else {
            return Err(SYNTAX);
        }
    }
    // Matching can pass the whole pattern for each byte of a name.
    meter::expect_elements(pattern.map_or(0, Bytes::len))?;
    let (next, elements) = draft.collection(&words[0], kind)?.page(cursor, count.min(COUNT_MAX));
    let mut page = Vec::new();
    for (name, value) in
        elements.into_iter().filter(|(name, _)| pattern.is_none_or(|pattern| matches(pattern, name)))
    {
        page.push(Reply::Bulk(name));
        page.extend(with_values.then(|| match kind {
            Kind::SortedSet => Reply::text(format_double(decode_score(&value))),
            _ => Reply::Bulk(value),
        }));
    }
    Ok(Reply::Array(vec![Reply::text(next.to_string()), Reply::Array(page)]))
}
