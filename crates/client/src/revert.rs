//! The calls of the service `Revert`.

use std::time::Instant as StdInstant;

use bytes::Bytes;
use raftmap_proto::v1::{self, EtcdChange, MapKeys, MultiGetRequest, SwapEtcdRequest, TimeRequest};
use tokio::time::Instant;

use crate::calls::Call;
use crate::client::Client;
use crate::error::Error;
use crate::local_service::{LocalAnswer, LocalService, unsupported};
use crate::network::Link;
use crate::retry::Failed;

impl Client {
    /// Calls `Revert/Time`.
    ///
    /// # Errors
    /// [`Error::NotApplied`] if no server responded in time, or if its version is too old.
    #[doc(hidden)]
    pub async fn cluster_time_ms(&self) -> Result<u64, Error> {
        self.call(TimeRequest::default()).await
    }

    /// Calls `Revert/SwapEtcd`. It has no session, so a retry of a swap that has succeeded returns `false`.
    ///
    /// # Errors
    /// Like any write: [`Error::NotApplied`] or [`Error::OutcomeUnknown`].
    #[doc(hidden)]
    pub async fn swap_etcd(&self, request: SwapEtcdRequest) -> Result<bool, Error> {
        let bytes = |change: &EtcdChange| change.key.len() + change.value.as_ref().map_or(0, Bytes::len);
        let bytes = request.changes.iter().map(bytes).sum();
        self.call_with_size(request, bytes).await
    }
}

impl Call for TimeRequest {
    type Response = u64;

    const FAILURE_IS_HARMLESS: bool = true;

    async fn over_network(&self, link: &Link, until: Instant) -> Result<u64, Failed> {
        Ok(link.unary::<v1::TimeResponse>(v1::REVERT_TIME_SPEC, self, until).await?.cluster_time_ms)
    }

    fn in_process<'a>(&self, service: &'a dyn LocalService, deadline: StdInstant) -> LocalAnswer<'a, u64> {
        // The response for any key has the time.
        let maps = vec![MapKeys { map: String::new(), keys: vec![Bytes::from_static(&[0])] }];
        let got =
            service.get_from_maps(MultiGetRequest { maps, ..MultiGetRequest::default() }, false, deadline);
        Box::pin(async { Ok(got.await?.cluster_time_ms) })
    }
}

impl Call for SwapEtcdRequest {
    type Response = bool;

    const FAILURE_IS_HARMLESS: bool = false;

    async fn over_network(&self, link: &Link, until: Instant) -> Result<bool, Failed> {
        Ok(link.unary::<v1::SwapEtcdResponse>(v1::REVERT_SWAP_ETCD_SPEC, self, until).await?.succeeded)
    }

    fn in_process<'a>(&self, _: &'a dyn LocalService, _: StdInstant) -> LocalAnswer<'a, bool> {
        unsupported("a revert needs the client port")
    }
}
