//! Clusters that are restored from a backup, or from the remaining servers after the loss of a majority.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use raftmap_client::{Client, Error};
use raftmap_local_cluster::OPERATOR;
use raftmap_raft::NodeId;

use crate::support::load::{must_get, must_put};
use crate::support::segments::blocks;
use crate::support::{Load, World};

pub(crate) fn raftmap() -> Command {
    Command::new(env!("CARGO_BIN_EXE_raftmap"))
}

/// Runs a command without blocking other tasks, and returns its output.
pub(crate) async fn run(mut command: Command, code: i32) -> String {
    let ended = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
    let printed = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
    assert_eq!(ended.status.code(), Some(code), "{printed}");
    printed
}

pub(crate) fn backup(world: &World, out: &Path) -> Command {
    let mut command = raftmap();
    command.args(["backup", "--as", "operator", "--json", "--timeout-ms", "60000", "--out"]).arg(out);
    command.env("RAFTMAP_ENDPOINTS", world.endpoints().join(",")).env("RAFTMAP_CERTS", world.certs_dir());
    command
}

/// A file that outlives the clusters of a test.
pub(crate) fn temp_file(name: &str) -> (tempfile::TempDir, PathBuf) {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let file = folder.path().join(name);
    (folder, file)
}

pub(crate) fn restore(world: &World, id: NodeId, file: &Path) -> Command {
    let mut command = raftmap();
    command.arg("restore").arg(file).args(["--cluster", "new", "--id", &id.to_string(), "--data"]);
    command.arg(world.data_dir(id));
    for member in &world.plan().members {
        command.arg("--member");
        command.arg(format!("{}={},{}", member.id, member.peer_address, member.client_address));
    }
    command
}

/// Three servers of a new cluster that is restored from a file.
pub(crate) async fn restored(file: &Path) -> World {
    let mut world = World::create_for_failover(3, |plan| plan.cluster = "new".parse().unwrap()).await;
    for id in world.ids() {
        fs::remove_dir_all(world.data_dir(id)).unwrap();
        run(restore(&world, id, file), 0).await;
    }
    world.form().await;
    world
}

fn number(json: &str, field: &str) -> u64 {
    // The output also contains standard error, such as a note that the backup started again.
    let json = json.lines().find(|line| line.starts_with('{')).unwrap_or_else(|| panic!("no JSON: {json}"));
    let json: serde_json::Value = serde_json::from_str(json).unwrap();
    json[field].as_u64().unwrap()
}

/// The leader is killed while backups are taken and clients write.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn a_backup_under_load_has_every_write_that_was_acknowledged_before_it_began() {
    let (folder, file) = temp_file("under-load");
    let mut world = World::start_for_failover(&[]).await;
    let client = world.client().await.unwrap();
    // Large enough that a backup takes a while.
    for n in 0..40 {
        must_put(&client, &format!("large/{n}"), &"x".repeat(500 << 10)).await;
    }
    let load = Load::start(&world, 4).await;
    load.more(100).await;
    let mark = must_put(&client, "mark", "acknowledged").await;
    let leader = world.leader().await.unwrap();
    let running_backup = tokio::spawn(run(backup(&world, &file), 0));
    load.more(20).await;
    world.kill(leader).unwrap();
    let printed = running_backup.await.unwrap();
    let revision = number(&printed, "revision");
    assert!(revision >= mark, "{printed}");
    load.more(100).await;
    world.start(leader).await.unwrap();
    world.verify(&load.stop().await).await;
    let second = folder.path().join("second");
    let revision_of_second = number(&run(backup(&world, &second), 0).await, "revision");
    let last = must_put(&client, "after", "the second backup").await;
    assert!(revision < revision_of_second && revision_of_second < last);
    drop((client, world));

    let mut new = restored(&file).await;
    let client = new.client().await.unwrap();
    assert_eq!(must_get(&client, "mark").await.as_deref(), Some("acknowledged"));
    assert_eq!(must_get(&client, "large/39").await.unwrap().len(), 500 << 10);
    assert_eq!(must_get(&client, "after").await, None);
    assert!(must_put(&client, "new", "write").await > revision, "revisions must not decrease");
    new.agree(&new.ids()).await;
    // The restored cluster accepts writes.
    let leader = new.leader().await.unwrap();
    new.kill(leader).unwrap();
    must_put(&client, "new", "without its leader").await;
    new.start(leader).await.unwrap();
    let load = Load::start(&new, 2).await;
    load.more(50).await;
    let ledger = load.stop().await;
    ledger.assert_no_failure();
    let fourth = new.join().unwrap();
    new.start(fourth).await.unwrap();
    new.operator().await.unwrap().add_member(new.addresses(fourth).unwrap(), None).await.unwrap();
    new.agree(&new.ids()).await;
    new.stop_all().await.unwrap();
    new.start_all().await.unwrap();
    new.agree(&new.ids()).await;
}

/// Each backup contains all writes that were acknowledged before it started.
#[tokio::test(flavor = "multi_thread")]
async fn backups_of_any_server_see_the_last_acknowledged_write() {
    let (folder, _) = temp_file("none");
    let world = World::start().await;
    let client = world.client().await.unwrap();
    for round in 0..12 {
        let written = must_put(&client, "round", &round.to_string()).await;
        let mut command = backup(&world, &folder.path().join(round.to_string()));
        let server = NodeId(1 + round % 3);
        command.env("RAFTMAP_ENDPOINTS", world.client_address(server));
        let revision = number(&run(command, 0).await, "revision");
        assert!(revision >= written, "{revision} after {written} was acknowledged");
    }
}

/// Such a server cannot know whether it has applied everything that was acknowledged.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_without_a_majority_rejects_a_backup() {
    let mut world = World::start().await;
    must_put(&world.client().await.unwrap(), "k", "v").await;
    let leader = world.agree(&world.ids()).await;
    let alone = world.others(&[leader])[0];
    for id in world.others(&[alone]) {
        world.kill(id).unwrap();
    }
    let builder = Client::builder([world.client_address(alone)], world.tls(OPERATOR).unwrap());
    let operator = builder.discover(false).timeout(Duration::from_secs(3)).connect().await.unwrap();
    let error = operator.backup().await.err().expect("a server without a majority served a backup");
    assert!(matches!(error, Error::NotApplied(_)), "{error}");
}

/// Two of three servers are lost permanently.
#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_the_last_survivor_becomes_a_new_cluster() {
    let (_folder, file) = temp_file("recovered");
    let mut world = World::start().await;
    let load = Load::start(&world, 4).await;
    load.more(200).await;
    let ledger = load.stop().await;
    let leader = world.agree(&world.ids()).await;
    let survivor = world.others(&[leader])[0];
    // The leader and the survivor have the following writes. They are acknowledged, but the survivor may not know that
    // they are committed.
    let other = world.others(&[leader, survivor])[0];
    world.kill(other).unwrap();
    let client = world.client_among(&[leader]).await;
    let last = must_put(&client, "last", "acknowledged by two").await;
    world.kill_all().unwrap();
    for gone in [leader, other] {
        fs::remove_dir_all(world.data_dir(gone)).unwrap();
    }

    let mut show = raftmap();
    show.arg("recover").arg(world.data_dir(survivor));
    let printed = run(show, 0).await;
    assert!(printed.contains(&format!("Server {survivor} has the most complete log")), "{printed}");
    assert!(printed.contains("What may be lost"), "{printed}");
    let mut save = raftmap();
    save.arg("recover").arg(world.data_dir(survivor)).arg("--out").arg(&file).args(["--yes", "--json"]);
    let revision = number(&run(save, 0).await, "revision");
    assert!(revision >= last);
    let refused = world.start(survivor).await.unwrap_err().to_string();
    assert!(refused.contains("must not be used any more"), "{refused}");
    drop((client, world));

    let new = restored(&file).await;
    new.verify(&ledger).await;
    let client = new.client().await.unwrap();
    assert_eq!(must_get(&client, "last").await.as_deref(), Some("acknowledged by two"));
    assert!(must_put(&client, "new", "write").await > revision);
}

/// One of the two remaining servers has a longer log.
#[tokio::test(flavor = "multi_thread")]
async fn recover_names_the_server_with_the_most_complete_log() {
    let mut world = World::create(|plan| {
        let five = raftmap_local_cluster::LocalPlan::new(&plan.program, &plan.folder, 5).unwrap();
        plan.members = five.members;
    })
    .await;
    world.start_all().await.unwrap();
    let client = world.client().await.unwrap();
    must_put(&client, "k", "early").await;
    world.agree(&world.ids()).await;
    let leader = world.leader().await.unwrap();
    let [behind, ahead] = world.others(&[leader])[..2] else { panic!("five servers") };
    world.kill(behind).unwrap();
    must_put(&client, "k", "late").await;
    let running = world.others(&[behind]);
    world.agree(&running).await;
    world.kill_all().unwrap();

    let mut show = raftmap();
    show.args(["recover", "--json"]).arg(world.data_dir(behind)).arg(world.data_dir(ahead));
    let json: serde_json::Value = serde_json::from_str(&run(show, 0).await).unwrap();
    assert_eq!((&json["best"], &json["may_have_lost"]), (&ahead.0.into(), &true.into()), "{json}");
    let mut show = raftmap();
    show.args(["recover", "--json"]);
    for id in world.others(&[leader, behind]) {
        show.arg(world.data_dir(id));
    }
    let json: serde_json::Value = serde_json::from_str(&run(show, 0).await).unwrap();
    assert_eq!((&json["majority_is_here"], &json["may_have_lost"]), (&true.into(), &false.into()), "{json}");
}

/// Two servers are restored from different files, and the third is not restored.
#[tokio::test(flavor = "multi_thread")]
async fn servers_restored_from_different_backups_reject_each_other_with_the_reason() {
    let (folder, file) = temp_file("one");
    let other = folder.path().join("other");
    {
        let world = World::start().await;
        let client = world.client().await.unwrap();
        must_put(&client, "k", "1").await;
        run(backup(&world, &file), 0).await;
        must_put(&client, "k", "2").await;
        run(backup(&world, &other), 0).await;
    }
    let mut world = World::create(|plan| plan.cluster = "new".parse().unwrap()).await;
    for (id, file) in [(NodeId(1), &file), (NodeId(2), &other)] {
        fs::remove_dir_all(world.data_dir(id)).unwrap();
        run(restore(&world, id, file), 0).await;
    }
    // Server 3 was created with `raftmap init`.
    for id in world.ids() {
        world.spawn(id, |_| {}).unwrap();
    }
    for id in world.ids() {
        world.wait_for_log(id, 0, "or from another backup").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn check_reports_a_damaged_directory() {
    let mut world = World::start_for_failover(&[]).await;
    let load = Load::start(&world, 2).await;
    load.more(100).await;
    load.stop().await;
    world.stop_all().await.unwrap();
    let check = |id: NodeId| {
        let mut command = raftmap();
        command.arg("check").arg(world.data_dir(id));
        command
    };
    for id in world.ids() {
        run(check(id), 0).await;
    }
    let all = blocks(&world.group_dir(NodeId(2)));
    let block = &all[all.len() / 2];
    block.flip(100);
    let printed = run(check(NodeId(2)), 6).await;
    let location = format!("segment {} is damaged at offset {}", block.segment, block.offset);
    assert!(printed.contains(&location), "{location}: {printed}");
    run(check(NodeId(1)), 0).await;
}
