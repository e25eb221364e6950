//! The requests on a link to another server, and how long clients wait for their answers.

use std::collections::VecDeque;
use std::time::Duration;

use futures::future::select_ok;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

use super::messages::Answer;
use crate::relay::transport::Outbox;

/// How long a client waits for another server. After that, the server is *late*, and no client waits for it.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// A late server is waited for again once it has answered this quickly.
const PROMPT: Duration = Duration::from_millis(500);
/// A link is closed if its answers take this long, which limits its queue.
const DELAY_MAX: Duration = Duration::from_secs(30);

pub(super) struct Outgoing {
    outbox: Outbox,
    /// When each request was sent, and who waits for its answer.
    unanswered: VecDeque<(Instant, oneshot::Sender<Answer>)>,
    was_late: bool,
    /// Another version closes the link at a request that it does not know.
    pub(super) has_same_version: bool,
}

impl Outgoing {
    pub(super) fn new(outbox: Outbox) -> Self {
        Self { outbox, unanswered: VecDeque::new(), was_late: false, has_same_version: false }
    }

    pub(super) fn is_late(&self) -> bool {
        self.was_late || self.unanswered.front().is_some_and(|(sent, _)| sent.elapsed() >= ANSWER_TIMEOUT)
    }

    pub(super) fn is_full(&self) -> bool {
        self.outbox.is_full()
    }

    /// Sends an encoded request. Returns where its answer arrives, unless the server is late.
    pub(super) fn send(&mut self, request: Vec<u8>) -> Option<oneshot::Receiver<Answer>> {
        let answer = self.send_patiently(request);
        (!self.is_late()).then_some(answer)
    }

    /// Like [`Self::send`], for a request that no client waits for.
    pub(super) fn send_patiently(&mut self, request: Vec<u8>) -> oneshot::Receiver<Answer> {
        let (sender, answer) = oneshot::channel();
        self.outbox.send(request);
        self.unanswered.push_back((Instant::now(), sender));
        answer
    }

    /// Passes on the answer to the oldest request. Returns `false` if the link must be closed.
    pub(super) fn answered(&mut self, answer: Answer) -> bool {
        let Some((sent, sender)) = self.unanswered.pop_front() else { return false };
        let _nobody_waits = sender.send(answer);
        self.was_late = sent.elapsed() >= if self.was_late { PROMPT } else { ANSWER_TIMEOUT };
        sent.elapsed() < DELAY_MAX
    }
}

/// The coming answers of the other servers to one request.
#[derive(Default)]
pub(crate) struct Answers(pub(super) Vec<oneshot::Receiver<Answer>>);

impl Answers {
    /// The answers that arrive in time.
    pub(super) async fn collect(self) -> Vec<Answer> {
        let (deadline, mut all) = (Instant::now() + ANSWER_TIMEOUT, Vec::new());
        for answer in self.0 {
            all.extend(timeout_at(deadline, answer).await.ok().and_then(Result::ok));
        }
        all
    }

    /// Waits until each server has answered or is late.
    pub(crate) async fn wait(self) {
        self.collect().await;
    }

    /// Waits until one server has answered, or all are late.
    pub(crate) async fn wait_for_one(self) {
        if !self.0.is_empty() {
            drop(timeout(ANSWER_TIMEOUT, select_ok(self.0)).await);
        }
    }
}
