//! Recognizes a script that is a pop: its only write removes one element, which it returns. Sidekiq takes its due jobs
//! that way. Only the reply has such an element, so it needs a receipt.

use bytes::Bytes;
use raftmap_redis_data::command::{self, Command};
use raftmap_redis_data::draft::Draft;
use raftmap_redis_data::number::format_double;
use raftmap_redis_data::refusal::Refusal;
use raftmap_redis_data::reply::Reply;
use raftmap_redis_data::request::Request;

use super::call::Call;

/// What the writes of a script amount to so far.
pub(super) enum Pop {
    Possible,
    /// This request puts the element back, and ends with it.
    Done(Request),
    RuledOut,
}

impl Pop {
    /// Runs a command of the script.
    pub(super) fn run(
        &mut self,
        command: &Command,
        words: &[Bytes],
        draft: &mut Draft,
    ) -> Result<Reply, Refusal> {
        let is_first_write =
            command.writes && matches!(std::mem::replace(self, Self::RuledOut), Self::Possible);
        let of_removal =
            if is_first_write && command.name == "zrem" { undo_of_zrem(words, draft) } else { None };
        let reply = command.run_as_part(draft, words)?;
        if is_first_write && let Some(undo) = of_removal.or_else(|| command.undo(words, &reply)) {
            *self = Self::Done(undo);
        }
        Ok(reply)
    }

    /// The request that puts back what the script returns, unless its client has named that itself.
    pub(super) fn undo(self, call: &Call, reply: &Reply) -> Option<Request> {
        let (Self::Done(undo), Reply::Bulk(element)) = (self, reply) else { return None };
        (undo.last() == Some(element) && !call.arguments.contains(element)).then_some(undo)
    }
}

fn undo_of_zrem(words: &[Bytes], draft: &mut Draft) -> Option<Request> {
    let [key, member] = words else { return None };
    let zscore = command::find(&vec!["zscore".into(), key.clone(), member.clone()]).ok()?;
    let Ok(Reply::Double(score)) = zscore.run_on(draft, words) else { return None };
    Some(vec!["zadd".into(), key.clone(), "NX".into(), format_double(score).into(), member.clone()])
}
