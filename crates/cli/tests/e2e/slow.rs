//! Paused servers, and their effect on the others.

use raftmap_client::Client;

use crate::support::World;
use crate::support::load::must_get;

const VALUE_BYTES: usize = 256 << 10;

/// Writes this many values, repeatedly to the same keys.
async fn write(client: &Client, round: u32, count: u32) {
    for number in 0..count {
        let value = format!("{round}/{number} ").repeat(VALUE_BYTES / 8);
        client.put(format!("slow/{}", number % 16), value).await.unwrap();
    }
}

/// The pause is longer than any buffer allows, so the missing entries are read from the disks of the others when the
/// server catches up.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn a_paused_follower_costs_the_others_no_memory_and_catches_up() {
    const ALLOWED_MIB: u64 = 100;
    let mut world = World::start().await;
    let leader = world.agree(&world.ids()).await;
    let paused = world.others(&[leader])[0];
    let client = world.client_among(&[leader]).await;
    write(&client, 0, 400).await;
    let before = world.memory_mib(leader);
    world.pause(paused).unwrap();
    write(&client, 1, 800).await;
    let after = world.memory_mib(leader);
    assert!(after <= before + ALLOWED_MIB, "{before} MiB became {after} MiB while 200 MiB were written");
    world.resume(paused).unwrap();
    world.agree(&world.ids()).await;
    let at_paused = world.client_among(&[paused]).await;
    assert!(must_get(&at_paused, "slow/15").await.unwrap().starts_with("1/799 "));
}
