//! Runs the write path that ships on up to three servers, under faults that a seed decides. Only what [`host`] names is
//! simulated.
//!
//! Transactions are delayed, reordered, repeated, lost and refused, servers lag, links break, leaders change, clients
//! leave, memory runs out, keys expire, another port writes, and all use the same keys. Afterwards, a model runs the
//! committed units one by one, and each reply is compared with it.
//!
//! | module | task |
//! |---|---|
//! | `chance`, `commands`, `clients` | the settings and the load of a seed |
//! | `host` | the names that `time`, `threads`, `memory`, `links`, `node` and `port` define |
//! | `cluster`, `leader`, `store` | the log and the state machines behind the nodes |
//! | `trace`, `model`, `check` | which units were committed, and what they should have replied |

mod chance;
mod check;
mod clients;
mod cluster;
mod commands;
pub(crate) mod host;
mod leader;
mod links;
mod memory;
mod model;
mod node;
mod port;
mod store;
mod threads;
mod time;
pub(super) mod trace;

use std::cell::Cell;
use std::rc::Rc;
use std::sync::{Arc, Once};
use std::time::Duration;

use raftmap_redis_data::limits::Limits;
use raftmap_test_clock::shuffled::{self, spawn};
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::Xxh3;

use self::chance::{COUNTS, Case, Counts, chance, end_faults, settings};
use self::clients::{Calls, Client};
use self::cluster::with_cluster;
use self::commands::SMALL_KEYS_MAX;
use self::model::Model;
use self::node::Node;
use self::port::Server;
use self::time::{now, pause_up_to_ms, sleep};
use super::Runner;
use crate::map::databases::Databases;
use crate::memory::work_bytes;
use crate::relay::{self, Relay};

const CLIENTS: usize = 80;
/// After the last client and the last fault, all calls must end within this time.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

thread_local! {
    /// A lane survives a panic, but a seed must not.
    static HAS_PANICKED: Cell<bool> = const { Cell::new(false) };
}

/// Starts what a port runs in the background, but for timers.
fn open_port(node: Node) -> Arc<Runner> {
    let limits = Limits { small_keys_max: SMALL_KEYS_MAX, ..Limits::default() };
    let (server, relay) = (Arc::new(Server::new(&node)), Arc::<Relay>::default());
    let databases = Databases::new(&node, limits, settings().timeout);
    let runner = Arc::new(Runner::new(Arc::clone(&server), databases, Arc::clone(&relay), limits));
    if settings().has_links {
        spawn(super::accept(Arc::clone(&runner), Arc::default(), CancellationToken::new()));
    }
    if settings().memory_share > 0 {
        spawn(read_slowly(Arc::clone(&server)));
    }
    spawn(relay::follow_leader(relay, server, node));
    runner
}

/// Takes memory again and again, as the replies to slow clients do.
async fn read_slowly(server: Arc<Server>) {
    loop {
        let held = server.work_memory.share();
        let _only_if_free = held.hold(fastrand::usize(..work_bytes()));
        pause_up_to_ms(20).await;
        drop(held);
        pause_up_to_ms(20).await;
    }
}

/// Returns a hash of all that has happened.
async fn simulate() -> u64 {
    cluster::start();
    let runners: Vec<_> = (0..settings().servers).map(|nth| open_port(Node(nth))).collect();
    let calls = Rc::<Calls>::default();
    let client =
        || Client { runner: Arc::clone(fastrand::choice(&runners).unwrap()), calls: Rc::clone(&calls) };
    // The other port goes on writing until the clients are done, so that a call that always loses to it is stuck.
    let running = Rc::new(());
    let mut deadline = None;
    for nth in 0.. {
        if nth < CLIENTS {
            let (client, running) = (client(), Rc::clone(&running));
            spawn(async move {
                client.run().await;
                drop(running);
            });
        } else {
            end_faults();
            calls.is_draining.set(true);
            let calls = calls.all.borrow();
            let stuck = || calls.iter().filter(|call| call.ended.is_none()).map(|call| &call.line);
            let deadline = *deadline.get_or_insert(now() + DRAIN_TIMEOUT);
            assert!(now() < deadline, "commands are stuck: {:?}", stuck().collect::<Vec<_>>());
            if Rc::strong_count(&running) == 1 {
                break;
            }
        }
        if chance(settings().other_port_share) {
            spawn(client().write_through_other_port());
        }
        pause_up_to_ms(if settings().hot_key.is_some() { 2 } else { 4 }).await;
    }
    // Writes without a client, and late copies, can still arrive.
    sleep(Duration::from_secs(1)).await;
    let (log, last) = with_cluster(|it| (std::mem::take(&mut it.leader.log), it.leader.store.view()));
    trace::end();
    let calls = calls.all.borrow();
    check::check(&calls, &Model::replay(&log, &runners[0]), &last);
    let mut hash = Xxh3::new();
    log.iter().for_each(|logged| hash.update(&logged.command));
    calls.iter().for_each(|call| hash.update(&call.ended.as_ref().unwrap().0.0.to_le_bytes()));
    hash.digest()
}

/// Runs a seed on a new thread, so that it finds nothing that earlier ones have left, such as engines of Lua.
fn run(seed: u64) -> (u64, Counts) {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let report = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            HAS_PANICKED.set(true);
            report(panic);
        }));
    });
    let pick = |ready| {
        assert!(!HAS_PANICKED.get(), "a lane has panicked");
        fastrand::usize(..ready)
    };
    let run = move || {
        fastrand::seed(seed);
        (shuffled::run(pick, simulate()), COUNTS.take())
    };
    std::thread::spawn(run).join().unwrap_or_else(|_| {
        let end = seed + 1;
        panic!("\nseed {seed} breaks the simulation. Repeat it with LANE_SEEDS={seed}..{end}")
    })
}

/// `LANE_SEEDS=FIRST..END` chooses other seeds.
#[test]
fn commands_reply_as_if_they_ran_one_by_one() {
    let seeds = std::env::var("LANE_SEEDS").unwrap_or_else(|_| "0..100".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    let (seeds, mut counts) = (first.parse::<u64>().unwrap()..end.parse().unwrap(), Counts::new());
    for (case, count) in seeds.clone().flat_map(|seed| run(seed).1) {
        *counts.entry(case).or_default() += count;
    }
    println!("{counts:#?}");
    // Fewer seeds may lack a case by chance.
    if seeds.count() >= 100 {
        assert!(
            counts.len() == Case::COUNT && counts.values().all(|count| *count >= 10),
            "a case is too rare"
        );
    }
}

#[test]
fn a_seed_repeats_its_run() {
    for seed in 0..10 {
        assert_eq!(run(seed), run(seed), "seed {seed}");
    }
}
