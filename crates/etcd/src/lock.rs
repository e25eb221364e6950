//! Locks that the server waits for.

use std::sync::Arc;

use bytes::Bytes;
use raftmap_etcd_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use raftmap_state::versioned::{Keys, Operation, Request, Txn};

use crate::call::Call;
use crate::error::Error;
use crate::queue::Queue;

pub(crate) async fn lock(call: &Arc<Call>, request: LockRequest) -> Result<LockResponse, Error> {
    let queue = Queue::of(call, &request.name)?;
    let holder = queue.wait(call, request.lease, Bytes::new(), "mutex: session is expired").await?;
    Ok(LockResponse { header: call.shared.header(holder.revision).into(), key: holder.own.key })
}

pub(crate) async fn unlock(call: &Call, request: UnlockRequest) -> Result<UnlockResponse, Error> {
    let key = Keys::One(request.key);
    call.check(|rights| rights.check_write_keys(&key))?;
    let (revision, _) = call.write(Request::Txn(Txn::of(Operation::Delete(key)))).await?;
    Ok(UnlockResponse { header: call.shared.header(revision).into() })
}
