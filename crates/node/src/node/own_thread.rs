//! The thread that starts a node, runs its background tasks, and closes it. So none of that depends on the runtime of
//! the program, or on a future that the program can drop.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, FutureExt};
use raftmap_replica::Event;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tracing::instrument::WithSubscriber;

use super::life::{End, Life, Owner};
use super::{Node, POLL_INTERVAL, StartFailure};
use crate::runtime::{NodeError, NodeStop, StateHandle, StopCause};

/// How long a stalled server can delay the shutdown of another.
const LINKS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a node that its cluster has rejected may take to send its last messages.
const REJECTED_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a read may keep the state open. It runs in a task of the program, which may be blocked.
const READS_TIMEOUT: Duration = Duration::from_secs(5);

/// A node that has started, and what belongs to it.
pub(crate) struct Started {
    pub(crate) node: Node,
    /// Must end soon after [`Life::ending`].
    pub(crate) beside: BoxFuture<'static, ()>,
    /// Runs once all is closed, if the node has stopped by itself.
    pub(crate) after_stop: Box<dyn FnOnce(&NodeStop) + Send>,
}

impl Started {
    pub(super) fn alone(node: Node) -> Self {
        Self { node, beside: std::future::ready(()).boxed(), after_stop: Box::new(|_| ()) }
    }
}

/// Runs `start` on a new thread, and returns the program's handle. With `workers`, tasks get so many further threads.
pub(crate) async fn start_on_own_thread<E: From<StartFailure> + Send + 'static>(
    workers: Option<NonZeroUsize>,
    start: impl FnOnce(Arc<Life>) -> BoxFuture<'static, Result<Started, E>>,
) -> Result<Node, E> {
    let life = Arc::<Life>::default();
    let (owner, (reply, started)) = (Owner(Arc::clone(&life)), oneshot::channel());
    let start = start(Arc::clone(&life)).with_current_subscriber();
    let failed = |error| StartFailure::Ended(NodeError::Thread { thread: "node", source: Arc::new(error) });
    let run = move || {
        // Also after a panic.
        let closed = life.closed.clone().drop_guard();
        let refusal = match runtime(workers) {
            Ok(runtime) => match runtime.block_on(unless_ending(&life, start)) {
                Some(Ok(started)) => {
                    drop(reply.send(Ok(started.node.clone())));
                    return live(runtime, started);
                }
                Some(Err(error)) => error,
                None => return,
            },
            Err(error) => failed(error).into(),
        };
        drop(closed);
        drop(reply.send(Err(refusal)));
    };
    thread::Builder::new().name("raftmap-node".to_owned()).spawn(run).map_err(failed)?;
    let panicked = NodeError::Panicked { thread: "node", message: "the start has failed".to_owned() };
    let node = started.await.map_err(|_| StartFailure::Ended(panicked))??;
    Ok(Node { owner: Some(Arc::new(owner)), ..node })
}

fn runtime(workers: Option<NonZeroUsize>) -> std::io::Result<Runtime> {
    let mut builder =
        if workers.is_some() { Builder::new_multi_thread() } else { Builder::new_current_thread() };
    builder
        .worker_threads(workers.map_or(1, NonZeroUsize::get))
        .thread_name("raftmap-node")
        .enable_all()
        .build()
}

async fn unless_ending<T>(life: &Life, future: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        _ = life.ending() => None,
        output = future => Some(output),
    }
}

fn live(runtime: Runtime, Started { node, beside, after_stop }: Started) {
    let shared = &node.shared;
    let beside = runtime.spawn(beside);
    runtime.block_on(async {
        if let Some(stop) = unless_ending(&shared.life, shared.failstop.stopped()).await {
            let has_failed = stop.cause == StopCause::Failed;
            shared.life.end_with(if has_failed { End::Failed } else { End::Gracefully(REJECTED_TIMEOUT) });
        }
        let end = shared.life.ending().await;
        node.stop(end).await;
        if let End::Gracefully(time) = end {
            let _timed_out = timeout(time.max(LINKS_TIMEOUT), beside).await;
        }
    });
    // Their tasks end before the state is closed.
    drop(runtime);
    shared.runtimes.stop();
    // One of those tasks may have started a further thread.
    while shared.failstop.has_threads() {
        thread::sleep(POLL_INTERVAL);
    }
    metrics::gauge!("raftmap_is_leader").set(0);
    metrics::gauge!("raftmap_ready").set(0);
    close_state(shared.state.close());
    if let Some(stop) = shared.failstop.stop_reason() {
        after_stop(&stop);
    }
}

fn close_state(mut state: Arc<StateHandle>) {
    let until = Instant::now() + READS_TIMEOUT;
    while let Err(in_use) = Arc::try_unwrap(state) {
        if Instant::now() >= until {
            return tracing::warn!(
                "a call that nobody awaits keeps the files of the stopped node open: drop it"
            );
        }
        state = in_use;
        thread::sleep(POLL_INTERVAL);
    }
}

impl Node {
    /// Stops nodes as if all their handles were dropped, and blocks until they have closed.
    pub(crate) fn close_now(nodes: &[Self]) {
        nodes.iter().for_each(|node| node.shared.life.end_with(End::Dropped));
        while !nodes.iter().all(|node| node.shared.life.closed.is_cancelled()) {
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Ends the replica, its threads and the connections to other servers.
    async fn stop(&self, end: End) {
        let shared = &self.shared;
        if let End::Gracefully(time) = end {
            self.finish_requests(time).await;
        }
        shared.watches.end();
        shared.inbox.stop();
        if matches!(end, End::Gracefully(_)) {
            shared.peers.stop().await;
        } else {
            shared.peers.cut();
        }
        shared.failstop.threads_ended().await;
    }

    async fn finish_requests(&self, time: Duration) {
        let shared = &self.shared;
        // The successor may shut down, too. An election timeout can be longer than the time that is left to save the state.
        let is_connected =
            |id| shared.peers.status().iter().any(|peer| peer.id == id && peer.connected.is_some());
        self.transfer_leadership(None, is_connected).await;
        // Followers close their links once they have the answers to what they have forwarded.
        let _timed_out = timeout(time.min(LINKS_TIMEOUT), shared.peers.links_ended()).await;
        shared.shut_down.store(true, Ordering::Relaxed);
        shared.watches.end();
        shared.inbox.event(Event::ShutDown);
        let idle = async {
            while self.replica_status().await.is_ok_and(|status| status.requests > 0) {
                sleep(POLL_INTERVAL).await;
            }
        };
        // Requests that are still running then fail with an unknown outcome.
        let _timed_out = timeout(time, idle).await;
    }
}
