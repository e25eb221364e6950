//! Jobs as members of sorted sets, and as fields of hashes.

use redis::Commands;

use crate::redis::ARGUMENTS;
use crate::redis_databases::connect;
use crate::redis_pipelines::{send, with_addresses};
use crate::support::World;

/// Laravel does this for every job, and Sidekiq and Huey for a retry.
const RESERVE: &str =
    "local job = redis.call('lpop', KEYS[1]) redis.call('zadd', KEYS[2], 1, job) return job";

#[tokio::test(flavor = "multi_thread")]
async fn large_jobs_move_to_a_sorted_set_and_a_job_hash_is_read_whole() {
    let world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        let mut client = connect(&servers[1], 0);
        let jobs = [20_000, 400_000].map(|bytes| "j".repeat(bytes));
        for job in jobs.iter().rev() {
            let _: usize = client.rpush("queue", job).unwrap();
            redis::cmd("EVAL").arg(RESERVE).arg(2).arg("queue").arg("reserved").exec(&mut client).unwrap();
        }
        let reserved: Vec<String> = client.zrange("reserved", 0, -1).unwrap();
        assert!(reserved == jobs);
        let _: usize = client.hset("job", "data", &jobs[0][..1000]).unwrap();
    })
    .await;
    let job = world.client_among(&world.ids()).await.get("job").await.unwrap().unwrap();
    assert!(job.value.starts_with(b"\0raftmap hash 1\0") && job.value.ends_with(&[b'j'; 1000]));
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_list_their_subcommands() {
    let world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        let mut client = connect(&servers[0], 0);
        for name in
            "CLIENT CLUSTER COMMAND CONFIG FUNCTION MEMORY PUBSUB SCRIPT SENTINEL XGROUP XINFO".split(' ')
        {
            let help = send(&mut client, &format!("{name} help")).remove(0);
            assert!(help.starts_with(&format!("[{name} <subcommand>")), "{name}: {help}");
        }
    })
    .await;
}
