//! A cluster of a released version is upgraded to this version, one server at a time. `.ci/upgrade` provides the
//! released program.

use std::env;
use std::path::PathBuf;
use std::process::Command;

use futures::TryStreamExt;
use raftmap_client::typed::Transaction;
use raftmap_client::{Map, MapError, MemberStatus};
use raftmap_raft::NodeId;
use raftmap_state::{LEVEL, LEVEL_OF_ELEMENTS, LEVEL_OF_MAP_TXNS, LEVEL_OF_RANGE_TXNS};

use crate::redis::{ARGUMENTS, Redis};
use crate::redis_databases::{ask, connect};
use crate::support::{Load, World, until};

const NEW_BINARY: &str = env!("CARGO_BIN_EXE_raftmap");

/// The log line after the feature level has risen.
pub(crate) const LEVEL_RAISED: &str = "feature level raised";
/// The message of an older version that does not support a state.
const TOO_NEW: &str = "newer version";

/// The path of the released program.
pub(crate) fn old_binary() -> PathBuf {
    env::var_os("RAFTMAP_OLD_BINARY").expect(".ci/upgrade sets it").into()
}

/// Replaces the program of a command by this version, and keeps the arguments.
pub(crate) fn use_new_binary(command: &mut Command) {
    let arguments: Vec<_> = command.get_args().map(ToOwned::to_owned).collect();
    *command = Command::new(NEW_BINARY);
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
#[ignore = "needs a released program: .ci/upgrade"]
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
    // A client does not take the first identity of its cluster for another cluster.
    let client = world.client().await.unwrap();
    world.restart_new(last).await;
    world.wait_for_level(&[first, second, last], new_level).await;
    until("the identity", async || client.cluster_identity().await.unwrap()).await;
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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a released program: .ci/upgrade"]
async fn an_import_from_redis_copies_what_released_servers_can_store() {
    let source = World::start_with(&ARGUMENTS).await;
    let address = Redis::address_of(&source, source.leader().await.unwrap()).unwrap();
    let fields = |count, value: &str| (0..count).map(|nth| format!(" f{nth} {value}")).collect::<String>();
    let hashes =
        [format!("HSET h{}", fields(129, "v")), format!("HSET large{}", fields(3, &"v".repeat(400_000)))];
    let mut redis = connect(&address, 0);
    for line in [&hashes[0], &hashes[1], "SET a 0", "SADD s m", "ZADD z 1 m", "SELECT 1", "SET b 1"] {
        ask::<redis::Value>(&mut redis, line);
    }

    let mut target = World::create_for_failover(3, |plan| plan.program = old_binary()).await;
    target.start_all().await.unwrap();
    let level = target.level_of_program().await;
    let run = |world: &World, arguments: &[&str]| {
        let mut command = Command::new(NEW_BINARY);
        command.env("RAFTMAP_ENDPOINTS", world.endpoints().join(",")).env("RAFTMAP_CERTS", world.certs_dir());
        let output = command.args(arguments).output().unwrap();
        (output.status.code(), output.stdout, String::from_utf8(output.stderr).unwrap())
    };
    let (code, out, err) = run(&target, &["import", "--json", "--from-redis", &address]);
    let left_out = if level < u32::from(LEVEL_OF_ELEMENTS) { 4 } else { 0 };
    let reasons = err.matches("upgrade all servers of the cluster first), such as").count();
    assert_eq!((code, reasons), (Some(if left_out == 0 { 0 } else { 7 }), left_out), "{err}");
    let counts: serde_json::Value = serde_json::from_slice(&out).unwrap();
    if left_out == 0 {
        return assert_eq!(
            ["keys", "written", "left_out"].map(|name| counts[name].as_u64()),
            [6, 6, 0].map(Some)
        );
    }
    assert_eq!(
        ["lines", "keys", "written", "left_out"].map(|name| counts[name].as_u64()),
        [2, 2, 2, 4].map(Some)
    );

    let file = source.path("map.jsonl").display().to_string();
    assert_eq!(run(&source, &["export", "--out", &file]).0, Some(0));
    for arguments in [&["import", &file][..], &["import", "--from-redis", &address, "--map", "named"]] {
        let (code, _, err) = run(&target, arguments);
        assert!(code == Some(1) && err.contains("Upgrade all its servers"), "{arguments:?}: {err}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a released program: .ci/upgrade"]
async fn typed_maps_work_at_released_servers_and_transactions_once_all_are_upgraded() {
    let mut world = World::create_for_failover(3, |plan| plan.program = old_binary()).await;
    world.start_all().await.unwrap();
    let ids = world.ids();
    let clients = [world.warm_client_among(&ids).await, world.warm_client_among(&ids).await];
    // The first releases have only the default map.
    let counts = clients.each_ref().map(|client| client.typed::<String, u32>(""));
    let count = async |counts: &Map<String, u32>| {
        for _ in 0..20 {
            counts.update("n/busy", |count| count.unwrap_or(0) + 1).await.unwrap();
        }
    };
    let transact = async || -> Result<(), MapError> {
        clients[0].transaction(async |tx| tx.insert(&counts[0], "last", &1)).await
    };
    let count_keys = async |tx: Transaction| {
        let keys = tx.scan(&counts[0]).prefix("n/").keys().try_collect::<Vec<_>>().await?;
        tx.insert(&counts[0], "keys", &u32::try_from(keys.len()).unwrap())
    };
    let old_level = world.level_of_program().await;
    world.wait_for_level(&ids, old_level).await;
    assert!(counts[0].try_insert("n/first", &1).await.unwrap());
    for (round, id) in (1..).zip(ids.clone()) {
        futures::future::join_all(counts.iter().cycle().take(4).map(count)).await;
        let entries: Vec<_> = counts[0].scan().prefix("n/").reverse().iter().try_collect().await.unwrap();
        assert_eq!(entries, [("n/first".to_owned(), 1), ("n/busy".to_owned(), round * 80)]);
        assert_eq!(counts[0].scan().prefix("n/").count().await.unwrap(), 2);
        if old_level < LEVEL_OF_MAP_TXNS.into() {
            let refused = transact().await.unwrap_err();
            assert!(
                !refused.maybe_applied() && refused.to_string().contains("upgrade all servers"),
                "{refused}"
            );
        } else {
            transact().await.unwrap();
        }
        if old_level < LEVEL_OF_RANGE_TXNS.into() {
            let refused = clients[0].transaction(count_keys).await.unwrap_err();
            assert!(refused.to_string().contains("ranges in transactions need newer servers"), "{refused}");
            assert_eq!(counts[0].get("keys").await.unwrap(), None);
        } else {
            clients[0].transaction(count_keys).await.unwrap();
        }
        world.restart_new(id).await;
    }
    world.wait_for_level(&ids, LEVEL.into()).await;
    transact().await.unwrap();
    clients[0].transaction(count_keys).await.unwrap();
}
