//! Commands on lists.

use std::ops::Range;

use bytes::Bytes;

use super::budget::Budget;
use super::collections::{ELEMENT_BYTES, at_least, collect_within};
use super::definition::Outcome;
use super::words::{bulk, is, number, wrong_number};
use crate::draft::Draft;
use crate::notification::Class;
use crate::refusal::{NO_SUCH_KEY, Refusal, SYNTAX};
use crate::reply::{OK, Reply};

/// An end of a list.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Left,
    Right,
}

impl End {
    pub(super) fn parse(word: &[u8]) -> Result<Self, Refusal> {
        [("LEFT", Self::Left), ("RIGHT", Self::Right)]
            .into_iter()
            .find(|(name, _)| is(word, name))
            .map(|(_, end)| end)
            .ok_or(SYNTAX)
    }

    fn push_event(self) -> &'static str {
        if self == Self::Left { "lpush" } else { "rpush" }
    }

    fn pop_event(self) -> &'static str {
        if self == Self::Left { "lpop" } else { "rpop" }
    }

    /// The indexes of up to `count` items at this end.
    fn indexes(self, count: usize, len: usize) -> Range<usize> {
        match self {
            Self::Left => 0..count.min(len),
            Self::Right => len.saturating_sub(count)..len,
        }
    }
}

/// The index of an item, if it exists. A negative number counts from the end.
fn index(number: i64, len: usize) -> Option<usize> {
    let distance = usize::try_from(number.unsigned_abs()).ok()?;
    if number < 0 { len.checked_sub(distance) } else { Some(distance).filter(|index| *index < len) }
}

/// The indexes from `first` to `last`, as far as they exist.
fn indexes(first: i64, last: i64, len: usize) -> Range<usize> {
    let start = index(first, len).unwrap_or(if first < 0 { 0 } else { len });
    let end = index(last, len).map_or(if last < 0 { 0 } else { len }, |last| last + 1);
    start..end.max(start)
}

fn items_reply(items: Vec<Bytes>) -> Reply {
    Reply::Array(items.into_iter().map(Reply::Bulk).collect())
}

pub(super) fn push(draft: &mut Draft, words: &[Bytes], end: End) -> Outcome {
    let len = draft.change_list(&words[0], |list| {
        words[1..].iter().for_each(|item| list.push(end == End::Left, item.clone()));
        list.len()
    })?;
    draft.notify(Class::List, end.push_event(), &words[0]);
    Ok(Reply::count(len))
}

pub(super) fn push_existing(draft: &mut Draft, words: &[Bytes], end: End) -> Outcome {
    if draft.list(&words[0])?.len() == 0 { Ok(Reply::Integer(0)) } else { push(draft, words, end) }
}

fn remove_indexes(draft: &mut Draft, key: &Bytes, removed: &[Range<usize>]) -> Result<(), Refusal> {
    draft.change_list(key, |list| list.remove(removed))
}

/// Removes and returns up to `count` items.
fn take(draft: &mut Draft, key: &Bytes, end: End, count: usize) -> Result<Vec<Bytes>, Refusal> {
    let mut budget = Budget::new(draft.reply_limit());
    let list = draft.list(key)?;
    let indexes = end.indexes(count, list.len());
    let wanted = list.range(indexes.clone(), end == End::Right);
    let items = wanted.map(|item| budget.pop(item.len()).map(|()| item)).collect::<Result<_, _>>()?;
    if !indexes.is_empty() {
        remove_indexes(draft, key, &[indexes])?;
        draft.notify_removal(Class::List, end.pop_event(), key);
    }
    Ok(items)
}

pub(super) fn pop(draft: &mut Draft, words: &[Bytes], end: End) -> Outcome {
    let count = match &words[1..] {
        [] => return Ok(bulk(take(draft, &words[0], end, 1)?.pop())),
        [count] => at_least(0, count, "ERR value is out of range, must be positive")?,
        _ => return Err(wrong_number(if end == End::Left { "lpop" } else { "rpop" })),
    };
    if draft.list(&words[0])?.len() == 0 {
        Ok(Reply::NullArray)
    } else {
        take(draft, &words[0], end, count).map(items_reply)
    }
}

/// `BLPOP` and `BRPOP` without their timeout.
pub(super) fn pop_any(draft: &mut Draft, keys: &[Bytes], end: End) -> Outcome {
    let Some(key) = keys.iter().find(|key| draft.exists(key)) else { return Ok(Reply::NullArray) };
    Ok(Reply::Array(vec![Reply::Bulk(key.clone()), bulk(take(draft, key, end, 1)?.pop())]))
}

/// `LMPOP`: pops from the first of several lists that exists.
pub(super) fn pop_first(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let (keys, end, count) = super::collections::parse_multiple_pop(words, End::parse)?;
    let Some(key) = keys.iter().find(|key| draft.exists(key)) else { return Ok(Reply::NullArray) };
    Ok(Reply::Array(vec![Reply::Bulk(key.clone()), items_reply(take(draft, key, end, count)?)]))
}

/// Moves an item from the first key to the second.
pub(super) fn move_item(draft: &mut Draft, words: &[Bytes], from: End, to: End) -> Outcome {
    let list = draft.list(&words[0])?;
    let Some(item) = list.range(from.indexes(1, list.len()), false).next() else { return Ok(Reply::Null) };
    // Push first, because only that can fail, and a list of one item keeps its expiry time when it is rotated.
    draft.change_list(&words[1], |list| list.push(to == End::Left, item.clone()))?;
    let indexes = from.indexes(1, draft.list(&words[0])?.len());
    remove_indexes(draft, &words[0], &[indexes])?;
    draft.notify(Class::List, to.push_event(), &words[1]);
    draft.notify_removal(Class::List, from.pop_event(), &words[0]);
    Ok(Reply::Bulk(item))
}

pub(super) fn move_between(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    move_item(draft, words, End::parse(&words[2])?, End::parse(&words[3])?)
}

pub(super) fn len(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    Ok(Reply::count(draft.list(&words[0])?.len()))
}

pub(super) fn get(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let list = draft.list(&words[0])?;
    let index = if list.len() == 0 { None } else { index(number(&words[1])?, list.len()) };
    Ok(bulk(index.and_then(|index| list.range(index..index + 1, false).next())))
}

pub(super) fn set(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let len = Some(draft.list(&words[0])?.len()).filter(|len| *len > 0).ok_or(NO_SUCH_KEY)?;
    let index = index(number(&words[1])?, len).ok_or(Refusal::new("ERR index out of range"))?;
    draft.change_list(&words[0], |list| list.set(index, words[2].clone()))?;
    draft.notify(Class::List, "lset", &words[0]);
    Ok(OK)
}

pub(super) fn range(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let (first, last) = (number(&words[1])?, number(&words[2])?);
    let (limit, list) = (draft.reply_limit(), draft.list(&words[0])?);
    let items = list.range(indexes(first, last, list.len()), false);
    collect_within(limit, items, |item| ELEMENT_BYTES + item.len()).map(items_reply)
}

pub(super) fn trim(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let (first, last) = (number(&words[1])?, number(&words[2])?);
    let len = draft.list(&words[0])?.len();
    let kept = indexes(first, last, len);
    if kept.len() < len {
        remove_indexes(draft, &words[0], &[0..kept.start, kept.end..len])?;
    }
    if len > 0 {
        draft.notify_removal(Class::List, "ltrim", &words[0]);
    }
    Ok(OK)
}

/// The indexes of the items that equal `wanted`, among the first `searched` ones from an end.
fn find<'a>(
    draft: &'a mut Draft,
    key: &Bytes,
    wanted: &'a Bytes,
    (from, searched): (End, usize),
) -> Result<impl Iterator<Item = usize> + use<'a>, Refusal> {
    let list = draft.list(key)?;
    let (len, is_reverse) = (list.len(), from == End::Right);
    let found = list
        .range(from.indexes(searched, len), is_reverse)
        .enumerate()
        .filter(move |(_, item)| item == wanted);
    Ok(found.map(move |(nth, _)| if is_reverse { len - 1 - nth } else { nth }))
}

/// The end from which a signed number counts, and the number.
fn counted_from(number: i64) -> (End, usize) {
    (
        if number < 0 { End::Right } else { End::Left },
        usize::try_from(number.unsigned_abs()).unwrap_or(usize::MAX),
    )
}

fn or_all(count: usize) -> usize {
    if count == 0 { usize::MAX } else { count }
}

pub(super) fn insert(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let offset = ["BEFORE", "AFTER"].iter().position(|side| is(&words[1], side)).ok_or(SYNTAX)?;
    if draft.list(&words[0])?.len() == 0 {
        return Ok(Reply::Integer(0));
    }
    let Some(pivot) = find(draft, &words[0], &words[2], (End::Left, usize::MAX))?.next() else {
        return Ok(Reply::Integer(-1));
    };
    let len = draft.change_list(&words[0], |list| {
        list.insert(pivot + offset, words[3].clone());
        list.len()
    })?;
    draft.notify(Class::List, "linsert", &words[0]);
    Ok(Reply::count(len))
}

pub(super) fn remove(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let (from, count) = counted_from(number(&words[1])?);
    let mut found: Vec<Range<usize>> = Vec::new();
    for index in find(draft, &words[0], &words[2], (from, usize::MAX))?.take(or_all(count)) {
        match found.last_mut() {
            Some(last) if last.end == index => last.end += 1,
            Some(last) if last.start == index + 1 => last.start = index,
            _ => found.push(index..index + 1),
        }
    }
    found.sort_unstable_by_key(|indexes| indexes.start);
    if !found.is_empty() {
        remove_indexes(draft, &words[0], &found)?;
        draft.notify_removal(Class::List, "lrem", &words[0]);
    }
    Ok(Reply::count(found.iter().map(Range::len).sum()))
}

/// `LPOS`.
pub(super) fn position(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let (mut rank, mut count, mut searched) = (1, None, 0);
    for option in words[2..].chunks(2) {
        match option {
            [name, value] if is(name, "RANK") => {
                rank = number(value)?;
                let refusal = match rank {
                    0 => {
                        "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from the end of the list"
                    }
                    i64::MIN => {
                        "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807"
                    }
                    _ => continue,
                };
                return Err(Refusal::new(refusal));
            }
            [name, value] if is(name, "COUNT") => {
                count = Some(at_least(0, value, "ERR COUNT can't be negative")?)
            }
            [name, value] if is(name, "MAXLEN") => {
                searched = at_least(0, value, "ERR MAXLEN can't be negative")?
            }
            _ => return Err(SYNTAX),
        }
    }
    let ((from, rank), limit) = (counted_from(rank), draft.reply_limit());
    let mut found =
        find(draft, &words[0], &words[1], (from, or_all(searched)))?.skip(rank - 1).map(Reply::count);
    match count {
        Some(count) => {
            super::collections::collect_replies(limit, found.take(or_all(count))).map(Reply::Array)
        }
        None => Ok(found.next().unwrap_or(Reply::Null)),
    }
}
