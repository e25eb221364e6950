//! A client stays with its cluster. The servers run without TLS and with equal names, so only their identities differ.

use std::fmt::Display;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use raftmap_client::{Client, HttpConnection, Operation, Security};
use raftmap_node::{free_loopback_addresses, survey};

use crate::backups::{raftmap, run, temp_file};
use crate::process::Process;
use crate::support::load::{must_get, must_put};
use crate::support::{soon, until};

const WAIT_MAX: Duration = Duration::from_secs(60);
/// For calls that are to fail.
const SHORT: Duration = Duration::from_secs(1);

struct Server {
    process: Process,
    folder: tempfile::TempDir,
}

impl Server {
    /// `setup` is `init` or `restore` with the cluster's name. `members` have the form of `--member`.
    async fn start(setup: &[&str], id: &str, members: &[String], listen: &str) -> Self {
        let (folder, data) = temp_file("data");
        let mut command = raftmap();
        command.args(setup).args(["--id", id, "--data"]).arg(&data);
        command.args(members.iter().flat_map(|member| ["--member", member]));
        run(command, 0).await;
        Self { process: Self::serve(&data, listen), folder }
    }

    fn serve(data: &Path, listen: &str) -> Process {
        let mut serve = raftmap();
        serve
            .args(["serve", "--insecure", "--stop-with-stdin", "--client-listen", listen, "--data"])
            .arg(data);
        let child = serve.stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        Process::new(child)
    }

    /// A cluster of one that listens at one address and may advertise another, as behind a forwarded port.
    async fn alone(setup: &[&str], listen: &str, advertised: &str) -> Self {
        let [peer] = addresses();
        Self::start(setup, "1", &[format!("1={peer},{advertised}")], listen).await
    }

    /// Stops the server, and makes a backup from a copy of its data. `recover` disables the directory that it reads.
    async fn save(&mut self, file: &Path) {
        self.process.kill();
        let [data, copy] = ["data", "copy"].map(|name| self.folder.path().join(name));
        assert!(std::process::Command::new("cp").arg("-a").arg(data).arg(&copy).status().unwrap().success());
        let mut command = raftmap();
        command.args(["recover", "--yes", "--out"]).arg(file).arg(copy);
        run(command, 0).await;
    }

    async fn three(listen: &[String; 3]) -> Vec<Self> {
        let peers = (1..).zip(addresses::<3>()).zip(listen);
        let members: Vec<_> = peers.map(|((id, peer), client)| format!("{id}={peer},{client}")).collect();
        let servers = ["1", "2", "3"].into_iter().zip(listen);
        futures::future::join_all(servers.map(|(id, listen)| Self::start(NEW, id, &members, listen))).await
    }
}

const NEW: &[&str] = &["init", "--cluster", "same"];

fn addresses<const N: usize>() -> [String; N] {
    let free = free_loopback_addresses(N).unwrap();
    std::array::from_fn(|at| free[at].to_string())
}

async fn connect(endpoints: &str) -> Client {
    Client::builder([endpoints], Security::Insecure).timeout(WAIT_MAX).connect().await.unwrap()
}

async fn command(endpoints: &str, arguments: &[&str]) -> String {
    let mut command = raftmap();
    command.args(arguments).args(["--insecure", "--endpoints", endpoints]);
    run(command, 0).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learned_address_that_leads_to_another_cluster_is_not_used() {
    let [local, forwarded] = addresses();
    let _near = Server::alone(NEW, &local, &local).await;
    let neighbor = connect(&local).await;
    must_put(&neighbor, "mine", "1").await;
    // The client connects while the cluster forms.
    let far = Server::alone(NEW, &forwarded, &local).await;
    let client = connect(&forwarded).await;
    client.clear().await.unwrap();
    for n in 0..20 {
        must_put(&client, &format!("theirs/{n}"), "2").await;
        assert_eq!(client.get("mine").stale().await.unwrap(), None);
    }
    command(&forwarded, &["put", "command", "3"]).await;
    let status = command(&forwarded, &["status"]).await;
    assert!(status.contains("21 keys"), "{status}");

    // The server checks, too: behind a proxy, one connection can lead to both clusters.
    let identity = format!("{:032x}", client.cluster_identity().await.unwrap().unwrap());
    let headers = [("content-type", "application/json"), ("raftmap-cluster", &identity)];
    let headers = headers.into_iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
    let connection = HttpConnection::open(&local, &Security::Insecure).await.unwrap();
    let response =
        connection.post("/raftmap.v1.Map/DropMap".parse().unwrap(), headers.collect(), "{}".into()).await;
    assert!(String::from_utf8_lossy(response.unwrap().body()).contains("another cluster"));

    drop(far);
    client.put("late", "4").timeout(Duration::from_secs(1)).await.unwrap_err();
    assert_eq!(command(&local, &["count"]).await.trim(), "1");
    assert!(must_get(&neighbor, "mine").await.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn in_a_restored_or_new_cluster_calls_fail_until_the_own_one_returns() {
    let ([address, dead], (_folder, file)) = (addresses(), temp_file("saved"));
    let mut own = Server::alone(NEW, &address, &address).await;
    let client =
        Client::builder([&address, &dead], Security::Insecure).timeout(WAIT_MAX).connect().await.unwrap();
    must_put(&client, "key", "1").await;
    let lock = client.lock("lock").ttl(10 * WAIT_MAX).acquire().await.unwrap();
    let mirror = client.typed::<String, u8>("").scan().prefix("key").mirror().await.unwrap();
    let mut watching = client.watch().key("key").await.unwrap();
    watching.next_changes().await.unwrap();
    let mut top = survey::Watch::start(std::slice::from_ref(&address), Security::Insecure, SHORT / 10);
    let mut is_shown = async |uptime_max: Duration| {
        let uptime_ms = top.view().members.first()?.own.as_ref()?.uptime_ms;
        (Duration::from_millis(uptime_ms) <= uptime_max).then_some(())
    };
    until("top", async || is_shown(Duration::MAX).await).await;
    client.cluster_identity().await.unwrap().unwrap();
    own.save(&file).await;

    for setup in [&["restore", file.to_str().unwrap(), "--cluster", "restored"][..], NEW] {
        let began = Instant::now();
        let _other = Server::alone(setup, &address, &address).await;
        let restarted = connect(&address).await;
        must_put(&restarted, "key", "2").await;
        let says_why = |error: &dyn Display| {
            let advice =
                format!("at {address} belong to another cluster, and this client stays with its own");
            error.to_string().contains(&advice).then_some(())
        };
        until("the mirror's error", async || says_why(&mirror.get("key").err()?)).await;
        until("a read's error", async || {
            says_why(&client.get("key").stale().timeout(SHORT).await.unwrap_err())
        })
        .await;
        let guarded = lock.txn().then(Operation::put("key", "3")).timeout(SHORT).await.unwrap_err();
        assert!(!guarded.maybe_applied(), "{guarded}");
        assert!(client.scan().timeout(SHORT).await.is_err());
        assert_eq!(must_get(&restarted, "key").await.unwrap(), "2");
        until("top to show the other cluster", async || is_shown(began.elapsed()).await).await;
    }

    own.process = Server::serve(&own.folder.path().join("data"), &address);
    assert!(lock.txn().then(Operation::put("key", "4")).await.unwrap().succeeded);
    until("the mirror", async || (mirror.get("key") == Ok(Some(4))).then_some(())).await;
    let changes = soon("the watch", watching.next_changes()).await.unwrap().unwrap().changes;
    assert!(changes.iter().all(|change| change.entry.as_ref().unwrap().value != "2"), "{changes:?}");
    lock.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_that_another_cluster_has_taken_is_avoided() {
    let listen = addresses();
    let mut servers = Server::three(&listen).await;
    let clients = [connect(&listen[0]).await, connect(&listen.join(",")).await];
    for client in &clients {
        must_put(client, "key", "ours").await;
        client.cluster_identity().await.unwrap().unwrap();
    }
    drop(servers.pop());
    let [peer] = addresses();
    let _foreign = Server::start(NEW, "3", &[format!("3={peer},{}", listen[2])], &listen[2]).await;
    must_put(&connect(&listen[2]).await, "foreign", "1").await;
    for client in clients.iter().cycle().take(40) {
        must_put(client, "key", "ours").await;
        assert_eq!(client.get("foreign").stale().await.unwrap(), None);
    }
    assert_eq!(command(&listen[2], &["count"]).await.trim(), "1");
    for endpoints in [vec![listen[0].clone()], listen.iter().rev().cloned().collect()] {
        let view = survey::ask(&endpoints, &Security::Insecure, WAIT_MAX).await;
        assert_eq!(view.voters(), (3, 2), "{view:?}");
        assert_eq!(view.members[2].silence.as_deref(), Some("this address leads to another cluster"));
    }
}
