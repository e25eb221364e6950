//! Three members of `raftmap etcd`: their data directories, and their rolling upgrade.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::thread::{self, JoinHandle};
use std::{env, fs};

use raftmap_node::free_loopback_addresses;
use raftmap_state::LEVEL;
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::process::{Process, until};
use crate::support::{Gateway, POLL, decode, encode, number, reserve_fixed_ports, sha256};
use crate::{CURRENT, RELEASES, command};

const PASSWORD: &str = "example";

struct Cluster {
    folder: TempDir,
    clients: [SocketAddr; 3],
    peers: [SocketAddr; 3],
}

impl Cluster {
    fn spawn(&self, index: usize, program: &str) -> Process {
        let (nth, client, peer, [m1, m2, m3]) =
            (index + 1, self.clients[index], self.peers[index], self.peers);
        let flags = format!(
            "etcd --name m{nth} --data-dir member-{nth} --bcrypt-cost 4 \
             --listen-client-urls http://{client} --advertise-client-urls http://{client} \
             --listen-peer-urls http://{peer} --initial-advertise-peer-urls http://{peer} \
             --initial-cluster m1=http://{m1},m2=http://{m2},m3=http://{m3}"
        );
        let folder = self.folder.path();
        let log = folder.join(format!("log-m{nth}"));
        Process::appending_to_log(command(program, folder).args(flags.split(' ')).stdin(Stdio::null()), log)
    }
}

impl Gateway {
    fn log_in(&self, name: &str) -> Self {
        let response = self.call("auth/authenticate", &json!({ "name": name, "password": PASSWORD }));
        Self { address: self.address, token: response["token"].as_str().unwrap().to_owned() }
    }

    /// The keys below `/app/`.
    fn list(&self, revision: u64) -> Vec<Value> {
        let request = json!({ "key": encode("/app/"), "range_end": encode("/app0"), "revision": revision });
        self.items("kv/range", &request, "kvs")
    }

    fn items(&self, method: &str, request: &Value, field: &str) -> Vec<Value> {
        serde_json::from_value(self.call(method, request)[field].take()).unwrap()
    }

    fn refuses_to_read(&self, key: &str, reason: &str) {
        let error = self.try_call("kv/range", &json!({ "key": encode(key) })).unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }

    /// Members only change when the others have been connected for some seconds.
    fn change_members(&self, method: &str, request: &Value) -> Value {
        until("a healthy cluster", || match self.try_call(method, request) {
            Err(error) if error.to_string().contains("unhealthy cluster") => None,
            result => Some(result.unwrap()),
        })
    }

    fn wait_for_current_level(&self) {
        let line = format!("\nraftmap_feature_level {LEVEL}\n");
        until("the feature level", || self.http("GET /metrics", "").unwrap().contains(&line).then_some(()));
    }
}

#[test]
#[ignore = "needs xz"]
fn data_directories_keep_history_leases_users_and_members() {
    let _ports_lock = reserve_fixed_ports();
    for release in RELEASES.into_iter().filter(|release| !release.is_before("ff44b4e4")) {
        let addresses = |ports: [u16; 3]| ports.map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let (clients, peers) = (addresses([21379, 22379, 23379]), addresses([21380, 22380, 23380]));
        let cluster = Cluster { folder: release.unpack(), clients, peers };
        let folder = cluster.folder.path();
        for nth in 1..=3 {
            // As the manual says for directories that were moved.
            fs::remove_file(folder.join(format!("member-{nth}/member/raftmap.origin"))).unwrap();
        }
        let printed = fs::read_to_string(folder.join("as-etcd.txt")).unwrap();
        // The last member is absent until the others have been checked.
        let mut servers = Vec::from([0, 1].map(|index| cluster.spawn(index, &CURRENT)));
        for (index, client) in clients.into_iter().enumerate() {
            if index == servers.len() {
                servers.push(cluster.spawn(index, &CURRENT));
            }
            let member = Gateway::when_ready(client);
            let (app, root) = (member.log_in("app"), member.log_in("root"));
            check_sample(&app, &root, &printed.lines().collect::<Vec<_>>());
            root.wait_for_current_level();
            root.call("kv/put", &json!({ "key": encode("/upgraded") }));
        }
    }
}

/// Compares with the lines that `etcdctl` has printed for the release.
fn check_sample(app: &Gateway, root: &Gateway, printed: &[&str]) {
    for (revision, line) in [0, 30].into_iter().zip(printed) {
        let keys = app.list(revision);
        let lines = keys.iter().flat_map(|kv| [&kv["key"], &kv["value"]]).map(|text| decode(text) + "\n");
        assert_eq!(sha256(&lines.collect::<String>()) + "  -", *line, "revision {revision}");
    }
    app.refuses_to_read("/leased", "permission denied");
    let leased = &root.items("kv/range", &json!({ "key": encode("/leased") }), "kvs")[0];
    assert_eq!(decode(&leased["value"]), "yes");
    assert_eq!(format!("{:016x}", number(&leased["lease"])), printed[6]);
    assert_eq!(root.items("lease/leases", &json!({}), "leases"), [json!({ "ID": leased["lease"] })]);
    assert_eq!(
        root.items("auth/role/get", &json!({ "role": "app" }), "perm"),
        [json!({ "permType": "READWRITE", "key": encode("/app/"), "range_end": encode("/app0") })]
    );
    let members = root.items("cluster/member/list", &json!({}), "members").into_iter().map(|member| {
        let texts = [&member["name"], &member["peerURLs"][0], &member["clientURLs"][0]];
        let texts = texts.map(|text| text.as_str().unwrap()).join(", ");
        format!("{:x}, started, {texts}, {}", number(&member["ID"]), member["isLearner"] == true)
    });
    assert_eq!(members.collect::<Vec<_>>(), printed[printed.len() - 3..]);
}

/// The revision and the value of each key.
type Keys = BTreeMap<String, (u64, String)>;

/// Writes new keys at one member until it is dropped. A write may fail only while that member restarts.
struct Writer {
    progress: Arc<Progress>,
    thread: JoinHandle<Keys>,
}

#[derive(Default)]
struct Progress {
    acknowledged: AtomicUsize,
    /// Rises before and after a restart, so it is odd during one.
    phase: AtomicU64,
}

impl Writer {
    fn start(member: Gateway) -> Self {
        let progress = Arc::<Progress>::default();
        let shared = Arc::downgrade(&progress);
        let thread = thread::spawn(move || {
            let mut keys = Keys::new();
            for (nth, progress) in std::iter::from_fn(|| shared.upgrade()).enumerate() {
                // The largest values go to value files.
                let (key, value) =
                    (format!("/app/{}/{nth}", member.address), format!("{nth}.").repeat(1 << (nth % 12)));
                let phase = progress.phase.load(SeqCst);
                match member.try_call("kv/put", &json!({ "key": encode(&key), "value": encode(&value) })) {
                    Ok(response) => {
                        keys.insert(key, (number(&response["header"]["revision"]), value));
                        progress.acknowledged.fetch_add(1, SeqCst);
                    }
                    Err(error) => {
                        assert!(phase % 2 == 1 || progress.phase.load(SeqCst) > phase, "{key}: {error}")
                    }
                }
                // Each call takes a local port, which stays in use for a minute.
                thread::sleep(POLL);
            }
            keys
        });
        Self { progress, thread }
    }

    fn stop(self) -> Keys {
        drop(self.progress);
        self.thread.join().unwrap()
    }
}

fn wait_for_writes(writers: &[Writer; 3]) {
    let count = |writer: &Writer| writer.progress.acknowledged.load(SeqCst);
    for (writer, before) in writers.iter().zip(writers.each_ref().map(count)) {
        until("more writes", || {
            assert!(!writer.thread.is_finished(), "a write has failed");
            (count(writer) >= before + 24).then_some(())
        });
    }
}

fn move_leader(members: &[Gateway; 3], to: usize) {
    until("the chosen leader", || {
        let all = members.each_ref().map(|member| member.call("maintenance/status", &json!({})));
        let target = &all[to]["header"]["member_id"];
        let leader = all.iter().position(|status| status["leader"] == status["header"]["member_id"])?;
        if leader != to {
            members[leader].call("maintenance/transfer-leadership", &json!({ "targetID": target }));
        }
        all.iter().all(|status| status["leader"] == *target).then_some(())
    });
}

/// Each version leads the other, and takes its writes and changes of members. All calls use a token of the release.
#[test]
#[ignore = "needs a released program: .ci/run upgrades"]
fn three_members_are_upgraded_one_at_a_time_under_load() {
    let old = env::var("RAFTMAP_OLD_BINARY").expect(".ci/run upgrades sets it");
    let [c1, c2, c3, p1, p2, p3, learner] = free_loopback_addresses(7).unwrap().try_into().unwrap();
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let cluster = Cluster { folder, clients: [c1, c2, c3], peers: [p1, p2, p3] };
    let mut servers = [0, 1, 2].map(|index| cluster.spawn(index, &old));
    let [anonymous, ..] = cluster.clients.map(Gateway::when_ready);
    anonymous.call("auth/user/add", &json!({ "name": "root", "password": PASSWORD }));
    anonymous.call("auth/user/grant", &json!({ "user": "root", "role": "root" }));
    anonymous.call("auth/enable", &json!({}));
    let token = anonymous.log_in("root").token;
    let members = cluster.clients.map(|address| Gateway { address, token: token.clone() });
    let writers = members.clone().map(Writer::start);
    let mut restart = |index: usize, program: &str| {
        wait_for_writes(&writers);
        writers[index].progress.phase.fetch_add(1, SeqCst);
        servers[index].stop_with(Signal::TERM);
        servers[index] = cluster.spawn(index, program);
        Gateway::when_ready(cluster.clients[index]);
        writers[index].progress.phase.fetch_add(1, SeqCst);
        wait_for_writes(&writers);
    };

    restart(0, &CURRENT);
    move_leader(&members, 2);
    let request = json!({ "peerURLs": [format!("http://{learner}")], "isLearner": true });
    let added = members[0].change_members("cluster/member/add", &request);
    move_leader(&members, 0);
    members[2].change_members("cluster/member/remove", &json!({ "ID": added["member"]["ID"] }));
    restart(1, &CURRENT);
    // A member can go back while another one runs the release.
    restart(0, &old);
    restart(0, &CURRENT);
    move_leader(&members, 2);
    restart(2, &CURRENT);
    members.iter().for_each(Gateway::wait_for_current_level);
    wait_for_writes(&writers);

    let acknowledged: Keys = writers.into_iter().flat_map(Writer::stop).collect();
    for member in &members {
        let entry = |kv: &Value| (decode(&kv["key"]), (number(&kv["mod_revision"]), decode(&kv["value"])));
        let found: Keys = member.list(0).iter().map(entry).collect();
        for (key, written) in &acknowledged {
            assert!(found.get(key) == Some(written), "{key} differs at {}", member.address);
        }
        assert_eq!(member.items("cluster/member/list", &json!({}), "members").len(), 3);
        Gateway::when_ready(member.address).refuses_to_read("/app/", "user name is empty");
    }
}
