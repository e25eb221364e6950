//! Locks that the server waits for.

use std::sync::Arc;

use bytes::Bytes;
use raftmap::state::versioned::{Keys, Operation, Request, Txn};
use raftmap_etcd_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

use crate::call::Call;
use crate::error::Error;
use crate::queue::Queue;

pub(crate) async fn lock(call: &Arc<Call>, request: LockRequest) -> Result<LockResponse, Error> {
    let queue = Queue::of(call, &request.name)?;
    let turn = queue.wait(call, request.lease, Bytes::new(), "mutex: session is expired").await?;
    Ok(LockResponse { header: call.shared.header(turn.revision).into(), key: turn.own.key })
}

pub(crate) async fn unlock(call: &Call, request: UnlockRequest) -> Result<UnlockResponse, Error> {
    let key = Keys::One(request.key);
    call.check(|rights| rights.check_write_keys(&key))?;
    let (revision, _) = call.write(Request::Txn(Txn::of(Operation::Delete(key)))).await?;
    Ok(UnlockResponse { header: call.shared.header(revision).into() })
}
