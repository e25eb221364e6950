//! A client in the same process as its server. It behaves as over a network.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use futures::{FutureExt, StreamExt, TryStreamExt, future, stream};
use raftmap_client::{Client, Code, Entry, Error, LocalAnswer, LocalMessages, LocalService, SCANS_MAX};
use raftmap_proto::v1::failure::Outcome;
use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::tagged_response::Response;
use raftmap_proto::v1::{
    AddMemberRequest, BackupRequest, BackupResponse, Failure, MembersRequest, MembersResponse,
    OpenSessionRequest, OpenSessionResponse, RemoveMemberRequest, ScanRequest, ScanResponse, StatusRequest,
    StatusResponse,
};

use crate::world::{World, failure, not_applied};
use crate::{LONG, SHORT, eventually};

/// What the server does with a request.
enum Act {
    /// Applies it, but returns this failure.
    ApplyAndFail(Failure),
    Fail(Failure),
    Ignore,
}

struct Server {
    world: Mutex<World>,
    /// For the next requests. All later ones are applied normally.
    acts: Mutex<VecDeque<Act>>,
    stopped: Mutex<Option<String>>,
}

fn start(acts: impl IntoIterator<Item = Act>) -> (Client, Arc<Server>) {
    let acts = Mutex::new(acts.into_iter().collect());
    let server = Arc::new(Server { world: Mutex::new(World::new()), acts, stopped: Mutex::default() });
    (Client::local(Arc::clone(&server) as Arc<dyn LocalService>), server)
}

fn ready_answer<T: Send + 'static>(answer: Result<T, Failure>) -> LocalAnswer<'static, T> {
    future::ready(answer).boxed()
}

impl LocalService for Server {
    fn ask(&self, request: Request, _: Instant) -> LocalAnswer<'_, Response> {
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

    fn open_session(&self, _: OpenSessionRequest, _: Instant) -> LocalAnswer<'_, OpenSessionResponse> {
        let session_id = self.world.lock().unwrap().open_session();
        ready_answer(Ok(OpenSessionResponse {
            session_id,
            max_in_flight: 8,
            ..OpenSessionResponse::default()
        }))
    }

    fn scan(&self, scan: ScanRequest, _: Instant) -> LocalAnswer<'_, LocalMessages<ScanResponse>> {
        let entries = self.world.lock().unwrap().scan(&scan);
        let page = ScanResponse { entries, done: true, ..ScanResponse::default() };
        ready_answer(Ok(stream::iter([Ok(page)]).boxed()))
    }

    fn members(&self, _: MembersRequest, _: Instant) -> LocalAnswer<'_, MembersResponse> {
        ready_answer(Ok(MembersResponse::default()))
    }

    fn status(&self, _: StatusRequest, _: Instant) -> LocalAnswer<'_, StatusResponse> {
        ready_answer(Ok(StatusResponse::default()))
    }

    fn add_member(&self, _: AddMemberRequest, _: Instant) -> LocalAnswer<'_, ()> {
        ready_answer(Ok(()))
    }

    fn remove_member(&self, _: RemoveMemberRequest, _: Instant) -> LocalAnswer<'_, ()> {
        ready_answer(Ok(()))
    }

    fn backup(&self, _: BackupRequest, _: Instant) -> LocalAnswer<'_, LocalMessages<BackupResponse>> {
        ready_answer(Err(not_applied(Code::UNSUPPORTED)))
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

/// The limit on scans comes from the flow-control window of a connection, and a local client has no connection.
#[tokio::test]
async fn the_number_of_open_scans_is_not_limited() {
    let (client, _server) = start([]);
    client.put("k", "v").await.unwrap();
    let mut open = Vec::new();
    for _ in 0..3 * SCANS_MAX {
        open.push(client.scan().await.unwrap());
    }
    for pages in open {
        let entries: Vec<Entry> = pages.entries().try_collect().await.unwrap();
        assert_eq!(entries.len(), 1);
    }
}
