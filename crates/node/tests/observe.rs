//! The monitoring port: metrics of a real client port, health and readiness.
#![allow(clippy::unwrap_used, reason = "a test that cannot continue fails")]

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use raftmap_node::observe::health::Probe;
use raftmap_node::observe::http::{Observation, Probes};
use raftmap_node::observe::metrics::{Kind, METRICS, Metric};
use raftmap_node::observe::traces::{Exporter, Tracer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

const TEST_TIMEOUT: Duration = Duration::from_secs(60);

type Readiness = Arc<dyn Fn() -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// The checks of a node that is live.
fn probes(readiness: Readiness) -> Probes {
    Arc::new(move |probe| if probe == Probe::Live { async { Ok(()) }.boxed() } else { readiness() })
}

async fn ask(observation: &Observation, request: &str) -> String {
    let ask = async {
        let mut stream = TcpStream::connect(observation.address()).await.unwrap();
        let request = format!("{request} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    };
    timeout(TEST_TIMEOUT, ask).await.expect("a response arrives")
}

#[tokio::test]
async fn metrics_health_and_readiness_are_served() {
    let handle = raftmap_node::observe::metrics::init().unwrap();
    assert!(raftmap_node::observe::metrics::init().is_err(), "a second initialization must fail");
    let ready = Arc::new(AtomicBool::new(false));
    let readiness: Readiness = Arc::new({
        let ready = Arc::clone(&ready);
        move || {
            let is_ready = ready.load(Ordering::Relaxed);
            async move { if is_ready { Ok(()) } else { Err("there is no leader".to_owned()) } }.boxed()
        }
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let observation = Observation::open(listener, handle, probes(readiness)).unwrap();

    assert!(ask(&observation, "GET /healthz").await.starts_with("HTTP/1.1 200"));
    let not_ready = ask(&observation, "GET /readyz").await;
    assert!(not_ready.starts_with("HTTP/1.1 503") && not_ready.contains("there is no leader"), "{not_ready}");
    ready.store(true, Ordering::Relaxed);
    assert!(ask(&observation, "GET /readyz").await.starts_with("HTTP/1.1 200"));

    metrics::counter!("raftmap_requests_answered_total", "call" => "Get").increment(2);
    metrics::histogram!("raftmap_request_seconds", "call" => "Get").record(0.002);
    let metrics = ask(&observation, "GET /metrics").await;
    assert!(metrics.contains("raftmap_requests_answered_total{call=\"Get\"} 2"), "{metrics}");
    assert!(metrics.contains("raftmap_request_seconds_bucket{call=\"Get\",le=\"0.0025\"} 1"), "{metrics}");
    assert!(metrics.contains("# HELP raftmap_request_seconds "), "{metrics}");

    assert!(ask(&observation, "POST /metrics").await.starts_with("HTTP/1.1 405"));
    assert!(ask(&observation, "GET /").await.starts_with("HTTP/1.1 404"));
}

async fn open_with(readiness: Readiness) -> Observation {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    Observation::open(listener, PrometheusBuilder::new().build_recorder().handle(), probes(readiness))
        .unwrap()
}

#[tokio::test]
async fn serializable_affects_health_but_not_readyz() {
    let observation = open_with(Arc::new(|| async { Err("no leader".to_owned()) }.boxed())).await;
    for (path, status, body) in [
        ("/health", 503, r#"{"health":"false","reason":"no leader"}"#),
        ("/health?serializable=false", 503, r#"{"health":"false","reason":"no leader"}"#),
        ("/health?exclude=NOSPACE&serializable=true", 200, r#"{"health":"true","reason":""}"#),
        ("/readyz?serializable=true", 503, "not ready: no leader\n"),
    ] {
        let response = ask(&observation, &format!("GET {path}")).await;
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{path}: {response}");
        assert!(response.ends_with(body), "{path}: {response}");
    }
}

#[tokio::test]
async fn liveness_checks_beyond_the_limit_of_connections_are_served_without_the_node() {
    let observation = open_with(Arc::new(|| panic!("the node was asked"))).await;
    let checks = (0..100).map(|_| ask(&observation, "GET /health?serializable=true"));
    for response in futures::future::join_all(checks).await {
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    }
}

#[tokio::test]
async fn the_port_closes_on_drop() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let handle = PrometheusBuilder::new().build_recorder().handle();
    let observation = Observation::open(listener, handle, Arc::new(|_| async { Ok(()) }.boxed())).unwrap();
    let address = observation.address();
    drop(observation);
    timeout(TEST_TIMEOUT, async {
        while TcpStream::connect(address).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    })
    .await
    .expect("the port closes");
}

/// A simulated collector, and an exporter with three spans.
struct Collecting {
    listener: TcpListener,
    metrics: PrometheusHandle,
    stop: CancellationToken,
}

impl Collecting {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let collector = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let recorder = PrometheusBuilder::new().build_recorder();
        let (tracer, exporter) = metrics::with_local_recorder(&recorder, || {
            let (tracer, spans) = Tracer::new(1.0);
            (tracer, Exporter::new(collector, "test/1".to_owned(), spans))
        });
        for _ in 0..3 {
            tracer.record(tracer.follow(|| None).unwrap().end("Put"));
        }
        let stop = CancellationToken::new();
        tokio::spawn(exporter.run(stop.clone()));
        Self { listener, metrics: recorder.handle(), stop }
    }

    /// Receives the next request, and sends this response.
    async fn respond(&self, status: &str, header: &str, body: &str) {
        let answering = async {
            let (mut stream, _) = self.listener.accept().await.unwrap();
            let mut received = Vec::new();
            // The end of the JSON with the spans.
            while !received.ends_with(b"}]}]}]}") {
                assert!(stream.read_buf(&mut received).await.unwrap() > 0, "the request is truncated");
            }
            let length = body.len();
            let response = format!("HTTP/1.1 {status}\r\n{header}content-length: {length}\r\n\r\n{body}");
            stream.write_all(response.as_bytes()).await.unwrap();
        };
        timeout(TEST_TIMEOUT, answering).await.expect("a request arrives");
    }

    /// Waits until these numbers of spans are counted as sent and dropped.
    async fn counted(&self, sent: u64, dropped: u64) {
        let wanted = [
            format!("raftmap_spans_sent_total {sent}\n"),
            format!("raftmap_spans_dropped_total {dropped}\n"),
        ];
        let counted = async {
            while !wanted.iter().all(|line| self.metrics.render().contains(line)) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(TEST_TIMEOUT, counted).await.unwrap_or_else(|_| panic!("{}", self.metrics.render()));
    }
}

impl Drop for Collecting {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

#[tokio::test]
async fn spans_that_a_collector_rejects_are_counted_and_not_sent_again() {
    let collecting = Collecting::start().await;
    let partial = r#"{"partialSuccess":{"rejectedSpans":"2","errorMessage":"too old"}}"#;
    collecting.respond("200 OK", "", partial).await;
    collecting.counted(1, 2).await;
}

#[tokio::test]
#[ignore = "needs time: a real timeout"]
async fn a_busy_collector_can_request_a_delay() {
    let collecting = Collecting::start().await;
    collecting.respond("503 Service Unavailable", "retry-after: 3\r\n", "").await;
    let asked = Instant::now();
    collecting.respond("200 OK", "", "{}").await;
    assert!(asked.elapsed() > Duration::from_secs(2), "{:?}", asked.elapsed());
    collecting.counted(3, 0).await;
}

/// The names of metrics in a text.
fn names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| !letter.is_ascii_lowercase() && letter != '_');
    let metrics = words.filter(|word| word.starts_with("raftmap_"));
    metrics.map(|name| name.trim_end_matches("_bucket")).collect()
}

#[test]
fn every_metric_is_described_and_there_is_no_other() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let read = |path: &str| std::fs::read_to_string(root.join(path)).unwrap();
    let metrics = METRICS.to_vec();
    let all: BTreeSet<&str> = metrics.iter().map(|metric| metric.name).collect();
    assert_eq!(all.len(), metrics.len());

    for Metric { name, kind, .. } in metrics {
        assert_eq!(name.ends_with("_total"), kind == Kind::Counter, "{name}");
    }
    for path in ["docs/monitoring.md", "deploy/grafana.json"] {
        let text = read(path);
        let unknown: Vec<_> = names(&text).into_iter().filter(|name| !all.contains(name)).collect();
        assert!(unknown.is_empty(), "{path} asks for {unknown:?}");
    }

    let mut used = BTreeSet::new();
    let mut folders = vec![root.join("crates/node/src"), root.join("crates/client/src")];
    while let Some(folder) = folders.pop() {
        for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
            if path.is_dir() {
                folders.push(path);
            } else if !path.ends_with("observe/metrics.rs") {
                let source = std::fs::read_to_string(path).unwrap();
                let literals = source.split('"').filter(|literal| names(literal).contains(literal));
                used.extend(literals.map(str::to_owned));
            }
        }
    }
    assert_eq!(used.iter().map(String::as_str).collect::<BTreeSet<_>>(), all);
}
