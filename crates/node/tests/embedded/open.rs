//! `Node::open`: the first start, later ones, and a lost directory.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use futures::future::{join_all, try_join_all};
use raftmap_client::{Client, Map, Security};
use raftmap_local_cluster::LocalPlan;
use raftmap_node::api::{Call, MembersChange};
use raftmap_node::node::{NodeId, StopCause};
use raftmap_node::{Node, OpenFailure, ReadAndWrite};
use raftmap_state::MemberAddress;

use crate::wait::{TEST_TIMEOUT, soon, until};

/// Members at free ports, and their client addresses.
pub(crate) fn members(count: u8) -> (String, Vec<String>) {
    let plan = LocalPlan::new("none", "none", count).unwrap();
    (listed(&plan), plan.members.into_iter().map(|member| member.client_address).collect())
}

fn listed(plan: &LocalPlan) -> String {
    plan.members.iter().map(|it| format!("{}={},{} ", it.id, it.peer_address, it.client_address)).collect()
}

pub(crate) fn folder() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

async fn open(folder: &Path, id: u64, members: &str) -> Node {
    soon("a node", Node::open(folder.join(id.to_string()), id, members).insecure().into_future())
        .await
        .unwrap()
}

async fn count(client: Client) -> u32 {
    let counts: Map<String, u32> = client.typed("");
    until("a leader", async || counts.get("runs").await.ok()).await;
    counts.update("runs", |runs| runs.unwrap_or(0) + 1).await.unwrap()
}

async fn shut_down(nodes: impl IntoIterator<Item = Node>) {
    join_all(nodes.into_iter().map(async |node| node.shut_down(TEST_TIMEOUT).await)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_call_creates_and_opens_a_cluster_that_other_programs_can_use() {
    let folder = folder();
    let cluster = LocalPlan::new("none", folder.path(), 3).unwrap().create().unwrap();
    let open = |id: u64| {
        let opening = Node::open(folder.path().join(format!("own-{id}")), id, listed(cluster.plan()));
        opening.certs(cluster.certs_dir()).configure(|config| config.limits.key_bytes_max = 10).into_future()
    };
    for run in [0, 2] {
        let nodes = try_join_all([1, 2, 3].map(open)).await.unwrap();
        assert_eq!(count(nodes[2].client()).await, run + 1);
        assert_eq!(count(cluster.client().await.unwrap()).await, run + 2);
        assert_eq!(nodes[0].client().get("eleven bytes").await.unwrap_err().cause().limit, 10);
        let plain =
            Client::builder(cluster.endpoints(), Security::Insecure).timeout(Duration::from_millis(300));
        assert!(plain.connect().await.is_err(), "the port requires TLS");
        shut_down(nodes).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_stops_when_its_last_handle_is_dropped() {
    let (folder, (members, _)) = (folder(), members(1));
    let node = open(folder.path(), 1, &members).await.clone();
    assert_eq!(count(node.client()).await, 1);
    drop(node);
    let open = async || Node::open(folder.path().join("1"), 1, &members).insecure().await.ok();
    let node = until("the directory and the ports", open).await;
    assert_eq!(count(node.client()).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_listens_on_the_chosen_address_instead_of_its_listed_one() {
    let (folder, (members, addresses)) = (folder(), members(1));
    let listed: SocketAddr = addresses[0].parse().unwrap();
    let chosen = SocketAddr::from(([127, 0, 0, 2], listed.port()));
    let opening = Node::open(folder.path().join("data"), 1, members).insecure();
    let _node = opening.listen_on(chosen.ip()).await.unwrap();
    assert_eq!([chosen, listed].map(|address| TcpStream::connect(address).is_ok()), [true, false]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_lost_directory_stops_and_then_joins_as_a_new_member() {
    let (folder, (members, _)) = (folder(), members(3));
    let open = |id| open(folder.path(), id, &members);
    let nodes = join_all([1, 2, 3].map(open)).await;
    count(nodes[0].client()).await;
    let third = nodes[2].identity().own().unwrap().clone();
    shut_down(nodes).await;

    // While the others are down, it cannot know that there is a cluster.
    fs::remove_dir_all(folder.path().join("3")).unwrap();
    let lost = open(3).await;
    let others = join_all([1, 2].map(open)).await;
    assert_eq!(soon("the refusal", lost.stopped()).await.cause, StopCause::Refused);
    drop(lost);
    assert_eq!(count(others[0].client()).await, 2);

    let (peer_address, client_address) = (third.peer_address, third.client_address);
    let successor =
        MemberAddress { node_id: NodeId(4), peer_address, client_address, replaces: Some(NodeId(3)) };
    let add = async |node: &Node| {
        let call = Call { request_id: String::new(), deadline: Instant::now() + TEST_TIMEOUT, trace: None };
        node.change_members(MembersChange::Add(successor.clone()), call).await.ok()
    };
    // Only the leader changes the members.
    let added = until("the new member", async || add(&others[0]).await.or(add(&others[1]).await));
    let (joined, ()) = tokio::join!(open(3), added);
    assert_eq!((joined.identity().node(), count(joined.client()).await), (NodeId(4), 3));
    shut_down([joined]).await;
    assert_eq!(open(3).await.identity().node(), NodeId(4));
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_name_the_argument_and_change_nothing() {
    let folder = folder();
    let (data, (members, _)) = (folder.path().join("data"), members(1));
    for (opening, part) in [
        (Node::open(&data, 1, &members), "call `certs`"),
        (Node::open(&data, 1, &members).insecure().certs("certs"), "remove one"),
        (
            Node::open(&data, 1, &members).insecure().configure(|it| it.data_dir.clear()),
            "cannot set `data_dir`",
        ),
        (
            Node::open(&data, 1, &members).insecure().configure(|it| it.limits.key_bytes_max = 0),
            "key-bytes-max",
        ),
        (Node::open(&data, 2, &members).insecure(), "`members` does not list server 2"),
        (Node::open(&data, 1, "host1,host2").insecure(), "`members`: use ID=HOST"),
        (Node::open(&data, 1, "1=localhost,1=localhost").insecure(), "`members` has the ID 1"),
    ] {
        let Err(OpenFailure::Setting(reason)) = opening.await else { panic!("{part}") };
        assert!(reason.contains(part) && !data.exists(), "{reason}");
    }
    fs::create_dir(&data).unwrap();
    fs::write(data.join("notes"), "").unwrap();
    let Err(error) = Node::open(&data, 1, &members).insecure().await else { panic!("it took the directory") };
    assert!(error.to_string().contains("set `data` to a data directory"), "{error}");
}
