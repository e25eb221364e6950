//! Calls that share a stream.

use raftmap_client::{Code, Error};
use tokio::task::JoinSet;

use crate::server::{Act, Incoming};
use crate::world::{not_applied, tag_of};
use crate::{LONG, SHORT, TestCluster, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_calls_at_once_share_one_stream_and_all_end() {
    let cluster = TestCluster::start(1).await;
    // The timeouts are long, so that no call is retried.
    let client = cluster.builder().attempt_timeout(LONG).connect().await.unwrap();
    let mut calls = JoinSet::new();
    for n in 0..5000 {
        let key = format!("k{n}");
        let writer = client.clone();
        calls.spawn(async move { writer.put(key.clone(), key).await.map(drop) });
        let reader = client.clone();
        calls.spawn(async move { reader.get(format!("k{n}")).await.map(drop) });
    }
    for result in calls.join_all().await {
        result.unwrap();
    }
    assert_eq!(cluster.world().puts.len(), 5000);
    let batches = cluster.servers[0].batches();
    assert_eq!(batches.iter().sum::<usize>(), 10_000);
    assert!(batches.len() < 5000, "{} messages for 10,000 requests", batches.len());
    assert_eq!(cluster.servers[0].streams(), 1);
}

#[tokio::test]
async fn queued_requests_are_sent_in_one_message() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client().await;
    client.get("k").await.unwrap();
    // On a single thread, all calls are queued before the task of the stream runs.
    let calls: Vec<_> = (0..100).map(|_| client.get("k")).map(IntoFuture::into_future).collect();
    for got in futures::future::join_all(calls).await {
        assert_eq!(got.unwrap(), None);
    }
    assert_eq!(cluster.servers[0].batches(), [1, 100]);
}

/// With a single worker thread, the order in which tasks run only depends on the runtime.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn concurrent_writes_share_one_message_and_reads_are_split_into_two() {
    const CALLERS: usize = 64;
    const ROUNDS: usize = 50;
    for (writes, together) in [(true, CALLERS), (false, CALLERS / 2)] {
        let cluster = TestCluster::start(1).await;
        let client = cluster.client().await;
        client.put("k", "opens the session").await.unwrap();
        // A task spawned on the same thread runs only when this one waits. So the first calls are made together, too.
        let calling = tokio::spawn(async move {
            let mut callers = JoinSet::new();
            for _ in 0..CALLERS {
                let client = client.clone();
                callers.spawn(async move {
                    for _ in 0..ROUNDS {
                        match writes {
                            true => client.put("k", "v").await.map(drop).unwrap(),
                            false => client.get("k").await.map(drop).unwrap(),
                        }
                    }
                });
            }
            callers.join_all().await;
        });
        calling.await.unwrap();
        let batches = cluster.servers[0].batches();
        let calls: usize = batches.iter().filter(|calls| **calls == together).sum();
        assert!(calls >= CALLERS * ROUNDS * 9 / 10, "{calls} calls in messages of {together}: {batches:?}");
    }
}

#[tokio::test]
async fn no_call_is_lost_with_its_stream() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client().await;
    client.put("first", "opens the session").await.unwrap();
    cluster.servers[0].script(|incoming| match incoming {
        Incoming::Request => Act::ApplyAndIgnore,
        _ => Act::Apply,
    });
    let mut calls = JoinSet::new();
    for n in 0..100 {
        let client = client.clone();
        calls.spawn(async move { client.put(format!("k{n}"), "v").await });
    }
    eventually("all requests", || cluster.servers[0].received().len() == 101).await;
    cluster.servers[0].cut();
    for written in calls.join_all().await {
        written.unwrap();
    }
    assert!((0..100).all(|n| cluster.puts(&format!("k{n}")) == 1));
    let sequences = |server: usize| {
        let mut sequences: Vec<u64> = cluster.servers[server]
            .received()
            .iter()
            .filter_map(|received| tag_of(&received.request).map(|tag| tag.sequence))
            .collect();
        sequences.sort_unstable();
        sequences
    };
    assert_eq!(sequences(0)[1..], sequences(1), "the same writes, each once");
}

#[tokio::test]
async fn a_read_is_retried_at_another_server() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client().await;
    client.put("k", "v").await.unwrap();
    cluster.servers[0].script_requests([Act::Cut]);
    assert_eq!(client.get("k").await.unwrap().unwrap().value, "v");
}

#[tokio::test]
async fn a_broken_stream_is_reopened() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client().await;
    client.put("k", "1").await.unwrap();
    cluster.servers[0].cut();
    client.put("k", "2").await.unwrap();
    assert_eq!(client.get("k").await.unwrap().unwrap().value, "2");
    assert_eq!(cluster.puts("k"), 2);
}

#[tokio::test]
async fn the_number_of_requests_in_flight_is_limited() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.builder().attempt_timeout(LONG).connect().await.unwrap();
    cluster.servers[0].script(|incoming| match incoming {
        Incoming::Request => Act::Hold,
        _ => Act::Apply,
    });
    let mut calls = JoinSet::new();
    for _ in 0..6000 {
        let client = client.clone();
        calls.spawn(async move { client.get("k").await.map(drop) });
    }
    eventually("a full stream", || cluster.servers[0].received().len() >= 4096).await;
    // Any excess requests would arrive while these calls are made on the same connection.
    for _ in 0..50 {
        client.cluster_status().await.unwrap();
    }
    let late = client.get("late").timeout(SHORT).await.unwrap_err();
    assert_eq!((late.cause().code, late.cause().limit), (Some(Code::OVERLOADED), 4096), "{late}");
    assert_eq!(cluster.servers[0].received().len(), 4096);
    cluster.servers[0].release();
    for result in calls.join_all().await {
        result.unwrap();
    }
}

#[tokio::test]
async fn a_call_dropped_before_it_is_sent_is_not_sent() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client().await;
    client.get("opens the stream").await.unwrap();
    // On a single thread, the task of the stream does not run in between.
    let mut dropped = client.get("dropped").into_future();
    assert!(futures::poll!(&mut dropped).is_pending());
    drop(dropped);
    client.get("kept").await.unwrap();
    assert_eq!(cluster.servers[0].batches(), [1, 1]);
}

#[tokio::test]
async fn a_slow_response_delays_no_other() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client().await;
    cluster.servers[0].script_requests([Act::Hold]);
    let slow = tokio::spawn({
        let client = client.clone();
        async move { client.get("slow").await }
    });
    eventually("the slow request", || !cluster.servers[0].received().is_empty()).await;
    client.put("k", "v").await.unwrap();
    assert!(!slow.is_finished());
    cluster.servers[0].release();
    slow.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_read_rejected_by_all_servers_fails_with_their_reason() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client().await;
    for server in &cluster.servers {
        server.script(|incoming| match incoming {
            Incoming::Request => Act::Fail(not_applied(Code::NO_QUORUM)),
            _ => Act::Apply,
        });
    }
    let error = client.get("k").timeout(SHORT).await.unwrap_err();
    assert!(matches!(error, Error::NotApplied(_)));
    assert_eq!(error.cause().code, Some(Code::NO_QUORUM));
}
