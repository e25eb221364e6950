//! Rows and values that are not in the page cache.

use std::fs::{self, File};

use futures::future::join_all;
use raftmap_os::files::drop_cache;

use crate::redis::ARGUMENTS;
use crate::redis_databases::{ask, connect};
use crate::redis_pipelines::with_addresses;
use crate::support::World;
use crate::support::load::{must_get, must_put};

const KEYS: usize = 400;

/// Every other one is small, and stays in its table.
fn value(number: usize) -> String {
    format!("<{number}>").repeat(if number.is_multiple_of(2) { 2_000 } else { 150 })
}

fn evict(world: &World) {
    for id in world.ids() {
        let files = |folder| fs::read_dir(world.data_dir(id).join("state-0").join(folder)).unwrap();
        for file in files("map-values").chain(files("tree/tables")) {
            drop_cache(&File::open(file.unwrap().path()).unwrap()).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn gets_that_miss_the_page_cache_return_their_values_on_all_paths() {
    let mut world = World::start_with(&ARGUMENTS).await;
    let (client, keys) =
        (world.client().await.unwrap(), (0..KEYS).map(|number| number.to_string()).collect::<Vec<_>>());
    join_all(keys.iter().enumerate().map(async |(number, key)| must_put(&client, key, &value(number)).await))
        .await;
    world.agree(&world.ids()).await;
    // That puts the values into files.
    world.stop_all().await.unwrap();
    world.form().await;
    let (client, values) =
        (world.client().await.unwrap(), (0..KEYS).map(|it| Some(value(it))).collect::<Vec<_>>());

    evict(&world);
    assert!(join_all(keys.iter().map(|key| must_get(&client, key))).await == values);
    evict(&world);
    assert_eq!(must_get(&client, "50").await, values[50]);
    evict(&world);
    let read =
        with_addresses(&world, |servers| ask::<Vec<String>>(&mut connect(&servers[0], 0), "MGET 9 90")).await;
    assert_eq!(read, [value(9), value(90)]);
}
