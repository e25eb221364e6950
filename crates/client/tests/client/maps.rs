//! Each request carries the name of its map.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::{FutureExt, StreamExt, future, stream};
use raftmap_client::{Client, Code, Expected, LocalAnswer, LocalMessages, LocalService, Operation};
use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::tagged_response::Response;
use raftmap_proto::v1::{
    AddMemberRequest, BackupRequest, BackupResponse, Failure, MembersRequest, MembersResponse,
    OpenSessionRequest, OpenSessionResponse, RemoveMemberRequest, ScanRequest, ScanResponse, StatusRequest,
    StatusResponse, WatchRequest, WatchResponse,
};

use crate::TestCluster;
use crate::world::{World, not_applied};

/// A server that records the call and the map of each request. All maps have the same content.
struct Server {
    world: Mutex<World>,
    received: Mutex<Vec<(&'static str, String)>>,
}

impl Server {
    fn record(&self, call: &'static str, map: &str) {
        self.received.lock().unwrap().push((call, map.to_owned()));
    }

    /// Removes and returns the recorded calls and their maps.
    fn take(&self) -> Vec<(&'static str, String)> {
        std::mem::take(&mut *self.received.lock().unwrap())
    }
}

fn ready_answer<T: Send + 'static>(response: Result<T, Failure>) -> LocalAnswer<'static, T> {
    future::ready(response).boxed()
}

fn map_of(request: &Request) -> (&'static str, &str) {
    match request {
        Request::Get(get) => ("get", &get.map),
        Request::Put(put) => ("put", &put.map),
        Request::Delete(delete) => ("delete", &delete.map),
        Request::Txn(txn) => ("txn", &txn.map),
        Request::DropMap(drop_map) => ("drop map", &drop_map.map),
    }
}

impl LocalService for Server {
    fn ask(&self, request: Request, _: Instant) -> LocalAnswer<'_, Response> {
        let (call, map) = map_of(&request);
        self.record(call, map);
        ready_answer(Ok(self.world.lock().unwrap().apply(&request)))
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

    fn scan(&self, scan: ScanRequest, _: Instant) -> LocalAnswer<'_, LocalMessages<ScanResponse>> {
        self.record("scan", &scan.map);
        ready_answer(Ok(stream::iter([Ok(ScanResponse { done: true, ..ScanResponse::default() })]).boxed()))
    }

    fn watch(&self, watch: WatchRequest, _: Instant) -> LocalAnswer<'_, LocalMessages<WatchResponse>> {
        self.record("watch", &watch.map);
        let first = WatchResponse { reset: true, through: 1, ..WatchResponse::default() };
        ready_answer(Ok(stream::iter([Ok(first)]).chain(stream::pending()).boxed()))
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
        None
    }
}

fn start() -> (Client, Arc<Server>) {
    let server = Arc::new(Server { world: Mutex::new(World::new()), received: Mutex::default() });
    (Client::local(Arc::clone(&server) as Arc<dyn LocalService>), server)
}

/// Makes each call that concerns a map.
async fn make_all_calls(client: &Client) {
    client.put("k", "v").await.unwrap();
    client.put_many([("a", "1"), ("b", "2")]).await.unwrap();
    client.get("k").await.unwrap();
    client.get_many(["a", "b"]).await.unwrap();
    client.delete("k").await.unwrap();
    client.delete_many(["a", "b"]).await.unwrap();
    client.txn().then(Operation::put("k", "v")).await.unwrap();
    let take = client.txn().when("k", Expected::Present).then(Operation::delete("k"));
    take.wait(Duration::from_secs(60)).await.unwrap();
    let _swap = client.compare_and_swap("k", Expected::Absent, "v").await.unwrap();
    let _pages = client.scan().await.unwrap();
    let _watching = client.watch().await.unwrap();
    let _mirror = client.mirror("").await.unwrap();
    let lock = client.lock("lock").await.unwrap();
    assert!(lock.txn().then(Operation::put("k", "v")).await.unwrap().succeeded);
    lock.release().await.unwrap();
    client.lead("leader", "me").await.unwrap().release().await.unwrap();
}

#[tokio::test]
async fn every_request_carries_the_name_of_its_map() {
    let (client, server) = start();
    make_all_calls(&client).await;
    let (sessions, default): (Vec<_>, Vec<_>) =
        server.take().into_iter().partition(|(call, _)| *call == "open session");
    assert_eq!(default.iter().filter(|(_, map)| map.is_empty()).count(), default.len());
    assert!(sessions.iter().all(|(_, map)| map.is_empty()), "{sessions:?}");

    let carts = client.map("carts");
    make_all_calls(&carts).await;
    let named: Vec<_> = default.iter().map(|(call, _)| (*call, "carts".to_owned())).collect();
    assert_eq!(server.take(), named, "the same calls, without another session");

    carts.map(String::from("orders")).get("k").await.unwrap();
    carts.map("").get("k").await.unwrap();
    client.get("k").await.unwrap();
    assert_eq!(server.take(), [("get", "orders".to_owned()), ("get", String::new()), ("get", String::new())]);
}

#[tokio::test]
async fn requests_over_the_network_carry_the_name_of_their_map() {
    let cluster = TestCluster::start(1).await;
    let carts = cluster.client().await.map("carts");
    carts.put("small", "v").await.unwrap();
    carts.put("large", vec![0; 1 << 20]).await.unwrap();
    let received = cluster.servers[0].received();
    let maps: Vec<_> =
        received.iter().map(|received| (received.in_stream, map_of(&received.request))).collect();
    assert_eq!(maps, [(true, ("put", "carts")), (false, ("put", "carts"))]);
    assert_eq!(cluster.world().sessions_opened, 1);
}
