//! Calls a server in the same process, with the timeouts and failures of a call over the network.

use std::sync::Arc;
use std::time::Instant;

use futures::StreamExt;
use raftmap_proto::v1::failure::Code;
use tokio::time::Instant as TokioInstant;

use crate::calls::{Call, StreamingCall};
use crate::local_service::{LocalAnswer, LocalService};
use crate::message_stream::MessageStream;
use crate::retry::{Failed, Next};
use crate::timeouts::server_timeout;

#[derive(Clone)]
pub(crate) struct Local(pub(crate) Arc<dyn LocalService>);

impl Local {
    /// Makes a call, and waits for the response until `until`.
    pub(crate) async fn call<C: Call>(
        &self,
        request: &C,
        until: TokioInstant,
    ) -> Result<C::Response, Failed> {
        self.wait_for(request.in_process(&*self.0, deadline(until)), until).await
    }

    /// Makes a call and returns its messages.
    pub(crate) async fn open<C: StreamingCall>(
        &self,
        request: &C,
        until: TokioInstant,
    ) -> Result<MessageStream<C::Message>, Failed> {
        let messages = self.wait_for(request.in_process(&*self.0, deadline(until)), until).await?;
        let local = self.clone();
        let failed = move |failure| local.failed(Failed::refused("", failure));
        Ok(messages.map(move |message| message.map_err(&failed)).boxed())
    }

    async fn wait_for<T>(&self, response: LocalAnswer<'_, T>, until: TokioInstant) -> Result<T, Failed> {
        let began = TokioInstant::now();
        match tokio::time::timeout_at(until, response).await {
            Ok(result) => result.map_err(|failure| self.failed(Failed::refused("", failure))),
            Err(_) => Err(self.failed(Failed::timed_out("", true, until - began))),
        }
    }

    /// Makes the failure permanent if the server has stopped, and replaces its reason by why the server stopped.
    fn failed(&self, failed: Failed) -> Failed {
        let is_retried = failed.next != Next::End;
        let Some(reason) = is_retried.then(|| self.0.stopped()).flatten() else { return failed };
        let Failed { mut cause, .. } = failed;
        cause.reason = reason;
        cause.code = Some(Code::SHUTTING_DOWN);
        Failed { next: Next::End, cause, ..failed }
    }
}

/// The deadline for the server, slightly before that of the attempt.
fn deadline(until: TokioInstant) -> Instant {
    let now = TokioInstant::now();
    (now + server_timeout(until - now)).into_std()
}
