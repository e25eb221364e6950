//! One watch of a node's versioned map.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmap_state::versioned::{Page, Watcher};

use super::feed::Interest;
use crate::api::Failure;
use crate::node::Node;

/// About how many bytes of changes one page covers. A page always has whole revisions.
const PAGE_BYTES: usize = 256 << 10;

/// The time limit for reading a page.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// A watch of the versioned map. It keeps its node running, and does not end by itself.
pub struct VersionedWatch {
    node: Node,
    watcher: Watcher,
    interest: Interest,
    /// The revision up to which the watcher could have read at its last page.
    available: i64,
}

#[doc(hidden)]
impl Node {
    /// Starts a watch. The caller checks that its first revision is not compacted. Needs a tokio runtime.
    ///
    /// # Errors
    /// Fails if the keys are invalid, or the engine has failed.
    pub fn watch_versioned(&self, watcher: Watcher) -> Result<VersionedWatch, Failure> {
        self.shared.limits.check_keys(&watcher.keys)?;
        let (interest, needs_task) =
            self.shared.versioned.feed.register(&watcher.keys, self.versioned_revision()?);
        if needs_task {
            tokio::spawn(self.clone().run_feed());
        }
        Ok(VersionedWatch { node: self.clone(), watcher, interest, available: i64::MAX })
    }

    /// Waits until watches can read the current revision, and returns it or a later one. From then on,
    /// [`VersionedWatch::read`] reads at least that far.
    ///
    /// # Errors
    /// Fails if this server's state cannot be read.
    pub async fn latest_watched_revision(&self) -> Result<i64, Failure> {
        let current = self.versioned_revision()?;
        loop {
            let (marked, is_complete) = self.mark_changes()?;
            if is_complete || marked >= current {
                return Ok(marked);
            }
            tokio::task::yield_now().await;
        }
    }

    /// Returns the revision up to which changes are marked for the watches, and whether there is no later one.
    fn mark_changes(&self) -> Result<(i64, bool), Failure> {
        let view = self.versioned_view()?;
        let marked = self.shared.versioned.feed.catch_up(&view, |read| view.check(read))?;
        Ok((marked, marked >= view.revision()))
    }

    async fn run_feed(self) {
        loop {
            // A failure stops the node, and the watchers find out by themselves.
            let _failed = self.mark_changes();
            if !self.shared.versioned.feed.next_changes().await {
                return;
            }
            // The watchers send their events before more are marked.
            tokio::task::yield_now().await;
        }
    }
}

impl VersionedWatch {
    /// What is watched, and how far it was read.
    pub fn watcher(&self) -> &Watcher {
        &self.watcher
    }

    /// Whether there is more to read at once. If not, wait for [`Self::changed`].
    pub fn is_behind(&self) -> bool {
        self.watcher.next <= self.available
    }

    /// Completes when a watched key may have changed since the last read, or when the watch is dropped.
    pub fn changed(&self) -> impl Future<Output = ()> + Send + use<> {
        let mailbox = Arc::clone(&self.interest.mailbox);
        async move { mailbox.raised.notified().await }
    }

    /// Reads the next events, which may be none, at most up to revision `through`. Dropping the future loses none.
    ///
    /// # Errors
    /// Fails if this server's state cannot be read.
    pub async fn read(&mut self, through: i64) -> Result<Page, Failure> {
        Ok(self.read_if(through, |_| true).await?.expect("every page is accepted"))
    }

    /// Like [`Self::read`], but the events stay unread unless `accepts` returns true for them.
    ///
    /// # Errors
    /// Fails if this server's state cannot be read.
    pub async fn read_if(
        &mut self,
        through: i64,
        accepts: impl FnOnce(&Page) -> bool,
    ) -> Result<Option<Page>, Failure> {
        let span;
        (span, self.available) =
            self.node.shared.versioned.feed.skip(&self.interest, &mut self.watcher, through);
        let view = self.node.versioned_view()?;
        if self.watcher.next > span.through {
            return view.check(Ok(Some(Page::Events(Vec::new()))));
        }
        let revisions = || usize::try_from(span.through - self.watcher.next).unwrap_or(usize::MAX);
        let changes = span.only.as_ref().map_or_else(revisions, Vec::len);
        let (deadline, mut watcher) = (Instant::now() + READ_TIMEOUT, self.watcher.clone());
        let read = move || (view.check(watcher.read_if_small(&view, &span, PAGE_BYTES)), watcher, view, span);
        let (page, mut watcher, view, span) = self.node.read_rows(changes, deadline, read).await?;
        let (page, watcher) = match page.transpose() {
            Some(page) => (page, watcher),
            // A large revision must not block the thread of other clients.
            None => {
                let read = move || (view.check(watcher.read(&view, &span, PAGE_BYTES)), watcher);
                self.node.read_rows(usize::MAX, deadline, read).await?
            }
        };
        let Some(page) = Some(page?).filter(accepts) else { return Ok(None) };
        self.interest.mailbox.marks().remove_read(&watcher);
        self.watcher = watcher;
        Ok(Some(page))
    }
}

impl Drop for VersionedWatch {
    fn drop(&mut self) {
        self.node.shared.versioned.feed.unregister(&self.interest);
        self.interest.mailbox.raised.notify_one();
    }
}
