//! The interface between a client and a server in the same process.

use std::pin::Pin;
use std::time::Instant;

use futures::Stream;
use raftmap_proto::v1::failure::{Code, Outcome};
use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::tagged_response::Response;
use raftmap_proto::v1::{
    AddMemberRequest, BackupRequest, BackupResponse, CountRequest, CountResponse, Failure, ImportEtcdRequest,
    MapsRequest, MapsResponse, MembersRequest, MembersResponse, MultiCommitRequest, MultiCommitResponse,
    MultiGetRequest, MultiGetResponse, OpenSessionRequest, OpenSessionResponse, RangeCommitRequest,
    RangeGetRequest, RangeGetResponse, RemoveMemberRequest, ScanRequest, ScanResponse, StatusRequest,
    StatusResponse, TakeTurnRequest, WatchRequest, WatchResponse,
};

/// The future of a [`LocalService`] call.
pub type LocalAnswer<'a, T> = Pin<Box<dyn Future<Output = Result<T, Failure>> + Send + 'a>>;

/// A stream of messages from a [`LocalService`]. It ends after the last message or a failure.
pub type LocalMessages<T> = Pin<Box<dyn Stream<Item = Result<T, Failure>> + Send>>;

/// A server in the same process, for [`Client::local`](crate::Client::local). An embedded node implements it.
///
/// The methods have the meaning of the calls in `map.proto` and `cluster.proto`. Messages are passed without encoding.
/// The server must respond to each request by its deadline, if only with a failure, and must forward requests to the
/// leader where necessary. Dropping the future of a write does not cancel the write.
pub trait LocalService: Send + Sync + 'static {
    /// `Get`, `Put`, `Delete`, `Txn` and `DropMap`.
    fn ask(&self, request: Request, deadline: Instant) -> LocalAnswer<'_, Response>;

    /// `OpenSession`.
    fn open_session(
        &self,
        request: OpenSessionRequest,
        deadline: Instant,
    ) -> LocalAnswer<'_, OpenSessionResponse>;

    /// `Ranges/Read`, with pages that grow from `first_page_bytes` on. The deadline applies to the first page.
    fn read(
        &self,
        request: ScanRequest,
        first_page_bytes: u32,
        deadline: Instant,
    ) -> LocalAnswer<'_, LocalMessages<ScanResponse>>;

    /// `Ranges/Count`. The deadline applies to the first message.
    fn count(
        &self,
        request: CountRequest,
        deadline: Instant,
    ) -> LocalAnswer<'_, LocalMessages<CountResponse>>;

    /// `Transactions/Get`.
    fn get_from_maps(&self, request: MultiGetRequest, deadline: Instant)
    -> LocalAnswer<'_, MultiGetResponse>;

    /// `Turns/Take`.
    fn take_turn(&self, request: TakeTurnRequest, deadline: Instant) -> LocalAnswer<'_, MultiGetResponse>;

    /// `Transactions/Commit`.
    fn commit_to_maps(
        &self,
        request: MultiCommitRequest,
        deadline: Instant,
    ) -> LocalAnswer<'_, MultiCommitResponse>;

    /// `RangeTransactions/Get`.
    fn get_with_ranges(
        &self,
        request: RangeGetRequest,
        deadline: Instant,
    ) -> LocalAnswer<'_, RangeGetResponse>;

    /// `RangeTransactions/Commit`.
    fn commit_with_ranges(
        &self,
        request: RangeCommitRequest,
        deadline: Instant,
    ) -> LocalAnswer<'_, MultiCommitResponse>;

    /// `Watch`. The deadline applies to the first message.
    fn watch(
        &self,
        request: WatchRequest,
        deadline: Instant,
    ) -> LocalAnswer<'_, LocalMessages<WatchResponse>>;

    /// `Maps`.
    fn maps(&self, request: MapsRequest, deadline: Instant) -> LocalAnswer<'_, MapsResponse>;

    /// `ImportEtcd`.
    fn import_etcd(&self, request: ImportEtcdRequest, deadline: Instant) -> LocalAnswer<'_, ()>;

    /// `Members`.
    fn members(&self, request: MembersRequest, deadline: Instant) -> LocalAnswer<'_, MembersResponse>;

    /// `Status`.
    fn status(&self, request: StatusRequest, deadline: Instant) -> LocalAnswer<'_, StatusResponse>;

    /// `AddMember`.
    fn add_member(&self, request: AddMemberRequest, deadline: Instant) -> LocalAnswer<'_, ()>;

    /// `RemoveMember`.
    fn remove_member(&self, request: RemoveMemberRequest, deadline: Instant) -> LocalAnswer<'_, ()>;

    /// `Backup`. The deadline applies to the first part.
    fn backup(
        &self,
        request: BackupRequest,
        deadline: Instant,
    ) -> LocalAnswer<'_, LocalMessages<BackupResponse>>;

    /// Why the server has stopped; `None` while it runs. After it has stopped, the client does not retry failed calls,
    /// because there is no other server.
    fn stopped(&self) -> Option<String>;
}

/// The response to a call that only the client port serves.
pub(crate) fn unsupported<T: Send + 'static>(reason: &str) -> LocalAnswer<'static, T> {
    let failure = Failure {
        reason: reason.to_owned(),
        outcome: Outcome::NOT_APPLIED.into(),
        code: Code::UNSUPPORTED.into(),
        ..Failure::default()
    };
    Box::pin(std::future::ready(Err(failure)))
}
