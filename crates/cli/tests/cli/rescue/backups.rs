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
fn the_newest_backup_stays_although_older_ones_have_later_revisions() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_str().unwrap();
    let one = OneServer::start_with(&["--backup-dir", path, "--backup-every", "1", "--backups-kept", "1"]);
    let mut name = String::new();
    wait_until("there is a backup", || {
        name = files(folder.path()).pop().unwrap_or_default().display().to_string();
        name.ends_with(".backup")
    });
    let of_server = name.rsplit_once("-server-").unwrap().1;
    let later = write(folder.path(), &format!("2000-01-01T000000Z-revision-999999-server-{of_server}"), "");
    one.run("put key value").text();
    wait_until("a new backup takes its place", || !later.exists() && !files(folder.path()).is_empty());
}

#[test]
fn a_backup_leaves_room_on_its_disk_and_its_failure_deletes_nothing() {
    let mut shop = Shop::start(1);
    let serve = "raftmap serve --data data-1 --backup-dir backups --backup-every 1 --backups-kept 1";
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
    let commands =
        ["check FILE", "revert FILE fruit", "restore FILE --cluster new --data new --id 1 --member 1=host"];
    for command in commands {
        let with = |file: &str| {
            // A pipe that nobody reads could end its writer with SIGPIPE.
            let pipe = if file == "-" { "cat packed.gz |" } else { "" };
            shop.run(&format!("rm -rf new; {pipe} raftmap {}", command.replace("FILE", file)))
        };
        for file in ["packed.gz", "packed.zst", "-", "<(cat plain)", "<(cat packed.zst)"] {
            assert!(with(file).text().contains("1 key"), "{command} {file}");
        }
        for cut in ["<(head -c -20 plain)", "<(head -c -20 packed.gz)", "<(head -c -20 packed.zst)"] {
            with(cut).failure(6);
            assert!(!shop.path("new").exists());
        }
        assert!(with(r"<(printf 'age-encryption.org/v1\n')").failure(2).contains("age --decrypt"));
    }
}
