//! If the name server is slow or does not respond, commands and servers still work, or finish in time.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, thread};

use raftmap_node::free_loopback_addresses;
use rustix::process::{Pid, Signal, kill_process};

use crate::process::Process;
use crate::support::{raftmap, run, wait_exit, wait_until, write};

/// A name server that never responds.
fn silent_name_server(address: &str) -> UdpSocket {
    UdpSocket::bind((address, 53)).expect("root can bind port 53")
}

/// A name server that responds after `delay`, until the returned flag is cleared. It knows the names of [`named`].
fn slow_name_server(address: &str, delay: Duration) -> Arc<AtomicBool> {
    let socket = Arc::new(silent_name_server(address));
    let is_up = Arc::new(AtomicBool::new(true));
    let responds = Arc::clone(&is_up);
    thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((_, sender)) = socket.recv_from(&mut query) {
            let (socket, responds, response) =
                (Arc::clone(&socket), Arc::clone(&responds), response_to(&query));
            thread::spawn(move || {
                thread::sleep(delay);
                if responds.load(Ordering::Relaxed) {
                    socket.send_to(&response, sender).unwrap();
                }
            });
        }
    });
    is_up
}

/// See RFC 1035, section 4.1.
fn response_to(query: &[u8]) -> Vec<u8> {
    let (header, question) = query.split_at(12);
    let name_bytes = question.iter().position(|byte| *byte == 0).unwrap() + 1;
    let label = String::from_utf8_lossy(&question[1..=usize::from(question[0])]);
    let asks_for_ipv4 = question[name_bytes..].starts_with(&[0, 1]);
    let ip = label.replace('-', ".").parse::<Ipv4Addr>().ok().filter(|_| asks_for_ipv4);
    let counts = [0, 1, 0, u8::from(ip.is_some()), 0, 0, 0, 0];
    let record = ip.map(|ip| [&[0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4][..], &ip.octets()].concat());
    [&header[..2], &[0x81, 0x80], &counts, &question[..name_bytes + 4], &record.unwrap_or_default()].concat()
}

/// The address with a host name in place of its IP address.
fn named(address: SocketAddr) -> String {
    format!("{}.example:{}", address.ip().to_string().replace('.', "-"), address.port())
}

/// Runs `command` with only that name server. The system would wait for it for minutes.
fn with_name_server(address: &str, folder: &Path, command: &Command) -> Command {
    let settings = format!("nameserver {address}\noptions timeout:30 attempts:5\n");
    // Running processes read the file again.
    let path = folder.join("resolv.conf");
    let settings = if path.exists() { path } else { write(folder, "resolv.conf", settings) };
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
    assert!(
        error.contains("no server answered") && error.contains("the lookup of db1.example is slow"),
        "{error}"
    );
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

#[test]
#[ignore = "needs root"]
fn a_cluster_forms_with_lookups_that_outlast_a_handshake_and_reconnects_without_any() {
    const SERVER: &str = "127.0.0.93";
    let is_up = slow_name_server(SERVER, Duration::from_secs(7));
    let folder = tempfile::tempdir().unwrap();
    let addresses = free_loopback_addresses(4).unwrap();
    let places = Vec::from_iter((1..).zip(addresses.chunks(2)));
    let members = places.iter().map(|(id, at)| format!("--member={id}={},{}", named(at[0]), named(at[1])));
    let serve = |(id, at): (u64, &[SocketAddr])| {
        let mut serve = raftmap();
        serve.args(["serve", "--insecure", &format!("--id={id}")]).args(members.clone());
        serve.args([format!("--peer-listen={}", at[0]), format!("--client-listen={}", at[1])]);
        serve.arg("--data").arg(folder.path().join(format!("data-{id}")));
        let log = folder.path().join(format!("log-{id}"));
        Process::with_log(&mut with_name_server(SERVER, folder.path(), &serve), log)
    };
    let command = |arguments: &[&str]| {
        let mut command = raftmap();
        command.args(arguments).arg("--insecure");
        run(&mut with_name_server(SERVER, folder.path(), &command))
    };
    let put =
        || command(&["put", "k", "v", "--timeout-ms=60000", &format!("--endpoints={}", addresses[1])]).text();
    let _first = serve(places[0]);
    let second = serve(places[1]);
    put();

    let status =
        command(&["status", &format!("--endpoints={},{}", named(addresses[1]), named(addresses[3]))]);
    assert!(status.err.contains("is slow: it took"), "{}", status.err);
    status.text();

    is_up.store(false, Ordering::Relaxed);
    drop(second);
    let _second = serve(places[1]);
    put();
}
