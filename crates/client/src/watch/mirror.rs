//! Mirrors: an up-to-date copy of some entries in the program's memory.

use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use bytes::Bytes;
use raftmap_proto::v1::failure::Code;
use raftmap_proto::v1::{TimeRequest, WatchRequest};
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

use super::interruption::OnInterruption;
use super::mirrored::Mirrored;
use super::{Changes, Watch, Watching};
use crate::call::{into_future, timeout_option};
use crate::client::Client;
use crate::entry::Entry;
use crate::error::{Cause, Error};

/// The pause after an error. A refusal returns at once.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often the cluster's clock is read. It can run slower than this machine's, by 1 ms per second.
const CLOCK_INTERVAL: Duration = Duration::from_mins(1);

impl Client {
    /// Keeps a copy of all entries whose keys begin with `prefix` in memory. Returns once the copy is complete.
    ///
    /// ```no_run
    /// # async fn example(client: raftmap_client::Client) -> Result<(), raftmap_client::Error> {
    /// let mut config = client.mirror("config/").await?;
    /// println!("{:?}", config.get("config/colour"));
    /// config.changed().await?;
    /// println!("{:?} of revision {}", config.get("config/colour"), config.revision());
    /// # Ok(()) }
    /// ```
    pub fn mirror(&self, prefix: impl Into<Bytes>) -> MirrorRequest<'_> {
        MirrorRequest { watch: self.watch().prefix(prefix), timeout: None }
    }

    /// Like [`Self::mirror`], for the keys of [`Watch::range`].
    pub(crate) fn mirror_range(&self, start: Bytes, end: Bytes) -> MirrorRequest<'_> {
        MirrorRequest { watch: self.watch().range(start, end), timeout: None }
    }
}

/// A mirror that has not started. Await it to start it. This fails if no server accepts the watch, or if the copy is
/// not complete within the timeout, when one is set.
#[must_use = "a call runs once it is awaited"]
pub struct MirrorRequest<'a> {
    watch: Watch<'a>,
    timeout: Option<Duration>,
}

impl MirrorRequest<'_> {
    timeout_option!();

    /// Sets a function that is called if the copy may be outdated, because the servers refuse it, or none has served
    /// it for the client's timeout; see [`Watch::on_interruption`].
    pub fn on_interruption(mut self, report: impl Fn(&Error) + Send + Sync + 'static) -> Self {
        self.watch = self.watch.on_interruption(report);
        self
    }

    async fn begin(self) -> Result<Mirror, Error> {
        let Some(timeout) = self.timeout else { return self.fill().await };
        let late =
            |_| Error::not_applied(Code::DEADLINE, format!("the entries did not arrive within {timeout:?}"));
        tokio::time::timeout(timeout, self.fill()).await.map_err(late)?
    }

    async fn fill(self) -> Result<Mirror, Error> {
        let Watch { client, request, on_interruption, .. } = self.watch;
        let copy = Arc::new(RwLock::new(Mirrored::new()));
        let (status, mut changed) = watch::channel(Ok(0));
        let updater = Updater {
            client: client.clone(),
            request,
            on_interruption,
            copy: Arc::clone(&copy),
            status,
            clock_is_due: Notify::new(),
        };
        let watching = updater.load(self.timeout).await?;
        updater.read_clock().await;
        changed.mark_unchanged();
        let task = tokio::spawn(async move {
            tokio::select! {
                never = updater.keep_updated(watching) => never,
                never = updater.keep_clock() => never,
            }
        });
        Ok(Mirror { copy, changed, task })
    }
}

into_future!(MirrorRequest::begin -> Mirror);

/// Waits for the next message of a watch, including those without changes.
async fn next_message(watching: &mut Watching) -> Result<Changes, Error> {
    poll_fn(|cx| watching.poll_message(cx)).await.unwrap_or_else(|| Err(without_runtime()))
}

fn without_runtime() -> Error {
    let reason =
        "the mirror is not updated any more, because its tokio runtime has shut down: start another mirror";
    Error::NotApplied(Box::new(Cause { reason: reason.to_owned(), ..Cause::default() }))
}

/// The task of a mirror.
struct Updater {
    client: Client,
    request: WatchRequest,
    on_interruption: Option<OnInterruption>,
    copy: Arc<RwLock<Mirrored>>,
    status: watch::Sender<Result<u64, Error>>,
    clock_is_due: Notify,
}

impl Updater {
    fn copy(&self) -> RwLockWriteGuard<'_, Mirrored> {
        self.copy.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a watch, and replaces the copy by the current entries.
    async fn load(&self, timeout: Option<Duration>) -> Result<Watching, Error> {
        let (request, on_interruption) = (self.request.clone(), self.on_interruption.clone());
        let mut watching =
            Watch { client: &self.client, request, timeout, on_interruption, ends_if_refused: true }.await?;
        self.apply(Changes { reset: true, ..next_message(&mut watching).await? });
        Ok(watching)
    }

    fn apply(&self, changes: Changes) {
        let (has_changed, revision) = (changes.reset || !changes.changes.is_empty(), changes.revision);
        if self.copy().apply(changes) {
            self.clock_is_due.notify_one();
        }
        if has_changed {
            self.status.send_modify(|status| *status = Ok(revision));
        }
    }

    async fn keep_updated(&self, mut watching: Watching) -> Infallible {
        loop {
            match next_message(&mut watching).await {
                Ok(changes) => self.apply(changes),
                Err(error) => watching = self.recover(error).await,
            }
        }
    }

    /// Reports why the watch has ended, until another one has loaded the entries.
    async fn recover(&self, mut error: Error) -> Watching {
        self.copy().refusal = Some(error.clone());
        match &self.on_interruption {
            Some(report) => report(&error),
            None => tracing::warn!("a mirror is not updated, and keeps trying: {error}"),
        }
        loop {
            self.status.send_modify(|status| *status = Err(error));
            tokio::time::sleep(RETRY_PAUSE.mul_f64(0.5 + fastrand::f64())).await;
            match self.load(None).await {
                Ok(watching) => return watching,
                Err(next) => error = next,
            }
        }
    }

    async fn keep_clock(&self) -> Infallible {
        let mut pause = CLOCK_INTERVAL;
        loop {
            let _is_early = tokio::time::timeout(pause, self.clock_is_due.notified()).await;
            pause = if self.read_clock().await { CLOCK_INTERVAL } else { RETRY_PAUSE };
        }
    }

    /// Reads the cluster's clock, if entries expire. Returns `false` if it should try again soon.
    async fn read_clock(&self) -> bool {
        if !self.copy().has_expiry {
            return true;
        }
        match self.client.call_within(TimeRequest::default(), self.client.timeouts(None).attempt).await {
            Ok(time) => {
                self.copy().set_clock(time.cluster_time_ms);
                true
            }
            Err(_) => false,
        }
    }
}

/// A copy of some entries in this program's memory, updated in the background. Reads need no network, and return the
/// state of the cluster at [one revision](Self::revision), without the entries that have expired since. Only dropping
/// the mirror ends the updates.
///
/// Its reads cannot fail, so [`Self::check`] tells whether the servers refuse it. Those of a
/// [typed mirror](crate::typed::Mirror) check that themselves.
pub struct Mirror {
    copy: Arc<RwLock<Mirrored>>,
    changed: watch::Receiver<Result<u64, Error>>,
    task: JoinHandle<Infallible>,
}

impl Mirror {
    fn copy(&self) -> RwLockReadGuard<'_, Mirrored> {
        self.copy.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the entry of `key`, or `None` if it is absent.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<Entry> {
        self.copy().get(key.as_ref())
    }

    /// Returns all entries in key order.
    pub fn entries(&self) -> Vec<Entry> {
        self.entries_from([])
    }

    /// Returns the entries from `key` on (inclusive), in key order.
    pub fn entries_from(&self, key: impl AsRef<[u8]>) -> Vec<Entry> {
        self.copy().entries_from(key.as_ref())
    }

    /// Returns the revision of the copy. It contains all changes up to that revision and none after it.
    pub fn revision(&self) -> u64 {
        self.copy().revision
    }

    /// Returns the time since a server last confirmed that the copy is complete. It is at most about two seconds while
    /// the cluster can be reached.
    pub fn age(&self) -> Duration {
        self.copy().age()
    }

    /// Checks that the copy is still updated. Servers that cannot be reached are no error: see [`Self::age`].
    ///
    /// # Errors
    /// If the servers have refused the mirror, for example because of its permissions or because they belong to another
    /// cluster, and it is not current again yet. Also if its embedded node or its runtime has stopped.
    pub fn check(&self) -> Result<(), Error> {
        if self.task.is_finished() {
            return Err(without_runtime());
        }
        self.copy().refusal.clone().map_or(Ok(()), Err)
    }

    /// Waits until something has changed since the last call, or since the mirror started. Returns the revision.
    ///
    /// # Errors
    /// Those of [`Self::check`]. The mirror keeps trying, so a later call returns once it is current again.
    pub async fn changed(&mut self) -> Result<u64, Error> {
        self.changed.changed().await.map_err(|_| without_runtime())?;
        self.changed.borrow_and_update().clone()
    }
}

impl Drop for Mirror {
    fn drop(&mut self) {
        self.task.abort();
    }
}
