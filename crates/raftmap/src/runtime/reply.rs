//! Passes the replica's responses to the callers that wait for them.

use std::fmt;

use raftmap_replica::Failure;
use raftmap_state::Answer;
use tokio::sync::mpsc::error::SendError;
use tokio::sync::{mpsc, oneshot};

/// The response to a request: the result of a write, or `None` if a read may proceed.
pub(crate) type Response = Result<Option<Answer>, Failure>;

/// Receives the response. If it is dropped without one, the node has stopped.
#[derive(Debug)]
pub(crate) enum Reply {
    Write(oneshot::Sender<Result<Answer, Failure>>),
    Read(oneshot::Sender<Result<(), Failure>>),
    Callback(Callback),
    /// A reply that a [`Relay`] completes.
    Relayed(Box<Self>, mpsc::UnboundedSender<(Box<Self>, Response)>),
}

impl Reply {
    /// Sends the response. It is dropped if the caller no longer waits.
    pub(super) fn send(self, response: Response) {
        match (self, response.transpose()) {
            (Self::Relayed(reply, relay), result) => {
                // The relay's runtime may have stopped, while the caller waits on another one.
                if let Err(SendError((reply, response))) = relay.send((reply, result.transpose())) {
                    reply.send(response);
                }
            }
            (Self::Read(reply), result) => drop(reply.send(result.transpose().map(drop))),
            (Self::Write(reply), Some(result)) => drop(reply.send(result)),
            (Self::Callback(callback), Some(result)) => callback.call(result),
            (Self::Write(_) | Self::Callback(_), None) => unreachable!("a write ends with a result"),
        }
    }
}

/// Takes the result of a write; `None` if the node has stopped.
type OnResult = Box<dyn FnOnce(Option<Result<Answer, Failure>>) + Send>;

/// A callback that is called exactly once: with a result, or with `None` on drop.
pub(crate) struct Callback(Option<OnResult>);

impl Callback {
    pub(crate) fn new(take: impl FnOnce(Option<Result<Answer, Failure>>) + Send + 'static) -> Self {
        Self(Some(Box::new(take)))
    }

    fn call(mut self, result: Result<Answer, Failure>) {
        if let Some(take) = self.0.take() {
            take(Some(result));
        }
    }
}

impl Drop for Callback {
    fn drop(&mut self) {
        if let Some(take) = self.0.take() {
            take(None);
        }
    }
}

impl fmt::Debug for Callback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Callback").finish_non_exhaustive()
    }
}

/// Completes the replies of several callers on the runtime of these callers.
///
/// If the driver woke each caller itself, each wake-up would take a system call. The callers would also run one by
/// one, so that their connection would send each response in a system call of its own.
pub(super) struct Relay(mpsc::UnboundedReceiver<(Box<Reply>, Response)>);

impl Relay {
    /// Routes the replies of `requests` through a new relay.
    pub(super) fn of<T>(requests: Vec<(T, Reply)>) -> (Vec<(T, Reply)>, Self) {
        let (sender, receiver) = mpsc::unbounded_channel();
        let relayed = |(request, reply)| (request, Reply::Relayed(Box::new(reply), sender.clone()));
        (requests.into_iter().map(relayed).collect(), Self(receiver))
    }

    /// Runs until all replies are completed or dropped.
    pub(super) async fn run(mut self) {
        while let Some((reply, response)) = self.0.recv().await {
            reply.send(response);
            self.deliver_all();
        }
    }

    /// Delivers the responses that have arrived. Unlike `recv`, this never yields to other tasks in between.
    fn deliver_all(&mut self) {
        while let Ok((reply, response)) = self.0.try_recv() {
            reply.send(response);
        }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.0.close();
        self.deliver_all();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use raftmap_raft::Outcome;
    use raftmap_replica::Reason;

    use super::*;

    #[test]
    fn a_relay_delivers_each_response_without_waiting_for_the_others() {
        let [(fast, mut fast_result), (failed, mut failed_result), (lost, mut lost_result)] =
            [(); 3].map(|()| oneshot::channel());
        let (requests, relay) = Relay::of([fast, failed, lost].map(|reply| ((), Reply::Read(reply))).into());
        let [((), fast), ((), failed), ((), lost)] = requests.try_into().unwrap();
        let mut relay = Box::pin(relay.run());

        fast.send(Ok(None));
        assert!(fast_result.try_recv().is_err(), "only the relay wakes callers");
        assert_eq!(relay.as_mut().now_or_never(), None);
        assert_eq!(fast_result.try_recv(), Ok(Ok(())));

        failed.send(Err(Failure { reason: Reason::NoLeader, outcome: Outcome::NotApplied, leader: None }));
        drop(lost);
        assert_eq!(relay.now_or_never(), Some(()));
        assert_eq!(failed_result.try_recv().unwrap().unwrap_err().reason, Reason::NoLeader);
        assert_eq!(lost_result.try_recv(), Err(oneshot::error::TryRecvError::Closed));
    }

    #[test]
    fn responses_arrive_even_if_the_relay_stops() {
        let [(early, mut early_result), (late, mut late_result)] = [(); 2].map(|()| oneshot::channel());
        let (requests, relay) = Relay::of([early, late].map(|reply| ((), Reply::Read(reply))).into());
        let [((), early), ((), late)] = requests.try_into().unwrap();
        early.send(Ok(None));
        drop(relay);
        late.send(Ok(None));
        assert_eq!([early_result.try_recv(), late_result.try_recv()], [Ok(Ok(())), Ok(Ok(()))]);
    }
}
