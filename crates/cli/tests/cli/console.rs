//! `raftmap dev` and `raftmap console`: how browsers and local programs can use their ports.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{ChildStdout, Command, Stdio};
use std::time::Duration;

use raftmap_raft::NodeId;
use rustix::process::Signal;

use crate::etcd_client::EtcdClient;
use crate::process::Process;
use crate::rescue::shell;
use crate::support::{OneServer, TEST_TIMEOUT, raftmap, redis_set, run, wait_until, write};

/// A command that runs until it is stopped, and its output.
struct Running {
    process: Process,
    out: BufReader<ChildStdout>,
}

impl Running {
    fn start(mut command: Command) -> Self {
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
        let out = BufReader::new(child.stdout.take().unwrap());
        Self { process: Process::new(child), out }
    }

    /// The rest of the next line that contains `start`.
    fn wait_for(&mut self, start: &str) -> String {
        loop {
            let mut line = String::new();
            assert!(self.out.read_line(&mut line).unwrap() > 0, "nothing printed {start:?}");
            if let Some((_, rest)) = line.split_once(start) {
                return rest.trim().to_owned();
            }
        }
    }

    /// Stops the command like Ctrl-C.
    fn interrupt(self) {
        self.stop_with(Signal::INT);
    }

    fn stop_with(mut self, signal: Signal) {
        self.process.stop_with(signal);
    }
}

/// The address and the token of a console.
fn address_and_token(url: &str) -> (String, String) {
    let (address, token) = url.strip_prefix("http://").unwrap().split_once("/console/#token=").unwrap();
    (address.to_owned(), token.to_owned())
}

/// Sends a request like the console's page. Returns the status and the body.
fn call(address: &str, name: &str, headers: &[(&str, &str)]) -> (u16, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    let host = if headers.contains("host: ") { String::new() } else { format!("host: {address}\r\n") };
    let head = "content-type: application/json\r\ncontent-length: 2\r\nconnection: close\r\n";
    write!(stream, "POST /raftmap.v1.{name} HTTP/1.1\r\n{host}{head}{headers}\r\n{{}}").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

#[test]
fn a_console_with_the_endpoints_of_two_clusters_stays_with_one() {
    let start = |line: &str| {
        let mut command = raftmap();
        command.args(line.split(' '));
        Running::start(command)
    };
    let mut servers = Vec::from([(); 2].map(|()| {
        let mut dev = start("dev --port 0 --redis-port 0 --etcd-port 0");
        (dev.wait_for("A server is ready at ").split(". ").next().unwrap().to_owned(), dev)
    }));
    let mut console =
        start(&format!("console --no-open --insecure --endpoints {},{}", servers[0].0, servers[1].0));
    let (address, token) = address_and_token(&format!("http://{}", console.wait_for("http://")));
    let members = || call(&address, "Cluster/Members", &[("authorization", &format!("Bearer {token}"))]);
    let (_, chosen) = members();
    servers.remove(servers.iter().position(|(address, _)| chosen.contains(address)).unwrap()).1.interrupt();
    wait_until("the console has tried the other endpoint", || {
        let (status, body) = members();
        assert_eq!(status, 503, "{body}");
        body.contains("another cluster")
    });
    servers.remove(0).1.interrupt();
}

#[test]
fn a_development_server_serves_local_programs_and_its_console() {
    let mut command = raftmap();
    command.args(["dev", "--port", "0"]);
    let mut dev = Running::start(command);
    let address = dev.wait_for("A server is ready at ");
    let address = address.split(". ").next().unwrap().to_owned();
    let (console, token) = address_and_token(&dev.wait_for("Console: "));
    let program = |line: &str| {
        let mut command = raftmap();
        command.env("RAFTMAP_ENDPOINTS", &address).env("RAFTMAP_INSECURE", "true");
        run(command.args(line.split(' '))).text()
    };
    program("put greeting hello");
    assert_eq!(program("get greeting"), "hello");

    let bearer = format!("Bearer {token}");
    let (status, body) = call(&console, "Cluster/Status", &[("authorization", &bearer)]);
    assert!(status == 200 && body.contains("LEADER"), "{status} {body}");
    assert_eq!(call(&console, "Cluster/Status", &[]).0, 401);
    let evil = [("authorization", bearer.as_str()), ("host", "evil.example")];
    assert_eq!(call(&console, "Cluster/Status", &evil).0, 403);

    // The client port serves programs, but rejects requests whose headers show that they come from a web page.
    assert_eq!(call(&address, "Cluster/Status", &[]).0, 200);
    for page in
        [("origin", "http://evil.example"), ("sec-fetch-site", "same-origin"), ("host", "evil.example")]
    {
        assert_eq!(call(&address, "Cluster/Status", &[page]).0, 403, "{page:?}");
    }
    dev.interrupt();
    assert!(TcpStream::connect(&address).is_err() && TcpStream::connect(&console).is_err());
}

#[test]
fn a_development_server_serves_etcd_clients() {
    let mut command = raftmap();
    command.args(["dev", "--port", "0", "--etcd-port", "0"]);
    let mut dev = Running::start(command);
    let variables = dev.wait_for("export ");
    let etcd = dev.wait_for("etcdctl --endpoints ").split(' ').next().unwrap().to_owned();
    EtcdClient::connect(&etcd).put("color", "blue", 0);
    let mut get = raftmap();
    get.envs(variables.split(' ').map(|variable| variable.split_once('=').unwrap()));
    assert_eq!(run(get.args(["get", "--map", "etcd", "color"])).text(), "blue");

    let (_, taken) = etcd.split_once(':').unwrap();
    let error = run(raftmap().args(["dev", "--port", "0", "--etcd-port", taken])).failure(1);
    assert!(error.contains("set another --etcd-port"), "{error}");
    dev.interrupt();
    assert!(TcpStream::connect(&etcd).is_err());
}

/// Binding 127.0.0.1 would succeed beside a program at `::1`, as it does on macOS beside one at all addresses.
#[test]
fn dev_takes_no_port_on_which_another_program_answers() {
    let ip = if raftmap_os::sockets::has_ipv6() { "::1" } else { "127.0.0.1" };
    let other = std::net::TcpListener::bind((ip, 0)).unwrap();
    let address = other.local_addr().unwrap();
    for flag in ["--port", "--redis-port", "--etcd-port"] {
        // A server that did start would stop at the end of its input.
        let error = run(raftmap().args(["dev", "--for-test", flag, &address.port().to_string()])).failure(1);
        assert!(
            error.contains(&format!("another program answers at {address}")) && error.contains(flag),
            "{error}"
        );
    }
}

#[test]
fn dev_raises_its_limit_of_open_files_and_keeps_some_for_its_data() {
    const CLIENTS: usize = 270;
    for (limit, served) in [("-Sn", CLIENTS), ("-n", 22)] {
        let script = format!("ulimit {limit} 256 && exec raftmap dev --port 0 --etcd-port 0 --redis-port 0");
        let mut dev = Running::start(shell(Path::new("."), &script));
        let console = address_and_token(&dev.wait_for("Console: ")).0;
        let redis = format!("127.0.0.1:{}", dev.wait_for("redis-cli -p ").split(' ').next().unwrap());
        let _browsers: Vec<_> = (0..180).map(|_| TcpStream::connect(&console).unwrap()).collect();
        let writer = |_| {
            let (mut stream, mut reply) = (TcpStream::connect(&redis).unwrap(), [0; 5]);
            stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
            stream.write_all(b"SET k v\r\n").and_then(|()| stream.read_exact(&mut reply)).ok()?;
            (&reply == b"+OK\r\n").then_some(stream)
        };
        let writers: Vec<_> = (0..CLIENTS).map_while(writer).collect();
        assert_eq!(writers.len(), served, "ulimit {limit}");
        let files = fs::read_dir(format!("/proc/{}/fd", dev.process.child.id())).unwrap().count();
        assert!(files < served + 128, "{files} open files");
        drop(writers);
        dev.interrupt();
    }
}

#[test]
#[ignore = "needs etcdctl and redis-cli"]
fn the_commands_that_dev_and_demo_print_work() {
    let mut command = raftmap();
    command.args(["dev", "--port", "0", "--etcd-port", "0", "--redis-port", "0"]);
    let mut dev = Running::start(command);
    dev.wait_for("From other terminals");
    let lines: Vec<_> = (0..5).map(|_| dev.wait_for("  ")).collect();
    let run_line = |line: &str| run(&mut shell(Path::new("."), line)).text();
    let said = run_line(&format!("set -e; {}", lines.join("; ")));
    assert!(said.ends_with("hello\nOK\nblue"), "{said}");

    // The demo shows its command only on a terminal.
    let of_demo = include_str!("../../src/demo/ports.rs").split('"').find(|it| it.starts_with("etcdctl "));
    assert_eq!(run_line(&of_demo.unwrap().replace("{}", lines[3].split(' ').nth(2).unwrap())), "OK\n");
    dev.interrupt();
}

#[test]
fn a_development_server_serves_redis_clients_of_other_hosts_only_with_a_password() {
    let mut command = raftmap();
    command.args(["dev", "--port", "0", "--etcd-port", "0", "--redis-listen", "0.0.0.0:0"]);
    assert!(run(&mut command).failure(2).contains("RAFTMAP_REDIS_PASSWORD"));
    command.env("RAFTMAP_REDIS_PASSWORD", "secret");
    let mut dev = Running::start(command);
    let port = dev.wait_for("redis-cli -p ").split(' ').next().unwrap().to_owned();
    // A port on 127.0.0.1 does not have this address.
    let set = |user| redis_set(&format!("redis://{user}127.0.0.2:{port}"));
    set(":secret@").unwrap();
    assert!(set("").is_err() && set(":other@").is_err());
    dev.interrupt();
}

/// As in a container: clients know the server by another name and port than its own.
#[test]
fn insecure_listen_opens_all_ports_and_names_no_address_to_clients() {
    let folder = tempfile::tempdir().unwrap();
    let start = |more: &[&str]| {
        let mut command = raftmap();
        command
            .args(["dev", "--redis-port", "0", "--etcd-port", "0", "--data"])
            .arg(folder.path())
            .args(more);
        Running::start(command)
    };
    let port = raftmap_node::free_loopback_addresses(1).unwrap()[0].port().to_string();
    let mut dev = start(&["--port", &port, "--insecure-listen", "0.0.0.0"]);
    dev.wait_for("anyone who can connect");
    assert_eq!(dev.wait_for("Console: "), format!("http://127.0.0.1:{port}/console/"));
    // A port on 127.0.0.1 does not have this address.
    let mut outside = |start| format!("127.0.0.2:{}", dev.wait_for(start).split(' ').next().unwrap());
    redis_set(&format!("redis://{}", outside("redis-cli -p "))).unwrap();
    EtcdClient::connect(&outside("etcdctl --endpoints 127.0.0.1:")).put("color", "blue", 0);
    let own = format!("127.0.0.2:{port}");
    let get =
        |at: &str| run(raftmap().args(["get", "--map", "etcd", "color", "--insecure", "--endpoints", at]));
    assert_eq!(get(&own).text(), "blue");
    let (status, members) = call(&own, "Cluster/Members", &[("host", "raftmap:17000")]);
    let member = &serde_json::from_str::<serde_json::Value>(&members).unwrap()["members"][0];
    assert!(status == 200 && member["leader"] == true && member["clientAddress"].is_null(), "{members}");
    let (status, refusal) = call(&own, "Cluster/Members", &[("host", "news.example:17000")]);
    assert!(status == 403 && refusal.contains("the name of a website"), "{refusal}");
    dev.interrupt();

    let mut dev = start(&[]);
    dev.wait_for("A server is ready");
    assert!(TcpStream::connect(&own).is_err());
    assert_eq!(get(&format!("127.0.0.1:{port}")).text(), "blue");
    dev.interrupt();
}

#[test]
fn a_stopped_development_server_leaves_nothing_behind() {
    let folder = tempfile::tempdir().unwrap();
    let file_count = || fs::read_dir(folder.path()).unwrap().count();
    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        let mut command = raftmap();
        command.args(["dev", "--port", "0"]).env("TMPDIR", folder.path());
        let mut dev = Running::start(command);
        let address = dev.wait_for("A server is ready at ");
        assert!(file_count() > 0, "the data is not in TMPDIR");
        dev.stop_with(signal);
        assert_eq!(file_count(), 0, "{signal:?}");
        assert!(TcpStream::connect(address.split(". ").next().unwrap()).is_err(), "{signal:?}");
    }
}

/// The address contains a token, which other users must not see, neither in a file nor in the arguments of a process.
#[test]
fn the_browser_opens_the_console_through_a_private_file() {
    let one = OneServer::start();
    let (bin, temporary) = (one.folder.path().join("bin"), one.folder.path().join("tmp"));
    fs::create_dir(&bin).unwrap();
    fs::create_dir(&temporary).unwrap();
    let seen = one.folder.path().join("seen");
    let script = format!(
        "#!/bin/sh\n(stat -c %a \"$1\"; echo \"$1\"; cat \"$1\") >{0}.part && mv {0}.part {0}\n",
        seen.display()
    );
    // A file cannot run while it is open for writing, and processes that other tests start would inherit it that way.
    run(Command::new("install").arg(write(&bin, "script", script)).arg(bin.join("xdg-open"))).text();
    let mut command = one.command(["console"]);
    let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap());
    command.env("PATH", path).env("DISPLAY", ":0").env("TMPDIR", &temporary);
    let mut console = Running::start(command);
    let url = console.wait_for("Console: ");
    wait_until("the browser has read the file", || seen.exists());
    let text = fs::read_to_string(&seen).unwrap();
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(lines[0], "600", "{text}");
    assert!(Path::new(lines[1]).starts_with(&temporary) && Path::new(lines[1]).exists(), "{text}");
    assert!(!lines[1].contains("token") && lines[2].contains(&url), "{text}");
    console.interrupt();
    assert_eq!(fs::read_dir(&temporary).unwrap().count(), 0, "the file was not removed");
}

#[test]
fn development_data_is_kept_in_the_given_folder() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let start = || {
        let mut command = raftmap();
        command.args(["dev", "--data"]).arg(&data);
        Running::start(command)
    };
    let mut addresses = Vec::new();
    for line in ["put greeting hello", "get greeting"] {
        let mut dev = start();
        let address = dev.wait_for("A server is ready at ");
        addresses.push(address.split(". ").next().unwrap().to_owned());
        let mut command = raftmap();
        command.env("RAFTMAP_ENDPOINTS", addresses.last().unwrap()).env("RAFTMAP_INSECURE", "true");
        let text = run(command.args(line.split(' '))).text();
        assert!(line.starts_with("put") || text == "hello", "{text}");
        dev.interrupt();
    }
    assert_eq!(addresses[0], addresses[1]);
}

#[test]
fn the_console_uses_the_certificate_of_the_command_line() {
    let mut one = OneServer::start();
    let mut console = Running::start(one.command(["console", "--no-open"]));
    let (address, token) = address_and_token(&console.wait_for("Console: "));
    let bearer = format!("Bearer {token}");
    let status = || call(&address, "Cluster/Status", &[("authorization", &bearer)]).0;
    assert_eq!(status(), 200);
    assert_eq!(call(&address, "Cluster/Status", &[("authorization", "Bearer guess")]).0, 401);

    let mut page = TcpStream::connect(&address).unwrap();
    write!(page, "GET /console/ HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n").unwrap();
    let mut response = String::new();
    page.read_to_string(&mut response).unwrap();
    assert!(
        response.starts_with("HTTP/1.1 200") && response.contains("<title>raftmap</title>"),
        "{response}"
    );

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    one.cluster.kill(NodeId(1)).unwrap();
    assert_eq!(status(), 503);
    runtime.block_on(one.cluster.start(NodeId(1))).unwrap();
    wait_until("the console has reconnected", || {
        std::thread::sleep(Duration::from_millis(50));
        status() == 200
    });
    console.interrupt();
}

#[test]
fn a_console_without_a_server_reports_the_connection_error() {
    let mut command = raftmap();
    command.args(["console", "--no-open", "--insecure", "--endpoints", "127.0.0.1:1"]);
    let error = run(&mut command).failure(1);
    assert!(error.contains("127.0.0.1:1: ") && error.contains("onnection refused"), "{error}");
}
