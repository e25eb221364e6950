//! Implements the service `Ranges`.

use connectrpc::{InboundStream, RequestContext, Response, ServiceRequest, ServiceResult, ServiceStream};
use raftmap_proto::v1;

use super::service::Service;
use crate::api::ReadAndWrite;
use crate::front::own_api::calls::admitted::Admitted;
use crate::front::own_api::calls::{caller, share};
use crate::front::own_api::streams::{count, read};
use crate::front::port::meters::Kind;
use crate::front::port::status;

#[allow(refining_impl_trait, reason = "the responses are plain messages")]
impl<N: ReadAndWrite> v1::Ranges for Service<N> {
    async fn read(
        &self,
        ctx: RequestContext,
        mut requests: InboundStream<v1::ReadRequest>,
    ) -> ServiceResult<ServiceStream<v1::ScanResponse>> {
        let first = read::first_request(&mut requests, Admitted::of(&ctx).deadline).await;
        let request_id = first.as_ref().map(|(scan, _)| scan.request_id.clone()).unwrap_or_default();
        let arrival = &self.0.arrival(&ctx, &request_id);
        let call = async { read::open(&self.0, caller(&ctx), first?, requests, arrival, share(&ctx)).await };
        // Metrics count it as a scan, as before clients had this call.
        let pages = self.0.observed(Kind::Scan, caller(&ctx), &request_id, arrival, call).await;
        pages.map(Response::new).map_err(|failure| status::error(&failure))
    }

    async fn count(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::CountRequest>,
    ) -> ServiceResult<ServiceStream<v1::CountResponse>> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = count::open(&self.0, caller(&ctx), request.to_owned_message(), arrival, share(&ctx));
        let counts = self.0.observed(Kind::Count, caller(&ctx), request.request_id, arrival, call).await;
        counts.map(Response::new).map_err(|failure| status::error(&failure))
    }
}
