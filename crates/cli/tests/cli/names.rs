//! If the name server does not respond, commands and servers still finish in time.

use std::io;
use std::net::UdpSocket;
use std::path::Path;
use std::process::{Command, Stdio};

use raftmap::local_cluster::free_loopback_addresses;
use rustix::process::{Pid, Signal, kill_process};

use crate::process::Process;
use crate::support::{raftmap, run, wait_exit, wait_until, write};

/// A name server that never responds.
fn silent_name_server(address: &str) -> UdpSocket {
    UdpSocket::bind((address, 53)).expect("root can bind port 53")
}

/// Runs `command` with only that name server. The system would wait for it for minutes.
fn with_name_server(address: &str, folder: &Path, command: &Command) -> Command {
    let settings = format!("nameserver {address}\noptions timeout:30 attempts:5\n");
    let settings = write(folder, "resolv.conf", settings);
    let mut unshare = Command::new("unshare");
    unshare.args(["--mount", "--propagation", "private", "sh", "-c"]);
    unshare.arg("mount --bind \"$0\" /etc/resolv.conf && exec \"$@\"").arg(settings);
    unshare.arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => unshare.env(name, value),
            None => unshare.env_remove(name),
        };
    }
    unshare
}

#[test]
#[ignore = "needs root"]
fn a_command_finishes_in_time() {
    const SERVER: &str = "127.0.0.91";
    let _silent = silent_name_server(SERVER);
    let folder = tempfile::tempdir().unwrap();
    let mut get = raftmap();
    get.args([
        "get",
        "k",
        "--insecure",
        "--endpoints",
        "db1.example:1,db2.example:1",
        "--timeout-ms",
        "1000",
    ]);
    let mut child = with_name_server(SERVER, folder.path(), &get).stderr(Stdio::piped()).spawn().unwrap();
    assert_eq!(wait_exit(&mut child).code(), Some(1));
    // `unshare` has the same exit code if it lacks the privilege.
    let error = io::read_to_string(child.stderr.unwrap()).unwrap();
    assert!(error.contains("no server answered"), "{error}");
}

#[test]
#[ignore = "needs root"]
fn a_server_starts_and_stops_in_time() {
    const SERVER: &str = "127.0.0.92";
    let _silent = silent_name_server(SERVER);
    let folder = tempfile::tempdir().unwrap();
    let (data, ready) = (folder.path().join("data"), folder.path().join("ready"));
    let [peers, clients] = free_loopback_addresses(2).unwrap().try_into().unwrap();
    let mut init = raftmap();
    init.args(["init", "--cluster", "c", "--id", "1"]);
    for id in 1..=3 {
        let (peer, client) = (peers.port(), clients.port());
        init.arg("--member").arg(format!("{id}=db{id}.example:{peer},db{id}.example:{client}"));
    }
    run(init.arg("--data").arg(&data)).text();
    let mut serve = raftmap();
    serve.args(["serve", "--insecure", "--data"]).arg(&data).arg("--ready-file").arg(&ready);
    let mut serving = Process::new(with_name_server(SERVER, folder.path(), &serve).spawn().unwrap());
    wait_until("the server runs", || ready.exists());
    kill_process(Pid::from_child(&serving.child), Signal::TERM).unwrap();
    assert!(wait_exit(&mut serving.child).success());
}
