//! `XREAD` and `XREADGROUP`.

use std::time::Duration;

use bytes::Bytes;

use super::groups::{change_as_consumer, check_name, find};
use super::ids;
use crate::collection::{Group, Pending, Stream, StreamId};
use crate::command::budget::Budget;
use crate::command::definition::Outcome;
use crate::command::key_positions::after_streams;
use crate::command::wait::{LARGE_TIMEOUT, NEGATIVE_TIMEOUT, Wait, Wanted};
use crate::command::words::{is, number, shown};
use crate::draft::Draft;
use crate::memory::meter;
use crate::refusal::{Refusal, SYNTAX};
use crate::reply::Reply;
use crate::request::integer;

/// What a group must note of some entries, and their replies.
type Found<T> = (Vec<T>, Vec<Reply>);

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
            let newest = || stream?.ids(0..=StreamId::MAX, true).next().map(|id| id - 1);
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

    /// The entries after an ID.
    fn following(
        &self,
        stream: &Stream,
        id: StreamId,
        budget: &mut Budget,
    ) -> Result<Found<StreamId>, Refusal> {
        let entries = stream.range(ids::following(id), false).take(self.count);
        let admit = |(id, reply): (_, Reply)| {
            match self.group.filter(|_| self.needs_acknowledgment) {
                Some((_, consumer)) => budget.deliver(reply.bytes(), consumer)?,
                None => budget.read(reply.bytes())?,
            }
            Ok((id, reply))
        };
        entries.map(|entry| (entry.0, ids::entry_reply(entry))).map(admit).collect()
    }

    /// The pending entries of a consumer after an ID. Those that were deleted have only a reply.
    fn history(
        &self,
        stream: &Stream,
        (group, consumer): (&Group, &Bytes),
        start: StreamId,
        budget: &mut Budget,
    ) -> Result<Found<Pending>, Refusal> {
        let (mut existing, mut replies) = (Vec::new(), Vec::new());
        for pending in
            stream.pending_range(group, Some(consumer), ids::following(start), false).take(self.count)
        {
            let (id, fields) = (pending.id, stream.get(pending.id));
            existing.extend(fields.is_some().then_some(pending));
            let reply = match fields {
                Some(fields) => ids::entry_reply((id, fields)),
                None => Reply::Array(vec![ids::reply(id), Reply::NullArray]),
            };
            budget.deliver(reply.bytes(), consumer)?;
            replies.push(reply);
        }
        Ok((existing, replies))
    }

    /// Delivers the next entries of a group.
    fn deliver(
        &self,
        stream: &mut Stream,
        group: &mut Group,
        consumer: &Bytes,
        (now_ms, is_retry): (u64, bool),
        budget: &mut Budget,
    ) -> Result<Vec<Reply>, Refusal> {
        let (delivered, replies) = self.following(stream, group.last_id, budget)?;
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
        Ok(replies)
    }

    /// Delivers the pending entries of a consumer again.
    fn repeat(
        &self,
        stream: &mut Stream,
        group: &mut Group,
        consumer: &Bytes,
        (start, now_ms): (StreamId, u64),
        budget: &mut Budget,
    ) -> Result<Vec<Reply>, Refusal> {
        let (repeated, replies) = self.history(stream, (&*group, consumer), start, budget)?;
        stream.see_consumer(group, consumer, now_ms, None);
        for pending in repeated {
            let deliveries = pending.deliveries.saturating_add(1);
            stream.deliver(group, &Pending { delivered_ms: now_ms, deliveries, ..pending });
        }
        Ok(replies)
    }

    /// Checks that the entries of all streams fit, before the group of the first one changes.
    fn check_size(&self, draft: &mut Draft, starts: &[Option<StreamId>]) -> Result<(), Refusal> {
        let Some((name, consumer)) = self.group.filter(|_| self.keys.len() > 1) else { return Ok(()) };
        let mut budget = Budget::new(draft.reply_limit());
        for (key, start) in self.keys.iter().zip(starts) {
            let (stream, group) = find(draft, &[key.clone(), name.clone()])?;
            match start {
                None => drop(self.following(stream, group.last_id, &mut budget)?),
                Some(start) => drop(self.history(stream, (&group, consumer), *start, &mut budget)?),
            }
        }
        // What it has collected is freed.
        meter::end_command(0);
        Ok(())
    }
}

pub(in crate::command) fn read(draft: &mut Draft, words: &[Bytes], has_group: bool) -> Outcome {
    let (read, now_ms, is_retry) = (Read::parse(words, has_group)?, draft.now_ms(), draft.is_retry());
    let starts = read
        .keys
        .iter()
        .zip(read.ids)
        .map(|(key, id)| read.start(draft, key, id))
        .collect::<Result<Vec<_>, _>>()?;
    read.check_size(draft, &starts)?;
    let (mut found, mut budget) = (Vec::new(), Budget::new(draft.reply_limit()));
    for (key, start) in read.keys.iter().zip(starts) {
        let entries = match read.group {
            None => match draft.stream(key)?.zip(start) {
                Some((stream, start)) => read.following(stream, start, &mut budget)?.1,
                None => Vec::new(),
            },
            Some((name, consumer)) => change_as_consumer(draft, key, name, |stream, group| match start {
                None => read.deliver(stream, group, consumer, (now_ms, is_retry), &mut budget),
                Some(start) => read.repeat(stream, group, consumer, (start, now_ms), &mut budget),
            })
            // A stream that is named twice can have more than the check has seen.
            .inspect_err(|refusal| {
                if !found.is_empty() {
                    draft.refuse(refusal.clone());
                }
            })?,
        };
        // An empty history tells the consumer that nothing is pending.
        if !entries.is_empty() || (has_group && start.is_some()) {
            found.push((Reply::Bulk(key.clone()), Reply::Array(entries)));
        }
    }
    Ok(if found.is_empty() { Reply::NullArray } else { Reply::Keyed(found) })
}

/// The arguments of `XREAD` with the IDs that `$` and `+` stand for now, so that it can run again after a wait.
pub fn resolve_ids(draft: &mut Draft, words: &[Bytes]) -> Result<Vec<Bytes>, Refusal> {
    let (read, mut resolved) = (Read::parse(words, false)?, words.to_vec());
    for (key, id) in read.keys.iter().zip(&mut resolved[words.len() - read.ids.len()..]) {
        *id = ids::text(read.start(draft, key, id)?.unwrap_or(0));
    }
    Ok(resolved)
}
