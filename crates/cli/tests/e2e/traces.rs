//! Traces of requests through all servers, received by a simulated collector.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use connectrpc::client::{CallOptions, SharedHttp2Connection};
use raftmap_node::free_loopback_addresses;
use raftmap_proto::v1;
use raftmap_raft::NodeId;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::support::{TEST_TIMEOUT, World, soon, until};

/// The trace and span of the caller.
const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const SPAN: &str = "00f067aa0ba902b7";

/// The received spans, each with the server that sent it.
type Spans = Arc<Mutex<Vec<(String, Value)>>>;

/// Receives spans. It implements only the part of HTTP/1.1 that the servers use.
async fn collect(listener: TcpListener, spans: Spans) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(receive(stream, Arc::clone(&spans)));
    }
}

async fn receive(mut stream: TcpStream, spans: Spans) {
    let mut received = Vec::new();
    let (head, length) = loop {
        assert!(stream.read_buf(&mut received).await.unwrap() > 0, "the request is truncated");
        let Some(end) = received.windows(4).position(|four| four == b"\r\n\r\n") else { continue };
        let head = String::from_utf8(received[..end].to_vec()).unwrap().to_lowercase();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
        break (head.clone(), end + 4 + length.parse::<usize>().unwrap());
    };
    while received.len() < length {
        assert!(stream.read_buf(&mut received).await.unwrap() > 0, "the body is truncated");
    }
    assert!(head.starts_with("post /v1/traces http/1.1"), "{head}");
    assert!(head.contains("content-type: application/json"), "{head}");
    let body = head.len() + 4;
    let request: Value = serde_json::from_slice(&received[body..length]).unwrap();
    let resource = &request["resourceSpans"][0];
    let instance = resource["resource"]["attributes"].as_array().unwrap();
    let named = instance.iter().find(|attribute| attribute["key"] == "service.instance.id").unwrap();
    let server = named["value"]["stringValue"].as_str().unwrap().rsplit('/').next().unwrap().to_owned();
    let new = resource["scopeSpans"][0]["spans"].as_array().unwrap().clone();
    spans.lock().unwrap().extend(new.into_iter().map(|span| (server.clone(), span)));
    let response = "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 2\r\n\r\n{}";
    stream.write_all(response.as_bytes()).await.unwrap();
}

struct Collected {
    world: World,
    spans: Spans,
}

impl Collected {
    /// Starts servers that trace a share of all requests.
    async fn start(ratio: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let to = format!("http://{}", listener.local_addr().unwrap());
        let spans = Spans::default();
        tokio::spawn(collect(listener, Arc::clone(&spans)));
        let world = World::start_with(&["--traces-to", &to, "--traces-ratio", ratio]).await;
        Self { world, spans }
    }

    /// The spans of a trace.
    fn of(&self, trace: &str) -> Vec<(String, Value)> {
        let spans = self.spans.lock().unwrap();
        spans.iter().filter(|(_, span)| span["traceId"] == trace).cloned().collect()
    }

    async fn map(&self, server: NodeId) -> v1::MapClient<SharedHttp2Connection> {
        let (connection, config) = self.world.grpc(server).await;
        v1::MapClient::new(connection, config.with_default_timeout(TEST_TIMEOUT))
    }

    /// Waits until exactly these spans of these servers have arrived, and returns the ID of the request's span.
    async fn wait_for_spans(&self, trace: &str, expected: &[(&str, &[NodeId])]) -> String {
        let wanted: BTreeSet<(String, String)> = expected
            .iter()
            .flat_map(|(name, servers)| servers.iter().map(|id| ((*name).to_owned(), id.to_string())))
            .collect();
        let what = format!("the spans {wanted:?} to arrive");
        let spans = until(&what, async || {
            let spans = self.of(trace);
            let named = |(server, span): &(String, Value)| {
                (span["name"].as_str().unwrap().to_owned(), server.clone())
            };
            let arrived: BTreeSet<_> = spans.iter().map(named).collect();
            assert!(arrived.is_subset(&wanted), "{arrived:?}");
            (arrived == wanted).then_some(spans)
        })
        .await;
        assert_eq!(spans.len(), wanted.len(), "a span arrived twice: {spans:#?}");
        let first = spans.iter().map(|entry| &entry.1).find(|span| span["kind"] == 2).unwrap();
        let id = first["spanId"].as_str().unwrap().to_owned();
        assert_eq!(first["parentSpanId"], SPAN, "the parent must be the caller's span");
        for (_, span) in spans.iter().filter(|(_, span)| span["kind"] != 2) {
            assert_eq!(span["parentSpanId"], id.as_str(), "the parent must be the request's span: {span:#}");
        }
        id
    }
}

fn traceparent(flags: &str) -> String {
    format!("00-{TRACE}-{SPAN}-{flags}")
}

fn put(request_id: &str) -> v1::PutRequest {
    let entries = vec![v1::PutEntry { key: "a".into(), value: "1".into(), ..v1::PutEntry::default() }];
    v1::PutRequest { request_id: request_id.to_owned(), entries, ..v1::PutRequest::default() }
}

/// Waits until the feature level allows traces in the log.
async fn until_level(world: &World) {
    for id in world.ids() {
        world.status_when(id, "at a feature level with traces", |status| status.feature_level >= 3).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_is_traced_through_leader_log_and_followers() {
    let collected = Collected::start("0").await;
    let world = &collected.world;
    until_level(world).await;
    let leader = world.leader().await.unwrap();
    let all = world.ids();

    // At a follower, with a request ID.
    let follower = world.others(&[leader])[0];
    let map = collected.map(follower).await;
    let response = soon("a put", map.put(put(&traceparent("01")))).await.unwrap();
    assert_eq!(response.into_owned().request_id, traceparent("01"));
    let expected: [(&str, &[NodeId]); 5] = [
        ("Put", &[follower]),
        ("forward", &[follower]),
        ("write log", &all),
        ("replicate", &[leader]),
        ("apply", &all),
    ];
    let first = collected.wait_for_spans(TRACE, &expected).await;
    let spans = collected.of(TRACE);
    let root = &spans.iter().find(|(_, span)| span["spanId"] == first.as_str()).unwrap().1;
    assert_eq!(root["attributes"][0]["value"]["stringValue"], traceparent("01"));
    let time = |span: &Value, name: &str| span[name].as_str().unwrap().parse::<u64>().unwrap();
    for (_, span) in &spans {
        assert!(time(span, "startTimeUnixNano") <= time(span, "endTimeUnixNano"), "{span:#}");
        assert!(
            time(root, "startTimeUnixNano") <= time(span, "startTimeUnixNano"),
            "a span starts before its request: {span:#}"
        );
    }

    // At the leader, with a trace header and an unrelated request ID.
    let other = TRACE.replace('4', "5");
    let map = collected.map(leader).await;
    let options = CallOptions::default().with_header("traceparent", traceparent("01").replace(TRACE, &other));
    soon("a put", map.put_with_options(put("r-1"), options)).await.unwrap();
    let expected: [(&str, &[NodeId]); 5] = [
        ("Put", &[leader]),
        ("queue", &[leader]),
        ("write log", &all),
        ("replicate", &[leader]),
        ("apply", &all),
    ];
    collected.wait_for_spans(&other, &expected).await;

    // A read, which has no log entry.
    let read = TRACE.replace('4', "6");
    let get = v1::GetRequest {
        request_id: traceparent("01").replace(TRACE, &read),
        keys: vec!["a".into()],
        ..v1::GetRequest::default()
    };
    soon("a get", map.get(get)).await.unwrap();
    collected.wait_for_spans(&read, &[("Get", &[leader]), ("confirm read", &[leader])]).await;

    // Requests without a trace context, or without its sampled flag, are not traced.
    let unsampled = TRACE.replace('4', "7");
    soon("a put", map.put(put(&traceparent("00").replace(TRACE, &unsampled)))).await.unwrap();
    soon("a put", map.put(put("r-2"))).await.unwrap();
    let last = TRACE.replace('4', "8");
    soon("a put", map.put(put(&traceparent("01").replace(TRACE, &last)))).await.unwrap();
    collected.wait_for_spans(&last, &expected).await;
    assert_eq!(collected.of(&unsampled), []);
    let traces: BTreeSet<String> = {
        let spans = collected.spans.lock().unwrap();
        spans.iter().map(|(_, span)| span["traceId"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(traces, BTreeSet::from([TRACE.to_owned(), other, read, last]));
}

/// Without a collector, requests are not delayed.
#[tokio::test(flavor = "multi_thread")]
async fn servers_work_without_their_collector() {
    let nowhere = free_loopback_addresses(1).unwrap()[0];
    let to = format!("http://{nowhere}");
    let mut world = World::start_with(&["--traces-to", &to, "--traces-ratio", "1"]).await;
    let leader = world.agree(&world.ids()).await;
    let client = world.client().await.unwrap();
    for n in 0..100 {
        client.put(format!("key-{n}"), "1").await.unwrap();
    }
    world.wait_for_log(leader, 0, "the collector does not accept spans; requests are not affected").await;
    world.stop(leader).await.unwrap();
    assert!(client.get("key-99").await.unwrap().is_some());
}
