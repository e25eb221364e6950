//! Commits that have a name before they are sent, so that later ones can have them as
//! [predecessors](raftmap_state::Predecessor).

use std::sync::Arc;
use std::time::Duration;

use raftmap_client::Sequence;
use raftmap_replica::RequestKind;
use raftmap_state::{Answer, Commit, MapName, PackedTxn, SessionTag, WriteId};

use super::Node;
use super::large_writes::call;
use super::own_writes::{Retries, tag_of};
use crate::api::Failure;

/// The name of one commit. The servers keep its result as long as a clone exists. Hold it only briefly: the node's
/// other writes cannot get far ahead of it.
#[derive(Clone)]
pub struct CommitName(Arc<Sequence>);

impl CommitName {
    /// The name in the log.
    pub fn id(&self) -> WriteId {
        let SessionTag { session_id, sequence, .. } = tag_of(&self.0);
        WriteId { session_id, sequence }
    }
}

impl Node {
    /// A name for [`Self::commit_change`], unless the node's session is full or not open yet. This does not wait, because the
    /// caller's own names may be what keeps the session full.
    #[doc(hidden)]
    pub fn name_commit(&self) -> Option<CommitName> {
        self.shared.session.try_sequence().map(|sequence| CommitName(Arc::new(sequence)))
    }

    pub(super) async fn commit_as(
        &self,
        name: &CommitName,
        map: &MapName,
        txn: PackedTxn,
        timeout: Duration,
    ) -> Result<Answer, Failure> {
        let commit = txn.into_commit(map.clone())?;
        let attempt =
            |tag| RequestKind::Commit(Box::new(Commit { session: Some(tag), ..commit.clone() }), None);
        self.write_with(&self.shared.session, &name.0, attempt, Retries::AlsoIfBusy, &call(timeout)).await
    }
}
