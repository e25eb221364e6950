//! `XREAD` and `XREADGROUP`.

use std::time::Duration;

use bytes::Bytes;

use super::groups::{change_group, check_name};
use super::ids;
use crate::collection::{Group, Pending, Stream};
use crate::command::collections::collect_replies;
use crate::command::definition::Outcome;
use crate::command::key_positions::after_streams;
use crate::command::wait::{LARGE_TIMEOUT, NEGATIVE_TIMEOUT, Wait, Wanted};
use crate::command::words::{is, number, shown};
use crate::draft::Draft;
use crate::dump::StreamId;
use crate::refusal::{Refusal, SYNTAX, reply_too_large};
use crate::reply::{REPLY_BYTES_MAX, Reply};
use crate::request::integer;

/// A command delivers at most this many entries of groups, because each is a change in the transaction.
const DELIVERED_MAX: usize = 10_000;
/// It delivers fewer if their rows would take more space than this. Each entry has two, with the name of the consumer.
const ROWS_BYTES_MAX: usize = 2 << 20;
const ROW_BYTES: usize = 48;
/// Once a command has delivered this much, the rest waits for the next one. An error would come too late for the groups
/// of its earlier keys, which have moved on.
const DELIVERED_BYTES_MAX: usize = REPLY_BYTES_MAX / 4;

/// The arguments of both commands.
pub(in crate::command) struct Read<'a> {
    count: usize,
    block_ms: Option<u64>,
    /// With the name of the consumer.
    group: Option<(&'a Bytes, &'a Bytes)>,
    needs_acknowledgment: bool,
    keys: &'a [Bytes],
    ids: &'a [Bytes],
}

fn only_for_groups(option: &str) -> Refusal {
    Refusal(
        format!("ERR The {option} option is only supported by XREADGROUP. You called XREAD instead.").into(),
    )
}

impl<'a> Read<'a> {
    pub(in crate::command) fn parse(words: &'a [Bytes], has_group: bool) -> Result<Self, Refusal> {
        // The same function finds the keys for which permissions are checked.
        let streams = after_streams(words);
        let (keys, ids) = streams.split_at(streams.len() / 2);
        let mut read =
            Self { count: usize::MAX, block_ms: None, group: None, needs_acknowledgment: true, keys, ids };
        let mut rest = words;
        loop {
            rest = match rest {
                [name, _, ..] if is(name, "STREAMS") => break,
                [name, count, rest @ ..] if is(name, "COUNT") => {
                    read.count =
                        usize::try_from(number(count)?).ok().filter(|count| *count > 0).unwrap_or(usize::MAX);
                    rest
                }
                [name, ms, rest @ ..] if is(name, "BLOCK") => {
                    read.block_ms = Some(
                        match integer(ms)
                            .ok_or(Refusal::new("ERR timeout is not an integer or out of range"))?
                        {
                            ..0 => return Err(NEGATIVE_TIMEOUT),
                            9_223_370_000_000_000_000.. => return Err(LARGE_TIMEOUT),
                            ms => ms.unsigned_abs(),
                        },
                    );
                    rest
                }
                [name, group, consumer, rest @ ..] if is(name, "GROUP") => {
                    read.group =
                        Some(has_group.then_some((group, consumer)).ok_or_else(|| only_for_groups("GROUP"))?);
                    rest
                }
                [name, rest @ ..] if is(name, "NOACK") => {
                    read.needs_acknowledgment =
                        has_group.then_some(false).ok_or_else(|| only_for_groups("NOACK"))?;
                    rest
                }
                _ => return Err(SYNTAX),
            };
        }
        if keys.len() != ids.len() {
            let (name, symbols) =
                if has_group { ("xreadgroup", " or '>'") } else { ("xread", ", '+', or '$'") };
            let reason = format!(
                "ERR Unbalanced '{name}' list of streams: for each stream key an ID{symbols} must be specified."
            );
            return Err(Refusal(reason.into()));
        }
        if has_group && read.group.is_none() {
            return Err(Refusal::new("ERR Missing GROUP option for XREADGROUP"));
        }
        Ok(read)
    }

    pub(in crate::command) fn wait(&self) -> Option<Wait> {
        let wanted = self.group.map_or(Wanted::Entry, |(group, _)| Wanted::OfGroup(group.clone()));
        let timeout = Some(Duration::from_millis(self.block_ms?)).filter(|timeout| !timeout.is_zero());
        Some(Wait { keys: self.keys.to_vec(), wanted, timeout })
    }

    /// The ID after which to read a stream; `None`: what its group has not delivered.
    fn start(&self, draft: &mut Draft, key: &Bytes, id: &[u8]) -> Result<Option<StreamId>, Refusal> {
        let stream = draft.stream(key)?;
        let Some((group, consumer)) = self.group else {
            let newest = || stream?.range(0..=StreamId::MAX, true).next().map(|(id, _)| id - 1);
            let last_id = stream.map_or(0, |stream| stream.head().last_id);
            return match id {
                b"$" => Ok(Some(last_id)),
                b"+" => Ok(Some(newest().unwrap_or(last_id))),
                b">" => Err(Refusal::new(
                    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
                )),
                _ => ids::exact(id).map(Some),
            };
        };
        if stream.and_then(|stream| stream.group(group)).is_none() {
            let (key, group) = (shown(key), shown(group));
            return Err(Refusal(
                format!(
                    "NOGROUP No such key '{key}' or consumer group '{group}' in XREADGROUP with GROUP option"
                )
                .into(),
            ));
        }
        check_name(consumer)?;
        match id {
            b">" => Ok(None),
            b"$" | b"+" => {
                let id = shown(id);
                Err(Refusal(format!(
                    "ERR The {id} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by \
                     specifying a proper ID, or use the > ID to get new messages. The {id} ID would just return an empty result set."
                ).into()))
            }
            _ => ids::exact(id).map(Some),
        }
    }

    /// Delivers the next entries of a group.
    fn deliver(
        &self,
        stream: &mut Stream,
        group: &mut Group,
        consumer: &Bytes,
        time: (u64, bool),
    ) -> Vec<Reply> {
        let ((now_ms, is_retry), mut delivered) = (time, Vec::new());
        let entries = stream.range(ids::following(group.last_id), false).take(self.count);
        let replies = take_some(entries.inspect(|(id, _)| delivered.push(*id)).map(ids::entry_reply));
        if !delivered.is_empty() || !is_retry {
            let is_active = !delivered.is_empty() && self.needs_acknowledgment;
            stream.see_consumer(group, consumer, now_ms, is_active.then_some(now_ms));
        }
        for id in delivered {
            stream.advance(group, id);
            if self.needs_acknowledgment {
                stream.deliver(
                    group,
                    &Pending { id, consumer: consumer.clone(), delivered_ms: now_ms, deliveries: 1 },
                );
            }
        }
        replies
    }

    /// Delivers the pending entries of a consumer again.
    fn repeat(
        &self,
        stream: &mut Stream,
        group: &mut Group,
        consumer: &Bytes,
        (start, now_ms): (StreamId, u64),
    ) -> Vec<Reply> {
        let mut repeated = Vec::new();
        let reply = |pending: Pending| match stream.get(pending.id) {
            None => Reply::Array(vec![ids::reply(pending.id), Reply::NullArray]),
            Some(fields) => {
                let id = pending.id;
                repeated.push(Pending {
                    delivered_ms: now_ms,
                    deliveries: pending.deliveries.saturating_add(1),
                    ..pending
                });
                ids::entry_reply((id, fields))
            }
        };
        let pending = stream.pending_range(group, Some(consumer), ids::following(start), false);
        let replies = take_some(pending.take(self.count).map(reply));
        stream.see_consumer(group, consumer, now_ms, None);
        repeated.iter().for_each(|pending| stream.deliver(group, pending));
        replies
    }
}

/// Takes entries until they reach [`DELIVERED_BYTES_MAX`]. It leaves none that it has seen.
fn take_some(mut entries: impl Iterator<Item = Reply>) -> Vec<Reply> {
    let (mut taken, mut bytes) = (Vec::new(), 0);
    while bytes < DELIVERED_BYTES_MAX
        && let Some(entry) = entries.next()
    {
        bytes += entry.bytes();
        taken.push(entry);
    }
    taken
}

pub(in crate::command) fn read(draft: &mut Draft, words: &[Bytes], has_group: bool) -> Outcome {
    let (mut read, now_ms, is_retry) = (Read::parse(words, has_group)?, draft.now_ms(), draft.is_retry);
    let starts = read
        .keys
        .iter()
        .zip(read.ids)
        .map(|(key, id)| read.start(draft, key, id))
        .collect::<Result<Vec<_>, _>>()?;
    let (mut found, mut bytes) = (Vec::new(), 0);
    let fitting = |(_, consumer): (_, &Bytes)| ROWS_BYTES_MAX / (2 * (ROW_BYTES + consumer.len()));
    let mut entries_left = read.group.map_or(usize::MAX, |group| fitting(group).min(DELIVERED_MAX));
    for (key, start) in read.keys.iter().zip(starts) {
        read.count = read.count.min(entries_left);
        let entries = match read.group {
            None => {
                let entries = draft
                    .stream(key)?
                    .zip(start)
                    .map(|(stream, start)| stream.range(ids::following(start), false));
                collect_replies(entries.into_iter().flatten().take(read.count).map(ids::entry_reply))?
            }
            Some((name, consumer)) => change_group(draft, key, name, |stream, group| {
                Ok(match start {
                    None => read.deliver(stream, group, consumer, (now_ms, is_retry)),
                    Some(start) => read.repeat(stream, group, consumer, (start, now_ms)),
                })
            })?,
        };
        bytes += entries.iter().map(Reply::bytes).sum::<usize>();
        entries_left -= entries.len();
        if !entries.is_empty() || (has_group && start.is_some()) {
            found.push((Reply::Bulk(key.clone()), Reply::Array(entries)));
        }
        if has_group && (bytes >= DELIVERED_BYTES_MAX || entries_left == 0) {
            break;
        }
        if bytes > REPLY_BYTES_MAX {
            return Err(reply_too_large());
        }
    }
    Ok(if found.is_empty() { Reply::NullArray } else { Reply::Keyed(found) })
}

/// The arguments of `XREAD` with the IDs that `$` and `+` stand for now, so that it can run again after a wait.
pub(crate) fn resolve_ids(draft: &mut Draft, words: &[Bytes]) -> Result<Vec<Bytes>, Refusal> {
    let (read, mut resolved) = (Read::parse(words, false)?, words.to_vec());
    for (key, id) in read.keys.iter().zip(&mut resolved[words.len() - read.ids.len()..]) {
        draft.check_key(key)?;
        *id = ids::text(read.start(draft, key, id)?.unwrap_or(0));
    }
    Ok(resolved)
}
