//! `CLIENT REPLY`: which requests get no reply.

use bytes::Bytes;
use raftmap_redis_data::command::{Outcome, is, wrong_number};
use raftmap_redis_data::refusal::{Refusal, SYNTAX};
use raftmap_redis_data::reply::{OK, Reply};

#[derive(Default)]
pub(super) struct Muting {
    is_off: bool,
    skips_this: bool,
    skips_next: bool,
}

impl Muting {
    /// Call this before each request.
    pub(super) fn next_request(&mut self) {
        self.skips_this = std::mem::take(&mut self.skips_next);
    }

    /// Whether the current request gets no reply. Ask after it has run, if it can change that.
    pub(super) fn is_muted(&self) -> bool {
        self.is_off || self.skips_this
    }

    /// `CLIENT REPLY` with these arguments.
    pub(super) fn set(&mut self, words: &[Bytes]) -> Outcome {
        match words {
            [mode] if is(mode, "ON") => *self = Self::default(),
            [mode] if is(mode, "OFF") => self.is_off = true,
            [mode] if is(mode, "SKIP") => (self.skips_this, self.skips_next) = (true, !self.is_off),
            [_] => return Err(SYNTAX),
            _ => return Err(wrong_number("client|reply")),
        }
        Ok(OK)
    }

    /// Refuses a change within a transaction. Redis would send fewer replies than `EXEC` announces, which no client can
    /// read. A client that sends `ON` expects an answer, so it gets the error.
    pub(super) fn check_in_transaction(&mut self, words: &[Bytes]) -> Result<(), Refusal> {
        let is_on = matches!(words, [mode] if is(mode, "ON"));
        if is_on && !std::mem::take(&mut self.is_off) {
            return Ok(());
        }
        Err(Refusal::new("ERR CLIENT REPLY is not allowed inside a transaction: send it before MULTI"))
    }

    /// `RESET`, whose own reply may still be skipped.
    pub(super) fn reset(&mut self) {
        self.is_off = false;
    }
}

/// Whether a reply is sent even to a muted request: it confirms changes of subscriptions.
pub(super) fn is_push(reply: &Reply) -> bool {
    matches!(reply, Reply::Push(_) | Reply::Multiple(_))
}
