//! Servers that are added and removed while clients write.

use std::fs;

use raftmap_client::cluster::{MemberStatus, Role};
use raftmap_client::{Client, Code, Error};
use raftmap_raft::NodeId;

use crate::disks::copy_dir;
use crate::support::load::{must_get, must_put};
use crate::support::{Load, TEST_TIMEOUT, World, until};

/// An operator's client, with a timeout that is long enough for busy machines.
pub(crate) async fn operator(world: &World) -> Client {
    let builder = Client::builder(world.endpoints(), world.tls("operator").unwrap());
    builder.timeout(TEST_TIMEOUT).connect().await.unwrap()
}

async fn voters(operator: &Client) -> Vec<u64> {
    let members = operator.cluster_members().await.unwrap().members;
    members.iter().filter(|member| member.role == Role::Voter).map(|member| member.id).collect()
}

/// Waits until the voters meet the condition. Some servers learn of a change slightly later than others.
async fn until_voters(operator: &Client, what: &str, condition: impl Fn(&[u64]) -> bool) {
    until(what, async || condition(&voters(operator).await).then_some(())).await;
}

/// Adds a server, and waits until it votes.
pub(crate) async fn add(world: &mut World, operator: &Client, replaces: Option<NodeId>) -> NodeId {
    let id = world.join().unwrap();
    world.start(id).await.unwrap();
    operator.add_member(world.addresses(id).unwrap(), replaces.map(|replaced| replaced.0)).await.unwrap();
    until_voters(operator, &format!("server {id} to vote"), |voters| voters.contains(&id.0)).await;
    id
}

/// Waits until a removed server exits, checks that it logs the reason, and drops it from `world`.
async fn expect_removed(world: &mut World, id: NodeId) {
    let status = world.wait_exit(id).await.unwrap();
    assert!(!status.success(), "server {id} exited with {status}");
    let log = world.log_text(id);
    let last = log.lines().last().unwrap_or_default();
    assert!(last.contains("was removed from the cluster"), "server {id}: {last}");
    world.leave(id).unwrap();
}

/// The cluster grows from 1 to 3 to 5 servers and shrinks to 3, without the first server, and no call fails.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_grows_and_shrinks_under_load_and_no_call_fails() {
    let mut world = World::create_with(1, |_| {}).await;
    world.start_all().await.unwrap();
    let first = world.leader().await.unwrap();
    let operator = operator(&world).await;
    let load = Load::start(&world, 4).await;
    load.more(100).await;
    for _ in 0..4 {
        add(&mut world, &operator, None).await;
        load.more(100).await;
    }
    until_voters(&operator, "five voters", |voters| voters == [1, 2, 3, 4, 5]).await;
    let leader = world.leader().await.unwrap();
    let other = world.others(&[leader, first])[0];
    let to_remove = if leader == first { [leader, other] } else { [leader, first] };
    for id in to_remove {
        operator.remove_member(id.0).await.unwrap();
        expect_removed(&mut world, id).await;
        load.more(100).await;
    }
    until_voters(&operator, "three voters", |voters| voters.len() == 3).await;
    let ledger = load.stop().await;
    ledger.assert_no_failure();
    world.verify(&ledger).await;
}

/// A dead server is replaced in one change. It cannot return: all servers know that its ID was removed, even those that
/// joined later. The others find each other after a restart, although no initial member is left as their only contact.
#[tokio::test(flavor = "multi_thread")]
async fn a_dead_server_is_replaced_and_does_not_come_back() {
    let mut world = World::start_for_failover(&[]).await;
    let operator = operator(&world).await;
    let load = Load::start(&world, 2).await;
    load.more(50).await;
    let dead = world.leader().await.unwrap();
    let removed_addresses = world.addresses(dead).unwrap();
    world.kill(dead).unwrap();
    let id = add(&mut world, &operator, Some(dead)).await;
    until_voters(&operator, "the dead server to be gone", |voters| !voters.contains(&dead.0)).await;
    load.more(50).await;
    let ledger = load.stop().await;

    world.spawn(dead, |_| {}).unwrap();
    expect_removed(&mut world, dead).await;
    let again = operator.add_member(world.addresses(id).unwrap(), None).await;
    again.expect("adding an existing member only updates its addresses");
    let error = operator.add_member(removed_addresses, None).await.unwrap_err();
    assert_eq!((error.cause().code, &*error.cause().field), (Some(Code::INVALID), "member.id"), "{error}");
    let error = operator.remove_member(99).await.unwrap_err();
    assert_eq!(error.cause().code, Some(Code::INVALID), "{error}");

    world.kill_all().unwrap();
    world.start_all().await.unwrap();
    world.verify(&ledger).await;
    assert!(voters(&operator).await.contains(&id.0));
}

/// A server returns on a copy from before a move. All voters that it knows are gone, and its learners have taken over.
#[tokio::test(flavor = "multi_thread")]
async fn an_old_copy_finds_the_leader_among_its_learners() {
    let mut world = World::start().await;
    let operator = operator(&world).await;
    let [copied, first, second] = world.ids().try_into().unwrap();
    let learners = [world.join().unwrap(), world.join().unwrap()];
    for (id, replaced) in learners.into_iter().zip([first, second]) {
        operator.add_member(world.addresses(id).unwrap(), Some(replaced.0)).await.unwrap();
    }
    must_put(&operator, "k", "old").await;
    world.agree(&[copied, first, second]).await;
    let (data, copy) = (world.data_dir(copied), world.path("copy"));
    until("the record of the original", async || data.join("origin").exists().then_some(())).await;
    world.stop(copied).await.unwrap();
    copy_dir(&data, &copy);
    for id in [copied, learners[0], learners[1]] {
        world.start(id).await.unwrap();
    }
    for id in [first, second] {
        expect_removed(&mut world, id).await;
    }
    must_put(&world.client_among(&learners).await, "k", "new").await;

    world.stop(copied).await.unwrap();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&copy, &data).unwrap();
    let mark = world.log_mark(copied);
    world.start(copied).await.unwrap();
    world.wait_for_log(copied, mark, "does not vote until it has the leader's log").await;
    assert_eq!(must_get(&world.client_among(&[copied]).await, "k").await.as_deref(), Some("new"));
}

/// Scenario 28 and following: a change that would lose the quorum is rejected with a reason, and has no effect.
#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_would_lose_the_quorum_is_refused() {
    let mut world = World::start_for_failover(&[]).await;
    let operator = operator(&world).await;
    let leader = world.leader().await.unwrap();
    let [dead, other] = world.others(&[leader])[..] else { unreachable!() };
    world.kill(dead).unwrap();
    until("the leader to report the server as unreachable", async || {
        let status = operator.cluster_status().await.unwrap();
        let is_unreachable = |member: &MemberStatus| member.id == dead.0 && !member.reachable;
        (status.responded_by == leader.0 && status.members.iter().any(is_unreachable)).then_some(())
    })
    .await;
    let error = operator.remove_member(other.0).await.unwrap_err();
    assert_eq!(error.cause().code, Some(Code::INVALID), "{error}");
    assert!(error.to_string().contains("only 1 of the 2 new voters"), "{error}");
    assert_eq!(voters(&operator).await, [1, 2, 3]);
}

/// Only operators can change the members, and invalid addresses are rejected.
#[tokio::test(flavor = "multi_thread")]
async fn only_operators_can_change_members_and_invalid_requests_are_rejected() {
    let world = World::start().await;
    let client = world.client().await.unwrap();
    let denied = client.remove_member(3).await.unwrap_err();
    assert_eq!(denied.cause().code, Some(Code::DENIED), "{denied}");
    let operator = operator(&world).await;
    let mut invalid = world.addresses(NodeId(1)).unwrap();
    invalid.id = 4;
    invalid.peer_address = "no address".to_owned();
    let error = operator.add_member(invalid, None).await.unwrap_err();
    assert_eq!((error.cause().code, &*error.cause().field), (Some(Code::INVALID), "peer_address"), "{error}");
    assert!(matches!(error, Error::NotApplied(_)), "{error}");
}
