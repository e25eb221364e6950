//! The start and the shutdown of embedded nodes, and their own calls.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmap_local_cluster::{LocalCluster, LocalPlan};
use raftmap_node::api::{
    Call, Code, Failure, FailureOutcome, GetValueInput, ProposeValueInput, ReadOptions, WriteInput,
};
use raftmap_node::observe::health::Probe;
use raftmap_node::tls::config::TlsFiles;
use raftmap_node::{Backend, Node, NodeConfig, ReadAndWrite};
use raftmap_raft::NodeId;
use raftmap_state::{Get, Put, PutEntry, WriteRequest};

use crate::wait::{TEST_TIMEOUT, soon, until};

/// Three nodes in this process, without a client port.
#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_can_run_in_one_program() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let plan = LocalPlan::new("none", folder.path(), 3).unwrap();
    let cluster = plan.create().unwrap();
    let config = |id: NodeId| config(&cluster, id);
    let mut nodes = Vec::new();
    for id in cluster.ids() {
        nodes.push(Node::start(config(id)).await.unwrap());
    }
    propose(&nodes[0], "k", "by the first").await;
    assert_eq!(get(&nodes[2], "k").await.as_deref(), Some("by the first"));

    let stopped = nodes.remove(0);
    stopped.shut_down(TEST_TIMEOUT).await;
    drop(stopped);
    propose(&nodes[0], "k", "without the first").await;
    // A node can use the same data directory again in the same process.
    let again = Node::start(config(cluster.ids()[0])).await.unwrap();
    assert_eq!(get(&again, "k").await.as_deref(), Some("without the first"));
    nodes.push(again);
    for node in nodes {
        node.shut_down(TEST_TIMEOUT).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_has_rejoined_once_it_has_caught_up() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let cluster = LocalPlan::new("none", folder.path(), 3).unwrap().create().unwrap();
    let mut nodes = Vec::new();
    for id in cluster.ids() {
        nodes.push(Node::start(config(&cluster, id)).await.unwrap());
    }
    propose(&nodes[0], "k", "old").await;
    let leader = until("a leader", async || *nodes[0].leader().borrow()).await;
    let (leading, others): (Vec<_>, Vec<_>) = nodes.iter().partition(|node| node.identity().node() == leader);
    let passes = async |probe| others[0].probe(probe).await.ok();
    until("a ready follower", async || passes(Probe::Ready).await).await;

    let hold = others[0].hold_applying();
    propose(leading[0], "k", "new").await;
    until("the lag is the reason", async || {
        others[0].probe(Probe::Rejoined).await.unwrap_err().contains("not caught up").then_some(())
    })
    .await;
    drop(hold);
    until("it has rejoined", async || passes(Probe::Rejoined).await).await;

    // A server that lags later stays in service.
    let hold = others[0].hold_applying();
    propose(leading[0], "k", "newer").await;
    until("it is still ready", async || passes(Probe::Rejoined).await).await;
    drop(hold);
    for node in nodes {
        node.shut_down(TEST_TIMEOUT).await;
    }
}

/// Each concurrent write gets one response: `Overloaded` if it exceeds `requests_max`, and otherwise an unknown outcome
/// when the node stops.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writes_get_one_response_each_even_if_the_node_stops() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let cluster = LocalPlan::new("none", folder.path(), 3).unwrap().create().unwrap();
    let config = NodeConfig { requests_max: 10, ..config(&cluster, cluster.ids()[0]) };
    // Without a majority, accepted writes wait.
    let node = Arc::new(Node::start(config).await.unwrap());
    let (done, mut responses) = tokio::sync::mpsc::unbounded_channel();
    let call = Call { deadline: Instant::now() + 10 * TEST_TIMEOUT, ..call() };
    let writes = (0..30).map(|n| {
        let write = WriteInput {
            request: WriteRequest::Put(put(&format!("k{n}"), "v")),
            session: None,
            call: call.clone(),
        };
        let done = done.clone();
        (node.check_write(write).unwrap(), move |result| done.send((n, result)).unwrap())
    });
    node.submit_writes(writes.collect());
    drop(done);
    for n in 10..30 {
        let (which, result) = soon("a response", responses.recv()).await.unwrap();
        let failure: Failure = result.unwrap_err();
        assert_eq!((which, failure.code, failure.limit), (n, Code::Overloaded, Some(10)));
    }
    node.shut_down(Duration::ZERO).await;
    let mut ended = Vec::new();
    while let Some((which, result)) = soon("a response", responses.recv()).await {
        assert_eq!(result.unwrap_err().outcome, FailureOutcome::Unknown);
        ended.push(which);
    }
    ended.sort_unstable();
    assert_eq!(ended, (0..10).collect::<Vec<_>>());
}

fn config(cluster: &LocalCluster, id: NodeId) -> NodeConfig {
    let member = cluster.plan().members.iter().find(|member| member.id == id).unwrap();
    let certs = cluster.certs_dir();
    let tls = TlsFiles {
        ca: certs.join("ca.pem"),
        certificate: certs.join(format!("node-{id}.pem")),
        key: certs.join(format!("node-{id}.key")),
    };
    NodeConfig::new(cluster.data_dir(id), member.peer_listen, Some(tls))
}

fn call() -> Call {
    Call { request_id: "embedded".to_owned(), deadline: Instant::now() + Duration::from_secs(5), trace: None }
}

fn put(key: &str, value: &str) -> Put {
    let entry = PutEntry { key: key.to_owned().into(), value: value.to_owned().into(), ttl_ms: None };
    Put { entries: vec![entry], return_previous: false }
}

async fn propose(node: &Node, key: &str, value: &str) {
    let put = put(key, value);
    until("a write", async || {
        let input = ProposeValueInput { put: put.clone(), session: None, call: call() };
        node.propose_value(input).await.ok()
    })
    .await;
}

async fn get(node: &Node, key: &str) -> Option<String> {
    let get = Get { keys: vec![key.to_owned().into()] };
    let response = until("a read", async || {
        let input = GetValueInput { get: get.clone(), options: ReadOptions::default(), call: call() };
        node.get_value(input).await.ok()
    })
    .await;
    let record = response.records.into_iter().next().expect("one for each key");
    record.map(|record| String::from_utf8_lossy(&record.value).into_owned())
}
