//! Compaction on request.

use std::time::Duration;

use raftmap::state::versioned::Request;
use raftmap::users::MapRights;
use raftmap_etcd_proto::etcdserverpb::{CompactionRequest, CompactionResponse};

use crate::call::Call;
use crate::error::Error;

/// How long a physical compaction lets watches and responses that are in progress read the compacted revisions. Short,
/// because `etcdctl` only waits for 5 s.
const PHYSICAL_GRACE: Duration = Duration::from_secs(1);

/// Needs the right to write all keys.
pub(crate) async fn compact(call: &Call, request: CompactionRequest) -> Result<CompactionResponse, Error> {
    call.check_root()?;
    call.check(MapRights::check_drop)?;
    let response = |revision| CompactionResponse { header: call.shared.header(revision).into() };
    if request.revision == 0 {
        // etcd accepts this until its first compaction.
        let view = call.view(false).await?;
        if view.compacted() == 0 {
            return Ok(response(view.revision()));
        }
    }
    let (revision, _) = call.write(Request::Compact(request.revision)).await?;
    if request.physical {
        tokio::select! {
            removed = remove_before(call, request.revision) => removed?,
            error = call.interrupted() => return Err(error),
        }
    }
    Ok(response(revision))
}

/// Returns when this server has removed the rows of the compacted revisions.
async fn remove_before(call: &Call, revision: i64) -> Result<(), Error> {
    tokio::time::sleep(PHYSICAL_GRACE).await;
    // Each purge removes a part. Other writes remove only a few rows, and a busy leader proposes nothing for this purpose.
    while !call.view(false).await?.has_removed(revision) {
        call.shared.write(Request::Purge(revision), None, call.node_call()).await?;
    }
    Ok(())
}
