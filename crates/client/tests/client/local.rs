//! A client in the same process as its server. It behaves as over a network.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use futures::{FutureExt, StreamExt, TryStreamExt, future, stream};
use raftmap_client::{Client, Code, Entry, Error, LocalAnswer, LocalMessages, LocalService};
use raftmap_proto::v1::failure::Outcome;
use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::tagged_response::Response;
use raftmap_proto::v1::{
    self, Failure, OpenSessionRequest, OpenSessionResponse, ScanRequest, ScanResponse, WatchRequest,
    WatchResponse,
};

use crate::world::{World, failure, not_applied};
use crate::{LONG, SHORT, eventually};

/// What the server does with a request.
pub enum Act {
    /// Applies it, but returns this failure.
    ApplyAndFail(Failure),
    Fail(Failure),
    Ignore,
}

/// A server that records the call and the map of each request. All maps have the same content.
pub struct Server {
    world: Mutex<World>,
    received: Mutex<Vec<(&'static str, String)>>,
    /// For the next requests. All later ones are applied normally.
    acts: Mutex<VecDeque<Act>>,
    stopped: Mutex<Option<String>>,
}

impl Server {
    fn record(&self, call: &'static str, map: &str) {
        self.received.lock().unwrap().push((call, map.to_owned()));
    }

    /// Removes and returns the recorded calls and their maps.
    pub fn take(&self) -> Vec<(&'static str, String)> {
        std::mem::take(&mut *self.received.lock().unwrap())
    }
}

pub fn map_of(request: &Request) -> (&'static str, &str) {
    match request {
        Request::Get(get) => ("get", &get.map),
        Request::Put(put) => ("put", &put.map),
        Request::Delete(delete) => ("delete", &delete.map),
        Request::Txn(txn) => ("txn", &txn.map),
        Request::DropMap(drop_map) => ("drop map", &drop_map.map),
    }
}

pub fn start(acts: impl IntoIterator<Item = Act>) -> (Client, Arc<Server>) {
    let acts = Mutex::new(acts.into_iter().collect());
    let server = Arc::new(Server {
        world: Mutex::new(World::new()),
        received: Mutex::default(),
        acts,
        stopped: Mutex::default(),
    });
    (Client::local(Arc::clone(&server) as Arc<dyn LocalService>), server)
}

fn ready_answer<T: Send + 'static>(answer: Result<T, Failure>) -> LocalAnswer<'static, T> {
    future::ready(answer).boxed()
}

/// Implements calls that only tests with a real node make.
macro_rules! unsupported {
    ($($method:ident($request:ty) -> $response:ty;)*) => {$(
        fn $method(&self, _: $request, _: Instant) -> LocalAnswer<'_, $response> {
            ready_answer(Err(not_applied(Code::UNSUPPORTED)))
        }
    )*};
}

impl LocalService for Server {
    fn ask(&self, request: Request, _: Instant) -> LocalAnswer<'_, Response> {
        let (call, map) = map_of(&request);
        self.record(call, map);
        let apply = || self.world.lock().unwrap().apply(&request);
        ready_answer(match self.acts.lock().unwrap().pop_front() {
            None => Ok(apply()),
            Some(Act::Fail(failure)) => Err(failure),
            Some(Act::ApplyAndFail(failure)) => {
                apply();
                Err(failure)
            }
            Some(Act::Ignore) => return future::pending().boxed(),
        })
    }

    fn open_session(&self, request: OpenSessionRequest, _: Instant) -> LocalAnswer<'_, OpenSessionResponse> {
        self.record("open session", &request.map);
        let session_id = self.world.lock().unwrap().open_session();
        ready_answer(Ok(OpenSessionResponse {
            session_id,
            max_in_flight: 8,
            ..OpenSessionResponse::default()
        }))
    }

    fn read(&self, scan: ScanRequest, _: u32, _: Instant) -> LocalAnswer<'_, LocalMessages<ScanResponse>> {
        self.record("scan", &scan.map);
        let entries = self.world.lock().unwrap().scan(&scan);
        let page = ScanResponse { entries, done: true, ..ScanResponse::default() };
        ready_answer(Ok(stream::iter([Ok(page)]).boxed()))
    }

    fn watch(&self, watch: WatchRequest, _: Instant) -> LocalAnswer<'_, LocalMessages<WatchResponse>> {
        self.record("watch", &watch.map);
        let first = WatchResponse { reset: true, through: 1, ..WatchResponse::default() };
        ready_answer(Ok(stream::iter([Ok(first)]).chain(stream::pending()).boxed()))
    }

    unsupported! {
        count(v1::CountRequest) -> LocalMessages<v1::CountResponse>;
        get_from_maps(v1::MultiGetRequest) -> v1::MultiGetResponse;
        take_turn(v1::TakeTurnRequest) -> v1::MultiGetResponse;
        commit_to_maps(v1::MultiCommitRequest) -> v1::MultiCommitResponse;
        get_with_ranges(v1::RangeGetRequest) -> v1::RangeGetResponse;
        commit_with_ranges(v1::RangeCommitRequest) -> v1::MultiCommitResponse;
        maps(v1::MapsRequest) -> v1::MapsResponse;
        import_etcd(v1::ImportEtcdRequest) -> ();
        members(v1::MembersRequest) -> v1::MembersResponse;
        status(v1::StatusRequest) -> v1::StatusResponse;
        add_member(v1::AddMemberRequest) -> ();
        remove_member(v1::RemoveMemberRequest) -> ();
        backup(v1::BackupRequest) -> LocalMessages<v1::BackupResponse>;
    }

    fn stopped(&self) -> Option<String> {
        self.stopped.lock().unwrap().clone()
    }
}

#[tokio::test]
async fn a_retried_write_is_applied_once() {
    // The leader that the server forwards to is shutting down, so a retry can succeed with the next leader.
    let gone = not_applied(Code::SHUTTING_DOWN);
    let lost = failure(Code::LEADERSHIP_LOST, Outcome::UNKNOWN);
    let (client, server) = start([Act::Fail(gone), Act::ApplyAndFail(lost)]);
    client.put("k", "v").timeout(LONG).await.unwrap();
    assert_eq!(client.get("k").await.unwrap().unwrap().value, "v");
    let world = server.world.lock().unwrap();
    assert_eq!((world.puts[&b"k"[..]], world.sessions_opened, &world.violations[..]), (1, 1, &[][..]));
}

/// Far more than a session allows in flight.
#[tokio::test]
async fn forty_thousand_writes_at_once_succeed() {
    let (client, server) = start([]);
    let put = |n: u32| client.put(format!("row/{n}"), "x").timeout(LONG).into_future();
    for written in future::join_all((0..40_000).map(put)).await {
        written.unwrap();
    }
    let world = server.world.lock().unwrap();
    assert_eq!((world.puts.len(), world.sessions_opened, &world.violations[..]), (40_000, 1, &[][..]));
}

#[tokio::test]
async fn a_stopped_server_is_not_used_again() {
    let lost = || failure(Code::SHUTTING_DOWN, Outcome::UNKNOWN);
    let (client, server) = start([Act::ApplyAndFail(lost()), Act::Fail(lost())]);
    *server.stopped.lock().unwrap() = Some("the node was shut down".to_owned());
    let error = client.put("k", "v").timeout(LONG).await.unwrap_err();
    let Error::OutcomeUnknown(cause) = &error else { panic!("{error}") };
    assert_eq!((cause.code, cause.attempts), (Some(Code::SHUTTING_DOWN), 1));
    assert!(cause.reason.contains("the node was shut down"), "{error}");
    let error = client.get("k").timeout(LONG).await.unwrap_err();
    assert!(matches!(&error, Error::NotApplied(cause) if cause.attempts == 1), "{error}");
}

#[tokio::test]
async fn a_call_ends_at_its_deadline() {
    let (client, _server) = start([Act::Ignore, Act::Ignore]);
    let error = client.put("k", "v").timeout(SHORT).await.unwrap_err();
    assert!(matches!(&error, Error::OutcomeUnknown(_)), "{error}");
    assert_eq!(error.cause().code, Some(Code::DEADLINE));
}

/// Otherwise the lock would be held by nobody until it expires.
#[tokio::test]
async fn a_lock_that_may_have_been_taken_is_released() {
    let lost = failure(Code::LEADERSHIP_LOST, Outcome::UNKNOWN);
    let (client, server) = start([Act::ApplyAndFail(lost), Act::Fail(not_applied(Code::DENIED))]);
    let error = client.lock("lock").acquire().await.err().unwrap();
    assert!(error.maybe_applied(), "{error}");
    assert_eq!(server.world.lock().unwrap().puts[&b"lock"[..]], 1);
    eventually("a free lock", || server.world.lock().unwrap().entries.is_empty()).await;
}

#[tokio::test]
async fn the_number_of_open_scans_is_not_limited() {
    let (client, _server) = start([]);
    client.put("k", "v").await.unwrap();
    let mut open = Vec::new();
    for _ in 0..24 {
        open.push(client.scan().await.unwrap());
    }
    for pages in open {
        let entries: Vec<Entry> = pages.entries().try_collect().await.unwrap();
        assert_eq!(entries.len(), 1);
    }
}
