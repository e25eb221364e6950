//! Certificates that are replaced while servers run under load, without any failed call.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use raftmap_client::{Client, Tls};
use raftmap_local_cluster::CLIENT;
use raftmap_node::tls::certs::Authority;
use raftmap_node::tls::identity::Role;
use raftmap_raft::NodeId;

use crate::support::{Load, TEST_TIMEOUT, World, until};

const A_YEAR: Duration = Duration::from_secs(365 * 86_400);

/// The log lines of the client port and the peer port after they have loaded new files.
const RENEWED: [&str; 2] = ["what=\"certificates for clients\"", "what=\"certificates between servers\""];

/// A second CA of the same cluster, in its own folder, with its certificates.
struct NewCa {
    folder: PathBuf,
}

impl NewCa {
    fn of(world: &World) -> Self {
        let folder = world.path("successor");
        let authority = Authority::open_or_create(&folder, world.plan().cluster.clone()).unwrap();
        let hosts = vec!["127.0.0.1".to_owned(), "localhost".to_owned()];
        for id in world.ids() {
            authority.issue_to(&folder, &Role::Node(id), &hosts, A_YEAR).unwrap();
        }
        authority.issue_to(&folder, &Role::Client(CLIENT.to_owned()), &[], A_YEAR).unwrap();
        Self { folder }
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.folder.join(name)).unwrap()
    }
}

/// Replaces a file atomically.
fn replace(path: &Path, bytes: &[u8]) {
    let next = path.with_extension("next");
    fs::write(&next, bytes).unwrap();
    fs::rename(&next, path).unwrap();
}

/// Runs `change`, and waits until every server has reloaded its certificates.
async fn change_and_wait_for_reload(world: &World, change: impl FnOnce()) {
    let marks: Vec<(NodeId, usize)> = world.ids().into_iter().map(|id| (id, world.log_mark(id))).collect();
    change();
    for (id, mark) in marks {
        for port in RENEWED {
            let what = format!("server {id} to log that it has reloaded {port}");
            until(&what, async || {
                let log = world.log_since(id, mark);
                log.lines()
                    .any(|line| line.contains("changed files loaded") && line.contains(port))
                    .then_some(())
            })
            .await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ca_is_replaced_under_load_without_a_failed_call() {
    let world = World::start_for_failover(&[]).await;
    let next_ca = NewCa::of(&world);
    let certs = world.certs_dir();
    let (old_ca, new_ca) = (fs::read(certs.join("ca.pem")).unwrap(), next_ca.read("ca.pem"));
    let both = [old_ca.clone(), new_ca.clone()].concat();
    let old_client = world.client().await.unwrap();
    old_client.put("old", "1").await.unwrap();
    let folder = certs.clone();
    let read_files = move || {
        let [ca, certificate, key] =
            ["ca.pem", "client.pem", "client.key"].map(|it| fs::read(folder.join(it)));
        Ok(Tls::new(ca?, certificate?, key?))
    };
    let rereading = Client::builder(world.endpoints(), read_files().unwrap()).timeout(TEST_TIMEOUT);
    let rereading = rereading.reload_tls(read_files).connect().await.unwrap();
    rereading.put("reread", "1").await.unwrap();

    // Both CAs are trusted.
    change_and_wait_for_reload(&world, || replace(&certs.join("ca.pem"), &both)).await;
    let tls = Tls::new(both.clone(), next_ca.read("client.pem"), next_ca.read("client.key"));
    let client = Client::builder(world.endpoints(), tls).timeout(TEST_TIMEOUT).connect().await.unwrap();
    let load = Load::start_with_client(client, 4);
    load.more(100).await;

    // All servers and clients use certificates of the new CA. Between the two replacements, key and certificate do not
    // match, so a server ignores them.
    change_and_wait_for_reload(&world, || {
        for id in world.ids() {
            for kind in ["key", "pem"] {
                let name = format!("node-{id}.{kind}");
                replace(&certs.join(&name), &next_ca.read(&name));
            }
        }
    })
    .await;
    load.more(100).await;

    for name in ["client.key", "client.pem"] {
        replace(&certs.join(name), &next_ca.read(name));
    }

    // The old CA is removed, which closes all connections with its certificates.
    let marks: Vec<(NodeId, usize)> = world.ids().into_iter().map(|id| (id, world.log_mark(id))).collect();
    change_and_wait_for_reload(&world, || replace(&certs.join("ca.pem"), &new_ca)).await;
    load.more(100).await;
    let what = "some server to close a connection of the old CA";
    until(what, async || {
        let closed =
            |(id, mark): &(NodeId, usize)| world.log_since(*id, *mark).contains("is no longer trusted");
        marks.iter().any(closed).then_some(())
    })
    .await;
    let refused = async || old_client.put("old", "2").await.err();
    until("the old client to be rejected", refused).await;
    rereading.put("reread", "2").await.unwrap();

    let ledger = load.stop().await;
    ledger.assert_no_failure();
    let tls = Tls::new(new_ca, next_ca.read("client.pem"), next_ca.read("client.key"));
    let client = Client::builder(world.endpoints(), tls).timeout(TEST_TIMEOUT).connect().await.unwrap();
    ledger.compare(&client, false).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_files_have_no_effect() {
    let world = World::start().await;
    let certs = world.certs_dir();
    let id = world.ids()[0];
    let client = world.client_of(id).await.unwrap();
    let own = |kind: &str| certs.join(format!("node-{id}.{kind}"));
    let valid = fs::read(own("pem")).unwrap();
    let others = fs::read(certs.join("node-2.pem")).unwrap();
    for (broken, reason) in [
        (b"nothing".to_vec(), "no certificate"),
        (others.clone(), "certificate belongs to"),
        (valid[..valid.len() / 2].to_vec(), "node-1.pem"),
    ] {
        let mark = world.log_mark(id);
        replace(&own("pem"), &broken);
        // Each port checks the files on its own. A late warning would be taken for that of the next file.
        for port in RENEWED {
            let line = world.wait_for_log(id, mark, &format!("the previous ones stay in use {port}")).await;
            assert!(line.contains(reason), "{line}");
        }
        client.put("k", "v").await.unwrap();
        world.client_of(id).await.unwrap().put("k", "v").await.unwrap();
    }
    let mark = world.log_mark(id);
    replace(&own("pem"), &valid);
    world.wait_for_log(id, mark, "changed files loaded").await;
}
