//! One watch of a node's map: reads its changes page by page, and sleeps until its keys change again.
//!
//! The [`Watcher`] is its position among the changes. Its [`Interest`] has a *signal*, which the node raises with the
//! index of the first entry that changes a watched key. So a watch that has caught up can skip all entries before that.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use raftmap_raft::LogIndex;
use raftmap_state::{Moment, WatchPage, Watcher};

use super::watches::{CONFIRMED_FOR, Interest};
use super::{Node, Shared};
use crate::api::{Call, Code, Failure, ReadOptions, WatchPages, Watching};

struct NodeWatch {
    /// Weak, so that a watch does not keep the node running.
    node: Weak<Shared>,
    watcher: Watcher,
    /// The watcher as it was before the last page, for [`Watching::take_back`].
    before: Watcher,
    interest: Interest,
    /// Whether the last read found no further changes. From then on, every change of a watched key raises the signal.
    is_caught_up: bool,
    /// When this server was last known to be up to date.
    confirmed: Instant,
}

impl Node {
    /// Starts a watch once this server is up to date.
    pub(super) async fn begin_watch(&self, watcher: Watcher, call: Call) -> Result<WatchPages, Failure> {
        let confirmed = Instant::now();
        let options = ReadOptions { min_revision: watcher.min_applied_index(), ..ReadOptions::default() };
        self.await_readable(options, call).await?;
        let interest = self.shared.watches.register(watcher.qualified_ranges(), &self.shared.state);
        let node = Arc::downgrade(&self.shared);
        let before = watcher.clone();
        Ok(Box::new(NodeWatch { node, watcher, before, interest, is_caught_up: false, confirmed }))
    }

    /// Confirms that this server is up to date, unless that was done recently. Returns when the confirmation started.
    pub(super) async fn confirm_up_to_date(&self) -> Result<Instant, Failure> {
        self.shared.watches.confirm(|call| self.await_readable(ReadOptions::default(), call)).await
    }
}

impl Watching for NodeWatch {
    fn next(&mut self, bytes_max: u64, idle: Duration) -> BoxFuture<'_, Result<WatchPage, Failure>> {
        self.next_page(bytes_max, Instant::now() + idle).boxed()
    }

    fn take_back(&mut self) {
        self.watcher = self.before.clone();
        self.is_caught_up = false;
    }
}

impl NodeWatch {
    fn node(&self) -> Result<Node, Failure> {
        match self.node.upgrade() {
            Some(shared) if !shared.watches.have_ended() => Ok(Node::of(shared)),
            _ => Err(Failure::not_applied(
                Code::ShuttingDown,
                "this server has stopped; retry on another server",
            )),
        }
    }

    async fn next_page(&mut self, bytes_max: u64, until: Instant) -> Result<WatchPage, Failure> {
        loop {
            if let Some(page) = self.read_changes(bytes_max).await? {
                return Ok(page);
            }
            let raised = self.interest.signal.raised();
            if tokio::time::timeout_at(until.into(), raised).await.is_err()
                && let Some(page) = self.confirm().await?
            {
                return Ok(page);
            }
        }
    }

    /// Returns the next page of changes, or `None` if the watcher has caught up.
    async fn read_changes(&mut self, bytes_max: u64) -> Result<Option<WatchPage>, Failure> {
        let node = self.node()?;
        // A server that lags would deliver each change late, and never be idle long enough to notice.
        node.refusal().map_or(Ok(()), Err)?;
        let first_changed = self.interest.signal.take();
        if let Some(first_changed) = first_changed.filter(|_| self.is_caught_up) {
            self.skip_to(Moment { index: LogIndex(first_changed.0 - 1), ..Moment::default() });
        }
        let state = node.state()?;
        self.before = self.watcher.clone();
        let page = if let Some(page) = self.watcher.next_without_disk(&state.reader, bytes_max) {
            page
        } else {
            let watches = Arc::clone(&node.shared.watches);
            let _permit = watches.transfers.acquire().await;
            let (mut watcher, held) = (self.watcher.clone(), Arc::clone(&state));
            let read = move || (watcher.next(&held.reader, bytes_max), watcher);
            let (page, watcher) = node.blocking(read).await?;
            self.watcher = watcher;
            page
        };
        let page = page.map_err(|error| node.state_failed(error))?;
        self.is_caught_up = page.is_none();
        if !state.is_readable() {
            let reason = "this server's data may be wrong; retry on another server";
            return Err(Failure::not_applied(Code::NodeUnfit, reason));
        }
        Ok(page)
    }

    /// Skips log entries up to `moment`, for which no signal was raised. Does nothing if the watcher registered too
    /// late to have been signalled for all of them.
    fn skip_to(&mut self, moment: Moment) {
        if self.watcher.sent_through().is_some_and(|through| through.index >= self.interest.since) {
            self.watcher.skip_to(moment);
        }
    }

    /// Returns a progress notification (an empty page) after confirming that this server is up to date; `None` if a
    /// watched key changed meanwhile.
    async fn confirm(&mut self) -> Result<Option<WatchPage>, Failure> {
        if self.confirmed.elapsed() >= CONFIRMED_FOR {
            let node = self.node()?;
            self.confirmed = node.confirm_up_to_date().await?;
            let moment = node.shared.watches.catch_up_in(self.watcher.map(), &node.shared.state);
            if self.interest.signal.is_raised() {
                return Ok(None);
            }
            self.skip_to(moment);
        }
        Ok(self.watcher.sent_through().map(|through| WatchPage {
            through: Some(through.index),
            expired_ms: through.expired_ms,
            ..WatchPage::default()
        }))
    }
}
