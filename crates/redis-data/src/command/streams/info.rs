//! `XINFO`.

use std::ops::RangeInclusive;

use bytes::Bytes;

use super::groups::no_group;
use super::ids;
use crate::collection::{Consumer, Group, Pending, Stream, StreamId};
use crate::command::collections::collect_replies;
use crate::command::definition::Outcome;
use crate::command::help::help;
use crate::command::words::{invalid_subcommand, is, number, unknown_subcommand, wrong_number};
use crate::draft::Draft;
use crate::limits::ReplyLimit;
use crate::refusal::NO_SUCH_KEY;
use crate::reply::Reply;

const ALL: RangeInclusive<StreamId> = 0..=StreamId::MAX;
/// How many entries `FULL` lists by default.
const LISTED: usize = 10;

pub(in crate::command) fn info(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    if let Some(help) = help("xinfo", words) {
        return Ok(help);
    }
    let all = [("consumers", 3..=3), ("groups", 2..=2), ("stream", 2..=usize::MAX)];
    let found = all.into_iter().find(|(name, _)| is(&words[0], name));
    let (topic, lengths) = found.ok_or_else(|| unknown_subcommand("XINFO", &words[0]))?;
    if !lengths.contains(&words.len()) {
        return Err(wrong_number(&format!("xinfo|{topic}")));
    }
    let (limit, now_ms, stream) =
        (draft.reply_limit(), draft.now_ms(), draft.stream(&words[1])?.ok_or(NO_SUCH_KEY)?);
    match (topic, &words[2..]) {
        ("consumers", _) => {
            let group = stream.group(&words[2]).ok_or_else(|| no_group(&words[1], &words[2]))?;
            list(limit, stream.consumers(&group).map(|consumer| Ok(of_consumer(consumer, now_ms))))
        }
        ("groups", _) => list(limit, stream.groups().map(|group| Ok(of_group(stream, &group)))),
        (_, []) => {
            let end = |reverse| stream.range(ALL, reverse).next().map_or(Reply::Null, ids::entry_reply);
            let more = [
                ("groups", Reply::count(stream.groups().count())),
                ("first-entry", end(false)),
                ("last-entry", end(true)),
            ];
            Ok(of_stream(stream, more))
        }
        (_, [full]) if is(full, "FULL") => in_full(limit, stream, LISTED),
        (_, [full, name, count]) if is(full, "FULL") && is(name, "COUNT") => {
            let count = usize::try_from(number(count)?).unwrap_or(LISTED);
            in_full(limit, stream, if count == 0 { usize::MAX } else { count })
        }
        _ => Err(invalid_subcommand("XINFO", &words[0])),
    }
}

fn list(limit: ReplyLimit, replies: impl Iterator<Item = Outcome>) -> Outcome {
    let mut refusal = None;
    let replies =
        collect_replies(limit, replies.map_while(|reply| reply.map_err(|error| refusal = Some(error)).ok()))?;
    refusal.map_or(Ok(Reply::Array(replies)), Err)
}

fn of_stream<const N: usize>(stream: &Stream, more: [(&'static str, Reply); N]) -> Reply {
    let head = stream.head();
    let common = [
        ("length", Reply::count(head.len)),
        // There is no such tree, but clients expect these names.
        ("radix-tree-keys", Reply::Integer(0)),
        ("radix-tree-nodes", Reply::Integer(0)),
        ("last-generated-id", ids::reply(head.last_id)),
        ("max-deleted-entry-id", ids::reply(head.max_deleted_id)),
        ("entries-added", Reply::unsigned(head.added)),
        ("recorded-first-entry-id", ids::reply(head.first_id)),
    ];
    Reply::named(common.into_iter().chain(more))
}

fn progress(stream: &Stream, group: &Group) -> [(&'static str, Reply); 3] {
    [
        ("last-delivered-id", ids::reply(group.last_id)),
        ("entries-read", group.read.map_or(Reply::Null, Reply::unsigned)),
        ("lag", stream.lag(group).map_or(Reply::Null, Reply::Integer)),
    ]
}

fn of_group(stream: &Stream, group: &Group) -> Reply {
    let counts = [
        ("name", Reply::Bulk(group.name.clone())),
        ("consumers", Reply::count(group.consumers)),
        ("pending", Reply::count(group.pending)),
    ];
    Reply::named(counts.into_iter().chain(progress(stream, group)))
}

fn of_consumer(consumer: Consumer, now_ms: u64) -> Reply {
    let since = |time_ms| Reply::unsigned(now_ms.saturating_sub(time_ms));
    Reply::named([
        ("name", Reply::Bulk(consumer.name)),
        ("pending", Reply::count(consumer.pending)),
        ("idle", since(consumer.seen_ms)),
        ("inactive", consumer.active_ms.map_or(Reply::Integer(-1), since)),
    ])
}

/// With up to `count` entries, and as many pending ones for each group and consumer.
fn in_full(limit: ReplyLimit, stream: &Stream, count: usize) -> Outcome {
    let pending = |group: &Group, consumer: Option<&[u8]>| {
        let reply = |pending: Pending| {
            let owner = consumer.is_none().then_some(Reply::Bulk(pending.consumer));
            let numbers = [pending.delivered_ms, pending.deliveries].map(Reply::unsigned);
            Ok(Reply::Array([ids::reply(pending.id)].into_iter().chain(owner).chain(numbers).collect()))
        };
        list(limit, stream.pending_range(group, consumer, ALL, false).take(count).map(reply))
    };
    let group = |group: Group| {
        let consumer = |consumer: Consumer| {
            Ok(Reply::named([
                ("name", Reply::Bulk(consumer.name.clone())),
                ("seen-time", Reply::unsigned(consumer.seen_ms)),
                ("active-time", consumer.active_ms.map_or(Reply::Integer(-1), Reply::unsigned)),
                ("pel-count", Reply::count(consumer.pending)),
                ("pending", pending(&group, Some(&consumer.name))?),
            ]))
        };
        let lists = [
            ("pel-count", Reply::count(group.pending)),
            ("pending", pending(&group, None)?),
            ("consumers", list(limit, stream.consumers(&group).map(consumer))?),
        ];
        Ok(Reply::named(
            [("name", Reply::Bulk(group.name.clone()))]
                .into_iter()
                .chain(progress(stream, &group))
                .chain(lists),
        ))
    };
    let entries = list(limit, stream.range(ALL, false).take(count).map(|entry| Ok(ids::entry_reply(entry))))?;
    Ok(of_stream(stream, [("entries", entries), ("groups", list(limit, stream.groups().map(group))?)]))
}
