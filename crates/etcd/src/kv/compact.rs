//! Compaction and defragmentation on request.

use std::time::Duration;

use raftmap_etcd_proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DefragmentRequest, DefragmentResponse,
};
use raftmap_node::users::MapRights;
use raftmap_state::versioned::Request;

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

/// The engine frees space by itself, except for what the compacted revision has deleted: a watch may start there. If that
/// is much, this gives it up.
pub(crate) async fn defragment(call: &Call, _: DefragmentRequest) -> Result<DefragmentResponse, Error> {
    call.check_root()?;
    // As in etcd, the call needs no majority. Without one, nobody can have asked for more than this server frees anyway.
    if let Ok(view) = call.view(false).await {
        let compacted = view.compacted();
        if call.read(&view, usize::MAX, |view| view.keeps_much_for_compacted()).await? {
            drop(view);
            tokio::select! {
                removed = remove_before(call, compacted) => removed?,
                error = call.interrupted() => return Err(error),
            }
            call.shared.write(Request::Purge(i64::MAX), None, call.node_call()).await?;
        }
    }
    Ok(DefragmentResponse { header: call.shared.current_header()?.into() })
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
