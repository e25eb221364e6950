//! All kinds of calls, with their options and results.

use std::time::Duration;

use bytes::Bytes;
use raftmap_client::{Expected, MemberAddresses, MembersResponse, Operation, StatusResponse, Swap};
use raftmap_proto::v1::Consistency;
use raftmap_proto::v1::tagged_request::Request;

use crate::server::{Act, Server};
use crate::{SHORT, TestCluster};

#[tokio::test]
async fn a_get_returns_what_was_put() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client().await;
    let written = client.put("k", "v").await.unwrap();
    assert_eq!(written.previous, None);
    let entry = client.get("k").await.unwrap().unwrap();
    assert_eq!((entry.key.as_ref(), entry.value.as_ref()), (b"k".as_slice(), b"v".as_slice()));
    assert_eq!((entry.revision, entry.expires_at_ms), (written.revision, None));
    assert_eq!(client.get("other").await.unwrap(), None);
}

#[tokio::test]
async fn the_options_of_a_put_are_sent() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client().await;
    client.put("k", "1").await.unwrap();
    let written = client.put("k", "2").ttl(Duration::from_secs(5)).return_previous().await.unwrap();
    assert_eq!(written.previous.unwrap().value, "1");
    assert_eq!(cluster.world().entries[b"k".as_slice()].expires_at_ms, 5000);
    client.put("k", "3").ttl(Duration::from_nanos(1)).await.unwrap();
    assert_eq!(cluster.world().entries[b"k".as_slice()].expires_at_ms, 1, "0 would mean no expiry");
}

#[tokio::test]
async fn several_keys_are_written_atomically_and_read_in_order() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client().await;
    let written = client.put_many([("a", "1"), ("b", "2")]).return_previous().await.unwrap();
    assert_eq!(written.previous, [None, None]);
    let values = client.get_many(["b", "none", "a"]).await.unwrap();
    assert_eq!(values.revision, written.revision);
    let found: Vec<Option<Bytes>> = values.entries.into_iter().map(|entry| entry.map(|e| e.value)).collect();
    assert_eq!(found, [Some("2".into()), None, Some("1".into())]);
    let deleted = client.delete_many(["a", "none"]).return_previous().await.unwrap();
    assert_eq!((deleted.deleted, deleted.previous.len()), (1, 2));
}

#[tokio::test]
async fn a_delete_returns_whether_the_key_existed() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client().await;
    client.put("k", "v").await.unwrap();
    let deleted = client.delete("k").return_previous().await.unwrap();
    assert!(deleted.existed);
    assert_eq!(deleted.previous.unwrap().value, "v");
    assert!(!client.delete("k").await.unwrap().existed);
}

#[tokio::test]
async fn compare_and_swap_sets_the_value_or_returns_the_current_one() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client().await;
    let Swap::Done { revision } = client.compare_and_swap("k", Expected::Absent, "1").await.unwrap() else {
        panic!("the swap must succeed, since the key is absent")
    };
    let swap = client.compare_and_swap("k", Expected::Absent, "2").await.unwrap();
    let Swap::Refused { current: Some(current) } = swap else { panic!("{swap:?}") };
    assert_eq!((current.value.as_ref(), current.revision), (b"1".as_slice(), revision));
    for expected in [Expected::Revision(revision), Expected::Value("2".into()), Expected::Present] {
        let swap = client.compare_and_swap("k", expected, "2").await.unwrap();
        assert!(matches!(swap, Swap::Done { .. }), "{swap:?}");
    }
    let swap = client.compare_and_swap("none", Expected::Present, "2").await.unwrap();
    assert_eq!(swap, Swap::Refused { current: None });
}

#[tokio::test]
async fn a_transaction_runs_one_of_its_branches() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client().await;
    client.put("k", "v").await.unwrap();
    let txn = || {
        client
            .txn()
            .when("k", Expected::Present)
            .then(Operation::delete("k"))
            .then(Operation::get("k"))
            .otherwise(Operation::put("k", "again"))
    };
    let ran = txn().await.unwrap();
    assert!(ran.succeeded && ran.results[0].deleted);
    assert_eq!(
        (ran.results[0].previous.as_ref().unwrap().value.as_ref(), &ran.results[1].entry),
        (b"v".as_slice(), &None)
    );
    let ran = txn().await.unwrap();
    assert!(!ran.succeeded);
    assert_eq!(client.get("k").await.unwrap().unwrap().value, "again");
}

#[tokio::test]
async fn a_transaction_sets_keys_that_expire() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client().await;
    let put = |key, ttl| Operation::put_with_ttl(key, "v", ttl);
    let txn = client.txn().then(put("a", Duration::from_secs(5))).then(put("b", Duration::from_nanos(1)));
    assert!(txn.await.unwrap().succeeded);
    let expiry = |key: &'static str| cluster.world().entries[key.as_bytes()].expires_at_ms;
    assert_eq!((expiry("a"), expiry("b")), (5000, 1), "0 would mean no expiry");
}

#[tokio::test]
async fn a_stale_read_can_use_any_server() {
    let cluster = TestCluster::start(3).await;
    let client = cluster.client().await;
    for _ in 0..3 {
        client.get("k").stale().min_revision(7).await.unwrap();
    }
    for server in &cluster.servers {
        let received = server.received();
        let [received] = received.as_slice() else { panic!("{received:?}") };
        let Request::Get(get) = &received.request else { panic!("{received:?}") };
        assert_eq!((get.consistency, get.min_revision), (Consistency::STALE.into(), 7));
    }
    client.get("k").await.unwrap();
    assert_eq!(cluster.servers[0].received().len(), 2, "a linearizable read goes to the leader");
}

#[tokio::test]
async fn the_status_is_requested_from_a_server() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client().await;
    assert_eq!(client.cluster_status().await.unwrap().responded_by, 1);
}

#[tokio::test]
async fn the_members_of_the_cluster_are_listed() {
    let cluster = TestCluster::start(2).await;
    let members = cluster.client().await.cluster_members().await.unwrap();
    let addresses: Vec<_> = members.members.iter().map(|member| member.client_address.clone()).collect();
    assert_eq!(addresses, cluster.servers.iter().map(Server::address).collect::<Vec<_>>());
    assert_eq!(members.members.iter().map(|member| member.is_leader).collect::<Vec<_>>(), [true, false]);
}

#[tokio::test]
async fn messages_of_the_protocol_are_accepted_and_returned() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client().await;
    let members: MembersResponse = client.members().await.unwrap();
    let status: StatusResponse = client.status().await.unwrap();
    assert_eq!((members.members.len(), status.answered_by), (1, 1));
    let member = MemberAddresses { id: 2, ..MemberAddresses::default() };
    client.add_member(member, None).await.unwrap();
    client.remove_member(2).await.unwrap();
}

/// Otherwise a large value could never arrive over a slow network.
#[tokio::test]
async fn a_read_gets_more_time_after_a_timeout() {
    let cluster = TestCluster::start(1).await;
    let server = &cluster.servers[0];
    server.script_requests([Act::Ignore]);
    let client = cluster.builder().attempt_timeout(SHORT).connect().await.unwrap();
    assert_eq!(client.get("a").await.unwrap(), None);
    assert!(u128::from(server.received().last().unwrap().timeout_ms) > SHORT.as_millis());
}
