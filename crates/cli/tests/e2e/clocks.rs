//! Servers whose wall clocks are changed while they run.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use raftmap_client::Client;
use raftmap_state::LEVEL;
use raftmap_torture::{Shim, SystemFault};

use crate::redis::{ARGUMENTS, Redis};
use crate::support::{World, until};

const HOUR_MS: i64 = 3_600_000;

fn now_ms() -> i64 {
    i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap()
}

/// How far cluster time is ahead of real time.
async fn ahead_ms(client: &Client) -> i64 {
    client.put("seen", "").ttl(Duration::from_secs(60)).await.unwrap();
    let expires_at_ms = client.get("seen").await.unwrap().unwrap().expires_at_ms.unwrap();
    expires_at_ms.cast_signed() - 60_000 - now_ms()
}

async fn wait_for_short_ttl_to_expire(client: &Client) {
    client.put("short", "").ttl(Duration::from_secs(2)).await.unwrap();
    until("a key to expire", async || client.get("short").await.unwrap().is_none().then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a real timeout"]
async fn keys_expire_in_time_with_wrong_clocks() {
    let mut world = World::create(|plan| plan.serve_arguments.extend(ARGUMENTS.map(Into::into))).await;
    let shim = Shim::build(&world.path("faults")).expect("`cc` compiles the shim");
    let name = |id: raftmap_raft::NodeId| id.to_string();
    world.start_changed(&world.ids(), |id, command| shim.preload(&name(id), command).unwrap()).await;
    let leader = world.leader().await.unwrap();
    world.status_when(leader, "at the newest level", |status| status.feature_level == u32::from(LEVEL)).await;
    let client = world.client_among(&world.ids()).await;
    client.put("long", "").ttl(Duration::from_secs(600)).await.unwrap();

    // A single wrong clock has no effect.
    shim.inject(&name(leader), SystemFault::Clock(HOUR_MS)).unwrap();
    let status =
        world.status_when(leader, "known to have a wrong clock", |status| status.clock_ahead_ms != 0).await;
    assert!((status.clock_ahead_ms - HOUR_MS).abs() < 60_000, "{status:?}");
    wait_for_short_ttl_to_expire(&client).await;
    assert!(ahead_ms(&client).await.abs() < 60_000);
    let mut redis = Redis::connect(&world, leader).await.unwrap();
    let at = now_ms() / 1000 + 600;
    assert_eq!(redis.ask(&format!("EXPIREAT long {at}")).await.unwrap(), ":1");
    let left: i64 = redis.ask("TTL long").await.unwrap()[1..].parse().unwrap();
    assert!((500..=601).contains(&left), "{left}");

    // If all clocks change, cluster time follows them, in both directions.
    for ahead in [HOUR_MS, 0] {
        for id in world.ids() {
            shim.inject(&name(id), SystemFault::Clock(ahead)).unwrap();
        }
        until("cluster time to follow the clocks", async || {
            ((ahead_ms(&client).await - ahead).abs() < 10_000).then_some(())
        })
        .await;
        wait_for_short_ttl_to_expire(&client).await;
        assert!(client.get("long").await.unwrap().is_some());
    }
}
