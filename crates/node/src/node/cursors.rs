//! Reads the pages of a range, or counts its keys, on one snapshot.
//!
//! Ordinary maps have no counter of their keys, because it would cost each put a read. It would also be wrong between
//! the expiry of many keys and their removal.

use std::sync::{Arc, Weak};

use futures::FutureExt;
use futures::future::BoxFuture;
use raftmap_state::{KeyCount, MapName, Scan, ScanCursor, StateError};

use super::Node;
use crate::api::{Call, Code, Cursor, Failure, FailureOutcome, ReadOptions, ScanPage};
use crate::runtime::{Lent, StateHandle};

pub(super) struct NodeCursor {
    node: Node,
    state: Weak<StateHandle>,
    /// With the state, whose files stay even if a snapshot replaces it. `None` after a step that has failed or was
    /// cancelled.
    rows: Option<Lent<(ScanCursor, Arc<StateHandle>)>>,
    count: KeyCount,
}

impl Node {
    /// Opens a cursor on the current state.
    pub(super) async fn cursor(
        &self,
        map: MapName,
        scan: Scan,
        has_elements: bool,
    ) -> Result<NodeCursor, Failure> {
        let state = self.state()?;
        let rows = self.read_state(&state, move |held| match has_elements {
            true => held.reader.scan_with_elements(&map, &scan),
            false => held.reader.scan_map(&map, &scan),
        });
        let rows = rows.await?;
        let (state, rows) = (Arc::downgrade(&state), self.shared.state.lend((rows, state)));
        Ok(NodeCursor { node: self.clone(), state, rows: Some(rows), count: KeyCount::default() })
    }

    /// Counts the keys of a map, linearizably. The deadline of `call` applies only until the count begins.
    ///
    /// # Errors
    /// Fails as a scan does.
    #[doc(hidden)]
    pub async fn count_keys(&self, map: MapName, call: Call) -> Result<KeyCount, Failure> {
        self.await_readable(ReadOptions::default(), call).await?;
        self.count_local_keys(map).await
    }

    pub(super) async fn count_local_keys(&self, map: MapName) -> Result<KeyCount, Failure> {
        let mut cursor = self.cursor(map, Scan { keys_only: true, ..Scan::default() }, false).await?;
        while !cursor.count().await?.is_done {
            if self.is_shut_down() {
                return Err(Failure::not_applied(Code::ShuttingDown, "this server has stopped"));
            }
        }
        Ok(cursor.count)
    }
}

impl NodeCursor {
    /// Runs `read` on a thread that may block.
    async fn step<T: Send + 'static>(
        &mut self,
        read: impl FnOnce(&mut ScanCursor) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, Failure> {
        let ended = || Failure::not_applied(Code::ScanLost, "the scan has ended after a failure");
        let rows = self.rows.take().ok_or_else(ended)?.take();
        let mut rows = rows.ok_or_else(|| self.node.stopped_failure(FailureOutcome::NotApplied))?;
        let (result, rows) = self.node.blocking(move || (read(&mut rows.0), rows)).await?;
        let result = result.map_err(|error| self.node.state_failed(error))?;
        if !rows.1.is_readable() {
            let reason = "this server's data may be wrong; scan again on another server";
            return Err(Failure::not_applied(Code::NodeUnfit, reason));
        }
        self.rows = Some(self.node.shared.state.lend(rows));
        Ok(result)
    }
}

impl Cursor for NodeCursor {
    fn page(&mut self, bytes_max: u32) -> BoxFuture<'_, Result<ScanPage, Failure>> {
        let read = move |rows: &mut ScanCursor| {
            Ok(ScanPage { answer: rows.next_page(bytes_max.into())?, last: rows.is_done() })
        };
        self.step(read).boxed()
    }

    fn count(&mut self) -> BoxFuture<'_, Result<KeyCount, Failure>> {
        Box::pin(async {
            let before = self.count;
            self.count = self.step(move |rows| rows.count(before)).await?;
            Ok(self.count)
        })
    }

    fn holds_needed_space(&mut self) -> BoxFuture<'_, bool> {
        Box::pin(async {
            let space = self.node.replica_status().await.ok().and_then(|status| status.space);
            let (Some(own), Ok(current)) = (self.state.upgrade(), self.node.state()) else { return false };
            let is_replaced = !Arc::ptr_eq(&own, &current);
            space.is_some_and(|space| space.is_low()) && (is_replaced || own.engine.usage().held_bytes > 0)
        })
    }
}
