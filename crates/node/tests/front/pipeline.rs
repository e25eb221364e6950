//! `Pipeline`: many requests over one stream.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use connectrpc::{ConnectError, Protocol};
use raftmap_node::front::{ClientPortConfig, PipelineLimits};
use raftmap_proto::v1;
use raftmap_proto::v1::failure::{Code, Outcome};
use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::tagged_response::Response;
use raftmap_state::validate::RequestLimits;

use crate::support::{Connection, TEST_TIMEOUT, TestServer, bytes, code, get, put, soon, until};

type Body = <Connection as connectrpc::client::ClientTransport>::ResponseBody;
type Stream = connectrpc::BidiStream<
    Body,
    v1::PipelineRequest,
    <v1::PipelineResponse as connectrpc::HasMessageView>::View<'static>,
>;

/// A stream, and its responses by their tags.
struct Pipeline {
    stream: Stream,
    responses: BTreeMap<u64, Response>,
    messages: usize,
    /// The membership indexes in the messages.
    membership_indexes: Vec<u64>,
}

impl Pipeline {
    async fn open(server: &TestServer, protocol: Protocol) -> Self {
        let map = server.clients("client", protocol).await.map;
        let stream = soon(map.pipeline()).await.unwrap();
        Self { stream, responses: BTreeMap::new(), messages: 0, membership_indexes: Vec::new() }
    }

    async fn send(&mut self, requests: impl IntoIterator<Item = (u64, Request)>) {
        let requests = requests
            .into_iter()
            .map(|(tag, request)| v1::TaggedRequest { tag, request: Some(request), ..Default::default() })
            .collect();
        self.send_message(v1::PipelineRequest { requests }).await;
    }

    async fn send_message(&mut self, message: v1::PipelineRequest) {
        soon(self.stream.send(message)).await.unwrap();
    }

    /// Receives a message. Returns false if the stream has ended.
    async fn receive(&mut self) -> Result<bool, ConnectError> {
        let Some(message) = soon(self.stream.message()).await? else { return Ok(false) };
        self.messages += 1;
        let message = message.to_owned_message();
        self.membership_indexes.extend(Some(message.membership_index).filter(|index| *index > 0));
        for response in message.responses {
            let twice = self.responses.insert(response.tag, response.response.unwrap());
            assert!(twice.is_none(), "tag {} has two responses", response.tag);
        }
        Ok(true)
    }

    /// Receives messages until there are `count` responses.
    async fn responses(&mut self, count: usize) -> &BTreeMap<u64, Response> {
        while self.responses.len() < count {
            assert!(self.receive().await.unwrap(), "only {} responses arrived", self.responses.len());
        }
        &self.responses
    }

    fn failure(&self, tag: u64) -> &v1::Failure {
        match &self.responses[&tag] {
            Response::Failure(failure) => failure,
            other => panic!("{other:?}"),
        }
    }
}

/// Each stream reports a membership change once, so that a client learns of new members before the old ones are gone.
#[tokio::test]
async fn a_stream_reports_new_members_once() {
    let server = TestServer::open().await;
    let mut pipeline = Pipeline::open(&server, Protocol::Grpc).await;
    let mut ask = async |tag: u64, index: u64| {
        server.node.members_index.store(index, Ordering::Relaxed);
        pipeline.send([(tag, get_request("a"))]).await;
        pipeline.responses(usize::try_from(tag).unwrap()).await;
        pipeline.membership_indexes.clone()
    };
    assert_eq!(ask(1, 0).await, [0_u64; 0]);
    assert_eq!(ask(2, 7).await, [7]);
    assert_eq!(ask(3, 7).await, [7]);
    assert_eq!(ask(4, 9).await, [7, 9]);
}

fn put_request(key: &str, value: &str) -> Request {
    Request::Put(put(key, value))
}

fn get_request(key: &str) -> Request {
    Request::Get(get(&[key]))
}

async fn limited(pipeline: PipelineLimits) -> TestServer {
    TestServer::with(ClientPortConfig { pipeline, ..Default::default() }, RequestLimits::default()).await
}

#[tokio::test]
async fn responses_to_all_kinds_of_requests_have_their_tags() {
    let server = TestServer::open().await;
    for protocol in [Protocol::Grpc, Protocol::Connect] {
        let mut pipeline = Pipeline::open(&server, protocol).await;
        pipeline.send((0..100).map(|tag| (tag, put_request(&tag.to_string(), "v")))).await;
        pipeline.responses(100).await;
        let delete = v1::DeleteRequest { keys: vec![bytes("1")], ..Default::default() };
        let operation = v1::Operation { operation: Some(v1::operation::Operation::Get(bytes("2"))) };
        let txn = v1::TxnRequest { then: vec![operation], request_id: "t".to_owned(), ..Default::default() };
        pipeline
            .send([(100, get_request("0")), (101, Request::Delete(delete)), (102, Request::Txn(txn))])
            .await;
        let responses = pipeline.responses(103).await;
        assert!((0..100).all(|tag| matches!(&responses[&tag], Response::Put(put) if put.revision > 0)));
        assert!(matches!(&responses[&100], Response::Get(get) if get.results[0].entry.is_set()));
        assert!(matches!(&responses[&101], Response::Delete(delete) if delete.deleted == 1));
        assert!(matches!(&responses[&102], Response::Txn(txn) if txn.succeeded && txn.request_id == "t"));
        pipeline.stream.close_send();
        assert!(!pipeline.receive().await.unwrap(), "the stream ends when the client has ended it");
    }
}

/// Requests do not wait for each other, and responses that are ready together share a message.
#[tokio::test]
async fn requests_run_concurrently_and_responses_are_batched() {
    let server = TestServer::open().await;
    let mut pipeline = Pipeline::open(&server, Protocol::Grpc).await;
    server.node.hold();
    for tag in 0..200 {
        pipeline.send([(tag, get_request("a"))]).await;
    }
    until(|| server.node.waiting() == 200).await;
    server.node.release();
    pipeline.responses(200).await;
    assert!(pipeline.messages < 100, "200 responses arrived in {} messages", pipeline.messages);
}

/// Writes on a stream with many reads are batched. The batch is submitted even if no response or request follows.
#[tokio::test]
async fn batched_writes_are_submitted_without_further_events() {
    let server = TestServer::open().await;
    let mut pipeline = Pipeline::open(&server, Protocol::Grpc).await;
    server.node.hold();
    pipeline.send((0..16).map(|tag| (tag, get_request("a")))).await;
    for tag in 16..40 {
        pipeline.send([(tag, put_request(&tag.to_string(), "1"))]).await;
    }
    until(|| server.node.waiting() == 40).await;
    server.node.release();
    pipeline.responses(40).await;
    assert!((16..40).all(|tag| matches!(&pipeline.responses[&tag], Response::Put(_))));
}

/// Gets with the same options wait together. Each has its own response.
#[tokio::test]
async fn gets_of_one_message_wait_together() {
    let server = TestServer::open().await;
    server.node.has_views.store(true, Ordering::Relaxed);
    assert_gets_wait_together(server).await;
}

#[tokio::test]
async fn gets_that_need_the_disk_wait_together_too() {
    let server = TestServer::open().await;
    server.node.confirms_gets.store(true, Ordering::Relaxed);
    assert_gets_wait_together(server).await;
}

async fn assert_gets_wait_together(server: TestServer) {
    let mut pipeline = Pipeline::open(&server, Protocol::Grpc).await;
    pipeline.send([(1, put_request("a", "1")), (2, put_request("b", "2"))]).await;
    pipeline.responses(2).await;

    server.node.hold();
    let later = Request::Get(v1::GetRequest { min_revision: 1000, ..get(&["a"]) });
    let malformed = Request::Get(v1::GetRequest::default());
    let all = ["a", "b", "none"].map(get_request).into_iter().chain([malformed, get_request("b"), later]);
    pipeline.send((3..).zip(all)).await;
    // Gets with the same options wait as one request, unless their deadlines differ too much.
    until(|| (2..5).contains(&server.node.waiting())).await;
    server.node.release();
    pipeline.responses(8).await;
    let values = [3, 4, 5, 7].map(|tag| match &pipeline.responses[&tag] {
        Response::Get(got) => got.results[0].entry.as_option().map(|entry| entry.value.clone()),
        other => panic!("{other:?}"),
    });
    assert_eq!(values, [Some("1".into()), Some("2".into()), None, Some("2".into())]);
    assert_eq!(pipeline.failure(6).code, Code::INVALID);
    assert_eq!(pipeline.failure(8).code, Code::BEHIND);
}

#[tokio::test]
async fn a_failed_request_does_not_affect_others() {
    let server = TestServer::open().await;
    let mut pipeline = Pipeline::open(&server, Protocol::Grpc).await;
    let unset = v1::TaggedRequest { tag: 1, ..Default::default() };
    pipeline.send_message(v1::PipelineRequest { requests: vec![unset] }).await;
    pipeline.send([(2, put_request("", "v")), (3, put_request("k", "v"))]).await;
    pipeline.responses(3).await;
    for (tag, field) in [(1, "requests.request"), (2, "entries.key")] {
        let failure = pipeline.failure(tag);
        assert_eq!((failure.code.as_known(), failure.field.as_str()), (Some(Code::INVALID), field));
        assert_eq!(failure.outcome.as_known(), Some(Outcome::NOT_APPLIED));
    }
    assert!(matches!(&pipeline.responses[&3], Response::Put(_)));
}

#[tokio::test]
async fn each_request_has_its_own_deadline() {
    let server = TestServer::open().await;
    let mut pipeline = Pipeline::open(&server, Protocol::Grpc).await;
    server.node.hold();
    let request = |tag, timeout_ms| v1::TaggedRequest { tag, timeout_ms, request: Some(get_request("a")) };
    let requests = vec![request(1, 30), request(2, 0)];
    pipeline.send_message(v1::PipelineRequest { requests }).await;
    pipeline.responses(1).await;
    let late = pipeline.failure(1);
    assert_eq!(late.code.as_known(), Some(Code::DEADLINE));
    assert_eq!(late.outcome.as_known(), Some(Outcome::NOT_APPLIED));
    server.node.release();
    assert!(matches!(&pipeline.responses(2).await[&2], Response::Get(_)));
}

#[tokio::test]
async fn requests_beyond_the_limits_are_refused_and_can_be_retried() {
    let limits = PipelineLimits { in_flight_max: 8, bytes_in_flight_max: 1 << 10, ..Default::default() };
    let server = limited(limits).await;
    let mut pipeline = Pipeline::open(&server, Protocol::Grpc).await;
    server.node.hold();
    pipeline.send((0..12).map(|tag| (tag, get_request("a")))).await;
    pipeline.responses(4).await;
    for tag in 8..12 {
        let failure = pipeline.failure(tag);
        assert_eq!((failure.code.as_known(), failure.limit), (Some(Code::OVERLOADED), 8));
        assert_eq!(failure.outcome.as_known(), Some(Outcome::NOT_APPLIED));
        assert!(failure.retry_after_ms > 0);
    }
    server.node.release();
    pipeline.responses(12).await;

    server.node.hold();
    let large = "v".repeat(2000);
    pipeline.send([(20, put_request("a", &large)), (21, put_request("b", &large))]).await;
    pipeline.responses(13).await;
    let failure = pipeline.failure(21);
    assert_eq!((failure.code.as_known(), failure.limit), (Some(Code::OVERLOADED), 1 << 10));
    server.node.release();
    pipeline.responses(14).await;
    pipeline.send([(22, put_request("b", &large))]).await;
    assert!(matches!(&pipeline.responses(15).await[&22], Response::Put(_)));
}

/// The memory for unread responses is limited. Further ones are dropped with an error.
#[tokio::test]
async fn unread_responses_are_limited_in_size() {
    let server = limited(PipelineLimits { unread_bytes_max: 2 << 20, ..Default::default() }).await;
    let mut pipeline = Pipeline::open(&server, Protocol::Grpc).await;
    let value = "v".repeat(1 << 20);
    pipeline.send([(0, put_request("a", &value))]).await;
    pipeline.responses(1).await;
    // The client's flow-control windows take a few of them, and the stream's limit allows two more.
    let reads = 64;
    server.node.hold();
    pipeline.send((1..=reads).map(|tag| (tag, get_request("a")))).await;
    until(|| server.node.waiting() == 64).await;
    server.node.release();
    // The server shares this thread, and queues or drops each response in the poll that ends its wait.
    until(|| server.node.waiting() == 0).await;
    pipeline.responses(65).await;
    let dropped = (1..=reads).filter(|tag| matches!(pipeline.responses[tag], Response::Failure(_)));
    let dropped: Vec<_> = dropped.collect();
    assert!(!dropped.is_empty() && dropped.len() < 64, "{} of 64 responses were dropped", dropped.len());
    for tag in dropped {
        let failure = pipeline.failure(tag);
        assert_eq!((failure.code.as_known(), failure.limit), (Some(Code::OVERLOADED), 2 << 20));
        assert_eq!(failure.outcome.as_known(), Some(Outcome::NOT_APPLIED), "a read changes nothing");
    }
    pipeline.send([(99, get_request("a"))]).await;
    assert!(matches!(&pipeline.responses(66).await[&99], Response::Get(_)), "the stream continues");
}

/// The stream is closed if a client keeps sending requests without reading responses.
#[tokio::test]
async fn a_client_that_reads_no_responses_loses_its_stream() {
    let limits = PipelineLimits { in_flight_max: 16, ..Default::default() };
    let server = limited(limits).await;
    let map = server.clients("client", Protocol::Grpc).await.map;
    let stream = soon(map.pipeline()).await.unwrap();
    let (mut sender, mut receiver) = stream.into_split();
    let flood = async {
        let requests: Vec<_> = (0..1000).map(|tag| v1::TaggedRequest { tag, ..Default::default() }).collect();
        while sender.send(v1::PipelineRequest { requests: requests.clone() }).await.is_ok() {}
    };
    soon(flood).await;
    let error = soon(async {
        loop {
            match receiver.message().await {
                Ok(Some(_)) => {}
                Ok(None) => panic!("the stream ended without an error"),
                Err(error) => return error,
            }
        }
    });
    assert_eq!(code(&error.await), Code::OVERLOADED);
    soon(server.map().await.put(put("a", "1"))).await.unwrap();
}

/// Graceful shutdown: running requests finish, new ones are refused, and the stream ends.
#[tokio::test]
async fn streams_end_gracefully_during_shutdown() {
    let server = TestServer::open().await;
    let mut pipeline = Pipeline::open(&server, Protocol::Grpc).await;
    server.node.hold();
    pipeline.send([(1, put_request("a", "1"))]).await;
    let node = std::sync::Arc::clone(&server.node);
    until(|| node.waiting() == 1).await;
    let closing = tokio::spawn(server.port.close());
    soon(async {
        let mut tag = 100;
        while !pipeline.responses.values().any(|response| matches!(response, Response::Failure(_))) {
            tag += 1;
            pipeline.send([(tag, put_request("", ""))]).await;
            pipeline.responses(pipeline.responses.len() + 1).await;
            if pipeline.failure(tag).code.as_known() != Some(Code::SHUTTING_DOWN) {
                pipeline.responses.remove(&tag);
            }
        }
    })
    .await;
    node.release();
    while pipeline.receive().await.unwrap() {}
    assert!(matches!(&pipeline.responses[&1], Response::Put(_)));
    soon(closing).await.unwrap();
}

/// A disconnected client leaves no running requests.
#[tokio::test]
async fn a_stream_ends_when_its_client_disconnects() {
    let long_timeout = 10 * TEST_TIMEOUT;
    let config = ClientPortConfig {
        request_timeout: long_timeout,
        request_timeout_max: long_timeout,
        ..Default::default()
    };
    let server = TestServer::with(config, RequestLimits::default()).await;
    let mut pipeline = Pipeline::open(&server, Protocol::Grpc).await;
    server.node.hold();
    pipeline.send((0..10).map(|tag| (tag, get_request("a")))).await;
    until(|| server.node.waiting() == 10).await;
    drop(pipeline);
    until(|| server.node.waiting() == 0).await;
}
