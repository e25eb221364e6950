//! `XGROUP`, `XACK` and `XPENDING`.

use bytes::Bytes;

use super::ids;
use crate::collection::{Group, Pending, STREAM_NAME_BYTES_MAX, Stream, StreamId};
use crate::command::collections::collect_replies;
use crate::command::definition::Outcome;
use crate::command::help::help;
use crate::command::words::{invalid_subcommand, is, number, shown, unknown_subcommand, wrong_number};
use crate::draft::Draft;
use crate::limits::ReplyLimit;
use crate::notification::Class;
use crate::refusal::{Refusal, SYNTAX};
use crate::reply::{OK, Reply};

const CONSUMER_CREATED: &str = "xgroup-createconsumer";

pub(super) fn check_name(name: &[u8]) -> Result<(), Refusal> {
    let refusal = || {
        Refusal(
            format!("ERR the name of a group or consumer is limited to {STREAM_NAME_BYTES_MAX} bytes").into(),
        )
    };
    (name.len() <= STREAM_NAME_BYTES_MAX).then_some(()).ok_or_else(refusal)
}

fn no_key_or_group(key: &[u8], group: &[u8]) -> Refusal {
    Refusal(format!("NOGROUP No such key '{}' or consumer group '{}'", shown(key), shown(group)).into())
}

pub(super) fn no_group(key: &[u8], group: &[u8]) -> Refusal {
    Refusal(format!("NOGROUP No such consumer group '{}' for key name '{}'", shown(group), shown(key)).into())
}

/// The stream and the group that the first two words name.
pub(super) fn find<'a>(draft: &'a mut Draft, words: &[Bytes]) -> Result<(&'a Stream, Group), Refusal> {
    let found = draft.stream(&words[0])?.and_then(|stream| Some((stream, stream.group(&words[1])?)));
    found.ok_or_else(|| no_key_or_group(&words[0], &words[1]))
}

/// Changes a group that exists. If `change` returns an error, it must not have changed anything.
pub(super) fn change_group<T>(
    draft: &mut Draft,
    key: &Bytes,
    name: &Bytes,
    change: impl FnOnce(&mut Stream, &mut Group) -> Result<T, Refusal>,
) -> Result<T, Refusal> {
    draft.change_stream(key, |stream| {
        let before = stream.group(name).ok_or_else(|| no_group(key, name))?;
        let mut group = before.clone();
        let result = change(stream, &mut group)?;
        if group != before {
            stream.save_group(&group);
        }
        Ok(result)
    })
}

/// Like [`change_group`], for a command that creates its consumer if that is missing.
pub(super) fn change_as_consumer<T>(
    draft: &mut Draft,
    key: &Bytes,
    name: &Bytes,
    change: impl FnOnce(&mut Stream, &mut Group) -> Result<T, Refusal>,
) -> Result<T, Refusal> {
    let (result, has_created) = change_group(draft, key, name, |stream, group| {
        let consumers = group.consumers;
        Ok((change(stream, group)?, group.consumers > consumers))
    })?;
    if has_created {
        draft.notify(Class::Stream, CONSUMER_CREATED, key);
    }
    Ok(result)
}

/// `XGROUP`.
pub(in crate::command) fn manage(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    if let Some(help) = help("xgroup", words) {
        return Ok(help);
    }
    let all = [
        ("create", 4..=usize::MAX, "xgroup-create"),
        ("setid", 4..=usize::MAX, "xgroup-setid"),
        ("destroy", 3..=3, "xgroup-destroy"),
        ("createconsumer", 4..=4, CONSUMER_CREATED),
        ("delconsumer", 4..=4, "xgroup-delconsumer"),
    ];
    let found = all.into_iter().find(|(name, ..)| is(&words[0], name));
    let (action, lengths, event) = found.ok_or_else(|| unknown_subcommand("XGROUP", &words[0]))?;
    if !lengths.contains(&words.len()) {
        return Err(wrong_number(&format!("xgroup|{action}")));
    }
    let (key, name, now_ms) = (&words[1], &words[2], draft.now_ms());
    let (makes_stream, read) = parse_options(words, action == "create")?;
    let last_id = match draft.stream(key)? {
        Some(stream) => stream.head().last_id,
        None if makes_stream => 0,
        None => {
            return Err(Refusal::new(
                "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM \
                 option to create an empty stream automatically.",
            ));
        }
    };
    let id = |parse: fn(&[u8]) -> _| if words[3] == "$" { Ok(last_id) } else { parse(&words[3]) };
    let reply = match action {
        "create" => draft.change_stream(key, |stream| {
            let id = check_name(name).and(id(ids::exact))?;
            if stream.group(name).is_some() {
                return Err(Refusal::new("BUSYGROUP Consumer Group name already exists"));
            }
            stream.create_group(name.clone(), id, read);
            Ok(OK)
        }),
        "destroy" => draft.change_stream(key, |stream| {
            Ok(Reply::bool(stream.group(name).inspect(|group| stream.destroy_group(group)).is_some()))
        }),
        "setid" => change_group(draft, key, name, |_, group| {
            (group.last_id, group.read) = (id(ids::or_limit)?, read);
            Ok(OK)
        }),
        "createconsumer" => change_group(draft, key, name, |stream, group| {
            let is_new = check_name(&words[3]).map(|()| stream.consumer(group, &words[3]).is_none())?;
            is_new.then(|| stream.see_consumer(group, &words[3], now_ms, None));
            Ok(Reply::bool(is_new))
        }),
        _ => return delete_consumer(draft, key, name, &words[3], event),
    }?;
    if reply != Reply::bool(false) {
        draft.notify(Class::Stream, event, key);
    }
    Ok(reply)
}

/// Parses `MKSTREAM` and `ENTRIESREAD`.
fn parse_options(words: &[Bytes], creates: bool) -> Result<(bool, Option<u64>), Refusal> {
    let (mut makes_stream, mut read, mut rest) = (false, None, words.get(4..).unwrap_or_default());
    loop {
        rest = match rest {
            [] => return Ok((makes_stream, read)),
            [name, rest @ ..] if creates && is(name, "MKSTREAM") => {
                makes_stream = true;
                rest
            }
            [name, count, rest @ ..] if is(name, "ENTRIESREAD") => {
                let count = Some(number(count)?).filter(|count| *count >= -1);
                read = u64::try_from(
                    count.ok_or(Refusal::new("ERR value for ENTRIESREAD must be positive or -1"))?,
                )
                .ok();
                rest
            }
            _ => return Err(invalid_subcommand("XGROUP", &words[0])),
        };
    }
}

fn delete_consumer(
    draft: &mut Draft,
    key: &Bytes,
    name: &Bytes,
    consumer: &Bytes,
    event: &'static str,
) -> Outcome {
    let deleted = change_group(draft, key, name, |stream, group| {
        Ok(stream.consumer(group, consumer).inspect(|found| stream.delete_consumer(group, found)))
    })?;
    let Some(deleted) = deleted else { return Ok(Reply::Integer(0)) };
    draft.notify(Class::Stream, event, key);
    Ok(Reply::count(deleted.pending))
}

pub(in crate::command) fn acknowledge(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    if draft.stream(&words[0])?.and_then(|stream| stream.group(&words[1])).is_none() {
        return Ok(Reply::Integer(0));
    }
    let ids = words[2..].iter().map(|id| ids::exact(id)).collect::<Result<Vec<_>, _>>()?;
    change_group(draft, &words[0], &words[1], |stream, group| {
        Ok(Reply::count(ids.into_iter().filter(|id| stream.acknowledge(group, *id)).count()))
    })
}

pub(in crate::command) fn pending(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let limit = draft.reply_limit();
    let (idle_ms, rest) = match &words[2..] {
        [] => return find(draft, words).and_then(|(stream, group)| summary(limit, stream, &group)),
        [name, ms, rest @ ..] if is(name, "IDLE") && !rest.is_empty() => {
            (u64::try_from(number(ms)?).unwrap_or(0), rest)
        }
        rest => (0, rest),
    };
    let ([start, end, count] | [start, end, count, _]) = rest else { return Err(SYNTAX) };
    let (count, ids, now_ms) =
        (usize::try_from(number(count)?).unwrap_or(0), ids::range(start, end)?, draft.now_ms());
    let (stream, group) = find(draft, words)?;
    let consumer = rest.get(3).map(|name| &name[..name.len().min(STREAM_NAME_BYTES_MAX + 1)]);
    let idle = |pending: &Pending| now_ms.saturating_sub(pending.delivered_ms);
    let found = stream.pending_range(&group, consumer, ids, false).filter(|pending| idle(pending) >= idle_ms);
    let reply = |pending: Pending| {
        let numbers = [idle(&pending), pending.deliveries].map(Reply::unsigned);
        Reply::Array(
            [ids::reply(pending.id), Reply::Bulk(pending.consumer)].into_iter().chain(numbers).collect(),
        )
    };
    collect_replies(limit, found.take(count).map(reply)).map(Reply::Array)
}

fn summary(limit: ReplyLimit, stream: &Stream, group: &Group) -> Outcome {
    let end = |reverse| {
        stream
            .pending_range(group, None, 0..=StreamId::MAX, reverse)
            .next()
            .map_or(Reply::Null, |pending| ids::reply(pending.id))
    };
    let busy = stream.consumers(group).filter(|consumer| consumer.pending > 0);
    let busy = collect_replies(
        limit,
        busy.map(|it| Reply::Array(vec![Reply::Bulk(it.name), Reply::text(it.pending.to_string())])),
    )?;
    let busy = if busy.is_empty() { Reply::NullArray } else { Reply::Array(busy) };
    Ok(Reply::Array(vec![Reply::count(group.pending), end(false), end(true), busy]))
}
