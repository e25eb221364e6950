//! `raftmap member`.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use raftmap_node::free_loopback_addresses;

use crate::support::{OneServer, SERVER, wait_exit, wait_until};

/// The server is a member already. If the command fails while it waits for the server to vote, it must not report that
/// nothing was applied.
#[test]
fn an_added_server_is_not_reported_as_rejected_when_the_cluster_is_lost() {
    let mut one = OneServer::start();
    one.run("put a leader-is-there").text();
    let [peers, clients] = free_loopback_addresses(2).unwrap()[..] else { unreachable!() };
    let member = format!("2={peers},{clients}");
    let mut add =
        one.command(["member", "add", &member, "--as", "operator", "--wait", "2", "--timeout-ms", "5000"]);
    let mut add = add.stdin(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(add.stderr.take().unwrap()).lines().map(Result::unwrap);
    let first = lines.next().unwrap();
    assert!(first.starts_with("server 2 is a learner"), "{first}");
    one.cluster.kill(SERVER).unwrap();
    let messages: Vec<String> = lines.collect();
    assert_eq!(wait_exit(&mut add).code(), Some(3), "{messages:?}");
    assert!(messages.last().unwrap().contains("see `raftmap member list`"), "{messages:?}");
    assert!(!messages.iter().any(|line| line.contains("not applied")), "{messages:?}");
}

#[test]
fn a_refused_call_has_the_same_name_in_the_log_as_a_failed_one() {
    let one = OneServer::start();
    one.run("member remove 1").failure(1);
    one.run("member remove 1 --as operator").failure(2);
    wait_until("both are logged", || {
        one.cluster.log_text(SERVER).matches("call=\"RemoveMember\"").count() >= 2
    });
}
