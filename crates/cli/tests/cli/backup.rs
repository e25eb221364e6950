//! `raftmap backup` and `raftmap restore`.

use std::fs;
use std::path::Path;

use raftmap_local_cluster::{LocalCluster, LocalPlan};

use crate::support::{Ended, OneServer, SERVER, raftmap, run};

fn backup(one: &OneServer, out: &Path, more: &[&str]) -> Ended {
    let mut command = one.command(["backup", "--as", "operator", "--out"]);
    run(command.arg(out).args(more))
}

/// A one-server cluster named `new`, with certificates but no data directory.
pub(crate) fn new_cluster(folder: &Path) -> LocalCluster {
    let mut plan = LocalPlan::new(env!("CARGO_BIN_EXE_raftmap"), folder.join("new"), 1).unwrap();
    plan.cluster = "new".parse().unwrap();
    let cluster = plan.create().unwrap();
    fs::remove_dir_all(cluster.data_dir(SERVER)).unwrap();
    cluster
}

/// `raftmap restore` for the only server of the new cluster.
pub(crate) fn restore(file: &Path, cluster: &LocalCluster, name: &str, more: &[&str]) -> Ended {
    let member = &cluster.plan().members[0];
    let mut command = raftmap();
    command.arg("restore").arg(file).args(["--cluster", name, "--id", "1", "--data"]);
    command.arg(cluster.data_dir(SERVER)).arg("--member");
    command.arg(format!("1={},{}", member.peer_address, member.client_address));
    run(command.args(more))
}

pub(crate) fn start(cluster: &mut LocalCluster) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(cluster.start_all()).unwrap();
}

/// Runs a command against a cluster other than that of [`OneServer`].
pub(crate) fn at(cluster: &LocalCluster, line: &str) -> Ended {
    let mut command = raftmap();
    command.args(line.split_whitespace());
    command.env("RAFTMAP_ENDPOINTS", cluster.endpoints().join(",")).env("RAFTMAP_CERTS", cluster.certs_dir());
    run(&mut command)
}

#[test]
fn a_restored_cluster_continues_the_revisions() {
    let one = OneServer::start();
    let put = one.run("put greeting hello --json").json();
    one.run("put brief candle --ttl-ms 3600000").text();
    let file = one.folder.path().join("map.backup");
    let printed = backup(&one, &file, &["--json"]).json();
    let revision = printed["revision"].as_u64().unwrap();
    assert!(revision >= put["revision"].as_u64().unwrap(), "{printed}");
    assert_eq!(
        (&printed["keys"], &printed["bytes"]),
        (&2.into(), &fs::metadata(&file).unwrap().len().into())
    );
    assert!(!file.with_file_name("map.backup.partial").exists());

    let mut new = new_cluster(one.folder.path());
    let error = restore(&file, &new, "local", &[]).failure(2);
    assert!(error.contains("the backup is from a cluster that is also called local"), "{error}");
    let error = restore(&file, &new, "new", &["--generation", "0"]).failure(2);
    assert!(error.contains("use 1 or higher"), "{error}");
    let printed = restore(&file, &new, "new", &[]).text();
    assert!(printed.contains("(generation 1)"), "{printed}");
    assert!(
        printed.contains(&format!("restored revision {revision} with 2 keys, taken from server 1")),
        "{printed}"
    );
    start(&mut new);
    let entry = at(&new, "get greeting --json").json();
    assert_eq!((&entry["value"], &entry["revision"]), (&"hello".into(), &put["revision"]));
    assert_eq!(at(&new, "get brief").text(), "candle");
    let after = at(&new, "put greeting again --json").json();
    assert_eq!(after["revision"].as_u64().unwrap() >> 40, 1, "the revision must be in generation 1: {after}");
    // The certificates of one cluster are not valid for the other.
    let mut other_cluster = one.command(["get", "greeting", "--endpoints", &new.endpoints()[0]]);
    run(&mut other_cluster).failure(1);

    // The restored cluster is lost, too.
    let hint = printed.lines().find_map(|line| line.split_once(", add --after ")).unwrap().1;
    let again = |file: &Path, after: &str| {
        let folder = tempfile::tempdir().unwrap();
        restore(file, &new_cluster(folder.path()), "third", &["--json", "--after", after])
    };
    let newer_file = one.folder.path().join("newer.backup");
    at(&new, &format!("backup --as operator --out {}", newer_file.display())).text();
    for (file, after, is_needed) in
        [(&file, hint, true), (&file, &after["revision"].to_string(), true), (&newer_file, "1", false)]
    {
        let restored = again(file, after);
        assert_eq!(restored.err.contains("--after changed nothing"), !is_needed, "{}", restored.err);
        assert_eq!(restored.json()["generation"], 2);
    }
}

#[test]
fn a_backup_prints_its_size_and_replaces_files_only_with_force() {
    let one = OneServer::start();
    one.run("put k v").text();
    let file = one.folder.path().join("b");
    let printed = backup(&one, &file, &[]).text();
    assert!(
        printed.contains("1 key,") && printed.contains("revision ") && printed.contains("\nxxh3 "),
        "{printed}"
    );
    let before = fs::read(&file).unwrap();
    let error = backup(&one, &file, &[]).failure(1);
    assert!(error.contains("exists already; --force"), "{error}");
    assert_eq!(fs::read(&file).unwrap(), before);
    one.run("put more v").text();
    backup(&one, &file, &["--force"]).text();
    assert!(fs::read(&file).unwrap().len() > before.len());
}

#[test]
fn a_backup_can_be_written_to_a_pipe() {
    let one = OneServer::start();
    one.run("put k v").text();
    let mut command = one.command(["backup", "--as", "operator", "--out", "-"]);
    let ended = run(command.current_dir(one.folder.path()));
    assert_eq!(ended.code, Some(0), "{}", ended.err);
    assert!(ended.err.contains("1 key"), "{}", ended.err);
    assert!(!one.folder.path().join("-").exists());
    let file = one.file("b", &ended.out);
    let new = new_cluster(one.folder.path());
    restore(&file, &new, "new", &["--json"]).json();
}

#[test]
fn a_backup_needs_an_operator() {
    let one = OneServer::start();
    let file = one.folder.path().join("b");
    let mut command = one.command(["backup", "--out"]);
    let error = run(command.arg(&file)).failure(1);
    assert!(error.contains("requires an operator certificate, not that of client/client"), "{error}");
    assert!(error.contains("--as"), "{error}");
    assert!(!file.exists() && !file.with_file_name("b.partial").exists());
}

#[test]
fn a_corrupted_file_is_rejected_with_the_position() {
    let one = OneServer::start();
    one.run("put k v").text();
    let file = one.folder.path().join("b");
    backup(&one, &file, &[]).text();
    let new = new_cluster(one.folder.path());
    let intact = fs::read(&file).unwrap();
    let mut corrupted = intact.clone();
    let at = intact.len() - 150;
    corrupted[at] ^= 1;
    for (bytes, part) in [
        (&corrupted[..], "it is damaged in the part that starts at byte"),
        (&intact[..intact.len() - 7], "it is incomplete"),
        (b"something else", "it is incomplete"),
        (&[7; 500][..], "it is not a raftmap backup"),
    ] {
        fs::write(&file, bytes).unwrap();
        let error = restore(&file, &new, "new", &[]).failure(6);
        assert!(error.contains(part) && error.contains("Nothing was restored"), "{error}");
        assert!(!new.data_dir(SERVER).exists());
    }
    fs::write(&file, intact).unwrap();
    restore(&file, &new, "new", &["--json"]).json();
    let again = restore(&file, &new, "new", &[]).failure(1);
    assert!(again.contains("already the data directory of server"), "{again}");
}
