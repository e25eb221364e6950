//! Implements the services `Transactions`, `RangeTransactions` and `Turns`.

use std::pin::pin;

use connectrpc::{RequestContext, ServiceRequest, ServiceResult};
use http::header;
use raftmap_proto::v1;
use raftmap_state::TurnId;
use raftmap_state::validate::RequestLimits;

use super::service::Service;
use crate::api::map_txns::{ClientTurn, MultiGet, TurnRequest};
use crate::api::{Failure, ReadAndWrite};
use crate::front::own_api::calls::{caller_rights, convert, convert_maps};
use crate::front::port::meters::Kind;

impl<N: ReadAndWrite> Service<N> {
    /// `decode` returns the keys to read, and the turn to take first.
    async fn get_from_maps(
        &self,
        kind: Kind,
        ctx: &RequestContext,
        request_id: &str,
        decode: impl FnOnce(&RequestLimits) -> Result<(MultiGet, Option<TurnRequest>), Failure>,
    ) -> ServiceResult<v1::MultiGetResponse> {
        let (arrival, mut taken) = (&self.0.arrival(ctx, request_id), None);
        let call = async {
            let call = convert::call(request_id.to_owned(), arrival)?;
            let (get, turn) = decode(self.0.node.limits())?;
            let answer = self.node(ctx).get_from_maps(get, turn, call).await?;
            let response;
            (response, taken) = convert_maps::get_response(request_id.to_owned(), answer);
            Ok(response)
        };
        let response = self.0.unary(kind, ctx, request_id, arrival, pin!(call)).await?;
        taken.into_iter().for_each(|turn| give_to_connection(ctx, turn));
        Ok(response)
    }

    async fn commit_to_maps(
        &self,
        ctx: &RequestContext,
        request_id: &str,
        message: v1::RangeCommitRequest,
    ) -> ServiceResult<v1::MultiCommitResponse> {
        let arrival = &self.0.arrival(ctx, request_id);
        let node = self.node(ctx);
        // It ends unless the commit reaches the log.
        let turn = (message.turn != 0).then(|| node.adopt_turn(TurnId(message.turn))).flatten();
        let call = async {
            let call = convert::call(message.request_id.clone(), arrival)?;
            let commit = convert_maps::commit(message, self.0.node.limits())?;
            let answer = node.commit_to_maps(commit, call).await?;
            turn.into_iter().for_each(ClientTurn::disown);
            Ok(convert_maps::commit_response(request_id.to_owned(), &answer))
        };
        self.0.unary(Kind::MultiCommit, ctx, request_id, arrival, pin!(call)).await
    }
}

/// A connection that is for one request alone, as some proxies make them, says nothing about its client.
fn give_to_connection(ctx: &RequestContext, turn: ClientTurn) {
    if ctx.headers().get(header::CONNECTION).is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"close")) {
        return turn.disown();
    }
    let caller = caller_rights(ctx).caller;
    caller.turns().add(turn, caller.to_string());
}

#[allow(refining_impl_trait, reason = "the responses are plain messages")]
impl<N: ReadAndWrite> v1::Transactions for Service<N> {
    async fn get(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::MultiGetRequest>,
    ) -> ServiceResult<v1::MultiGetResponse> {
        let decode =
            |limits: &_| Ok((convert_maps::get(request.to_owned_message().maps, Vec::new(), limits)?, None));
        self.get_from_maps(Kind::MultiGet, &ctx, request.request_id, decode).await
    }

    async fn hold(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::MultiGetRequest>,
    ) -> ServiceResult<v1::MultiGetResponse> {
        let decode = |limits: &_| {
            let get = convert_maps::get(request.to_owned_message().maps, Vec::new(), limits)?;
            let turn = TurnRequest::exclusive(&get);
            Ok((get, Some(turn)))
        };
        self.get_from_maps(Kind::Hold, &ctx, request.request_id, decode).await
    }

    async fn commit(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::MultiCommitRequest>,
    ) -> ServiceResult<v1::MultiCommitResponse> {
        self.commit_to_maps(
            &ctx,
            request.request_id,
            convert_maps::without_ranges(request.to_owned_message()),
        )
        .await
    }
}

#[allow(refining_impl_trait, reason = "the responses are plain messages")]
impl<N: ReadAndWrite> v1::RangeTransactions for Service<N> {
    async fn get(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::RangeGetRequest>,
    ) -> ServiceResult<v1::RangeGetResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let v1::RangeGetRequest { request_id, maps, ranges } = request.to_owned_message();
        let call = async {
            let call = convert::call(request_id.clone(), arrival)?;
            let get = convert_maps::get(maps, ranges, self.0.node.limits())?;
            let answer = self.node(&ctx).get_from_maps(get, None, call).await?;
            Ok(convert_maps::range_get_response(request_id, answer))
        };
        self.0.unary(Kind::MultiGet, &ctx, request.request_id, arrival, pin!(call)).await
    }

    async fn commit(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::RangeCommitRequest>,
    ) -> ServiceResult<v1::MultiCommitResponse> {
        self.commit_to_maps(&ctx, request.request_id, request.to_owned_message()).await
    }
}

#[allow(refining_impl_trait, reason = "the responses are plain messages")]
impl<N: ReadAndWrite> v1::Turns for Service<N> {
    async fn take(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::TakeTurnRequest>,
    ) -> ServiceResult<v1::MultiGetResponse> {
        let decode = |limits: &_| {
            let (get, turn) = convert_maps::take(request.turn, request.to_owned_message().maps, limits)?;
            Ok((get, Some(turn)))
        };
        self.get_from_maps(Kind::Hold, &ctx, request.request_id, decode).await
    }
}
