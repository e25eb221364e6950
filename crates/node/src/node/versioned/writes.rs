//! Writes to the versioned map. Clients of etcd do not retry writes, so the node does: in a session of its own, which
//! applies each write once. A client then only notices a failover if its own server fails.

use raftmap_raft::LogIndex;
use raftmap_state::versioned::{self, Request};
use raftmap_state::{Answer, MapName, WriteRequest};

use crate::api::{Call, Failure};
use crate::node::Node;

#[doc(hidden)]
impl Node {
    /// Applies a request to the versioned map, at most once.
    ///
    /// # Errors
    /// Fails if the request exceeds a limit, or as a put does.
    pub async fn write_versioned(&self, request: Request, call: Call) -> Result<versioned::Answer, Failure> {
        self.write_guarded(request, None, call).await
    }

    /// Like [`Self::write_versioned`]. `guard` is the version of the [users](raftmap_state::Records::USERS) under
    /// which the rights for the request were checked.
    ///
    /// # Errors
    /// If there is a later version, the failure [is outdated](Failure::is_outdated).
    pub async fn write_guarded(
        &self,
        request: Request,
        guard: Option<LogIndex>,
        call: Call,
    ) -> Result<versioned::Answer, Failure> {
        self.shared.limits.check_versioned(&request)?;
        let write = versioned::Write { request, history_seconds: self.shared.versioned.history_seconds };
        let request = WriteRequest::Versioned(Box::new(write));
        self.admit_long_keys(&MapName::versioned(), request.long_keys(), Some(call.deadline)).await?;
        match self.write_once(&MapName::default(), &request, guard, call).await? {
            Answer::Versioned(answer) => Ok(*answer),
            other => unreachable!("the result of a write to the versioned map is {other:?}"),
        }
    }
}
