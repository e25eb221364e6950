//! `raftmap dev --for-test`, and the Rust client's `TestServer`.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use futures::future::try_join_all;
use raftmap_client::testing::TestServer;
use raftmap_client::{Client, Security};
use rustix::process::{Pid, Signal, kill_process_group};

use crate::etcd_client::EtcdClient;
use crate::process::Process;
use crate::support::{program, raftmap, redis_set, run, wait_until, write};

const RAFTMAP: &str = env!("CARGO_BIN_EXE_raftmap");

fn files_in(folder: &Path) -> Vec<PathBuf> {
    fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect()
}

/// Starts `command`, and returns the rest of the first line of its output that has `start`.
fn start_until(command: &mut Command, start: &str) -> (Process, String) {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let process = Process::new(child);
    (process, lines.find_map(|line| Some(line.unwrap().split_once(start)?.1.to_owned())).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_that_start_at_once_have_their_own_data_and_stop_on_drop() {
    let servers = try_join_all([(); 4].map(|()| TestServer::start_program(RAFTMAP))).await.unwrap();
    for server in &servers {
        assert!(server.client().get("key").await.unwrap().is_none());
        server.client().put("key", "value").await.unwrap();
    }
    let (redis, etcd) = (servers[0].redis_url(), servers[0].etcd_endpoint().to_owned());
    let others = tokio::task::spawn_blocking(move || {
        redis_set(&redis).unwrap();
        EtcdClient::connect(&etcd).put("color", "blue", 0);
    });
    others.await.unwrap();
    assert_eq!(servers[0].client().map("etcd").get("color").await.unwrap().unwrap().value, "blue");

    let endpoint = servers[0].endpoint().to_owned();
    drop(servers);
    assert!(TcpStream::connect(endpoint).is_err());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a helper process"]
async fn a_test_beside_a_real_cluster() {
    let (earlier, own) = (Client::from_env().await.unwrap(), std::env::var("OWN_SERVER").unwrap());
    let unnamed = Client::connect([&own], Security::Insecure).await.unwrap();
    earlier.put("key", "real").await.unwrap();

    let server = TestServer::start().await.unwrap();
    let in_task = earlier.clone();
    let errors = [
        tokio::spawn(async move { in_task.clear().await }).await.unwrap().unwrap_err().to_string(),
        earlier.scan().count().await.unwrap_err().to_string(),
        unnamed.put("key", "test").await.unwrap_err().to_string(),
        Client::from_env().await.err().unwrap().to_string(),
    ];
    assert!(errors.iter().all(|error| error.contains("a test server is running")), "{errors:?}");
    Client::connect([&own], Security::Insecure).await.unwrap().put("key", "test").await.unwrap();
    let in_thread = |client: &Client| {
        let client = client.clone();
        tokio::task::spawn_blocking(move || {
            tokio::runtime::Runtime::new().unwrap().block_on(client.get("key").into_future())
        })
    };
    assert!(in_thread(&earlier).await.unwrap().unwrap_err().to_string().contains("a test server is running"));
    assert!(in_thread(&unnamed).await.unwrap().is_ok(), "it may belong to another test");
    assert!(in_thread(server.client()).await.unwrap().is_ok());

    drop(server);
    assert_eq!(earlier.get("key").await.unwrap().unwrap().value, "real");
}

#[tokio::test]
async fn a_test_reaches_only_test_servers_and_its_own_local_ports() {
    let [real, own] = [(); 2].map(|()| TestServer::start_program(RAFTMAP));
    let (real, own) = (real.await.unwrap(), own.await.unwrap());
    let mut test = program(std::env::current_exe().unwrap());
    test.args(["--ignored", "a_test_beside_a_real_cluster"]).env("RAFTMAP_BIN", RAFTMAP);
    test.env("RAFTMAP_ENDPOINTS", real.endpoint()).env("RAFTMAP_INSECURE", "true");
    assert!(run(test.env("OWN_SERVER", own.endpoint())).text().contains("1 passed"));
}

#[tokio::test]
#[ignore = "a helper process"]
async fn a_test_that_never_ends() {
    let server = TestServer::start().await.unwrap();
    server.client().put("key", "value").await.unwrap();
    println!("serving at {}", server.endpoint());
    std::future::pending::<()>().await;
}

#[test]
fn a_killed_test_leaves_no_process_and_no_file() {
    let folder = tempfile::tempdir().unwrap();
    let mut test = program(std::env::current_exe().unwrap());
    test.args(["--ignored", "--nocapture", "a_test_that_never_ends"]).process_group(0);
    // The server would refuse to start with this setting.
    test.env("TMPDIR", folder.path()).env("RAFTMAP_BIN", RAFTMAP).env("RAFTMAP_REDIS_PASSWORD", " ");
    let (test, endpoint) = start_until(&mut test, "serving at ");
    assert_eq!(files_in(folder.path()).len(), 1);
    kill_process_group(Pid::from_child(&test.child), Signal::KILL).unwrap();
    wait_until("the data is deleted", || files_in(folder.path()).is_empty());
    assert!(TcpStream::connect(endpoint).is_err());
}

#[test]
fn the_next_server_deletes_the_data_of_a_killed_one_and_nothing_else() {
    let folder = tempfile::tempdir().unwrap();
    let start =
        || start_until(raftmap().args(["dev", "--for-test"]).env("TMPDIR", folder.path()), "endpoint").0;
    fs::create_dir(folder.path().join("raftmap-dev-notes")).unwrap();
    let _running = start();
    let kept = files_in(folder.path());
    start().kill();
    assert_eq!(files_in(folder.path()).len(), 3);
    start().stop_with(Signal::TERM);
    assert_eq!(files_in(folder.path()), kept);
}

#[tokio::test]
async fn the_error_says_why_there_is_no_server_and_how_to_get_one() {
    let folder = tempfile::tempdir().unwrap();
    let script = |name, text: &str| {
        // A file that this process has written could still be open in a child of another thread.
        let (source, path) =
            (write(folder.path(), "source", format!("#!/bin/sh\n{text}")), folder.path().join(name));
        run(Command::new("install").arg(source).arg(&path)).text();
        path
    };
    let cases = [
        (folder.path().join("missing"), ["No such file", "cargo install --locked --path"]),
        (
            script("refusing", "echo \"unexpected argument '--for-test'\" >&2; exit 2"),
            ["has exited", "unexpected argument"],
        ),
        (script("other", "echo hello"), ["\"hello\"", "RAFTMAP_BIN"]),
        (script("failing", &format!("TMPDIR=/missing exec {RAFTMAP} \"$@\"")), ["has exited", "set TMPDIR"]),
    ];
    for (program, parts) in cases {
        let error = TestServer::start_program(&program).await.unwrap_err().to_string();
        assert!(parts.iter().all(|part| error.contains(part)), "{error}");
    }
}

/// As the volume of a container is.
#[test]
fn data_is_private_in_a_folder_that_is_open_to_all() {
    let folder = tempfile::tempdir().unwrap();
    let _server = start_until(raftmap().args(["dev", "--for-test", "--data"]).arg(folder.path()), "endpoint");
    let folders: Vec<_> = files_in(folder.path()).into_iter().filter(|path| path.is_dir()).collect();
    assert_eq!(folders.len(), 2, "{folders:?}");
    for path in folders {
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o700, "{path:?}");
    }
}
