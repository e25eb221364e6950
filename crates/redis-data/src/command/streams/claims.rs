//! `XCLAIM` and `XAUTOCLAIM`: a consumer takes pending entries from others.

use bytes::Bytes;

use super::groups::{change_as_consumer, check_name, find};
use super::ids;
use crate::collection::{Group, Pending, Stream, StreamId};
use crate::command::budget::Budget;
use crate::command::definition::Outcome;
use crate::command::words::{is, shown};
use crate::draft::Draft;
use crate::refusal::{Refusal, SYNTAX};
use crate::reply::Reply;
use crate::request::integer;

/// `XAUTOCLAIM` looks at this many pending entries for each one that it may claim.
const ATTEMPTS_PER_CLAIM: usize = 10;

/// What both commands do with each entry.
struct Claim<'a> {
    consumer: &'a Bytes,
    now_ms: u64,
    idle_ms: u64,
    delivered_ms: u64,
    deliveries: Option<u64>,
    /// Whether an entry that is not pending is claimed, too.
    is_forced: bool,
    only_ids: bool,
    claimed: Vec<Reply>,
    budget: Budget,
    /// The pending entries that are no longer in the stream.
    deleted: Vec<Reply>,
}

fn parse_number(word: &[u8], what: &str) -> Result<i64, Refusal> {
    integer(word).ok_or_else(|| Refusal(format!("ERR Invalid {what}").into()))
}

impl<'a> Claim<'a> {
    fn new(words: &'a [Bytes], draft: &Draft, command: &str) -> Result<Self, Refusal> {
        let now_ms = draft.now_ms();
        let idle_ms = parse_number(&words[3], &format!("min-idle-time argument for {command}"))?;
        check_name(&words[2])?;
        Ok(Self {
            consumer: &words[2],
            now_ms,
            idle_ms: u64::try_from(idle_ms).unwrap_or(0),
            delivered_ms: now_ms,
            deliveries: None,
            is_forced: false,
            only_ids: false,
            claimed: Vec::new(),
            budget: Budget::new(draft.reply_limit()),
            deleted: Vec::new(),
        })
    }

    /// How often an entry was delivered, if it can be claimed.
    fn deliveries_of(&self, pending: Option<&Pending>) -> Option<u64> {
        match pending {
            Some(pending) => (self.now_ms.saturating_sub(pending.delivered_ms) >= self.idle_ms)
                .then_some(pending.deliveries),
            None => self.is_forced.then_some(1),
        }
    }

    fn reply(&self, stream: &Stream, id: StreamId) -> Reply {
        if self.only_ids {
            ids::reply(id)
        } else {
            ids::entry_reply((id, stream.get(id).unwrap_or_default()))
        }
    }

    /// Counts an entry before anything changes. Returns whether [`Self::try_entry`] has work to do for it.
    fn admit(&mut self, stream: &Stream, id: StreamId, pending: Option<&Pending>) -> Result<bool, Refusal> {
        let reply = match stream.contains(id) {
            true if self.deliveries_of(pending).is_some() => self.reply(stream, id),
            false if pending.is_some() => ids::reply(id),
            _ => return Ok(false),
        };
        self.budget.deliver(reply.bytes(), self.consumer).map(|()| true)
    }

    fn try_entry(&mut self, stream: &mut Stream, group: &mut Group, id: StreamId) {
        if !stream.contains(id) {
            self.deleted.extend(stream.acknowledge(group, id).then(|| ids::reply(id)));
            return;
        }
        let Some(deliveries) = self.deliveries_of(stream.pending(group, id).as_ref()) else { return };
        let deliveries = self.deliveries.unwrap_or(deliveries.saturating_add((!self.only_ids).into()));
        stream.see_consumer(group, self.consumer, self.now_ms, Some(self.now_ms));
        stream.deliver(
            group,
            &Pending { id, consumer: self.consumer.clone(), delivered_ms: self.delivered_ms, deliveries },
        );
        self.claimed.push(self.reply(stream, id));
    }
}

pub(in crate::command) fn claim(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    find(draft, words)?;
    let (now_ms, mut last_id) = (draft.now_ms(), 0);
    let mut claim = Claim::new(words, draft, "XCLAIM")?;
    let ids: Vec<_> = words[4..].iter().map_while(|id| ids::exact(id).ok()).collect();
    let mut options = words[4 + ids.len()..].iter();
    while let Some(option) = options.next() {
        let unknown = || Refusal(format!("ERR Unrecognized XCLAIM option '{}'", shown(option)).into());
        let name = shown(option).to_uppercase();
        let mut number = || {
            parse_number(options.next().ok_or_else(unknown)?, &format!("{name} option argument for XCLAIM"))
        };
        let not_later = |time_ms: Option<u64>| time_ms.map_or(now_ms, |time_ms| time_ms.min(now_ms));
        match &name[..] {
            "FORCE" => claim.is_forced = true,
            "JUSTID" => claim.only_ids = true,
            "IDLE" => {
                claim.delivered_ms =
                    not_later(u64::try_from(number()?).ok().and_then(|ms| now_ms.checked_sub(ms)))
            }
            "TIME" => claim.delivered_ms = not_later(u64::try_from(number()?).ok()),
            "RETRYCOUNT" => claim.deliveries = u64::try_from(number()?).ok(),
            "LASTID" => last_id = ids::exact(options.next().ok_or_else(unknown)?)?,
            _ => return Err(unknown()),
        }
    }
    change_as_consumer(draft, &words[0], &words[1], |stream, group| {
        for id in &ids {
            claim.admit(stream, *id, stream.pending(group, *id).as_ref())?;
        }
        group.last_id = group.last_id.max(last_id);
        stream.see_consumer(group, claim.consumer, now_ms, None);
        ids.into_iter().for_each(|id| claim.try_entry(stream, group, id));
        Ok(Reply::Array(claim.claimed))
    })
}

pub(in crate::command) fn claim_idle(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let mut claim = Claim::new(words, draft, "XAUTOCLAIM")?;
    let (start, mut count, mut options) = (ids::bound(&words[4], false)?, 100, words[5..].iter());
    while let Some(option) = options.next() {
        if is(option, "JUSTID") {
            claim.only_ids = true;
            continue;
        }
        let given = integer(options.next().filter(|_| is(option, "COUNT")).ok_or(SYNTAX)?);
        let given = given
            .filter(|count| (1..=i64::MAX / 16).contains(count))
            .ok_or(Refusal::new("ERR COUNT must be > 0"))?;
        count = usize::try_from(given).unwrap_or(usize::MAX);
    }
    let (stream, group) = find(draft, words)?;
    let (mut ids, mut next) = (Vec::new(), 0);
    for (tried, pending) in stream.pending_range(&group, None, start..=StreamId::MAX, false).enumerate() {
        if ids.len() == count || tried == count.saturating_mul(ATTEMPTS_PER_CLAIM) {
            next = pending.id;
            break;
        }
        if claim.admit(stream, pending.id, Some(&pending))? {
            ids.push(pending.id);
        }
    }
    change_as_consumer(draft, &words[0], &words[1], |stream, group| {
        stream.see_consumer(group, claim.consumer, claim.now_ms, None);
        ids.into_iter().for_each(|id| claim.try_entry(stream, group, id));
        Ok(Reply::Array(vec![ids::reply(next), Reply::Array(claim.claimed), Reply::Array(claim.deleted)]))
    })
}
