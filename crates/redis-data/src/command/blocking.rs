//! Commands that can wait for items. On a draft they run once, and their reply is null if they find nothing.

use std::time::Duration;

use bytes::Bytes;

use super::definition::{Command, Outcome};
use super::key_positions::Keys;
use super::lists::{self, End};
use super::sorted_sets;
use super::streams::Read;
use super::wait::{LARGE_TIMEOUT, NEGATIVE_TIMEOUT, Wait, Wanted};
use super::words::is;
use crate::collection::{Kind, Type, decode_score};
use crate::draft::Draft;
use crate::memory::meter;
use crate::number::{format_double, parse_double};
use crate::refusal::Refusal;
use crate::reply::Reply;

/// Parses a time limit in seconds.
fn timeout(word: &[u8]) -> Result<Option<Duration>, Refusal> {
    let seconds = parse_double(word).ok_or(Refusal::new("ERR timeout is not a float or out of range"))?;
    match (seconds * 1000.0).ceil() {
        ms if ms < 0.0 => Err(NEGATIVE_TIMEOUT),
        ms if ms > 9.2e18 => Err(LARGE_TIMEOUT),
        ms => Ok((ms > 0.0).then(|| Duration::from_secs_f64(ms / 1000.0))),
    }
}

/// Runs a command whose last argument is a timeout.
pub(super) fn timeout_last(
    draft: &mut Draft,
    words: &[Bytes],
    run: fn(&mut Draft, &[Bytes]) -> Outcome,
) -> Outcome {
    let (last, others) = words.split_last().expect("the command has arguments");
    timeout(last)?;
    run(draft, others)
}

/// Runs a command whose first argument is a timeout.
pub(super) fn timeout_first(
    draft: &mut Draft,
    words: &[Bytes],
    run: fn(&mut Draft, &[Bytes]) -> Outcome,
) -> Outcome {
    timeout(&words[0])?;
    run(draft, &words[1..])
}

pub(super) fn move_between(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    End::parse(&words[2]).and(End::parse(&words[3]))?;
    timeout_last(draft, words, lists::move_between)
}

pub(super) fn pop_member(draft: &mut Draft, keys: &[Bytes], highest: bool) -> Outcome {
    let Some(key) = keys.iter().find(|key| draft.exists(key)) else { return Ok(Reply::NullArray) };
    let Reply::Array(popped) = sorted_sets::pop(draft, std::slice::from_ref(key), highest)? else {
        return Ok(Reply::NullArray);
    };
    Ok(Reply::Array([Reply::Bulk(key.clone())].into_iter().chain(popped).collect()))
}

impl Command {
    /// Whether it can [wait](Self::wait).
    pub(super) fn may_block(&self) -> bool {
        let is_pop = self.name.starts_with('b') && (self.name.contains("pop") || self.name == "blmove");
        is_pop || self.keys == Keys::Streams
    }

    /// How the command waits if it finds nothing; `None` if it does not, or its arguments are invalid.
    pub fn wait(&self, words: &[Bytes]) -> Option<Wait> {
        let (list, set, all) = (Type::List, Type::Collection(Kind::SortedSet), usize::MAX);
        let (kind, keys, time) = match self.name {
            "blpop" | "brpop" => (list, all, words.last()),
            "blmove" | "brpoplpush" => (list, 1, words.last()),
            "blmpop" => (list, all, words.first()),
            "bzpopmax" | "bzpopmin" => (set, all, words.last()),
            "bzmpop" => (set, all, words.first()),
            "xread" | "xreadgroup" => return Read::parse(words, self.writes).ok()?.wait(),
            _ => return None,
        };
        let keys = self.keys.of(words).take(keys).cloned().collect();
        Some(Wait { keys, wanted: Wanted::Element(kind), timeout: timeout(time?).ok()? })
    }

    /// If the command removes elements and only its reply has them: the request that puts them back.
    pub fn undo(&self, words: &[Bytes], reply: &Reply) -> Option<Vec<Bytes>> {
        let name = self.name.strip_prefix('b').unwrap_or(self.name);
        let is_left = || {
            let keys = self.keys.of(words).count();
            words.get(keys + 1 + usize::from(self.name == "blmpop")).is_some_and(|end| is(end, "LEFT"))
        };
        let put_back = match name {
            "lpop" => "lpush",
            "lmpop" if is_left() => "lpush",
            "rpop" | "lmpop" => "rpush",
            "spop" => "sadd",
            "zpopmax" | "zpopmin" | "zmpop" => "zadd",
            _ => return None,
        };
        // The reply begins with the key if there can be several.
        let mut parts = if self.keys == Keys::First(1) { vec![words[0].clone()] } else { Vec::new() };
        reply.add_strings(&mut parts);
        let (key, popped) = parts.split_first().filter(|(_, popped)| !popped.is_empty())?;
        // A score then comes before its member, and the first item that was popped is pushed last.
        let options = (put_back == "zadd").then(|| "NX".into());
        Some(
            [put_back.into(), key.clone()]
                .into_iter()
                .chain(options)
                .chain(popped.iter().rev().cloned())
                .collect(),
        )
    }

    /// If the command is `ZREM`: the request that puts back the members that it is about to remove.
    pub fn undo_ahead(&self, draft: &mut Draft, words: &[Bytes]) -> Option<Vec<Bytes>> {
        let (key, members) = words.split_first().filter(|_| self.name == "zrem")?;
        meter::expect_elements(members.len()).ok()?;
        let set = draft.collection(key, Kind::SortedSet).ok()?;
        let mut request = vec!["zadd".into(), key.clone(), "NX".into()];
        for member in members {
            request.extend([format_double(decode_score(&set.get(member)?)).into(), member.clone()]);
        }
        Some(request)
    }
}

impl Reply {
    /// Adds the strings and scores of the reply, in order.
    pub fn add_strings(&self, parts: &mut Vec<Bytes>) {
        match self {
            Self::Bulk(bytes) => parts.push(bytes.clone()),
            Self::Double(score) => parts.push(format_double(*score).into()),
            Self::Array(all) | Self::Set(all) => all.iter().for_each(|reply| reply.add_strings(parts)),
            Self::Pairs(all) => {
                all.iter().flat_map(|(one, other)| [one, other]).for_each(|reply| reply.add_strings(parts))
            }
            _ => {}
        }
    }
}
