//! Commands on one set, and `SMOVE`.

use bytes::Bytes;

use super::budget::Budget;
use super::collections::{Elements, collect, names, pop_count, remove_found};
use super::definition::Outcome;
use super::words::bulk;
use crate::collection::Kind::Set;
use crate::draft::Draft;
use crate::notification::Class;
use crate::reply::Reply;
use crate::request::integer;

/// Redis returns up to this many members in ascending order, if all are integers. Some programs rely on that.
const SORTED_INTEGERS_MAX: usize = 512;

pub(super) fn order_integers<T>(members: &mut [T], name: impl Fn(&T) -> &Bytes) {
    if members.len() <= SORTED_INTEGERS_MAX && members.iter().all(|member| integer(name(member)).is_some()) {
        members.sort_by_cached_key(|member| integer(name(member)));
    }
}

pub(super) fn members_reply(mut members: Elements) -> Reply {
    order_integers(&mut members, |(member, _)| member);
    Reply::Set(names(members))
}

pub(super) fn add(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let added = draft.change(&words[0], Set, |set| {
        Ok(words[1..].iter().filter(|member| set.set((*member).clone(), Bytes::new())).count())
    })?;
    if added > 0 {
        draft.notify(Class::Set, "sadd", &words[0]);
    }
    Ok(Reply::count(added))
}

pub(super) fn contains_many(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let set = draft.collection(&words[0], Set)?;
    Ok(Reply::Array(words[1..].iter().map(|member| Reply::bool(set.get(member).is_some())).collect()))
}

pub(super) fn members(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    collect(draft.reply_limit(), draft.collection(&words[0], Set)?.iter()).map(members_reply)
}

pub(super) fn move_member(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let (from, to, member) = (&words[0], &words[1], &words[2]);
    if !draft.exists(from) {
        return Ok(Reply::bool(false));
    }
    draft.load(to, &[Set])?;
    let is_member = draft.collection(from, Set)?.get(member).is_some();
    if is_member && from != to {
        // Add first, because only that can fail.
        let is_added = draft.change(to, Set, |set| Ok(set.set(member.clone(), Bytes::new())))?;
        draft.change(from, Set, |set| Ok(set.remove(member)))?;
        draft.notify_removal(Class::Set, "srem", from);
        if is_added {
            draft.notify(Class::Set, "sadd", to);
        }
    }
    Ok(Reply::bool(is_member))
}

pub(super) fn pop(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let count = pop_count(&words[1..])?;
    let mut budget = Budget::new(draft.reply_limit());
    let chosen = draft.collection(&words[0], Set)?.random(count.unwrap_or(1), true);
    let mut popped =
        chosen.map(|pair| budget.pop(pair.0.len()).map(|()| pair)).collect::<Result<Elements, _>>()?;
    remove_found(draft, &words[0], Set, &popped)?;
    if !popped.is_empty() {
        draft.notify_removal(Class::Set, "spop", &words[0]);
    }
    Ok(match count {
        Some(_) => Reply::Set(names(popped)),
        None => bulk(popped.pop().map(|(member, _)| member)),
    })
}
