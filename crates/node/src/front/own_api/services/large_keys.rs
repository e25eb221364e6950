//! Implements the services `LargeKeys` and `Collections`, for keys that Redis clients can store, but `Map` cannot.
//!
//! Imports send large values here, because their target may have no Redis port.

use std::pin::pin;

use connectrpc::{RequestContext, ServiceRequest, ServiceResult};
use raftmap_proto::v1;
use raftmap_proto::v1::operation::Operation;
use raftmap_state::ELEMENT_NAME_BYTES_MAX;
use raftmap_state::validate::{InvalidRequest, RANGES_MAX, RequestLimits};

use super::service::Service;
use crate::api::{Failure, ReadAndWrite, collections};
use crate::front::own_api::calls::{Calls, caller_rights, convert, share};
use crate::front::port::arrival::Arrival;
use crate::front::port::meters::Kind;

/// An operation can rewrite a large value. In a `Txn`, the size of the results limits that work.
const OPERATIONS_MAX: usize = 8;

#[allow(refining_impl_trait, reason = "the responses are plain messages")]
impl<N: ReadAndWrite> v1::LargeKeys for Service<N> {
    async fn commit(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::CommitRequest>,
    ) -> ServiceResult<v1::CommitResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = commit(&self.0, &ctx, request.to_owned_message(), arrival);
        self.0.unary(Kind::Commit, &ctx, request.request_id, arrival, pin!(call)).await
    }

    async fn preview(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::PreviewRequest>,
    ) -> ServiceResult<v1::PreviewResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = preview(&self.0, &ctx, request.to_owned_message(), arrival);
        self.0.unary(Kind::Preview, &ctx, request.request_id, arrival, pin!(call)).await
    }
}

#[allow(refining_impl_trait, reason = "the responses are plain messages")]
impl<N: ReadAndWrite> v1::Collections for Service<N> {
    async fn decode(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::DecodeRequest>,
    ) -> ServiceResult<v1::DecodeResponse> {
        let call = async { Ok(collections::decode(&request.to_owned_message()).unwrap_or_default()) };
        self.0.unary(Kind::Decode, &ctx, "", &self.0.arrival(&ctx, ""), pin!(call)).await
    }
}

async fn commit<N: ReadAndWrite>(
    calls: &Calls<N>,
    ctx: &RequestContext,
    v1::CommitRequest { request_id, conditions, then, map }: v1::CommitRequest,
    arrival: &Arrival,
) -> Result<v1::CommitResponse, Failure> {
    let is_for_txn = |it: &v1::Operation| {
        matches!(it.operation, Some(Operation::Get(_) | Operation::Add(_) | Operation::Publish(_)))
    };
    if then.is_empty() || then.iter().any(is_for_txn) {
        let reason = "needs at least one operation, and cannot have get, add or publish: use Txn";
        return Err(InvalidRequest::Number { field: "then", reason }.into());
    }
    let (actual, limit) = ((conditions.len() + then.len()) as u64, OPERATIONS_MAX as u64);
    if actual > limit {
        return Err(InvalidRequest::TooLarge { field: "operations", actual, limit, unit: "items" }.into());
    }
    let ordinary = calls.node.limits();
    let limits = RequestLimits { operations_max: OPERATIONS_MAX, ..ordinary.of_imports() };
    let txn =
        v1::TxnRequest { request_id: request_id.clone(), conditions, then, map, ..v1::TxnRequest::default() };
    let txn = convert::txn(txn, arrival, &limits)?;
    let bytes = txn.input().request.size_bytes();
    let exceeds_limits = ordinary.check_write(&txn.input().request, None).is_err();
    // The node encodes a copy.
    share(ctx).grow_request(bytes)?;
    let about = format!("{bytes} bytes in {}", txn.map());
    let node = calls.node.authorize(caller_rights(ctx));
    let commit = Box::pin(node.commit(txn, exceeds_limits));
    let revision = match exceeds_limits {
        true => calls.audited(Kind::Commit, ctx, &request_id, about, commit).await?,
        false => commit.await?,
    };
    Ok(v1::CommitResponse {
        request_id,
        revision: revision.map_or(0, |revision| revision.0),
        succeeded: revision.is_some(),
    })
}

async fn preview<N: ReadAndWrite>(
    calls: &Calls<N>,
    ctx: &RequestContext,
    v1::PreviewRequest { request_id, key, consistency, elements, map }: v1::PreviewRequest,
    arrival: &Arrival,
) -> Result<v1::PreviewResponse, Failure> {
    let longest = elements.iter().map(|range| range.start.len().max(range.end.len())).max().unwrap_or(0);
    for (actual, limit, unit) in
        [(elements.len(), RANGES_MAX, "ranges"), (longest, ELEMENT_NAME_BYTES_MAX, "bytes")]
    {
        if actual > limit {
            let (actual, limit) = (actual as u64, limit as u64);
            return Err(InvalidRequest::TooLarge { field: "elements", actual, limit, unit }.into());
        }
    }
    let get = v1::GetRequest { request_id, keys: vec![key], consistency, min_revision: 0, map };
    let get = convert::get(get, arrival, calls.node.limits())?;
    calls.node.authorize(caller_rights(ctx)).preview(get, elements).await
}
