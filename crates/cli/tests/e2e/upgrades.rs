//! A cluster of a released version is upgraded to this version, one server at a time. `.ci/run upgrades` provides the
//! released program.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use futures::TryStreamExt;
use raftmap_client::typed::Transaction;
use raftmap_client::{Map, MemberStatus};
use raftmap_raft::NodeId;
use raftmap_state::{LEVEL, LEVEL_MIN};

use crate::support::load::must_get;
use crate::support::{Load, World, until};

const NEW_BINARY: &str = env!("CARGO_BIN_EXE_raftmap");

/// The log line after the feature level has risen.
pub(crate) const LEVEL_RAISED: &str = "feature level raised";
/// The message of an older version that does not support a state.
const TOO_NEW: &str = "newer version";

/// The path of the released program.
pub(crate) fn old_binary() -> PathBuf {
    env::var_os("RAFTMAP_OLD_BINARY").expect(".ci/run upgrades sets it").into()
}

/// Replaces the program of a command by this version, and keeps the arguments.
pub(crate) fn use_new_binary(command: &mut Command) {
    use_binary(command, Path::new(NEW_BINARY));
}

fn use_binary(command: &mut Command, program: &Path) {
    let arguments: Vec<_> = command.get_args().map(ToOwned::to_owned).collect();
    *command = Command::new(program);
    command.args(arguments);
}

impl World {
    async fn restart_old(&mut self, id: NodeId) {
        assert!(self.stop(id).await.unwrap().success(), "server {id}");
        self.start(id).await.unwrap();
    }

    pub(crate) async fn restart_new(&mut self, id: NodeId) {
        assert!(self.stop(id).await.unwrap().success(), "server {id}");
        self.start_new(id).await;
    }

    async fn start_new(&mut self, id: NodeId) {
        self.start_changed(&[id], |_, command| use_new_binary(command)).await;
    }

    /// Starts the older version with the data of the newer one. It must exit, and log the reason.
    async fn expect_old_version_to_exit(&mut self, id: NodeId) {
        let mark = self.log_mark(id);
        self.spawn(id, |_| {}).unwrap();
        let status = self.wait_exit(id).await.unwrap();
        let log = self.log_since(id, mark);
        assert!(!status.success() && log.contains(TOO_NEW), "server {id}: {status}\n{log}");
    }

    pub(crate) async fn wait_for_level(&self, ids: &[NodeId], level: u32) {
        for id in ids {
            let what = format!("at feature level {level}");
            let fits = |status: &MemberStatus| status.feature_level == level;
            self.status_when(*id, &what, fits).await;
        }
    }

    /// The highest feature level that the first server understands.
    pub(crate) async fn level_of_program(&self) -> u32 {
        let has_level = |status: &MemberStatus| status.feature_level_understood > 0;
        self.status_when(self.ids()[0], "with its level", has_level).await.feature_level_understood
    }

    /// Checks that no server has logged a higher feature level since its mark.
    fn assert_level_not_raised(&self, marks: &[(NodeId, usize)]) {
        assert!(marks.iter().all(|(id, mark)| !self.log_since(*id, *mark).contains(LEVEL_RAISED)));
    }
}

/// The upgrade runs under load, without a failed call. A downgrade is possible until the feature level rises, which
/// happens when the last server is upgraded, or always if both versions have the same level.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a released program: .ci/run upgrades"]
async fn a_cluster_is_upgraded_one_server_at_a_time_and_fails_no_call() {
    let mut world = World::create_for_failover(3, |plan| plan.program = old_binary()).await;
    world.start_all().await.unwrap();
    let last = world.leader().await.unwrap();
    let [first, second]: [NodeId; 2] = world.others(&[last]).try_into().unwrap();
    let load = Load::start(&world, 4).await;
    load.more(100).await;
    let is_at_own_level = |status: &MemberStatus| {
        status.feature_level > 0 && status.feature_level == status.feature_level_understood
    };
    let old_level =
        world.status_when(first, "at the level of its program", is_at_own_level).await.feature_level;
    let new_level = u32::from(LEVEL);
    world.wait_for_level(&[first, second, last], old_level).await;
    let marks: Vec<_> = world.ids().into_iter().map(|id| (id, world.log_mark(id))).collect();

    world.restart_new(first).await;
    load.more(100).await;
    // Downgrades a server, and upgrades it again.
    world.restart_old(first).await;
    load.more(100).await;
    world.restart_new(first).await;
    load.more(100).await;
    world.restart_new(second).await;
    load.more(100).await;

    // `last` is the leader, so it transfers leadership, and a newer version leads older ones. If it restarts
    // before the others are connected, they may elect it again.
    let leader = until("a leader of the newer program", async || {
        world.restart_old(last).await;
        load.more(100).await;
        world.leader().await.ok().filter(|leader| *leader != last)
    })
    .await;
    load.more(200).await;
    world.wait_for_level(&[first, second], old_level).await;
    world.assert_level_not_raised(&marks);

    let marks = [first, second].map(|id| world.log_mark(id));
    world.restart_new(last).await;
    world.wait_for_level(&[first, second, last], new_level).await;
    load.more(200).await;
    if old_level < new_level {
        for (id, mark) in [first, second].into_iter().zip(marks) {
            world.wait_for_log(id, mark, LEVEL_RAISED).await;
        }
        // One server shuts down and one is killed. Neither leaves a state that an older version accepts.
        world.stop(first).await.unwrap();
        world.expect_old_version_to_exit(first).await;
        world.start_new(first).await;
        load.more(100).await;
        world.kill(second).unwrap();
        world.expect_old_version_to_exit(second).await;
        world.start_new(second).await;
    } else {
        world.restart_old(first).await;
        load.more(100).await;
        world.restart_new(first).await;
    }
    load.more(100).await;

    let ledger = load.stop().await;
    ledger.assert_no_failure();
    world.verify(&ledger).await;
    println!("server {leader} of the newer program led server {last} of the older one");
}

/// Puts keys with the command line of a released version.
struct OldWriter {
    acknowledged: Arc<Mutex<Vec<String>>>,
    thread: JoinHandle<()>,
}

impl OldWriter {
    fn start(world: &World, program: PathBuf) -> Self {
        let (endpoints, certs) = (world.endpoints().join(","), world.certs_dir());
        let acknowledged = Arc::new(Mutex::new(Vec::new()));
        let keys = Arc::downgrade(&acknowledged);
        let thread = thread::spawn(move || {
            for (nth, keys) in std::iter::from_fn(|| keys.upgrade()).enumerate() {
                let (key, mut put) = (format!("key-{nth}"), Command::new(&program));
                put.env("RAFTMAP_ENDPOINTS", &endpoints).env("RAFTMAP_CERTS", &certs);
                if put.args(["put", &key, &key, "--timeout-ms", "2000"]).output().unwrap().status.success() {
                    keys.lock().unwrap().push(key);
                }
            }
        });
        Self { acknowledged, thread }
    }

    async fn more(&self) {
        let count = || self.acknowledged.lock().unwrap().len();
        let before = count();
        until("more writes", async || (count() >= before + 10).then_some(())).await;
    }

    /// Stops, and checks that the cluster has each acknowledged key.
    async fn verify(self, world: &World) {
        let keys = self.acknowledged.lock().unwrap().clone();
        drop(self.acknowledged);
        self.thread.join().unwrap();
        world.agree(&world.ids()).await;
        let client = world.client().await.unwrap();
        for key in keys {
            assert_eq!(must_get(&client, &key).await, Some(key));
        }
    }
}

fn too_old_binary() -> PathBuf {
    env::var_os("RAFTMAP_TOO_OLD_BINARY").expect(".ci/run upgrades sets it").into()
}

/// A cluster of a version that is too old, in which the first server was upgraded and refuses the others.
async fn begin_mistaken_upgrade() -> (World, OldWriter, [NodeId; 3]) {
    let mut world = World::create_for_failover(3, |plan| plan.program = too_old_binary()).await;
    world.start_all().await.unwrap();
    // Today's client refuses such servers.
    let writer = OldWriter::start(&world, too_old_binary());
    let ids: [NodeId; 3] = world.ids().try_into().unwrap();
    writer.more().await;
    let mark = world.log_mark(ids[0]);
    world.restart_new(ids[0]).await;
    world.wait_for_log(ids[0], mark, "stop all servers, and start the new version on each").await;
    writer.more().await;
    (world, writer, ids)
}

/// The new version refuses the old one, so writes pause while neither has a majority.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a released program: .ci/run upgrades"]
async fn a_mistaken_rolling_upgrade_from_a_version_that_is_too_old_loses_nothing() {
    let (mut world, writer, [first, second, last]) = begin_mistaken_upgrade().await;
    world.restart_new(second).await;
    world.wait_for_level(&[first, second], LEVEL_MIN.into()).await;
    writer.more().await;
    world.restart_new(last).await;
    writer.more().await;
    writer.verify(&world).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a released program: .ci/run upgrades"]
async fn the_advice_after_a_mistaken_rolling_upgrade_completes_it() {
    let (mut world, writer, ids) = begin_mistaken_upgrade().await;
    for id in ids {
        assert!(world.stop(id).await.unwrap().success(), "server {id}");
    }
    world.start_changed(&ids, |_, command| use_new_binary(command)).await;
    world.wait_for_level(&ids, LEVEL.into()).await;
    writer.more().await;
    writer.verify(&world).await;
}

/// An absent member has kept a cluster of the latest release below the minimum level.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a released program: .ci/run upgrades"]
async fn an_upgrade_after_an_unfinished_one_keeps_the_cluster_available() {
    let mut world = World::create_for_failover(3, |plan| plan.program = too_old_binary()).await;
    world.start_all().await.unwrap();
    let writer = OldWriter::start(&world, old_binary());
    let [first, second, absent]: [NodeId; 3] = world.ids().try_into().unwrap();
    writer.more().await;
    world.kill(absent).unwrap();
    for id in [first, second] {
        assert!(world.stop(id).await.unwrap().success(), "server {id}");
    }
    world.start_changed(&[first, second], |_, command| use_binary(command, &old_binary())).await;
    writer.more().await;

    let leader = world.agree(&[first, second]).await;
    let follower = world.others(&[leader, absent])[0];
    let level =
        world.status_when(leader, "with a level", |status| status.feature_level > 0).await.feature_level;
    assert!(level < LEVEL_MIN.into(), "level {level}");
    world.restart_new(follower).await;
    let names_remedy = |status: &MemberStatus| status.problem.contains("upgrade that, too");
    world.status_when(follower, "unready under the older leader", names_remedy).await;
    writer.more().await;
    world.restart_new(leader).await;
    world.wait_for_level(&[first, second], LEVEL_MIN.into()).await;
    writer.more().await;
    world.start_new(absent).await;
    writer.verify(&world).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a released program: .ci/run upgrades"]
async fn typed_maps_and_transactions_work_at_each_step_of_an_upgrade() {
    let mut world = World::create_for_failover(3, |plan| plan.program = old_binary()).await;
    world.start_all().await.unwrap();
    let ids = world.ids();
    let clients = [world.warm_client_among(&ids).await, world.warm_client_among(&ids).await];
    let counts = clients.each_ref().map(|client| client.typed::<String, u32>("counts"));
    let count = async |counts: &Map<String, u32>| {
        for _ in 0..20 {
            counts.update("n/busy", |count| count.unwrap_or(0) + 1).await.unwrap();
        }
    };
    let count_keys = async |tx: Transaction| {
        let keys = tx.scan(&counts[0]).prefix("n/").keys().try_collect::<Vec<_>>().await?;
        tx.insert(&counts[0], "keys", &u32::try_from(keys.len()).unwrap())
    };
    assert!(counts[0].try_insert("n/first", &1).await.unwrap());
    for (round, id) in (1..).zip(ids.clone()) {
        futures::future::join_all(counts.iter().cycle().take(4).map(count)).await;
        let entries: Vec<_> = counts[0].scan().prefix("n/").reverse().iter().try_collect().await.unwrap();
        assert_eq!(entries, [("n/first".to_owned(), 1), ("n/busy".to_owned(), round * 80)]);
        clients[0].transaction(count_keys).await.unwrap();
        assert_eq!(counts[0].remove("keys").await.unwrap(), Some(2));
        world.restart_new(id).await;
    }
    clients[0].transaction(count_keys).await.unwrap();
}
