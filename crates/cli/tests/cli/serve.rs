//! `raftmap serve`, and the commands that prepare a server.

use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use raftmap_node::free_loopback_addresses;
use rustix::process::{Pid, Signal, kill_process};

use crate::process::Process;
use crate::support::{OneServer, SERVER, full_pipe, raftmap, run, wait_exit, wait_until, write};

/// Starts `command`, and waits until it is ready.
fn serve(command: &mut Command, ready: &Path) -> Process {
    let child = command.arg("--ready-file").arg(ready).stderr(Stdio::piped()).spawn();
    let mut serving = Process::new(child.unwrap());
    serving.wait_for_ready_file(ready);
    serving
}

/// Runs the commands of the help text, from an empty folder to the first value.
#[test]
fn the_steps_of_the_help_text_lead_to_a_running_server() {
    let folder = tempfile::tempdir().unwrap();
    let command = |line: &str| {
        let mut command = raftmap();
        command.args(line.split_whitespace()).current_dir(folder.path());
        command
    };
    let made = run(&mut command("certs --cluster toy --out certs --server 1=127.0.0.1 --client app")).text();
    assert!(made.contains("node/1: certs/node-1.pem, certs/node-1.key"), "{made}");
    let again = run(&mut command("certs --cluster toy --out certs --client app")).failure(1);
    assert!(again.contains("never overwritten"), "{again}");
    run(&mut command("certs --cluster other --out certs --client b")).failure(1);

    let [peers, clients] = free_loopback_addresses(2).unwrap().try_into().unwrap();
    let init = format!("init --cluster toy --data data --id 1 --member 1={peers},{clients}");
    assert!(run(&mut command(&init)).text().contains("data: server 1 of cluster toy"));
    let again = run(&mut command(&init)).failure(1);
    assert!(again.contains("already the data directory of server 1"), "{again}");

    let ready = folder.path().join("ready");
    let mut serving = serve(&mut command("serve --data data --certs certs"), &ready);
    let ready: serde_json::Value = serde_json::from_slice(&std::fs::read(&ready).unwrap()).unwrap();
    assert_eq!((&ready["client"], &ready["node"]), (&clients.to_string().into(), &1.into()));
    let client = format!("--endpoints {clients} --certs certs --as app");
    run(&mut command(&format!("put greeting hello {client}"))).text();
    assert_eq!(run(&mut command(&format!("get greeting {client}"))).text(), "hello");

    serving.stop_with(Signal::TERM);
    let mut printed = String::new();
    serving.child.stderr.take().unwrap().read_to_string(&mut printed).unwrap();
    for part in ["ready: accepting requests", "shutting down", "SIGTERM"] {
        assert!(printed.contains(part), "{part}: {printed}");
    }
}

#[test]
fn a_server_that_cannot_start_explains_why_and_what_to_do() {
    let mut one = OneServer::start();
    let (data, certs) = (one.cluster.data_dir(SERVER), one.cluster.certs_dir());
    let serve = |data: &Path, more: &[&str]| {
        let mut command = raftmap();
        command.args(["serve", "--client-listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0", "--data"]);
        command.arg(data).args(more);
        run(&mut command).failure(1)
    };
    let certs_text = certs.to_str().unwrap();
    let error = serve(&data, &["--certs", certs_text]);
    assert!(error.contains("another process has this data directory open"), "{error}");

    one.cluster.kill(SERVER).unwrap();
    let error = serve(&data, &["--certs", "no-such-folder"]);
    assert!(error.contains("no-such-folder/ca.pem"), "{error}");
    let folder = one.folder.path();
    for (cluster, servers, part) in [
        ("other", "1=127.0.0.1", "raftmap://other/node/1"),
        ("local", "2=127.0.0.1", "raftmap://local/node/2"),
    ] {
        let made = folder.join(format!("certs-{cluster}"));
        let mut command = raftmap();
        command.args(["certs", "--cluster", cluster, "--server", servers, "--out"]).arg(&made);
        run(&mut command).text();
        let stem = format!("node-{}", &servers[..1]);
        let [ca, cert, key] = ["ca.pem".to_owned(), format!("{stem}.pem"), format!("{stem}.key")]
            .map(|name| made.join(name).to_str().unwrap().to_owned());
        let error = serve(&data, &["--ca", &ca, "--cert", &cert, "--key", &key]);
        assert!(error.contains(part) && error.contains("wrong certificate"), "{error}");
    }

    let wiped = folder.join("wiped");
    let error = serve(&wiped, &["--certs", certs_text]);
    assert!(error.contains("not a data directory; `raftmap serve` with --members creates one"), "{error}");
    std::fs::create_dir(&wiped).unwrap();
    let error = serve(&wiped, &["--certs", certs_text]);
    assert!(error.contains("not a data directory"), "{error}");
    write(&wiped, "identity", "nonsense");
    let error = serve(&wiped, &["--certs", certs_text]);
    assert!(error.contains("identity"), "{error}");
}

#[test]
fn a_port_in_use_is_reported_with_the_flag_to_change_it() {
    let mut one = OneServer::start();
    one.cluster.kill(SERVER).unwrap();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    for flag in ["--client-listen", "--metrics-listen", "--peer-listen"] {
        let ready = one.file("ready", "of an earlier run");
        let mut command = raftmap();
        command.arg("serve").arg("--data").arg(one.cluster.data_dir(SERVER)).arg("--ready-file").arg(&ready);
        command.arg("--certs").arg(one.cluster.certs_dir()).args([flag, &address]);
        let error = run(&mut command).failure(1);
        assert!(error.contains(&format!("cannot listen on {address}")) && error.contains(flag), "{error}");
        assert!(!ready.exists(), "the stale ready file must be removed");
    }
}

#[test]
fn insecure_servers_warn_and_answer_insecure_clients() {
    let mut one = OneServer::start();
    one.cluster.kill(SERVER).unwrap();
    let address = one.cluster.plan().members[0].client_listen.to_string();
    let mut command = raftmap();
    command.args(["serve", "--insecure", "--data"]).arg(one.cluster.data_dir(SERVER));
    let mut serving = serve(&mut command, &one.folder.path().join("ready"));
    let client = ["--endpoints", &address, "--insecure"];
    run(raftmap().args(["put", "key", "value"]).args(client)).text();
    let mut command = raftmap();
    command.args(["get", "key", "--endpoints", &address]).env("RAFTMAP_INSECURE", "1");
    assert_eq!(run(&mut command).text(), "value");
    serving.stop_with(Signal::INT);
    let mut printed = String::new();
    serving.child.stderr.take().unwrap().read_to_string(&mut printed).unwrap();
    assert!(printed.contains("WARN") && printed.contains("--insecure: no TLS"), "{printed}");
}

#[test]
fn a_server_warns_of_open_access_and_readable_keys() {
    let mut one = OneServer::start();
    let log = one.cluster.log_text(SERVER);
    assert!(log.contains("every client certificate can read and write all maps"), "{log}");
    assert!(!log.contains("chmod"), "{log}");

    one.cluster.kill(SERVER).unwrap();
    let (data, certs) = (one.cluster.data_dir(SERVER), one.cluster.certs_dir());
    std::fs::set_permissions(certs.join("node-1.key"), std::fs::Permissions::from_mode(0o644)).unwrap();
    let settings = one.file("raftmap.toml", format!("data = {data:?}\ncerts = {certs:?}\n"));
    let printed = run(raftmap().args(["config", "check"]).arg(settings)).text();
    assert!(printed.contains("note: no users file is in use"), "{printed}");
    assert!(
        printed.contains("warning: every account") && printed.contains("node-1.key: run `chmod o-rw`"),
        "{printed}"
    );
}

#[test]
fn client_certificates_can_be_optional() {
    let one = OneServer::start_with(&["--client-auth", "none"]);
    assert!(one.cluster.log_text(SERVER).contains("--client-auth none: anyone who can connect"));
    let ca = one.cluster.certs_dir().join("ca.pem");
    let mut command = raftmap();
    command.args(["put", "key", "value", "--endpoints", &one.cluster.endpoints()[0], "--ca"]).arg(ca);
    run(&mut command).text();
}

/// The response of the monitoring port.
fn get(address: impl ToSocketAddrs, path: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn log_metrics_and_status_report_expiring_certificates() {
    let mut one = OneServer::start();
    one.cluster.kill(SERVER).unwrap();
    let certs = one.folder.path().join("short");
    let mut command = raftmap();
    command.args(["certs", "--cluster", "local", "--server", "1=127.0.0.1", "--client", "client"]);
    run(command.args(["--days", "1", "--out"]).arg(&certs)).text();
    let mut command = raftmap();
    command.args(["serve", "--metrics-listen", "127.0.0.1:0", "--data"]).arg(one.cluster.data_dir(SERVER));
    let ready = one.folder.path().join("ready");
    let mut serving = serve(command.arg("--certs").arg(&certs), &ready);

    let ready: serde_json::Value = serde_json::from_slice(&std::fs::read(&ready).unwrap()).unwrap();
    let metrics = || get(ready["metrics"].as_str().unwrap(), "/metrics");
    wait_until("the metrics show the expiry", || {
        metrics().contains("raftmap_certificate_expiry_timestamp_seconds{certificate=\"server\"}")
    });
    // Metrics for alerts exist before the event that they count.
    let metrics_text = metrics();
    assert!(
        metrics_text.contains("raftmap_files_refused_total{what=\"certificates for clients\"} 0"),
        "{metrics_text}"
    );
    wait_until("the status shows the expiry", || {
        let mut command = raftmap();
        command.args(["status", "--endpoints", ready["client"].as_str().unwrap(), "--certs"]).arg(&certs);
        String::from_utf8(run(&mut command).out).unwrap().contains("certificate expires in 23h")
    });
    serving.stop_with(Signal::TERM);
    let mut printed = String::new();
    serving.child.stderr.take().unwrap().read_to_string(&mut printed).unwrap();
    assert!(printed.contains("a certificate expires soon"), "{printed}");
}

#[test]
fn metrics_and_health_are_served_at_the_monitoring_port() {
    let one = OneServer::start();
    one.run("put key value").text();
    let address = one.cluster.plan().members[0].metrics_listen;
    let get = |path: &str| get(address, path);
    assert!(get("/healthz").starts_with("HTTP/1.1 200"));
    assert!(get("/metrics").contains("raftmap_requests_answered_total"));
    wait_until("the leader is ready", || get("/readyz").starts_with("HTTP/1.1 200"));
}

/// A proxy stands for the name of a pod, which leads to the new process only after a while.
#[test]
fn a_server_has_rejoined_once_its_address_has_led_to_it() {
    let folder = tempfile::tempdir().unwrap();
    let [named, peers, clients, metrics] = free_loopback_addresses(4).unwrap().try_into().unwrap();
    let line = format!(
        "serve --insecure --cluster toy --data data --id 1 --member 1={named},{clients} --peer-listen {peers} \
         --metrics-listen {metrics}"
    );
    let _serving = serve(raftmap().args(line.split(' ')).current_dir(&folder), &folder.path().join("ready"));
    let passes = |path| get(metrics, path).starts_with("HTTP/1.1 200");
    wait_until("the server is ready", || passes("/readyz"));
    let waiting = get(metrics, "/readyz?rejoined=true");
    assert!(
        waiting.starts_with("HTTP/1.1 503") && waiting.contains(&format!("{named} does not lead")),
        "{waiting}"
    );

    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.spawn(async move {
        let listener = tokio::net::TcpListener::bind(named).await.unwrap();
        while let Ok((mut near, _)) = listener.accept().await {
            let mut far = tokio::net::TcpStream::connect(peers).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await });
        }
    });
    wait_until("the server has rejoined", || passes("/readyz?rejoined=true"));
    drop(runtime);
    assert!(passes("/readyz?rejoined=true"));
}

#[test]
fn sighup_reloads_files_and_closes_no_connection() {
    let mut one = OneServer::start();
    let pid = i32::try_from(one.cluster.pid(SERVER).unwrap()).unwrap();
    kill_process(Pid::from_raw(pid).unwrap(), Signal::HUP).unwrap();
    wait_until("the files are loaded again", || {
        one.cluster.log_text(SERVER).matches("files loaded again").count() == 2
    });
    assert!(one.cluster.is_running(SERVER));
    one.run("put key value").text();
}

/// Load balancers and monitoring systems make such requests every few seconds.
#[test]
fn port_checks_do_not_fill_the_log() {
    let one = OneServer::start();
    let member = &one.cluster.plan().members[0];
    for _ in 0..30 {
        drop(TcpStream::connect(member.client_listen).unwrap());
    }
    wait_until("all connections are counted", || {
        let metrics = get(member.metrics_listen, "/metrics");
        let mut lines = metrics.lines();
        let refused = lines.find_map(|line| line.strip_prefix("raftmap_front_handshakes_refused_total "));
        refused.unwrap().parse::<u64>().unwrap() >= 30
    });
    let log = one.cluster.log_text(SERVER);
    assert!(!log.contains("TLS handshake"), "{log}");
}

/// The default soft limit is lower than what a server can need for the maximum number of clients.
#[test]
fn a_server_raises_its_limit_of_open_files_and_allows_no_more_clients_than_fit() {
    let mut one = OneServer::start();
    one.cluster.kill(SERVER).unwrap();
    let limited = |limits: &str, ready: &str| {
        let raftmap = raftmap();
        let mut command = Command::new("/bin/sh");
        command
            .env_clear()
            .arg("-c")
            .arg(format!("{limits} && exec \"$0\" \"$@\""))
            .arg(raftmap.get_program());
        command.args(["serve", "--data"]).arg(one.cluster.data_dir(SERVER));
        command.arg("--certs").arg(one.cluster.certs_dir());
        serve(&mut command, &one.folder.path().join(ready))
    };
    let soft = |serving: &Process| {
        let limits = std::fs::read_to_string(format!("/proc/{}/limits", serving.child.id())).unwrap();
        let line = limits.lines().find(|line| line.starts_with("Max open files")).unwrap();
        line.split_whitespace().nth(3).unwrap().parse::<u64>().unwrap()
    };
    let serving = limited("ulimit -Sn 256", "ready-1");
    assert!(soft(&serving) > 1024);
    drop(serving);

    let mut serving = limited("ulimit -n 512", "ready-2");
    assert_eq!(soft(&serving), 512);
    serving.stop_with(Signal::TERM);
    let mut printed = String::new();
    serving.child.stderr.take().unwrap().read_to_string(&mut printed).unwrap();
    assert!(printed.contains("fewer clients can connect") && printed.contains("possible=128"), "{printed}");
}

#[test]
fn servers_stop_with_the_program_that_started_them() {
    let mut one = OneServer::start();
    let mut command = raftmap();
    one.cluster.kill(SERVER).unwrap();
    command.args(["serve", "--stop-with-stdin", "--data"]).arg(one.cluster.data_dir(SERVER));
    command.arg("--certs").arg(one.cluster.certs_dir());
    let mut serving = serve(command.stdin(Stdio::piped()), &one.folder.path().join("ready"));
    drop(serving.child.stdin.take());
    assert!(wait_exit(&mut serving.child).success());
}

#[test]
fn a_server_whose_log_is_not_read_works_and_stops() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let [peers, clients] = free_loopback_addresses(2).unwrap().try_into().unwrap();
    let member = format!("1={peers},{clients}");
    run(raftmap().args(["init", "--cluster", "c", "--id", "1", "--member", &member, "--data"]).arg(&data))
        .text();
    let (_unread, full) = full_pipe();
    let mut command = raftmap();
    command.args(["serve", "--insecure", "--log", "debug", "--data"]).arg(&data);
    let mut serving = Process::new(command.stderr(full).spawn().unwrap());
    let put = ["put", "k", "v", "--insecure", "--endpoints", &clients.to_string()];
    run(raftmap().args(put)).text();
    serving.stop_with(Signal::TERM);
}

/// The filter of the manual names the product, although the module is in the crate `raftmap_node`.
#[test]
fn a_log_filter_selects_a_module_of_the_server() {
    let one = OneServer::start_with(&["--log", "info,raftmap::front=debug"]);
    run(&mut one.command(["put", "logged-key", "1"])).text();
    wait_until("the line of the request", || one.cluster.log_text(SERVER).contains("logged-key"));
}
