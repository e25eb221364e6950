//! Recognizes a script that is a pop: its only write removes elements, which it returns. Sidekiq takes its due jobs
//! that way. Only the reply has such elements, so they need a receipt.

use std::collections::HashSet;

use bytes::Bytes;
use raftmap_redis_data::command::Command;
use raftmap_redis_data::draft::Draft;
use raftmap_redis_data::refusal::Refusal;
use raftmap_redis_data::reply::Reply;
use raftmap_redis_data::request::Request;

use super::call::Call;

/// What the writes of a script amount to so far.
pub(super) enum Pop {
    Possible,
    /// This request puts the elements back.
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
        let of_removal = if is_first_write { command.undo_ahead(draft, words) } else { None };
        let reply = command.run_as_part(draft, words)?;
        if is_first_write && let Some(undo) = of_removal.or_else(|| command.undo(words, &reply)) {
            *self = Self::Done(undo);
        }
        Ok(reply)
    }

    /// The request that puts back what the script returns, unless its client has named that itself.
    pub(super) fn undo(self, call: &Call, reply: &Reply) -> Option<Request> {
        let Self::Done(undo) = self else { return None };
        let mut strings = Vec::new();
        reply.add_strings(&mut strings);
        let mut returned: HashSet<_> = strings.iter().collect();
        call.arguments.iter().for_each(|argument| _ = returned.remove(argument));
        // The request is `ZADD key NX score member …`, or has only elements after its key.
        let (first, step) = if undo[0] == "zadd" { (4, 2) } else { (2, 1) };
        undo[first..].iter().step_by(step).all(|element| returned.contains(element)).then_some(undo)
    }
}
