//! `raftmap check` and `raftmap recover`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::backup::{at, new_cluster, restore, start};
use crate::support::{Ended, OneServer, SERVER, raftmap, run};

/// A server that was shut down after some writes.
fn stopped(arguments: &[&str], keys: usize) -> (OneServer, PathBuf) {
    let mut one = OneServer::start_with(arguments);
    let lines: String = (0..keys).map(|n| format!("k{n}\t{}\n", "v".repeat(1000))).collect();
    let file = one.file("lines.tsv", lines);
    run(one.command(["import"]).arg(file)).text();
    one.run("put greeting hello").text();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(one.cluster.stop_all()).unwrap();
    let data = one.cluster.data_dir(SERVER);
    (one, data)
}

fn check(data: &Path, more: &[&str]) -> Ended {
    run(raftmap().arg("check").arg(data).args(more))
}

/// All files, with their contents and modification times.
fn files(folder: &Path) -> BTreeMap<PathBuf, (Vec<u8>, std::time::SystemTime)> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let modified = fs::metadata(&path).unwrap().modified().unwrap();
        match path.is_dir() {
            true => {
                found.extend(files(&path));
                found.insert(path, (Vec::new(), modified));
            }
            false => drop(found.insert(path.clone(), (fs::read(&path).unwrap(), modified))),
        }
    }
    found
}

fn flip(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 0x10;
    fs::write(path, bytes).unwrap();
}

#[test]
fn check_reads_a_directory_without_changing_it() {
    let (_one, data) = stopped(&[], 200);
    let before = files(&data);
    let report = check(&data, &[]).text();
    for part in ["identity", "hard state", "log ", "state machine", "201 keys", "log and state"] {
        assert!(report.contains(part), "{part}: {report}");
    }
    assert!(!report.contains("DAMAGED") && !report.contains("repairable"), "{report}");
    let json = check(&data, &["--json"]).json();
    assert_eq!(json["whole"], true);
    assert_eq!(json["content_digest"].as_str().unwrap().len(), 32);
    run(raftmap().arg("recover").arg(&data)).text();
    assert!(files(&data) == before, "a read-only command changed the directory");
}

#[test]
fn each_damaged_part_is_reported() {
    let (_one, data) = stopped(&[], 200);
    let table =
        files(&data.join("state-0")).into_keys().find(|path| path.to_string_lossy().contains("/tables/"));
    let group = data.join("group-1");
    for (path, byte, part, reason) in [
        (data.join("identity"), 120, "identity", "wrong checksum"),
        (group.join("segment-000000000001"), 4096 + 100, "log", "segment 1 is damaged at offset 4096"),
        (table.unwrap(), 60, "state machine", "hecksum"),
    ] {
        let intact = fs::read(&path).unwrap();
        flip(&path, byte);
        let before = files(&data);
        let ended = check(&data, &[]);
        assert_eq!(ended.code, Some(6), "{path:?}: {ended:?}");
        let report = String::from_utf8(ended.out).unwrap();
        let line = report.lines().find(|line| line.contains("DAMAGED")).unwrap();
        assert!(line.starts_with(part) && line.contains(reason), "{path:?}: {report}");
        assert!(files(&data) == before, "a read-only command changed the directory");
        fs::write(&path, intact).unwrap();
    }
    flip(&group.join("hard-state"), 20);
    let report = check(&data, &[]).text();
    assert!(report.contains("repairable") && report.contains("slot 1 is unreadable"), "{report}");
    flip(&group.join("hard-state"), 4096 + 20);
    let report = String::from_utf8(check(&data, &[]).out).unwrap();
    assert!(report.contains("the term and vote of this server are unreadable"), "{report}");
}

#[test]
fn a_missing_or_foreign_state_machine_is_reported() {
    let (_one, data) = stopped(&[], 10);
    let aside = data.with_file_name("aside");
    fs::rename(data.join("state-0"), &aside).unwrap();
    let report = String::from_utf8(check(&data, &[]).out).unwrap();
    assert!(report.contains("DAMAGED") && report.contains("state-0 does not exist"), "{report}");
    fs::rename(&aside, data.join("state-0")).unwrap();
    // A zeroed segment looks like an empty log. Only the comparison with the state machine shows the loss.
    let segment = data.join("group-1/segment-000000000001");
    let len = fs::metadata(&segment).unwrap().len();
    fs::write(&segment, vec![0; usize::try_from(len).unwrap()]).unwrap();
    let report = String::from_utf8(check(&data, &[]).out).unwrap();
    assert!(report.contains("log and state  DAMAGED") && report.contains("the log lost entries"), "{report}");
}

#[test]
fn a_directory_in_use_is_not_changed() {
    let one = OneServer::start();
    for command in ["check", "recover"] {
        let error = run(raftmap().arg(command).arg(one.cluster.data_dir(SERVER))).failure(1);
        assert!(
            error.contains("another process has this data directory open: stop its server first"),
            "{error}"
        );
    }
    let error = check(one.folder.path(), &[]).failure(1);
    assert!(error.contains("not a data directory"), "{error}");
}

#[test]
fn recover_saves_the_data_after_confirmation_and_disables_the_directory() {
    let (one, data) = stopped(&[], 10);
    let report = run(raftmap().arg("recover").arg(&data)).text();
    assert!(report.contains("A majority of the voters is available and intact"), "{report}");
    let file = one.folder.path().join("saved");
    let recover = |more: &[&str]| run(raftmap().arg("recover").arg(&data).arg("--out").arg(&file).args(more));
    let before = files(&data);
    let error = recover(&[]).failure(2);
    assert!(error.contains("--yes") && error.contains("nothing was done"), "{error}");
    assert!(!file.exists() && files(&data) == before);

    let report = recover(&["--yes"]).text();
    assert!(report.contains("11 keys") && report.contains("is fenced"), "{report}");
    assert_eq!(fs::read_dir(one.folder.path()).unwrap().count(), 3, "the temporary copy must be removed");
    let mut serve = raftmap();
    serve.args(["serve", "--client-listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0", "--data"]);
    serve.arg(&data).arg("--certs").arg(one.cluster.certs_dir());
    let error = run(&mut serve).failure(1);
    assert!(
        error.contains("must not be used any more: `raftmap recover` saved the data of server 1"),
        "{error}"
    );
    assert!(check(&data, &[]).text().contains("no server can start on this directory"));
    // The command can be repeated, in case its output is lost.
    fs::remove_file(&file).unwrap();
    recover(&["--yes", "--json"]).json();

    let mut new = new_cluster(one.folder.path());
    let printed = restore(&file, &new, "new", &[]).text();
    assert!(printed.contains("recovered from the directory of server 1"), "{printed}");
    start(&mut new);
    assert_eq!(at(&new, "get greeting").text(), "hello");
}

#[test]
fn a_rescue_from_a_damaged_log_is_incomplete() {
    let (one, data) = stopped(&[], 10);
    flip(&data.join("group-1/segment-000000000001"), 4096 + 100);
    let mut new = new_cluster(one.folder.path());
    assert!(restore(&data, &new, "new", &[]).failure(7).contains("may be missing"));
    start(&mut new);
    assert_eq!(at(&new, "get greeting").text(), "hello");
    let file = one.folder.path().join("saved");
    let error = run(raftmap().args(["recover", "--yes", "--out"]).arg(&file).arg(&data)).failure(7);
    assert!(error.contains("may be missing") && file.exists(), "{error}");
}
