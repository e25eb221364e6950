//! The terminal output of `raftmap demo` and `raftmap top`, through a pseudo-terminal.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;

use crate::etcd_client::EtcdClient;
use crate::screen::Screen;
use crate::support::{OneServer, raftmap, run, wait_until};

/// Whether a process has `folder` in its command line.
fn is_used(folder: &Path) -> bool {
    let commands = fs::read_dir("/proc")
        .unwrap()
        .flatten()
        .filter_map(|entry| fs::read(entry.path().join("cmdline")).ok());
    commands
        .map(|command| String::from_utf8_lossy(&command).into_owned())
        .any(|command| command.contains(&folder.display().to_string()))
}

/// Increments a counter at each running server, like `redis-cli`.
fn increment(ports: &[u16]) -> Vec<u64> {
    let servers = ports.iter().filter_map(|port| TcpStream::connect(("127.0.0.1", *port)).ok());
    let counted = servers.map(|mut server| {
        server.write_all(b"INCR visits\r\n").unwrap();
        let mut response = String::new();
        BufReader::new(server).read_line(&mut response).unwrap();
        response.trim_end().trim_start_matches(':').parse().unwrap_or_else(|_| panic!("{response}"))
    });
    counted.collect()
}

#[test]
#[ignore = "needs time: many rounds"]
fn a_live_demo_loses_nothing_under_any_fault() {
    let folder = tempfile::tempdir().unwrap();
    let demo_dir = folder.path().join("demo").display().to_string();
    let demo = Screen::start(&["demo", "--folder", &demo_dir], &[]);
    demo.wait("three servers are shown", |text| {
        text.contains("● leader") && text.matches("○ follower").count() == 2
    });
    demo.wait("writes are verified", |text| text.contains("LOST 0") && !text.contains("verified 0 "));

    demo.press("?");
    demo.wait_for("A majority must run");
    demo.wait_for("export RAFTMAP_ENDPOINTS=127.0.0.1:");
    demo.wait("a command for each server", |text| text.matches("incr visits").count() == 3);
    demo.wait_for("put greeting hello");
    let help = demo.text();
    let ports = help.split("redis-cli -p ").skip(1).map(|rest| rest.split(' ').next().unwrap());
    let ports: Vec<u16> = ports.map(|port| port.parse().unwrap()).collect();
    assert_eq!(increment(&ports), [1, 2, 3]);
    let etcd = help.split_once("etcdctl --endpoints ").unwrap().1.split(' ').next().unwrap();
    let revisions = etcd.split(',').map(|address| EtcdClient::connect(address).put("greeting", "hello", 0));
    assert_eq!(revisions.collect::<Vec<_>>(), [2, 3, 4]);
    // Wait after Escape: if another key follows immediately, it means Alt.
    demo.press("\x1b");
    demo.wait("the help is closed", |text| !text.contains("A majority must run"));
    demo.press("Lk");
    demo.wait_for(", the leader, is killed");
    demo.wait_for("✖ killed");
    demo.wait("another leader is elected", |text| {
        text.matches("leads in term").count() >= 3 && text.contains("with the votes of")
    });
    demo.wait_for("longest gap between acknowledged writes");
    assert_eq!(increment(&ports), [4, 5], "the counter must survive the killed server");
    demo.press("r");
    demo.wait("the restarted server is a follower", |text| text.matches("○ follower").count() == 2);

    // An isolated leader is not shown as leader any more.
    demo.press("Lx");
    demo.wait_for("is isolated");
    demo.wait("a third leader is elected", |text| text.matches("with the votes of").count() >= 3);
    demo.press("r");
    demo.press("p");
    demo.wait_for("is paused");
    demo.press("r");

    // A leader that cannot write is not shown as leader, and the others acknowledge writes.
    demo.wait("there are two followers again", |text| text.matches("○ follower").count() == 2);
    demo.press("Ld");
    if cfg!(all(target_os = "linux", not(feature = "portable"))) {
        demo.wait_for("is stalled (disk)");
        demo.wait("another leader is elected, and writes continue", |text| {
            let stalled = text.rfind("is stalled (disk)");
            text.rfind("with the votes of") > stalled
                && text.rfind("longest gap between acknowledged writes") > stalled
        });
    } else {
        demo.wait_for("only Linux can");
    }
    demo.press("r");
    demo.press("a");
    demo.wait("a fourth server votes", |text| {
        text.contains("server 4 is a member") && text.contains("4   ○ follower")
    });
    demo.press("4");
    // The log is shown as it was when the key was pressed.
    wait_until("its log says that it is ready", || {
        demo.press("l");
        demo.wait_for("log of server 4");
        let is_ready = demo.text().contains("ready: accepting requests");
        demo.press("\x1b");
        demo.wait("the log is closed", |text| !text.contains("log of server 4"));
        is_ready
    });

    assert!(is_used(folder.path()));
    demo.press("k");
    demo.wait_for("server 4 is killed");
    demo.press("q");
    let (code, screen) = demo.end();
    assert_eq!(code, Some(0), "{screen}");
    let summary =
        screen.lines().find(|line| line.starts_with("acked ")).unwrap_or_else(|| panic!("{screen}"));
    assert!(summary.contains(" · lost 0 · longest gap "), "{screen}");
    let number =
        |word: &str| summary.split(word).nth(1).unwrap().split_whitespace().next().unwrap().to_owned();
    assert_eq!(number("acked "), number("verified "), "{screen}");
    assert!(!is_used(folder.path()), "a server is still running");
}

#[test]
fn an_interrupted_live_demo_restores_the_terminal_and_stops_its_servers() {
    let folder = tempfile::tempdir().unwrap();
    let demo_dir = folder.path().join("demo").display().to_string();
    let demo = Screen::start(&["demo", "--folder", &demo_dir], &[]);
    demo.wait_for("● leader");
    demo.press("\x03");
    assert_eq!(demo.end().0, Some(130));
    wait_until("no server is left", || !is_used(folder.path()));
}

#[test]
fn plain_output_can_be_selected_on_a_terminal() {
    let folder = tempfile::tempdir().unwrap();
    let input = folder.path().join("input");
    fs::write(&input, "a line\n".repeat(500)).unwrap();
    let (demo_dir, input) = (folder.path().join("demo").display().to_string(), input.display().to_string());
    let demo = Screen::start(&["demo", "--plain", "--input", &input, "--folder", &demo_dir], &[]);
    demo.wait_for("acked 500 · verified 500 · lost 0");
    assert_eq!(demo.end().0, Some(0));
}

#[test]
fn top_shows_a_cluster_until_it_is_closed() {
    let server = OneServer::start();
    let (endpoint, certs) =
        (server.cluster.endpoints().remove(0), server.cluster.certs_dir().display().to_string());
    let environment = [("RAFTMAP_ENDPOINTS", endpoint), ("RAFTMAP_CERTS", certs)];
    let top = Screen::start(&["top", "--every-ms", "100"], &environment);
    top.wait("the server leads", |text| text.contains("raftmap top") && text.contains("● leader"));
    assert_eq!(run(&mut server.command(["put", "greeting", "hello"])).code, Some(0));
    top.wait("memory and the time of syncs are shown", |text| {
        text.contains(" MiB ") && (text.contains(" ms ") || text.contains(" µs "))
    });
    top.wait("the keys are counted", |text| text.contains(": 1 key"));
    top.press("q");
    assert_eq!(top.end().0, Some(0));
}

#[test]
fn status_and_top_make_no_claim_about_a_cluster_that_they_cannot_ask() {
    let server = OneServer::start();
    // The server requires TLS.
    let options = ["--insecure", "--endpoints", &server.cluster.endpoints()[0]];
    let status = raftmap().arg("status").args(options).output().unwrap();
    assert!(status.stdout.starts_with(b"leader unknown: no server answered\nno answer from"), "{status:?}");
    assert_eq!(status.status.code(), Some(1));
    let top = Screen::start(&[&["top"], &options[..]].concat(), &[]);
    top.wait_for("no answer from 127.");
    assert!(top.text().contains("leader unknown") && !top.text().contains("no leader"), "{}", top.text());
}

#[test]
fn top_without_a_terminal_suggests_another_command() {
    let error = run(raftmap().args(["top", "--insecure", "--endpoints", "127.0.0.1:1"])).failure(2);
    assert!(error.contains("raftmap status --json"), "{error}");
}
