//! `raftmap watch` in scripts.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

use crate::support::{OneServer, run, wait_exit, wait_until};

/// `raftmap watch job/ | grep -m1 ready` exits when `grep` does, even if no further change arrives.
#[test]
fn a_watch_exits_when_its_reader_does() {
    let one = OneServer::start();
    one.run("put job/1 ready").text();
    let mut watch =
        one.command(["watch", "job/"]).stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(watch.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert_eq!(line, "put\tjob/1\tready\n");
    assert_eq!(wait_exit(&mut watch).code(), Some(0));
}

#[test]
fn a_command_runs_for_each_change_and_misses_none() {
    let one = OneServer::start();
    let log = one.folder.path().join("log");
    // The changes come while the command runs for the first entry.
    let script = format!(
        "cat >> {0}; while [ $(wc -l < {0}) = 1 ] && [ ! -e {0}.go ]; do sleep 0.05; done",
        log.display()
    );
    one.run("put config/color red").text();
    let mut watch = one.command(["watch", "config/", "--limit", "4", "--", "sh", "-c", &script]);
    let mut watch = watch.stdin(Stdio::null()).spawn().unwrap();
    wait_until("the command runs", || log.exists());
    for line in ["put config/color green", "put config/color blue", "del config/color"] {
        one.run(line).text();
    }
    fs::write(log.with_extension("go"), "").unwrap();
    assert_eq!(wait_exit(&mut watch).code(), Some(0));
    let expected =
        "put\tconfig/color\tred\nput\tconfig/color\tgreen\nput\tconfig/color\tblue\ndeleted\tconfig/color\n";
    assert_eq!(fs::read_to_string(&log).unwrap(), expected);
}

#[test]
fn a_failed_command_is_reported_and_does_not_end_the_watch() {
    let one = OneServer::start();
    one.run("put a 1").text();
    one.run("put b 2").text();
    let only_b = "case $(cat) in *b*) ;; *) exit 1 ;; esac";
    let error = run(&mut one.command(["watch", "--limit", "2", "--", "sh", "-c", only_b])).failure(1);
    assert!(error.contains("sh failed (exit status: 1) for: put\ta\t1"), "{error}");
    assert!(!error.contains("put\tb"), "{error}");
}

#[test]
fn one_key_alone_can_be_watched() {
    let one = OneServer::start();
    let start = &one.run("put job/1 a --json").json()["revision"];
    for line in ["put job/10 b", "put job/1 c"] {
        one.run(line).text();
    }
    let watch = |more: &str| one.run(&format!("watch job/1 --after {start} --limit 1 {more}")).text();
    assert_eq!(watch(""), "put\tjob/10\tb\n");
    assert_eq!(watch("--exact"), "put\tjob/1\tc\n");
}

#[test]
fn a_future_revision_is_rejected() {
    let one = OneServer::start();
    let error = one.run("watch --after 1000000").failure(2);
    assert!(error.contains("revision 1000000 does not exist yet: the latest is "), "{error}");
}

#[test]
#[ignore = "needs time: a real timeout"]
fn a_watch_reports_when_it_is_disconnected_and_when_it_resumes() {
    let mut one = OneServer::start();
    let [out, file] = ["stdout", "stderr"].map(|name| one.folder.path().join(name));
    one.run("put a 0").text();
    let mut watch = one.command(["watch", "--limit", "2"]);
    let mut watch = watch
        .stdin(Stdio::null())
        .stdout(fs::File::create(&out).unwrap())
        .stderr(fs::File::create(&file).unwrap())
        .spawn()
        .unwrap();
    wait_until("the watch has started", || fs::read_to_string(&out).unwrap().contains("put\ta\t0"));
    let wait_for_message =
        |text: &str| wait_until(text, || fs::read_to_string(&file).unwrap().contains(text));
    one.cluster.kill(crate::support::SERVER).unwrap();
    wait_for_message("the watch is cut off");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(one.cluster.start_all()).unwrap();
    wait_for_message("the cluster responds again");
    one.run("put a 1").text();
    assert_eq!(wait_exit(&mut watch).code(), Some(0));
}
