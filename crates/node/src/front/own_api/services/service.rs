//! Implements the services of `map.proto` and `cluster.proto` for `connectrpc`.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use connectrpc::{InboundStream, RequestContext, Response, ServiceRequest, ServiceResult, ServiceStream};
use raftmap_proto::v1;
use raftmap_raft::NodeId;
use raftmap_state::MapName;

use crate::api::{MembersChange, ReadAndWrite};
use crate::front::own_api::calls::authorize::AuthorizedNode;
use crate::front::own_api::calls::{Calls, caller, caller_rights, convert, share};
use crate::front::own_api::streams::{backup, pipeline, scan, watch};
use crate::front::port::client_text::excerpt;
use crate::front::port::meters::Kind;
use crate::front::port::status;

/// Describes the server to add, for the audit log.
fn describe_addition(request: &v1::AddMemberRequest) -> String {
    let Some(member) = request.member.as_option() else { return String::new() };
    let replaced =
        if request.replaces > 0 { format!(" in place of {}", request.replaces) } else { String::new() };
    let (peers, clients) = (excerpt(&member.peer_address), excerpt(&member.client_address));
    format!("server {} at {peers}, {clients}{replaced}", member.id)
}

/// Runs each call with [`Calls`], or passes it to the module that serves its stream.
pub(crate) struct Service<N>(pub(crate) Arc<Calls<N>>);

impl<N: ReadAndWrite> Service<N> {
    /// The node, with the rights of the caller of a request.
    pub(super) fn node<'a>(&'a self, ctx: &'a RequestContext) -> AuthorizedNode<'a, N> {
        self.0.node.authorize(caller_rights(ctx))
    }
}

impl<N> Clone for Service<N> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

#[allow(refining_impl_trait, reason = "the responses are plain messages")]
impl<N: ReadAndWrite> v1::Map for Service<N> {
    async fn get(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::GetRequest>,
    ) -> ServiceResult<v1::GetResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let message = request.to_owned_message();
        let call = async {
            self.0.get(caller_rights(&ctx), convert::get(message, arrival, self.0.node.limits())?).await
        };
        self.0.unary(Kind::Get, &ctx, request.request_id, arrival, pin!(call)).await
    }

    async fn put(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::PutRequest>,
    ) -> ServiceResult<v1::PutResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let message = request.to_owned_message();
        let call = async {
            let write = convert::put(message, arrival, self.0.node.limits())?;
            let answer = self.0.write(caller_rights(&ctx), write, Duration::ZERO).await?;
            Ok(convert::put_response(request.request_id.to_owned(), answer.into_put()))
        };
        self.0.unary(Kind::Put, &ctx, request.request_id, arrival, pin!(call)).await
    }

    async fn delete(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::DeleteRequest>,
    ) -> ServiceResult<v1::DeleteResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let message = request.to_owned_message();
        let call = async {
            let write = convert::delete(message, arrival, self.0.node.limits())?;
            let answer = self.0.write(caller_rights(&ctx), write, Duration::ZERO).await?;
            Ok(convert::delete_response(request.request_id.to_owned(), answer.into_delete()))
        };
        self.0.unary(Kind::Delete, &ctx, request.request_id, arrival, pin!(call)).await
    }

    async fn drop_map(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::DropMapRequest>,
    ) -> ServiceResult<v1::DropMapResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let message = request.to_owned_message();
        let call = async {
            let write = convert::drop_map(message, arrival, self.0.node.limits())?;
            let answer = self.0.write(caller_rights(&ctx), write, Duration::ZERO).await?;
            Ok(convert::drop_map_response(request.request_id.to_owned(), answer.into_map_dropped()))
        };
        self.0.unary(Kind::DropMap, &ctx, request.request_id, arrival, pin!(call)).await
    }

    async fn maps(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::MapsRequest>,
    ) -> ServiceResult<v1::MapsResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = async {
            let call = convert::call(request.request_id.to_owned(), arrival)?;
            Ok(convert::maps_response(request.request_id.to_owned(), &self.node(&ctx).maps(call).await?))
        };
        self.0.unary(Kind::Maps, &ctx, request.request_id, arrival, pin!(call)).await
    }

    async fn import_etcd(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::ImportEtcdRequest>,
    ) -> ServiceResult<v1::ImportEtcdResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = async {
            let call = convert::call(request.request_id.to_owned(), arrival)?;
            self.node(&ctx).import_etcd(convert::import_etcd(request.to_owned_message()), call).await?;
            Ok(v1::ImportEtcdResponse { request_id: request.request_id.to_owned() })
        };
        self.0.unary(Kind::ImportEtcd, &ctx, request.request_id, arrival, pin!(call)).await
    }

    async fn txn(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::TxnRequest>,
    ) -> ServiceResult<v1::TxnResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let message = request.to_owned_message();
        let call = async {
            let (txn, wait) = convert::txn_and_wait(message, arrival, self.0.node.limits())?;
            let answer = self.0.write(caller_rights(&ctx), txn, wait).await?;
            Ok(convert::txn_response(request.request_id.to_owned(), answer.into_txn()))
        };
        self.0.unary(Kind::Txn, &ctx, request.request_id, arrival, pin!(call)).await
    }

    async fn scan(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::ScanRequest>,
    ) -> ServiceResult<ServiceStream<v1::ScanResponse>> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = scan::open(&self.0, caller(&ctx), request.to_owned_message(), arrival, share(&ctx));
        let pages = self.0.observed(Kind::Scan, caller(&ctx), request.request_id, arrival, call).await;
        pages.map(Response::new).map_err(|failure| status::error(&failure))
    }

    async fn scan_page(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::ScanRequest>,
    ) -> ServiceResult<v1::ScanResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = self.0.scan_page(caller_rights(&ctx), request.to_owned_message(), arrival);
        self.0.unary(Kind::ScanPage, &ctx, request.request_id, arrival, pin!(call)).await
    }

    async fn watch(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::WatchRequest>,
    ) -> ServiceResult<ServiceStream<v1::WatchResponse>> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call =
            watch::open(&self.0, caller(&ctx), request.to_owned_message(), arrival, &share(&ctx).stall);
        let pages = self.0.observed(Kind::Watch, caller(&ctx), request.request_id, arrival, call).await;
        pages.map(Response::new).map_err(|failure| status::error(&failure))
    }

    async fn watch_page(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::WatchRequest>,
    ) -> ServiceResult<v1::WatchResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call =
            watch::page(&self.0, caller_rights(&ctx), request.to_owned_message(), arrival, share(&ctx));
        let page = self.0.observed(Kind::WatchPage, caller(&ctx), request.request_id, arrival, call).await;
        page.map(Response::new).map_err(|failure| status::error(&failure))
    }

    async fn open_session(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::OpenSessionRequest>,
    ) -> ServiceResult<v1::OpenSessionResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = async {
            MapName::new(request.map)?;
            let call = convert::call(request.request_id.to_owned(), arrival)?;
            let opened = self.node(&ctx).open_session(call).await?;
            Ok(convert::open_session_response(request.request_id.to_owned(), &opened))
        };
        self.0.unary(Kind::OpenSession, &ctx, request.request_id, arrival, pin!(call)).await
    }

    async fn pipeline(
        &self,
        ctx: RequestContext,
        requests: InboundStream<v1::PipelineRequest>,
    ) -> ServiceResult<ServiceStream<v1::PipelineResponse>> {
        Ok(Response::new(pipeline::open(Arc::clone(&self.0), caller(&ctx), share(&ctx), requests)))
    }
}

#[allow(refining_impl_trait, reason = "the responses are plain messages")]
impl<N: ReadAndWrite> v1::Cluster for Service<N> {
    async fn members(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::MembersRequest>,
    ) -> ServiceResult<v1::MembersResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = async {
            let call = convert::call(request.request_id.to_owned(), arrival)?;
            let members = self.node(&ctx).members(call).await?;
            Ok(v1::MembersResponse { request_id: request.request_id.to_owned(), ..members })
        };
        self.0.unary(Kind::Members, &ctx, request.request_id, arrival, pin!(call)).await
    }

    async fn status(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::StatusRequest>,
    ) -> ServiceResult<v1::StatusResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = self.0.status(caller_rights(&ctx), request.to_owned_message(), arrival);
        self.0.unary(Kind::Status, &ctx, request.request_id, arrival, pin!(call)).await
    }

    async fn add_member(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::AddMemberRequest>,
    ) -> ServiceResult<v1::AddMemberResponse> {
        let request_message = request.to_owned_message();
        let about = describe_addition(&request_message);
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = async {
            let call = convert::call(request.request_id.to_owned(), arrival)?;
            let change = MembersChange::Add(convert::member_address(request_message)?);
            self.node(&ctx).change_members(change, call).await?;
            Ok(v1::AddMemberResponse { request_id: request.request_id.to_owned() })
        };
        let call = self.0.audited(Kind::AddMember, &ctx, request.request_id, about, call);
        self.0.unary(Kind::AddMember, &ctx, request.request_id, arrival, pin!(call)).await
    }

    async fn remove_member(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::RemoveMemberRequest>,
    ) -> ServiceResult<v1::RemoveMemberResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = async {
            let call = convert::call(request.request_id.to_owned(), arrival)?;
            self.node(&ctx).change_members(MembersChange::Remove(NodeId(request.id)), call).await?;
            Ok(v1::RemoveMemberResponse { request_id: request.request_id.to_owned() })
        };
        let about = format!("server {}", request.id);
        let call = self.0.audited(Kind::RemoveMember, &ctx, request.request_id, about, call);
        self.0.unary(Kind::RemoveMember, &ctx, request.request_id, arrival, pin!(call)).await
    }

    async fn backup(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::BackupRequest>,
    ) -> ServiceResult<ServiceStream<v1::BackupResponse>> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = backup::open(&self.0, caller(&ctx), request.to_owned_message(), arrival);
        let call = self.0.audited(Kind::Backup, &ctx, request.request_id, String::new(), call);
        let parts = self.0.observed(Kind::Backup, caller(&ctx), request.request_id, arrival, call).await;
        parts.map(Response::new).map_err(|failure| status::error(&failure))
    }
}
