//! Implements the service `Transactions`.

use std::pin::pin;

use connectrpc::{RequestContext, ServiceRequest, ServiceResult};
use raftmap_proto::v1;

use super::service::Service;
use crate::api::ReadAndWrite;
use crate::front::own_api::calls::{caller_rights, convert, convert_maps};
use crate::front::port::meters::Kind;

impl<N: ReadAndWrite> Service<N> {
    async fn get_from_maps(
        &self,
        kind: Kind,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::MultiGetRequest>,
    ) -> ServiceResult<v1::MultiGetResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let v1::MultiGetRequest { request_id, maps } = request.to_owned_message();
        let call = async {
            let call = convert::call(request_id.clone(), arrival)?;
            let get = convert_maps::get(maps, self.0.node.limits())?;
            let node = self.0.node.authorize(caller_rights(&ctx));
            Ok(convert_maps::get_response(
                request_id,
                node.get_from_maps(get, kind == Kind::Hold, call).await?,
            ))
        };
        self.0.unary(kind, &ctx, request.request_id, arrival, pin!(call)).await
    }
}

#[allow(refining_impl_trait, reason = "the responses are plain messages")]
impl<N: ReadAndWrite> v1::Transactions for Service<N> {
    async fn get(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::MultiGetRequest>,
    ) -> ServiceResult<v1::MultiGetResponse> {
        self.get_from_maps(Kind::MultiGet, ctx, request).await
    }

    async fn hold(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::MultiGetRequest>,
    ) -> ServiceResult<v1::MultiGetResponse> {
        self.get_from_maps(Kind::Hold, ctx, request).await
    }

    async fn commit(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::MultiCommitRequest>,
    ) -> ServiceResult<v1::MultiCommitResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let message = request.to_owned_message();
        let call = async {
            let call = convert::call(message.request_id.clone(), arrival)?;
            let request_id = call.request_id.clone();
            let commit = convert_maps::commit(message, self.0.node.limits())?;
            let answer = self.0.node.authorize(caller_rights(&ctx)).commit_to_maps(commit, call).await?;
            Ok(convert_maps::commit_response(request_id, &answer))
        };
        self.0.unary(Kind::MultiCommit, &ctx, request.request_id, arrival, pin!(call)).await
    }
}
