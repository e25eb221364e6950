//! Scheduled backups, and backups that are compressed or come from a pipe.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use super::shop::Shop;
use crate::support::{OneServer, raftmap, run, wait_until, write};

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> =
        fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "backup"));
    files.sort();
    files
}

fn metric(one: &OneServer, name: &str) -> Option<f64> {
    let (mut socket, mut page) =
        (TcpStream::connect(one.cluster.plan().members[0].metrics_listen).unwrap(), String::new());
    socket.write_all(b"GET /metrics HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").unwrap();
    socket.read_to_string(&mut page).unwrap();
    page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

#[test]
fn a_server_keeps_its_last_backups_and_no_others_are_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let foreign = write(
        folder.path(),
        "2000-01-01T000000Z-revision-1-server-1-0000000000000000.backup",
        "of a lost disk",
    );
    let path = folder.path().to_str().unwrap();
    let one = OneServer::start_with(&["--backup-dir", path, "--backup-every", "1", "--backups-kept", "2"]);
    one.run("put key first").text();
    wait_until("there is a backup", || files(folder.path()).len() > 1);
    let first = files(folder.path())[1].clone();
    one.run("put key value").text();
    wait_until("the first backup is deleted", || !first.exists() && files(folder.path()).len() == 3);
    wait_until("the last one has the key", || {
        let checked = run(raftmap().args(["check", "--json"]).arg(files(folder.path()).pop().unwrap()));
        checked.code == Some(0) && checked.json()["keys"] == 1
    });
    assert!(foreign.exists() && metric(&one, "raftmap_backup_timestamp_seconds").unwrap() > 1.7e9);
    wait_until("the status has counted the key", || {
        let status = one.run("status").text();
        status.contains("cluster local: 1 key, ") && status.contains("MiB on disk, last backup ")
    });
}

#[test]
fn after_a_rollback_of_the_disk_the_oldest_backups_are_still_deleted_first() {
    let mut shop = Shop::start(1);
    let serve = "raftmap serve --data data-1 --backup-dir backups --backup-every 1 --backups-kept 3";
    shop.run("raftmap put key value").text();
    shop.kill(1);
    shop.run("cp -a data-1 earlier").text();
    shop.serve(1);
    shop.run("yes 'put key later' | head -n 100 > lines; raftmap shell < lines").text();
    shop.kill(1);
    shop.spawn(1, serve);
    shop.logged(1, "backup written");
    shop.kill(1);
    let abandoned = files(&shop.path("backups")).pop().unwrap();
    shop.run("rm -r data-1 && mv earlier data-1").text();
    shop.spawn(1, serve);
    shop.logged(1, "a backup has later revisions than the cluster");
    wait_until("the abandoned backup is deleted", || !abandoned.exists());
    shop.kill(1);
    assert!(files(&shop.path("backups")).len() >= 3);
}

#[test]
fn after_all_disks_are_lost_only_init_makes_an_empty_cluster_and_the_good_backup_stays_the_last() {
    let mut shop = Shop::start(1);
    let addresses = shop.machines[&1].join(",");
    let serve = format!("raftmap serve --data data-1 --members 1={addresses} --backup-dir backups");
    shop.run("seq -f 'put %g paid' 50 | raftmap shell").text();
    shop.kill(1);
    shop.spawn(1, &serve);
    shop.logged(1, "backup written");
    shop.lose_disk(1);
    let good = files(&shop.path("backups"));
    let refusal = shop.run(&serve).failure(1);
    assert!(refusal.contains("is a backup of this cluster") && !shop.path("data-1").exists(), "{refusal}");
    shop.run(&format!("raftmap init --data data-1 --cluster shop --id 1 --member 1={addresses}")).text();
    shop.spawn(1, &serve);
    assert!(shop.logged(1, "backups begin after its first key").contains("a backup has later revisions"));
    assert!(shop.run("raftmap status").text().contains("no backup yet"));
    shop.run("raftmap put heartbeat 1").text();
    shop.logged(1, "the first backup waits");
    let shown = shop.run("raftmap revert backups/* --all-maps --yes").text();
    assert!(shown.contains("from another cluster: from shop ("), "{shown}");
    assert!(shown.ends_with("reverted 50 keys\n"), "{shown}");
    assert_eq!(files(&shop.path("backups")), good);
}

#[test]
fn with_backups_of_their_cluster_servers_without_data_wait_for_one_that_has_it() {
    let mut shop = Shop::start(3);
    let serve =
        |shop: &mut Shop, id| shop.spawn(id, &format!("{} --backup-dir backups", shop.serve_line(id)));
    shop.run("raftmap put key value && mkdir backups && raftmap backup --out backups/last.backup").text();
    shop.ids().into_iter().for_each(|id| shop.kill(id));
    shop.run("mkdir unmounted && mv data-? unmounted").text();
    for id in shop.ids() {
        serve(&mut shop, id);
        shop.logged(id, "is a backup of this cluster");
    }

    for id in [1, 2] {
        shop.kill(id);
        shop.run(&format!("mv unmounted/data-{id} .")).text();
        serve(&mut shop, id);
    }
    shop.logged(3, "member replace");
    assert_eq!(shop.run("raftmap get key").text().trim(), "value");
}

#[test]
fn backups_of_another_cluster_do_not_hold_back_a_new_one() {
    let (mut shop, other) = (Shop::start(1), OneServer::start());
    shop.run("mkdir backups").text();
    other.run(&format!("backup --as operator --out {}", shop.path("backups/other.backup").display())).text();
    shop.lose_disk(1);
    shop.spawn(1, &format!("{} --backup-dir backups", shop.serve_line(1)));
    shop.run("raftmap put key value").text();
}

#[test]
fn the_list_of_a_folder_and_the_preview_name_the_cluster_of_each_backup() {
    let (shop, other) = (Shop::start(1), OneServer::start());
    shop.run("mkdir all && raftmap put a 1 && raftmap put b 1 && raftmap backup --out - | gzip > all/own")
        .text();
    other.run("put a 2").text();
    other.run(&format!("backup --as operator --out {}", shop.path("all/foreign").display())).text();
    fs::copy(concat!(env!("CARGO_MANIFEST_DIR"), "/../node/tests/backup/version-1.backup"), shop.path("old"))
        .unwrap();
    for (file, cluster, is_other) in
        [("all/own", "shop (", false), ("all/foreign", "local (", true), ("old", "", true)]
    {
        let shown = String::from_utf8(shop.run(&format!("raftmap revert {file} --all")).out).unwrap();
        assert!(shown.contains(&format!(", cluster {cluster}")) && shown.contains(" UTC"), "{shown}");
        assert_eq!(shown.contains("another cluster"), is_other, "{shown}");
    }
    let list = shop.run(
        "touch all/notes all/next.backup.partial; raftmap check all | awk 'NR > 1 {print $1, $5, $6, $8}'",
    );
    assert!(list.err.contains("and 1 more"), "{list:?}");
    assert_eq!(list.text(), "shop UTC 2 all/own\nlocal UTC 1 all/foreign\n");
    let list = shop.run("touch all/empty.backup; raftmap check all --json");
    assert_eq!(
        serde_json::from_slice::<serde_json::Value>(&list.out).unwrap()["backups"][1]["cluster"],
        "local"
    );
    assert!(list.failure(6).contains("empty.backup"));
}

#[test]
fn a_backup_leaves_room_on_its_disk_and_its_failure_deletes_nothing() {
    let mut shop = Shop::start(1);
    let serve = "raftmap serve --data data-1 --backup-dir backups --backup-every 1 --backups-kept 1";
    shop.run("raftmap put key value").text();
    shop.kill(1);
    shop.spawn(1, serve);
    shop.logged(1, "backup written");
    shop.kill(1);
    let before = files(&shop.path("backups"));
    shop.spawn(1, &format!("{serve} --space-reserve-mib 1000000000000"));
    shop.logged(1, "MiB must stay free");
    assert_eq!(files(&shop.path("backups")), before);
    wait_until("the status shows both", || {
        let status = String::from_utf8(shop.run("raftmap status").out).unwrap();
        status.contains("its last backup has failed: the disk") && status.contains(", last backup ")
    });
    assert!(
        shop.run("raftmap serve --data data-1 --backups-kept 1").failure(2).contains("require --backup-dir")
    );
}

#[test]
fn each_command_that_reads_a_backup_takes_pipes_gzip_and_zstd() {
    let shop = Shop::start(1);
    shop.run("raftmap put fruit apple && raftmap backup --out plain && gzip < plain > packed.gz").text();
    let plain = fs::read(shop.path("plain")).unwrap();
    // In two frames, as parallel compressors write it.
    let frames = plain.chunks(plain.len() / 2).flat_map(|half| zstd::encode_all(half, 3).unwrap());
    fs::write(shop.path("packed.zst"), frames.collect::<Vec<_>>()).unwrap();
    fs::write(shop.path("long.zst"), with_long_window(&plain)).unwrap();
    // As a tape or `dd conv=sync` leaves them.
    shop.run("for it in gz zst; do cat packed.$it <(head -c 512 /dev/zero) > padded.$it; done").text();
    let commands =
        ["check FILE", "revert FILE fruit", "restore FILE --cluster new --data new --id 1 --member 1=host"];
    for command in commands {
        let with = |file: &str| {
            // A pipe that nobody reads could end its writer with SIGPIPE.
            let pipe = if file == "-" { "cat packed.gz |" } else { "" };
            shop.run(&format!("rm -rf new; {pipe} raftmap {}", command.replace("FILE", file)))
        };
        for file in [
            "padded.gz",
            "padded.zst",
            "long.zst",
            "<(gzip < packed.zst)",
            "-",
            "<(cat plain)",
            "<(cat packed.zst)",
        ] {
            assert!(with(file).text().contains("1 key"), "{command} {file}");
        }
        for cut in ["<(head -c -20 plain)", "<(head -c -20 packed.gz)", "<(head -c -20 packed.zst)"] {
            with(cut).failure(6);
            assert!(!shop.path("new").exists());
        }
        assert!(with(r"<(printf 'age-encryption.org/v1\n')").failure(2).contains("age --decrypt"));
        assert!(with("<(tar cz plain)").failure(2).contains("unpack it first"));
    }
    fs::write(shop.path("lines.zst"), with_long_window(b"tea\t12\n")).unwrap();
    assert!(shop.run("raftmap import lines.zst && raftmap get tea").text().ends_with("12"));
}

/// What `zstd --long=31` writes for a pipe.
fn with_long_window(content: &[u8]) -> Vec<u8> {
    let mut encoder = zstd::Encoder::new(Vec::new(), 1).unwrap();
    encoder.window_log(31).and_then(|()| encoder.write_all(content)).unwrap();
    encoder.finish().unwrap()
}
