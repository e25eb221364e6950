//! The signals that end a command which must clean up first.

use futures::future::select_all;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::exit::Failure;

/// Catches a signal from now on. Needs a tokio runtime.
pub(crate) fn catch(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind).map_err(|error| Failure::Failed(format!("cannot handle signals: {error}")))
}

/// Signals that no longer terminate the process.
pub(crate) struct Interrupts(Vec<Signal>);

impl Interrupts {
    /// Catches SIGINT, SIGTERM and SIGHUP.
    pub(crate) fn all() -> Result<Self, Failure> {
        Self::of(&[SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()])
    }

    pub(crate) fn of(kinds: &[SignalKind]) -> Result<Self, Failure> {
        kinds.iter().copied().map(catch).collect::<Result<_, _>>().map(Self)
    }

    /// Waits for one of the signals. One that has arrived earlier counts, too.
    pub(crate) async fn next(&mut self) {
        let any = select_all(self.0.iter_mut().map(|signal| Box::pin(signal.recv())));
        any.await;
    }

    /// Runs `work` until a signal arrives, and then drops it.
    pub(crate) async fn end<T, E: From<Failure>>(
        &mut self,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        tokio::select! {
            biased;
            () = self.next() => Err(Failure::Interrupted.into()),
            result = work => result,
        }
    }
}
