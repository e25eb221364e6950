//! The calls of the API. Each can be sent over the network, or passed to a server in the same process.
//!
//! A new call needs an implementation here, and a method of [`LocalService`] if an embedded node serves it.

use std::time::Instant as StdInstant;

use buffa::{Message, MessageField};
use bytes::Bytes;
use connectrpc::Spec;
use futures::TryFutureExt;
use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::tagged_response::Response;
use raftmap_proto::v1::{
    self, AddMemberRequest, BackupRequest, BackupResponse, ChangeEtcdRequest, CommitRequest, CountRequest,
    CountResponse, ImportEtcdRequest, MapKeys, MapsRequest, MembersRequest, MembersResponse,
    MultiCommitRequest, MultiCommitResponse, MultiGetRequest, OpenSessionRequest, RangeCommitRequest,
    RangeGetRequest, RemoveMemberRequest, ScanRequest, ScanResponse, SessionTag, SettingsRequest,
    StatusRequest, SummaryRequest, SwapEtcdRequest, TimeRequest, WatchRequest, WatchResponse,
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

/// A request that is a gRPC call of its own.
pub(crate) trait Unary: Message {
    type Response: Message + 'static;
    const METHOD: Spec;
    /// See [`Call::FAILURE_IS_HARMLESS`].
    const FAILURE_IS_HARMLESS: bool;
    /// Whether the response has entries, so that the call can time out just because they are large.
    const READS_KEYS: bool = false;
    const IN_PROCESS: InProcess<Self>;
}

/// Passes a request to the server in this process, with its deadline.
type InProcess<U> = fn(&dyn LocalService, U, StdInstant) -> LocalAnswer<'_, <U as Unary>::Response>;

impl<U: Unary> Call for U {
    type Response = U::Response;

    const FAILURE_IS_HARMLESS: bool = <U as Unary>::FAILURE_IS_HARMLESS;

    async fn over_network(&self, link: &Link, until: Instant) -> Result<U::Response, Failed> {
        let response = link.unary(U::METHOD, self, until).await;
        if U::READS_KEYS { response.map_err(Failed::of_read) } else { response }
    }

    fn in_process<'a>(
        &self,
        service: &'a dyn LocalService,
        deadline: StdInstant,
    ) -> LocalAnswer<'a, U::Response> {
        U::IN_PROCESS(service, self.clone(), deadline)
    }
}

/// The response of a local call that returns nothing.
fn empty<M: Message + 'static>(answer: LocalAnswer<'_, ()>) -> LocalAnswer<'_, M> {
    Box::pin(answer.map_ok(|()| M::default()))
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

impl Unary for MultiGetRequest {
    type Response = v1::MultiGetResponse;
    const METHOD: Spec = v1::TRANSACTIONS_GET_SPEC;
    const FAILURE_IS_HARMLESS: bool = true;
    const READS_KEYS: bool = true;
    const IN_PROCESS: InProcess<Self> = LocalService::get_from_maps;
}

impl Unary for MultiCommitRequest {
    type Response = MultiCommitResponse;
    const METHOD: Spec = v1::TRANSACTIONS_COMMIT_SPEC;
    const FAILURE_IS_HARMLESS: bool = false;
    const IN_PROCESS: InProcess<Self> = LocalService::commit_to_maps;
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

impl Unary for RangeGetRequest {
    type Response = v1::RangeGetResponse;
    const METHOD: Spec = v1::RANGE_TRANSACTIONS_GET_SPEC;
    const FAILURE_IS_HARMLESS: bool = true;
    const READS_KEYS: bool = true;
    const IN_PROCESS: InProcess<Self> = LocalService::get_with_ranges;
}

impl Unary for RangeCommitRequest {
    type Response = MultiCommitResponse;
    const METHOD: Spec = v1::RANGE_TRANSACTIONS_COMMIT_SPEC;
    const FAILURE_IS_HARMLESS: bool = false;
    const IN_PROCESS: InProcess<Self> = LocalService::commit_with_ranges;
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

impl Unary for OpenSessionRequest {
    type Response = v1::OpenSessionResponse;
    const METHOD: Spec = v1::MAP_OPEN_SESSION_SPEC;
    /// A session that was opened by a failed attempt is harmless: it expires unused.
    const FAILURE_IS_HARMLESS: bool = true;
    const IN_PROCESS: InProcess<Self> = LocalService::open_session;
}

impl Unary for MapsRequest {
    type Response = v1::MapsResponse;
    const METHOD: Spec = v1::MAP_MAPS_SPEC;
    const FAILURE_IS_HARMLESS: bool = true;
    const IN_PROCESS: InProcess<Self> = LocalService::maps;
}

impl Unary for ImportEtcdRequest {
    type Response = v1::ImportEtcdResponse;
    const METHOD: Spec = v1::MAP_IMPORT_ETCD_SPEC;
    const FAILURE_IS_HARMLESS: bool = false;
    const IN_PROCESS: InProcess<Self> =
        |service, request, deadline| empty(service.import_etcd(request, deadline));
}

impl Unary for CommitRequest {
    type Response = v1::CommitResponse;
    const METHOD: Spec = v1::LARGE_KEYS_COMMIT_SPEC;
    const FAILURE_IS_HARMLESS: bool = false;
    const IN_PROCESS: InProcess<Self> = |_, _, _| unsupported("imports need the client port");
}

impl Unary for ChangeEtcdRequest {
    type Response = v1::ChangeEtcdResponse;
    const METHOD: Spec = v1::CONTENTS_CHANGE_ETCD_SPEC;
    const FAILURE_IS_HARMLESS: bool = false;
    const IN_PROCESS: InProcess<Self> = |_, _, _| unsupported("changes of the map etcd need a port");
}

impl Unary for SummaryRequest {
    type Response = v1::SummaryResponse;
    const METHOD: Spec = v1::CONTENTS_SUMMARY_SPEC;
    const FAILURE_IS_HARMLESS: bool = true;
    const IN_PROCESS: InProcess<Self> = |_, _, _| unsupported("a summary needs the client port");
}

impl Unary for SettingsRequest {
    type Response = v1::SettingsResponse;
    const METHOD: Spec = v1::CONTENTS_SETTINGS_SPEC;
    const FAILURE_IS_HARMLESS: bool = false;
    const IN_PROCESS: InProcess<Self> = |_, _, _| unsupported("the settings need the client port");
}

impl Unary for TimeRequest {
    type Response = v1::TimeResponse;
    const METHOD: Spec = v1::REVERT_TIME_SPEC;
    const FAILURE_IS_HARMLESS: bool = true;
    const IN_PROCESS: InProcess<Self> = |service, _, deadline| {
        // The response to a read of any key contains the time.
        let maps = vec![MapKeys { map: String::new(), keys: vec![Bytes::from_static(&[0])] }];
        let got = service.get_from_maps(MultiGetRequest { maps, ..MultiGetRequest::default() }, deadline);
        Box::pin(
            got.map_ok(|got| v1::TimeResponse { cluster_time_ms: got.cluster_time_ms, ..Default::default() }),
        )
    };
}

impl Unary for SwapEtcdRequest {
    type Response = v1::SwapEtcdResponse;
    const METHOD: Spec = v1::REVERT_SWAP_ETCD_SPEC;
    const FAILURE_IS_HARMLESS: bool = false;
    const IN_PROCESS: InProcess<Self> = |_, _, _| unsupported("a revert needs the client port");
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

impl Unary for StatusRequest {
    type Response = v1::StatusResponse;
    const METHOD: Spec = v1::CLUSTER_STATUS_SPEC;
    const FAILURE_IS_HARMLESS: bool = true;
    const IN_PROCESS: InProcess<Self> = LocalService::status;
}

impl Unary for AddMemberRequest {
    type Response = v1::AddMemberResponse;
    const METHOD: Spec = v1::CLUSTER_ADD_MEMBER_SPEC;
    const FAILURE_IS_HARMLESS: bool = false;
    const IN_PROCESS: InProcess<Self> =
        |service, request, deadline| empty(service.add_member(request, deadline));
}

impl Unary for RemoveMemberRequest {
    type Response = v1::RemoveMemberResponse;
    const METHOD: Spec = v1::CLUSTER_REMOVE_MEMBER_SPEC;
    const FAILURE_IS_HARMLESS: bool = false;
    const IN_PROCESS: InProcess<Self> =
        |service, request, deadline| empty(service.remove_member(request, deadline));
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
        let channel = link.connection.channel_for(v1::RANGES_COUNT_SPEC.procedure).await?;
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
        link.messages(link.connection.channel_for_long_call().await?, v1::MAP_WATCH_SPEC, self).await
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
        let channel = link.connection.channel_for(v1::CLUSTER_BACKUP_SPEC.procedure).await?;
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
