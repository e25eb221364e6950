//! Implements the services `Contents` and `Revert`.

use std::pin::pin;

use connectrpc::{RequestContext, ServiceRequest, ServiceResult};
use raftmap_proto::v1;

use super::service::Service;
use crate::api::ReadAndWrite;
use crate::front::own_api::calls::convert;
use crate::front::port::meters::Kind;

#[allow(refining_impl_trait, reason = "the responses are plain messages")]
impl<N: ReadAndWrite> v1::Contents for Service<N> {
    async fn summary(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::SummaryRequest>,
    ) -> ServiceResult<v1::SummaryResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = async {
            let request_id = convert::call(request.request_id.to_owned(), arrival)?.request_id;
            let summary = self.node(&ctx).summary().await?;
            Ok(v1::SummaryResponse { request_id, ..summary })
        };
        self.0.unary(Kind::Summary, &ctx, request.request_id, arrival, pin!(call)).await
    }

    async fn change_etcd(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::ChangeEtcdRequest>,
    ) -> ServiceResult<v1::ChangeEtcdResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = async {
            let call = convert::call(request.request_id.to_owned(), arrival)?;
            let request_id = call.request_id.clone();
            let response = self.node(&ctx).change_etcd(request.to_owned_message(), call).await?;
            Ok(v1::ChangeEtcdResponse { request_id, ..response })
        };
        self.0.unary(Kind::ChangeEtcd, &ctx, request.request_id, arrival, pin!(call)).await
    }

    async fn settings(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::SettingsRequest>,
    ) -> ServiceResult<v1::SettingsResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = async {
            let call = convert::call(request.request_id.to_owned(), arrival)?;
            let request_id = call.request_id.clone();
            let response = self.node(&ctx).settings(request.to_owned_message(), call).await?;
            Ok(v1::SettingsResponse { request_id, ..response })
        };
        self.0.unary(Kind::Settings, &ctx, request.request_id, arrival, pin!(call)).await
    }
}

#[allow(refining_impl_trait, reason = "the responses are plain messages")]
impl<N: ReadAndWrite> v1::Revert for Service<N> {
    async fn time(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::TimeRequest>,
    ) -> ServiceResult<v1::TimeResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = async {
            let call = convert::call(request.request_id.to_owned(), arrival)?;
            let request_id = call.request_id.clone();
            let cluster_time_ms = self.node(&ctx).cluster_time_ms(call).await?;
            Ok(v1::TimeResponse { request_id, cluster_time_ms })
        };
        self.0.unary(Kind::Time, &ctx, request.request_id, arrival, pin!(call)).await
    }

    async fn swap_etcd(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::SwapEtcdRequest>,
    ) -> ServiceResult<v1::SwapEtcdResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = async {
            let call = convert::call(request.request_id.to_owned(), arrival)?;
            let request_id = call.request_id.clone();
            let succeeded = self.node(&ctx).swap_etcd(request.to_owned_message(), call).await?;
            Ok(v1::SwapEtcdResponse { request_id, succeeded })
        };
        self.0.unary(Kind::SwapEtcd, &ctx, request.request_id, arrival, pin!(call)).await
    }
}
