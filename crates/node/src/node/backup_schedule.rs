//! Writes backups into a folder at an interval.

use std::convert::Infallible;
use std::io;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures::StreamExt;
use metrics::{counter, gauge};
use raftmap_raft::LogIndex;
use tokio::sync::{mpsc, oneshot};

use super::Node;
use super::tallies::Backups;
use crate::api::{Call, ReadOptions};
use crate::backup::BackupFolder;

/// A failed backup is repeated after this time, if the interval is longer.
const RETRY_AFTER: Duration = Duration::from_mins(10);
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How often an empty cluster is checked for its first key.
const FIRST_KEY_PAUSE: Duration = Duration::from_millis(250);

/// Where and how often a server writes backups.
#[derive(Clone, Debug)]
pub struct BackupSchedule {
    /// The folder. It is created if its parent exists.
    pub folder: PathBuf,
    /// The time from the end of a backup to the start of the next.
    pub every: Duration,
    /// How many backups to keep.
    pub kept: NonZeroUsize,
    /// A backup fails after this time, because it keeps old data on the disk.
    pub time_max: Duration,
}

/// Why a server without data must not form the cluster with this ID, if `backups` has a backup of it.
pub async fn objection_to_forming(backups: Option<&Path>, cluster: u128) -> Option<String> {
    let folder = backups?.to_owned();
    let (_, file) = on_own_thread(move || Ok(BackupFolder::furthest_in(&folder, cluster))).await.ok()??;
    Some(format!(
        "{} is a backup of this cluster, so it does not form an empty one. If the disk is not mounted, mount it and \
         restart. If it is lost, follow docs/recover.md. To begin without data, move the backups out of that folder",
        file.display()
    ))
}

impl Node {
    /// Writes backups until the future is dropped.
    #[doc(hidden)]
    pub async fn back_up_regularly(&self, schedule: &BackupSchedule) -> Infallible {
        let (folder, failures) = (
            BackupFolder::new(
                schedule.folder.clone(),
                self.identity(),
                self.shared.given_peer_address.as_deref(),
            ),
            counter!("raftmap_backups_failed_total"),
        );
        failures.increment(0);
        self.report_backups(Backups { every: schedule.every, last: None, failure: None });
        let (found, path, cluster) = (folder.clone(), schedule.folder.clone(), self.identity().cluster());
        let found = on_own_thread(move || {
            found.create().map(|()| (found.last_time(), BackupFolder::furthest_in(&path, cluster)))
        })
        .await;
        let (is_usable, (last, furthest)) = (found.is_ok(), found.unwrap_or_default());
        let mut backups = Backups { every: schedule.every, last, failure: None };
        self.report_backups(backups.clone());
        let follows_a_loss = self.lacks_writes_of(furthest).await;
        let mut pause = backups.age().map_or(Duration::ZERO, |age| schedule.every.saturating_sub(age));
        // If the folder is unusable, the first attempt reports that at once.
        if last.is_none() && is_usable {
            self.await_first_key().await;
            // That key may be a client's heartbeat, or the start of a revert. The good backup must stay the last one.
            if follows_a_loss {
                tracing::info!("the first backup waits for one interval, so that the cluster can be filled");
                pause = schedule.every;
            }
        }
        loop {
            self.report_backups(backups.clone());
            tokio::time::sleep(pause).await;
            match self.back_up(folder.clone(), schedule).await {
                Ok(()) => {
                    (backups.last, backups.failure, pause) = (Some(SystemTime::now()), None, schedule.every)
                }
                Err(error) => {
                    tracing::error!(%error, folder = %schedule.folder.display(), "the scheduled backup has failed");
                    failures.increment(1);
                    (backups.failure, pause) = (Some(error.to_string()), schedule.every.min(RETRY_AFTER));
                }
            }
        }
    }

    /// Whether this backup is ahead of the cluster, as after a loss or a rollback of all disks. Logs that.
    async fn lacks_writes_of(&self, backup: Option<(LogIndex, PathBuf)>) -> bool {
        let Some((revision, file)) = backup else { return false };
        let is_current =
            self.await_readable(ReadOptions::default(), self.call_when_ready().await).await.is_ok();
        let lacks =
            is_current && self.replica_status().await.is_ok_and(|status| status.raft.applied < revision);
        if lacks {
            tracing::warn!(
                file = %file.display(),
                "a backup has later revisions than the cluster: if disks were lost or rolled back, it has the missing writes (docs/recover.md)"
            );
        }
        lacks
    }

    async fn await_first_key(&self) {
        let mut is_logged = false;
        loop {
            match self.read_maps(ReadOptions::default(), self.call_when_ready().await).await {
                Ok(maps) if !maps.is_empty() => return,
                Ok(_) if !is_logged => {
                    tracing::info!("the cluster is empty: backups begin after its first key");
                    is_logged = true;
                }
                _ => tokio::time::sleep(FIRST_KEY_PAUSE).await,
            }
        }
    }

    async fn call_when_ready(&self) -> Call {
        drop(self.shared.ready.clone().wait_for(|is_ready| *is_ready).await);
        Call { request_id: String::new(), deadline: Instant::now() + START_TIMEOUT, trace: None }
    }

    fn report_backups(&self, backups: Backups) {
        let since_epoch = backups.last.and_then(|last| last.duration_since(UNIX_EPOCH).ok());
        gauge!("raftmap_backup_timestamp_seconds").set(since_epoch.unwrap_or_default().as_secs() as f64);
        self.shared.backups.send_replace(backups);
    }

    async fn back_up(&self, folder: BackupFolder, schedule: &BackupSchedule) -> io::Result<()> {
        let call = self.call_when_ready().await;
        let mut backup = self.begin_backup(call).await.map_err(|failure| io::Error::other(failure.reason))?;
        // The folder may be on the disk of the data. It must then leave room for writes until somebody notices.
        let space = self.replica_status().await.ok().and_then(|status| status.space);
        let free_bytes_min = space.map_or(0, |space| space.required_bytes().saturating_mul(2));
        let ((sender, mut parts), kept) = (mpsc::channel(1), schedule.kept.get());
        let read = async move {
            while let Some(part) = backup.parts.next().await
                && sender.send(part.map_err(|failure| io::Error::other(failure.reason))).await.is_ok()
            {
            }
        };
        let write = on_own_thread(move || {
            let (path, summary) =
                folder.write(std::iter::from_fn(|| parts.blocking_recv()), free_bytes_min)?;
            tracing::info!(file = %path.display(), keys = summary.keys, bytes = summary.bytes, "backup written");
            folder
                .prune(&path, kept)
                .unwrap_or_else(|error| tracing::warn!(%error, "cannot delete old backups"));
            Ok(())
        });
        let both = tokio::time::timeout(schedule.time_max, futures::future::join(read, write)).await;
        both.map_err(|_| io::Error::other("it has exceeded backup-minutes-max"))?.1
    }
}

/// The folder may be on a network disk that hangs. A shutdown does not wait for this thread.
async fn on_own_thread<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, result) = oneshot::channel();
    std::thread::Builder::new().name("raftmap-backup".to_owned()).spawn(move || drop(sender.send(work())))?;
    result.await.map_err(io::Error::other)?
}
