//! Commands that add, delete and list the entries of a stream.

use bytes::Bytes;

use super::ids;
use crate::codec::LENGTH_BYTES;
use crate::collection::{Stream, StreamId, Trim};
use crate::command::collections::collect_replies;
use crate::command::definition::Outcome;
use crate::command::words::{is, number, wrong_number};
use crate::draft::Draft;
use crate::notification::Class;
use crate::refusal::{NO_SUCH_KEY, Refusal, SYNTAX};
use crate::reply::{OK, Reply};

/// With `~`, entries are trimmed in blocks of this size, and by default at most so many at once. Redis does the same.
const BLOCK_LEN: usize = 100;
const LIMIT: usize = 100 * BLOCK_LEN;

/// The options of `XADD` and `XTRIM`.
#[derive(Default)]
struct Options {
    trim: Option<Trim>,
    is_approximate: bool,
    limit: Option<usize>,
    needs_stream: bool,
}

fn not_negative(word: &[u8], refusal: &'static str) -> Result<usize, Refusal> {
    usize::try_from(number(word)?).map_err(|_| Refusal::new(refusal))
}

impl Options {
    /// Returns the options, and the words after them.
    fn parse(mut words: &[Bytes], adds: bool) -> Result<(Self, &[Bytes]), Refusal> {
        let mut options = Self::default();
        loop {
            words = match words {
                [name, first, rest @ ..] if is(name, "MAXLEN") || is(name, "MINID") => {
                    if options.trim.is_some() {
                        return Err(Refusal::new(
                            "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
                        ));
                    }
                    let after_sign = rest.split_first().filter(|_| matches!(&first[..], b"~" | b"="));
                    let (threshold, rest) = after_sign.unwrap_or((first, rest));
                    options.is_approximate = first == "~";
                    options.trim = Some(match is(name, "MAXLEN") {
                        true => {
                            Trim::MaxLen(not_negative(threshold, "ERR The MAXLEN argument must be >= 0.")?)
                        }
                        false => Trim::MinId(ids::exact(threshold)?),
                    });
                    rest
                }
                [name, limit, rest @ ..] if is(name, "LIMIT") => {
                    options.limit = Some(not_negative(limit, "ERR The LIMIT argument must be >= 0.")?);
                    rest
                }
                [name, rest @ ..] if adds && is(name, "NOMKSTREAM") => {
                    options.needs_stream = true;
                    rest
                }
                [_, ..] if !adds => return Err(SYNTAX),
                _ => break,
            };
        }
        let refusal = match (options.trim, options.limit) {
            (None, Some(1..)) => {
                "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy"
            }
            (None, _) if !adds => "ERR syntax error, XTRIM must be called with a trimming strategy",
            (_, Some(_)) if !options.is_approximate => {
                "ERR syntax error, LIMIT cannot be used without the special ~ option"
            }
            _ => return Ok((options, words)),
        };
        Err(Refusal::new(refusal))
    }

    /// Returns the number of entries that it has removed.
    fn trim(&self, stream: &mut Stream) -> usize {
        let limit = Some(self.limit.unwrap_or(LIMIT)).filter(|limit| self.is_approximate && *limit > 0);
        let excess = self.trim.map_or(0, |trim| stream.excess(trim, limit.unwrap_or(usize::MAX)));
        // A short stream grows to less than twice its limit.
        let block = if self.is_approximate { (stream.head().len - excess).clamp(1, BLOCK_LEN) } else { 1 };
        let count = excess - excess % block;
        if count > 0 {
            stream.trim(count);
        }
        count
    }
}

/// The ID that a client wants for a new entry.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NewId {
    Any,
    /// The next one with the time of this one.
    At(StreamId),
    Exact(StreamId),
}

impl NewId {
    fn parse(word: &[u8]) -> Result<Self, Refusal> {
        match word.strip_suffix(b"-*") {
            _ if word == b"*" => Ok(Self::Any),
            Some(time) if !time.contains(&b'-') => ids::exact(time).map(Self::At),
            _ => ids::exact(word).map(Self::Exact),
        }
    }

    /// It is higher than `last` whatever the clock says.
    fn after(self, last: StreamId, now_ms: u64) -> Result<StreamId, Refusal> {
        let exhausted =
            Refusal::new("ERR The stream has exhausted the last possible ID, unable to add more items");
        let next = last.checked_add(1).ok_or(exhausted)?;
        match self {
            Self::Any => Ok(next.max(ids::first_at(now_ms))),
            Self::At(first) if next >> u64::BITS <= first >> u64::BITS => Ok(next.max(first)),
            Self::Exact(id) if id >= next => Ok(id),
            _ => Err(Refusal::new(
                "ERR The ID specified in XADD is equal or smaller than the target stream top item",
            )),
        }
    }
}

pub(in crate::command) fn add(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let (options, rest) = Options::parse(&words[1..], true)?;
    let (id, fields) = rest.split_first().ok_or_else(|| wrong_number("xadd"))?;
    let (id, now_ms) = (NewId::parse(id)?, draft.now_ms());
    if fields.is_empty() || !fields.len().is_multiple_of(2) {
        return Err(wrong_number("xadd"));
    }
    if id == NewId::Exact(0) {
        return Err(Refusal::new("ERR The ID specified in XADD must be greater than 0-0"));
    }
    if options.needs_stream && draft.stream(&words[0])?.is_none() {
        return Ok(Reply::Null);
    }
    draft.limits().check_value(fields.iter().map(|word| LENGTH_BYTES + word.len()).sum())?;
    let (id, trimmed) = draft.change_stream(&words[0], |stream| {
        let id = id.after(stream.head().last_id, now_ms)?;
        stream.add(id, fields);
        Ok((id, options.trim(stream)))
    })?;
    draft.notify(Class::Stream, "xadd", &words[0]);
    if trimmed > 0 {
        draft.notify(Class::Stream, "xtrim", &words[0]);
    }
    Ok(ids::reply(id))
}

pub(in crate::command) fn trim(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let (options, _) = Options::parse(&words[1..], false)?;
    let trimmed = draft.change_stream(&words[0], |stream| Ok(options.trim(stream)))?;
    if trimmed > 0 {
        draft.notify(Class::Stream, "xtrim", &words[0]);
    }
    Ok(Reply::count(trimmed))
}

pub(in crate::command) fn len(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    Ok(Reply::count(draft.stream(&words[0])?.map_or(0, |stream| stream.head().len)))
}

pub(in crate::command) fn delete(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    if draft.stream(&words[0])?.is_none() {
        return Ok(Reply::Integer(0));
    }
    let mut ids = words[1..].iter().map(|id| ids::exact(id)).collect::<Result<Vec<_>, _>>()?;
    // Deleting the first entry searches the next one.
    ids.sort_unstable();
    let deleted = draft.change_stream(&words[0], |stream| {
        Ok(ids.into_iter().rev().filter(|id| stream.delete(*id)).count())
    })?;
    if deleted > 0 {
        draft.notify(Class::Stream, "xdel", &words[0]);
    }
    Ok(Reply::count(deleted))
}

pub(in crate::command) fn range(draft: &mut Draft, words: &[Bytes], reverse: bool) -> Outcome {
    let ids = if reverse { ids::range(&words[2], &words[1]) } else { ids::range(&words[1], &words[2]) }?;
    let mut count = usize::MAX;
    for option in words[3..].chunks(2) {
        match option {
            [name, value] if is(name, "COUNT") => count = usize::try_from(number(value)?).unwrap_or(0),
            _ => return Err(SYNTAX),
        }
    }
    let limit = draft.reply_limit();
    match draft.stream(&words[0])? {
        None => Ok(Reply::Array(Vec::new())),
        Some(_) if count == 0 => Ok(Reply::NullArray),
        Some(stream) => collect_replies(limit, stream.range(ids, reverse).take(count).map(ids::entry_reply))
            .map(Reply::Array),
    }
}

/// `XSETID`.
pub(in crate::command) fn set_id(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let refused = |reason| Err(Refusal::new(reason));
    let (id, mut added, mut deleted) = (ids::exact(&words[1])?, None, 0);
    for option in words[2..].chunks(2) {
        match option {
            [name, value] if is(name, "ENTRIESADDED") => {
                added = Some(not_negative(value, "ERR entries_added must be positive")? as u64)
            }
            [name, value] if is(name, "MAXDELETEDID") => deleted = ids::exact(value)?,
            _ => return Err(SYNTAX),
        }
        if id < deleted {
            return refused(
                "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
            );
        }
    }
    let stream = draft.stream(&words[0])?.ok_or(NO_SUCH_KEY)?;
    let head = stream.head();
    if id < head.max_deleted_id {
        return refused("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id");
    }
    if stream.ids(ids::following(id), false).next().is_some() {
        return refused("ERR The ID specified in XSETID is smaller than the target stream top item");
    }
    if added.is_some_and(|added| added < head.len as u64) {
        return refused("ERR The entries_added specified in XSETID is smaller than the target stream length");
    }
    let deleted = if deleted == 0 { head.max_deleted_id } else { deleted };
    draft.change_stream(&words[0], |stream| stream.set_ids(id, deleted, added.unwrap_or(head.added)))?;
    draft.notify(Class::Stream, "xsetid", &words[0]);
    Ok(OK)
}
