//! Redis clients that use lists and streams as queues. All items are unique.

mod jobs;
mod moves;
mod steps;
mod stream;
mod turns;

use std::path::Path;

use tokio::task::JoinSet;

use crate::error::Failure;
use crate::redis_session::Sessions;

pub(crate) struct Queues {
    sessions: Sessions,
    /// Each checks its own history, and returns the number of its acknowledged items.
    workloads: JoinSet<Result<usize, String>>,
}

impl Queues {
    /// `folder` contains the servers' directories.
    pub(crate) fn start(folder: &Path, prefix: &str, seed: u64) -> Self {
        let (mut sessions, mut workloads) = (Sessions::new(folder, seed), JoinSet::new());
        let mut open = |name: &str| (format!("{prefix}{name}"), [(); 2].map(|()| sessions.open()));
        let ((key, producers), (_, consumers)) = (open("jobs"), open(""));
        workloads.spawn_blocking(move || jobs::run(&key, producers, consumers));
        let (key, movers) = open("moves");
        workloads.spawn_blocking(move || moves::run(&key, movers));
        let (key, clients) = open("stream");
        workloads.spawn_blocking(move || stream::run(&key, clients));
        let (key, [client, _]) = open("turns");
        workloads.spawn_blocking(move || turns::run(&key, client));
        Self { sessions, workloads }
    }

    /// Returns the number of acknowledged items if all checks pass.
    pub(crate) async fn finish(self) -> Result<u64, Failure> {
        drop(self.sessions);
        let counts = self.workloads.join_all().await.into_iter();
        counts.map(|count| count.map(|count| count as u64).map_err(Failure::Redis)).sum()
    }
}
