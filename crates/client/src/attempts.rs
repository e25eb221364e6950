//! The attempts of one call. Each sends the request to one server.

use std::time::Duration;

use tokio::time::Instant;

use crate::calls::{Call, StreamingCall};
use crate::error::Error;
use crate::messages::Messages;
use crate::network::Target;
use crate::retry::{Failed, History, Next};
use crate::servers::{Server, Servers};
use crate::timeouts::{Timeouts, sending_time};

pub(crate) struct Attempts<'a> {
    servers: &'a Servers,
    timeouts: Timeouts,
    pub(crate) deadline: Instant,
    history: History,
}

impl<'a> Attempts<'a> {
    pub(crate) fn new(servers: &'a Servers, timeouts: Timeouts) -> Self {
        Self { servers, timeouts, deadline: Instant::now() + timeouts.call, history: History::default() }
    }

    /// The deadline of an attempt that starts now and sends `bytes` bytes.
    fn attempt_deadline(&self, bytes: usize) -> Instant {
        self.deadline.min(Instant::now() + self.timeouts.attempt + sending_time(bytes))
    }

    /// Makes one attempt: sends `request`, which has about `bytes` bytes, to a server and waits for the response.
    pub(crate) async fn call<C: Call>(
        &self,
        request: &C,
        target: Target,
        bytes: usize,
    ) -> Result<C::Response, Failed> {
        let server = self.servers.pick(target, self.deadline).await;
        let response = server.call(request, self.attempt_deadline(bytes)).await;
        response.inspect_err(|failed| self.record_failure(&server, failed))
    }

    /// Makes one attempt to open a stream of messages, each of which may take up to `message_timeout`.
    pub(crate) async fn open<C: StreamingCall>(
        &self,
        request: &C,
        target: Target,
        message_timeout: Duration,
    ) -> Result<Messages<C::Message>, Failed> {
        let server = self.servers.pick(target, self.deadline).await;
        let opened = Messages::open(server.clone(), request, self.attempt_deadline(0), message_timeout).await;
        opened.inspect_err(|failed| self.record_failure(&server, failed))
    }

    /// Updates what is known of the servers after a failed attempt. If the attempt only failed because the whole call
    /// timed out, that says nothing about the server.
    fn record_failure(&self, server: &Server, failed: &Failed) {
        if Instant::now() < self.deadline {
            self.servers.record_failure(server, failed);
        }
    }

    /// Handles a failed attempt: waits before the next one and returns how to continue, or ends the call.
    pub(crate) async fn retry(&mut self, failed: &Failed) -> Result<Next, Error> {
        // Boxed because it is rare: otherwise every call would have space for it in its own future.
        Box::pin(self.retry_after_pause(failed)).await
    }

    async fn retry_after_pause(&mut self, failed: &Failed) -> Result<Next, Error> {
        if Instant::now() >= self.deadline {
            self.history.record_timeout(failed);
            return Err(self.give_up());
        }
        let next = self.history.record(failed);
        if next == Next::End {
            return Err(std::mem::take(&mut self.history).into_error());
        }
        if failed.needs_more_time {
            // Otherwise a cluster that is slower than one attempt would fail every call, whatever its timeout.
            self.timeouts = Timeouts::new(self.timeouts.call, 2 * self.timeouts.attempt);
        }
        let next_attempt = Instant::now() + self.history.pause(failed, fastrand::f64());
        if next_attempt >= self.deadline {
            return Err(self.give_up());
        }
        tokio::time::sleep_until(next_attempt).await;
        Ok(next)
    }

    /// The error of a call whose timeout has passed.
    pub(crate) fn give_up(&mut self) -> Error {
        std::mem::take(&mut self.history).give_up(self.timeouts.call)
    }

    /// The error of a call that could not be sent in time, because the client had too much in flight. `unit` names what
    /// `limit` counts, such as "reads".
    pub(crate) fn give_up_waiting(&mut self, limit: usize, unit: &str) -> Error {
        self.history.record_limit(limit, unit);
        self.give_up()
    }
}
