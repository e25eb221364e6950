//! The calls of the API. Each can be sent over the network, or passed to a server in the same process.
//!
//! A new call needs an implementation here, and a method of [`LocalService`] if an embedded node serves it.

use std::time::Instant as StdInstant;

use buffa::{Message, MessageField};
use bytes::Bytes;
use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::tagged_response::Response;
use raftmap_proto::v1::{
    self, AddMemberRequest, BackupRequest, BackupResponse, ChangeEtcdRequest, ChangeEtcdResponse,
    CommitRequest, CountRequest, CountResponse, ImportEtcdRequest, MapKeys, MapsRequest, MapsResponse,
    MembersRequest, MembersResponse, MultiCommitRequest, MultiCommitResponse, MultiGetRequest,
    MultiGetResponse, OpenSessionRequest, OpenSessionResponse, RangeCommitRequest, RangeGetRequest,
    RangeGetResponse, RemoveMemberRequest, ScanRequest, ScanResponse, SessionTag, SettingsRequest,
    SettingsResponse, StatusRequest, StatusResponse, SummaryRequest, SummaryResponse, SwapEtcdRequest,
    TimeRequest, WatchRequest, WatchResponse,
};
use tokio::time::Instant;

use crate::local_service::{LocalAnswer, LocalMessages, LocalService, unsupported};
use crate::message_stream::MessageStream;
use crate::network::{Link, Progress, request_bytes};
use crate::retry::Failed;

/// A request with one response.
pub(crate) trait Call: Sync {
    type Response: Send + 'static;

    /// Whether a failed attempt cannot have changed anything.
    const FAILURE_IS_HARMLESS: bool;

    /// Sends the request to the server of `link`, and waits for the response until `until`.
    fn over_network(
        &self,
        link: &Link,
        until: Instant,
    ) -> impl Future<Output = Result<Self::Response, Failed>> + Send;

    /// Passes the request to the server in this process.
    fn in_process<'a>(
        &self,
        service: &'a dyn LocalService,
        deadline: StdInstant,
    ) -> LocalAnswer<'a, Self::Response>;
}

/// A call that a session applies once.
pub(crate) trait Write: Call + Send {
    fn set_session(&mut self, tag: SessionTag);

    /// Its approximate size.
    fn bytes(&self) -> usize;

    /// The revision at which the write was applied.
    fn revision(response: &Self::Response) -> u64;

    /// Makes further attempts return at once, even if their conditions do not hold.
    fn stop_waiting(&mut self) {}
}

/// A request whose response is a stream of messages. It changes nothing.
pub(crate) trait StreamingCall: Sync {
    type Message: Send + 'static;

    /// Opens the stream at the server of `link`.
    fn over_network(
        &self,
        link: &Link,
    ) -> impl Future<Output = Result<MessageStream<Self::Message>, Failed>> + Send;

    /// Opens the stream at the server in this process.
    fn in_process<'a>(
        &self,
        service: &'a dyn LocalService,
        deadline: StdInstant,
    ) -> LocalAnswer<'a, LocalMessages<Self::Message>>;
}

/// `Get`, `Put`, `Delete`, `Txn` and `DropMap`.
impl Call for Request {
    type Response = Response;

    /// This type covers reads and writes. `Client::read` marks the failures of reads as not applied.
    const FAILURE_IS_HARMLESS: bool = false;

    fn over_network(
        &self,
        link: &Link,
        until: Instant,
    ) -> impl Future<Output = Result<Response, Failed>> + Send {
        link.send(self, until)
    }

    fn in_process<'a>(
        &self,
        service: &'a dyn LocalService,
        deadline: StdInstant,
    ) -> LocalAnswer<'a, Response> {
        service.ask(self.clone(), deadline)
    }
}

impl Write for Request {
    fn revision(response: &Response) -> u64 {
        match response {
            Response::Put(put) => put.revision,
            Response::Delete(delete) => delete.revision,
            Response::Txn(txn) => txn.revision,
            Response::DropMap(dropped) => dropped.revision,
            Response::Get(_) | Response::Failure(_) => 0,
        }
    }

    fn set_session(&mut self, tag: SessionTag) {
        let session = match self {
            Self::Put(put) => &mut put.session,
            Self::Delete(delete) => &mut delete.session,
            Self::Txn(txn) => &mut txn.session,
            Self::DropMap(drop_map) => &mut drop_map.session,
            Self::Get(_) => unreachable!("a get is not written"),
        };
        *session = MessageField::some(tag);
    }

    fn bytes(&self) -> usize {
        request_bytes(self)
    }

    fn stop_waiting(&mut self) {
        if let Self::Txn(txn) = self {
            txn.wait_ms = 0;
        }
    }
}

impl Call for MultiGetRequest {
    type Response = MultiGetResponse;

    const FAILURE_IS_HARMLESS: bool = true;

    async fn over_network(&self, link: &Link, until: Instant) -> Result<MultiGetResponse, Failed> {
        link.unary(v1::TRANSACTIONS_GET_SPEC, self, until).await.map_err(Failed::of_read)
    }

    fn in_process<'a>(
        &self,
        service: &'a dyn LocalService,
        deadline: StdInstant,
    ) -> LocalAnswer<'a, MultiGetResponse> {
        service.get_from_maps(self.clone(), deadline)
    }
}

impl Call for MultiCommitRequest {
    type Response = MultiCommitResponse;

    const FAILURE_IS_HARMLESS: bool = false;

    async fn over_network(&self, link: &Link, until: Instant) -> Result<MultiCommitResponse, Failed> {
        link.unary(v1::TRANSACTIONS_COMMIT_SPEC, self, until).await
    }

    fn in_process<'a>(
        &self,
        service: &'a dyn LocalService,
        deadline: StdInstant,
    ) -> LocalAnswer<'a, MultiCommitResponse> {
        service.commit_to_maps(self.clone(), deadline)
    }
}

impl Write for MultiCommitRequest {
    fn revision(response: &MultiCommitResponse) -> u64 {
        response.revision
    }

    fn set_session(&mut self, tag: SessionTag) {
        self.session = MessageField::some(tag);
    }

    fn bytes(&self) -> usize {
        self.encoded_len() as usize
    }
}

impl Call for RangeGetRequest {
    type Response = RangeGetResponse;

    const FAILURE_IS_HARMLESS: bool = true;

    async fn over_network(&self, link: &Link, until: Instant) -> Result<RangeGetResponse, Failed> {
        link.unary(v1::RANGE_TRANSACTIONS_GET_SPEC, self, until).await.map_err(Failed::of_read)
    }

    fn in_process<'a>(
        &self,
        service: &'a dyn LocalService,
        deadline: StdInstant,
    ) -> LocalAnswer<'a, RangeGetResponse> {
        service.get_with_ranges(self.clone(), deadline)
    }
}

impl Call for RangeCommitRequest {
    type Response = MultiCommitResponse;

    const FAILURE_IS_HARMLESS: bool = false;

    async fn over_network(&self, link: &Link, until: Instant) -> Result<MultiCommitResponse, Failed> {
        link.unary(v1::RANGE_TRANSACTIONS_COMMIT_SPEC, self, until).await
    }

    fn in_process<'a>(
        &self,
        service: &'a dyn LocalService,
        deadline: StdInstant,
    ) -> LocalAnswer<'a, MultiCommitResponse> {
        service.commit_with_ranges(self.clone(), deadline)
    }
}

impl Write for RangeCommitRequest {
    fn revision(response: &MultiCommitResponse) -> u64 {
        response.revision
    }

    fn set_session(&mut self, tag: SessionTag) {
        self.session = MessageField::some(tag);
    }

    fn bytes(&self) -> usize {
        self.encoded_len() as usize
    }
}

impl Call for OpenSessionRequest {
    type Response = OpenSessionResponse;

    /// A session that was opened by a failed attempt is harmless: it expires unused.
    const FAILURE_IS_HARMLESS: bool = true;

    async fn over_network(&self, link: &Link, until: Instant) -> Result<OpenSessionResponse, Failed> {
        link.unary(v1::MAP_OPEN_SESSION_SPEC, self, until).await
    }

    fn in_process<'a>(
        &self,
        service: &'a dyn LocalService,
        deadline: StdInstant,
    ) -> LocalAnswer<'a, OpenSessionResponse> {
        service.open_session(self.clone(), deadline)
    }
}

impl Call for MapsRequest {
    type Response = MapsResponse;

    const FAILURE_IS_HARMLESS: bool = true;

    async fn over_network(&self, link: &Link, until: Instant) -> Result<MapsResponse, Failed> {
        link.unary(v1::MAP_MAPS_SPEC, self, until).await
    }

    fn in_process<'a>(
        &self,
        service: &'a dyn LocalService,
        deadline: StdInstant,
    ) -> LocalAnswer<'a, MapsResponse> {
        service.maps(self.clone(), deadline)
    }
}

impl Call for ImportEtcdRequest {
    type Response = ();

    const FAILURE_IS_HARMLESS: bool = false;

    async fn over_network(&self, link: &Link, until: Instant) -> Result<(), Failed> {
        link.unary::<v1::ImportEtcdResponse>(v1::MAP_IMPORT_ETCD_SPEC, self, until).await.map(drop)
    }

    fn in_process<'a>(&self, service: &'a dyn LocalService, deadline: StdInstant) -> LocalAnswer<'a, ()> {
        service.import_etcd(self.clone(), deadline)
    }
}

impl Call for CommitRequest {
    /// Whether the conditions held.
    type Response = bool;

    const FAILURE_IS_HARMLESS: bool = false;

    async fn over_network(&self, link: &Link, until: Instant) -> Result<bool, Failed> {
        Ok(link.unary::<v1::CommitResponse>(v1::LARGE_KEYS_COMMIT_SPEC, self, until).await?.succeeded)
    }

    fn in_process<'a>(&self, _: &'a dyn LocalService, _: StdInstant) -> LocalAnswer<'a, bool> {
        unsupported("imports need the client port")
    }
}

impl Call for ChangeEtcdRequest {
    type Response = ChangeEtcdResponse;

    const FAILURE_IS_HARMLESS: bool = false;

    async fn over_network(&self, link: &Link, until: Instant) -> Result<ChangeEtcdResponse, Failed> {
        link.unary(v1::CONTENTS_CHANGE_ETCD_SPEC, self, until).await
    }

    fn in_process<'a>(&self, _: &'a dyn LocalService, _: StdInstant) -> LocalAnswer<'a, ChangeEtcdResponse> {
        unsupported("changes of the map etcd need a port")
    }
}

impl Call for SummaryRequest {
    type Response = SummaryResponse;

    const FAILURE_IS_HARMLESS: bool = true;

    async fn over_network(&self, link: &Link, until: Instant) -> Result<SummaryResponse, Failed> {
        link.unary(v1::CONTENTS_SUMMARY_SPEC, self, until).await
    }

    fn in_process<'a>(&self, _: &'a dyn LocalService, _: StdInstant) -> LocalAnswer<'a, SummaryResponse> {
        unsupported("a summary needs the client port")
    }
}

impl Call for SettingsRequest {
    type Response = SettingsResponse;

    const FAILURE_IS_HARMLESS: bool = false;

    async fn over_network(&self, link: &Link, until: Instant) -> Result<SettingsResponse, Failed> {
        link.unary(v1::CONTENTS_SETTINGS_SPEC, self, until).await
    }

    fn in_process<'a>(&self, _: &'a dyn LocalService, _: StdInstant) -> LocalAnswer<'a, SettingsResponse> {
        unsupported("the settings need the client port")
    }
}

impl Call for TimeRequest {
    type Response = u64;

    const FAILURE_IS_HARMLESS: bool = true;

    async fn over_network(&self, link: &Link, until: Instant) -> Result<u64, Failed> {
        Ok(link.unary::<v1::TimeResponse>(v1::REVERT_TIME_SPEC, self, until).await?.cluster_time_ms)
    }

    fn in_process<'a>(&self, service: &'a dyn LocalService, deadline: StdInstant) -> LocalAnswer<'a, u64> {
        // The response to a read of any key contains the time.
        let maps = vec![MapKeys { map: String::new(), keys: vec![Bytes::from_static(&[0])] }];
        let got = service.get_from_maps(MultiGetRequest { maps, ..MultiGetRequest::default() }, deadline);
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

impl Call for MembersRequest {
    /// The members, and whether the server is sure that it belongs to the client's cluster.
    type Response = (MembersResponse, bool);

    const FAILURE_IS_HARMLESS: bool = true;

    async fn over_network(&self, link: &Link, until: Instant) -> Result<Self::Response, Failed> {
        link.members(until).await
    }

    fn in_process<'a>(
        &self,
        service: &'a dyn LocalService,
        deadline: StdInstant,
    ) -> LocalAnswer<'a, Self::Response> {
        let members = service.members(self.clone(), deadline);
        Box::pin(async { Ok((members.await?, true)) })
    }
}

impl Call for StatusRequest {
    type Response = StatusResponse;

    const FAILURE_IS_HARMLESS: bool = true;

    async fn over_network(&self, link: &Link, until: Instant) -> Result<StatusResponse, Failed> {
        link.unary(v1::CLUSTER_STATUS_SPEC, self, until).await
    }

    fn in_process<'a>(
        &self,
        service: &'a dyn LocalService,
        deadline: StdInstant,
    ) -> LocalAnswer<'a, StatusResponse> {
        service.status(self.clone(), deadline)
    }
}

impl Call for AddMemberRequest {
    type Response = ();

    const FAILURE_IS_HARMLESS: bool = false;

    async fn over_network(&self, link: &Link, until: Instant) -> Result<(), Failed> {
        link.unary::<v1::AddMemberResponse>(v1::CLUSTER_ADD_MEMBER_SPEC, self, until).await.map(drop)
    }

    fn in_process<'a>(&self, service: &'a dyn LocalService, deadline: StdInstant) -> LocalAnswer<'a, ()> {
        service.add_member(self.clone(), deadline)
    }
}

impl Call for RemoveMemberRequest {
    type Response = ();

    const FAILURE_IS_HARMLESS: bool = false;

    async fn over_network(&self, link: &Link, until: Instant) -> Result<(), Failed> {
        link.unary::<v1::RemoveMemberResponse>(v1::CLUSTER_REMOVE_MEMBER_SPEC, self, until).await.map(drop)
    }

    fn in_process<'a>(&self, service: &'a dyn LocalService, deadline: StdInstant) -> LocalAnswer<'a, ()> {
        service.remove_member(self.clone(), deadline)
    }
}

/// `Ranges/Read`: a scan whose pages are requested as its reader needs them.
pub(crate) struct Read<'a> {
    pub(crate) scan: &'a ScanRequest,
    pub(crate) first_page_bytes: u32,
    pub(crate) progress: &'a Progress,
}

impl StreamingCall for Read<'_> {
    type Message = ScanResponse;

    async fn over_network(&self, link: &Link) -> Result<MessageStream<ScanResponse>, Failed> {
        link.read(self.scan, self.first_page_bytes, self.progress.clone()).await
    }

    fn in_process<'a>(
        &self,
        service: &'a dyn LocalService,
        deadline: StdInstant,
    ) -> LocalAnswer<'a, LocalMessages<ScanResponse>> {
        service.read(self.scan.clone(), self.first_page_bytes, deadline)
    }
}

impl StreamingCall for CountRequest {
    type Message = CountResponse;

    async fn over_network(&self, link: &Link) -> Result<MessageStream<CountResponse>, Failed> {
        let channel = link.channel_for(v1::RANGES_COUNT_SPEC.procedure).await?;
        link.messages(channel, v1::RANGES_COUNT_SPEC, self).await
    }

    fn in_process<'a>(
        &self,
        service: &'a dyn LocalService,
        deadline: StdInstant,
    ) -> LocalAnswer<'a, LocalMessages<CountResponse>> {
        service.count(self.clone(), deadline)
    }
}

impl StreamingCall for WatchRequest {
    type Message = WatchResponse;

    async fn over_network(&self, link: &Link) -> Result<MessageStream<WatchResponse>, Failed> {
        link.messages(link.channel_for_long_call().await?, v1::MAP_WATCH_SPEC, self).await
    }

    fn in_process<'a>(
        &self,
        service: &'a dyn LocalService,
        deadline: StdInstant,
    ) -> LocalAnswer<'a, LocalMessages<WatchResponse>> {
        service.watch(self.clone(), deadline)
    }
}

impl StreamingCall for BackupRequest {
    type Message = BackupResponse;

    async fn over_network(&self, link: &Link) -> Result<MessageStream<BackupResponse>, Failed> {
        let channel = link.channel_for(v1::CLUSTER_BACKUP_SPEC.procedure).await?;
        link.messages(channel, v1::CLUSTER_BACKUP_SPEC, self).await
    }

    fn in_process<'a>(
        &self,
        service: &'a dyn LocalService,
        deadline: StdInstant,
    ) -> LocalAnswer<'a, LocalMessages<BackupResponse>> {
        service.backup(self.clone(), deadline)
    }
}
