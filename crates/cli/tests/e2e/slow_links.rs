//! Links that take longer for one value than an election timeout.

use std::time::Duration;

use raftmap_client::Client;
use raftmap_local_cluster::{CLIENT, Network};

use crate::support::load::must_put;
use crate::support::{TEST_TIMEOUT, World};

/// The proxies pass 64 KiB after each such delay, so a value of 1 MB takes over three seconds.
const DELAY: Duration = Duration::from_millis(200);

#[tokio::test(flavor = "multi_thread")]
async fn a_large_value_on_slow_links_causes_no_election() {
    let mut network = None;
    let mut world = World::create_for_failover(3, |plan| {
        network = Some(Network::between(plan).unwrap());
        plan.serve_arguments.extend(["--election-timeout-ms", "1500"].map(Into::into));
    })
    .await;
    world.form().await;
    let leader = world.agree(&world.ids()).await;
    let follower = world.others(&[leader])[0];
    let builder = Client::builder([world.client_address(follower)], world.tls(CLIENT).unwrap());
    let client = builder.discover(false).attempt_timeout(TEST_TIMEOUT).connect().await.unwrap();
    must_put(&client, "small", "the session is open").await;
    let term = world.status_when(leader, "it leads", |_| true).await.term;

    // The value travels to the leader, and back to both followers.
    network.as_ref().unwrap().slow(leader, DELAY);
    client.put("large", vec![7; 1_000_000]).timeout(TEST_TIMEOUT).await.unwrap();
    network.unwrap().heal();
    assert_eq!(world.status_when(leader, "it leads", |_| true).await.term, term);
}
