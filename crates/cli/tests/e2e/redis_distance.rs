//! Round trips of Redis commands between distant servers, where the batches of a lane overlap.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::scope;
use std::time::{Duration, Instant};

use raftmap_local_cluster::Network;
use raftmap_raft::NodeId;
use tokio::task::block_in_place;

use crate::redis::{ARGUMENTS, Redis};
use crate::redis_databases::{ask, connect};
use crate::redis_pipelines::{send, with_addresses};
use crate::support::{World, until};

/// Servers with this delay in each direction, and their leader.
pub(crate) async fn distant_servers(delay: Duration) -> (World, Network, NodeId) {
    let mut network = None;
    let mut world = World::create(|plan| {
        plan.serve_arguments.extend(ARGUMENTS.map(Into::into));
        network = Some(Network::between(plan).unwrap());
    })
    .await;
    world.form().await;
    let (network, leader) = (network.unwrap(), world.leader().await.unwrap());
    network.slow(leader, delay);
    (world, network, leader)
}

async fn uncommitted_entries(world: &World, id: NodeId) -> u64 {
    let metrics = world.metrics(id).await;
    let index = |name| metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok());
    index("raftmap_log_last_index").unwrap() - index("raftmap_commit_index").unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn pushes_to_one_list_do_not_wait_for_each_other() {
    let (world, _network, leader) = distant_servers(Duration::from_millis(100)).await;
    let (address, is_over) = (Redis::address_of(&world, leader).unwrap(), Arc::new(AtomicBool::new(false)));
    let producers = [0, 1, 2, 3, 4, 5].map(|nth| {
        let (address, is_over) = (address.clone(), Arc::clone(&is_over));
        tokio::task::spawn_blocking(move || {
            let (mut client, mut lengths) = (connect(&address, 0), Vec::<u64>::new());
            while !is_over.load(Ordering::Relaxed) {
                // Otherwise all would stay in the same batch.
                std::thread::sleep(Duration::from_millis(nth * 25));
                lengths.push(ask(&mut client, "LPUSH jobs job"));
            }
            lengths
        })
    });
    let over = SetOnDrop(is_over);
    until("three pushes in flight", async || (uncommitted_entries(&world, leader).await >= 3).then_some(()))
        .await;
    drop(over);
    let mut lengths = futures::future::try_join_all(producers).await.unwrap().concat();
    lengths.sort_unstable();
    assert!(lengths.iter().copied().eq(1..=lengths.len() as u64), "{lengths:?}");
    assert_eq!(block_in_place(|| ask::<usize>(&mut connect(&address, 0), "LLEN jobs")), lengths.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_get_takes_one_round_trip_whatever_it_finds() {
    const DELAY: Duration = Duration::from_millis(100);
    let (world, _network, leader) = distant_servers(DELAY).await;
    let (address, large) = (Redis::address_of(&world, leader).unwrap(), "x".repeat(300 << 10));
    let mut client = block_in_place(|| connect(&address, 3));
    block_in_place(|| send(&mut client, &format!("SET small v, SET large {large}, RPUSH list v")));
    for (key, expected) in [("small", "v"), ("missing", "nil"), ("large", &large), ("list", "WRONGTYPE")] {
        until(&format!("a GET of `{key}` in less than two round trips"), async || {
            let began = Instant::now();
            let replies = block_in_place(|| send(&mut client, &format!("GET {key}")));
            assert!(replies == [expected], "{key}: {:.20}", replies[0]);
            (began.elapsed() < 4 * DELAY).then_some(())
        })
        .await;
    }
}

struct SetOnDrop(Arc<AtomicBool>);

impl Drop for SetOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_job_is_taken_once_and_each_count_is_new_at_all_servers() {
    const JOBS: usize = 25;
    let (world, _network, _) = distant_servers(Duration::from_millis(3)).await;
    with_addresses(&world, |servers| {
        let produce = |nth: usize| {
            let mut client = connect(&servers[nth % 3], 0);
            let push = |job| {
                let count = match job % 3 {
                    0 => "INCR count",
                    1 => "EVAL return(redis.call('incr','count')) 0",
                    // The next batch cannot know when this expires.
                    _ => "EVAL redis.call('expire','count',600)return(redis.call('incr','count')) 1 count",
                };
                send(&mut client, &format!("RPUSH jobs {nth}-{job}, {count}")).remove(1)
            };
            (0..JOBS).map(push).collect::<Vec<_>>()
        };
        let consume = |nth: usize| {
            let mut client = connect(&servers[nth % 3], 0);
            (0..JOBS)
                .map(|_| send(&mut client, "BLMOVE jobs taken LEFT RIGHT 0").remove(0))
                .collect::<Vec<_>>()
        };
        let (counts, jobs): (BTreeSet<_>, BTreeSet<_>) = scope(|threads| {
            let both = [0, 1, 2, 3, 4, 5]
                .map(|nth| (threads.spawn(move || produce(nth)), threads.spawn(move || consume(nth))));
            both.into_iter()
                .flat_map(|(counts, jobs)| counts.join().unwrap().into_iter().zip(jobs.join().unwrap()))
                .unzip()
        });
        assert_eq!(counts, (1..=6 * JOBS).map(|count| count.to_string()).collect());
        assert_eq!(jobs, (0..6 * JOBS).map(|job| format!("{}-{}", job / JOBS, job % JOBS)).collect());
        assert_eq!(
            send(&mut connect(&servers[1], 0), "LLEN jobs, LLEN taken"),
            ["0", &(6 * JOBS).to_string()]
        );
    })
    .await;
}
