//! Reads a node's state as a backup file while the node keeps running.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream;
use raftmap_state::{SnapshotError, StateError};

use super::Node;
use crate::api::{Backup, Call, Code, Failure, FailureOutcome, ReadOptions};
use crate::backup::{BackupHeader, BackupParts, Origin};
use crate::runtime::{Lent, StateHandle};

/// A backup file that is being read.
struct RunningBackup {
    node: Node,
    /// With the state, whose files stay even if a snapshot replaces it.
    parts: Lent<(BackupParts, Arc<StateHandle>)>,
}

impl Node {
    /// Starts a backup: see [`crate::api::ReadAndWrite::backup`].
    pub(super) async fn begin_backup(&self, call: Call) -> Result<Backup, Failure> {
        self.await_readable(ReadOptions::default(), call).await?;
        let state = self.state()?;
        let held = Arc::clone(&state);
        let snapshot = self.blocking(move || held.reader.snapshot()).await?;
        let snapshot = snapshot.map_err(|error| self.state_failed(error))?;
        let identity = &self.shared.identity;
        let header =
            BackupHeader::of(snapshot.header(), Origin::Cluster, identity.cluster(), identity.node());
        tracing::info!(revision = %header.position.index, "backup started");
        let bytes_expected = state.bytes();
        let running = RunningBackup {
            node: self.clone(),
            parts: self.shared.state.lend((BackupParts::new(&header, &snapshot), state)),
        };
        let parts = stream::unfold(Some(running), |running| async move {
            match running?.next().await {
                Ok(next) => next.map(|(part, running)| (Ok(part), Some(running))),
                Err(failure) => Some((Err(failure), None)),
            }
        });
        Ok(Backup { parts: Box::pin(parts), bytes_expected })
    }
}

impl RunningBackup {
    /// Reads the next part on a thread that may block.
    async fn next(self) -> Result<Option<(Bytes, Self)>, Failure> {
        let Self { node, parts } = self;
        let (mut parts, state) =
            parts.take().ok_or_else(|| node.stopped_failure(FailureOutcome::NotApplied))?;
        let (part, parts, state) = node
            .blocking(move || (crate::repair_wait::awaiting_one_repair(|| parts.next()), parts, state))
            .await?;
        if !state.is_readable() {
            let reason = "this server's data may be wrong; start the backup again on another server";
            return Err(Failure::not_applied(Code::NodeUnfit, reason));
        }
        match part {
            None => {
                tracing::info!("backup finished");
                Ok(None)
            }
            Some(Ok(part)) => Ok(Some((part, Self { parts: node.shared.state.lend((parts, state)), node }))),
            Some(Err(SnapshotError::Engine(error))) => Err(node.state_failed(StateError::Engine(error))),
            Some(Err(error)) => Err(Failure::not_applied(Code::Unspecified, error.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use futures::StreamExt;
    use raftmap_replica::Serves;

    use super::*;
    use crate::node::watches::tests::{LONG, start};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_backup_ends_when_its_state_may_be_wrong() {
        let (_folder, node, _client) = start().await;
        let call = Call { request_id: String::new(), deadline: Instant::now() + LONG, trace: None };
        let mut backup = node.begin_backup(call).await.unwrap();
        assert!(backup.parts.next().await.unwrap().is_ok());
        node.shared.state.serve(Serves { reads: false, snapshots: false });
        let failure = backup.parts.next().await.unwrap().unwrap_err();
        assert_eq!(failure.code, Code::NodeUnfit);
        assert!(backup.parts.next().await.is_none());
    }
}
