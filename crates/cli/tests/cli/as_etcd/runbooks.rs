//! Rescues as an operator runs them, with etcdctl and openssl. Each is killed halfway, and repeated.

use std::fs;
use std::path::Path;

use raftmap_node::free_loopback_addresses;
use rustix::process::Signal;

use super::member::{Member, READY, cluster, initial_cluster, start_all};
use crate::etcd_client::{EtcdClient, server_with_etcd_port};
use crate::rescue::{advice, killed_at, shell};
use crate::support::{Ended, run, wait_until, write};

const ALL_KEYS: &str = "etcdctl get --prefix ''";

/// Runs a line, whose commands use this member.
fn at(member: &Member, line: &str) -> Ended {
    let mut command = shell(&member.folder, line);
    command.env("ETCDCTL_ENDPOINTS", member.client_url()).env("RAFTMAP_ENDPOINTS", member.client.to_string());
    command.envs([("ETCDCTL_DIAL_TIMEOUT", "60s"), ("ETCDCTL_COMMAND_TIMEOUT", "60s")]);
    run(command.envs([("RAFTMAP_INSECURE", "true"), ("RAFTMAP_TIMEOUT_MS", "60000")]))
}

/// Repeats a change of members until the cluster takes it.
fn change_members(member: &Member, line: &str) {
    wait_until(line, || at(member, line).code == Some(0));
}

/// Starts the members, and writes some keys. Returns them with their values.
fn start_with_keys(members: &mut [Member], count: usize) -> String {
    start_all(members);
    let client = EtcdClient::connect(&members[0].client.to_string());
    (0..count / 100).for_each(|batch| client.put_many((0..100).map(|number| format!("{batch:03}/{number}"))));
    at(&members[0], ALL_KEYS).text()
}

fn kill(member: &mut Member) {
    member.signal(Signal::KILL);
    member.exit_code();
}

#[test]
#[ignore = "needs etcdctl"]
fn the_printed_commands_replace_a_member_that_has_lost_its_disk() {
    let folder = tempfile::tempdir().unwrap();
    let mut members = cluster::<3>(folder.path(), "http");
    let keys = start_with_keys(&mut members, 1000);
    let [a, b, lost] = &mut members;
    let mistyped = at(a, "raftmap member replace 3").failure(1);
    assert!(at(a, &advice(&mistyped, "raftmap member")).text().contains(&lost.peer.to_string()));
    lost.stop();
    fs::remove_dir_all(lost.data_dir()).unwrap();
    change_members(a, &advice(&run(&mut lost.command()).failure(1), "etcdctl member remove"));
    lost.spawn_to_join(&[a, b]);
    assert_eq!(lost.exit_code(), Some(1));
    let add = advice(&lost.log(), "etcdctl member add");
    change_members(a, &format!("{add} {} --peer-urls {}", lost.name, lost.peer_url()));

    lost.spawn();
    wait_until("the new member has a directory", || lost.data_dir().join("member/snap").exists());
    kill(lost);
    lost.start();
    assert!(at(lost, ALL_KEYS).text() == keys, "the keys differ");
}

#[test]
#[ignore = "needs etcdctl"]
fn all_members_move_to_new_addresses() {
    let folder = tempfile::tempdir().unwrap();
    let mut members = cluster::<2>(folder.path(), "http");
    let keys = start_with_keys(&mut members, 1000);
    for member in &mut members {
        kill(member);
        [member.client, member.peer] = free_loopback_addresses(2).unwrap().try_into().unwrap();
    }
    let initial = initial_cluster(&members.each_ref());
    let [first, second] = &mut members;
    first.flags = format!("{initial} --force-new-cluster");
    first.spawn();
    first.wait_for_log("forcing a new cluster");
    kill(first);
    first.start();
    change_members(first, &format!("etcdctl member add {} --peer-urls {}", second.name, second.peer_url()));
    fs::remove_dir_all(second.data_dir()).unwrap();
    second.spawn_to_join(&[first]);
    second.wait_for_log(READY);
    assert!(at(second, ALL_KEYS).text() == keys, "the keys differ");
}

#[test]
#[ignore = "needs etcdctl"]
fn a_backup_brings_back_deleted_keys_and_a_lost_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let mut members = cluster::<1>(folder.path(), "http");
    let keys = start_with_keys(&mut members, 10_000);
    let [member] = &mut members;
    at(member, "raftmap backup --out saved && etcdctl del --prefix ''").text();
    let revert = "raftmap revert saved --map etcd --all --yes";
    at(member, &killed_at(revert, "[ -n \"$(etcdctl get 000/0)\" ]"));
    at(member, revert).text();
    assert!(at(member, ALL_KEYS).text() == keys, "the keys differ after the revert");

    // A snapshot has no place for other maps.
    let refusal = at(member, "raftmap put key value && etcdctl snapshot save snapshot.db").err;
    at(member, &format!("{} --out both", advice(&refusal, "raftmap backup"))).text();
    kill(member);
    at(member, "rm -r m0.etcd; mkdir m0.etcd; cp both m0.etcd").text();
    let restore = advice(&run(&mut member.command()).failure(1), "raftmap restore");
    let own = format!("--data new --id 1 --member 1={},{}", member.peer, member.client);
    let restore = format!("{restore} both --as-etcd --cluster second {own}");
    at(member, &killed_at(&restore, "[ -e new/member/raftmap/init-unfinished ]"));
    // A run that was too fast for the kill has nothing to repeat.
    at(member, &format!("[ -e new/member/raftmap/identity ] || {restore}")).text();
    member.flags += " --data-dir new";
    member.start();
    assert!(at(member, ALL_KEYS).text() == keys, "the keys differ after the restore");
    assert_eq!(at(member, "raftmap get key").text(), "value");
}

#[test]
#[ignore = "needs etcdctl"]
fn messages_about_snapshots_and_unsupported_calls_name_commands_that_work() {
    let folder = tempfile::tempdir().unwrap();
    let mut members = cluster::<1>(folder.path(), "http");
    start_with_keys(&mut members, 100);
    let [member] = &mut members;
    let follow = |refused: &str, start: &str, rest: &str| {
        at(member, &format!("{} {rest}", advice(refused, start))).text()
    };
    let unsupported = [("maintenance/hash", "{}"), ("maintenance/alarm", r#"{"action":1,"alarm":1}"#)];
    for (method, request) in unsupported {
        let refused = member.call_as("", method, &serde_json::from_str(request).unwrap()).unwrap_err();
        assert!(follow(&refused, "raftmap status", "").contains("leader"));
    }

    let refused =
        at(member, "etcdctl snapshot save snapshot.db > /dev/null 2>&1; raftmap import snapshot.db").err;
    follow(&refused, "etcdctl get", "| raftmap import - --map all");
    at(member, "etcdctl put lines $'one\\ntwo'").text();
    let refused = at(member, "etcdctl get lines | raftmap import - --format etcd --map one").err;
    follow(&refused, "etcdctl get", "lines | raftmap import - --map one");
    assert_eq!(at(member, "raftmap count --map all; raftmap get lines --map one").text(), "100\none\ntwo");

    kill(member);
    at(member, "rm -r m0.etcd; mkdir -p m0.etcd/from/yesterday; cp snapshot.db m0.etcd/from/yesterday")
        .text();
    let refused = run(&mut member.command()).failure(1);
    assert!(refused.contains("snapshot.db is a snapshot") && !refused.contains("fatal"), "{refused}");
}

#[test]
#[ignore = "needs etcdctl"]
fn the_printed_commands_empty_and_compact_the_map_of_an_etcd_port() {
    let ((_source, source), (server, target)) = (server_with_etcd_port(&[]), server_with_etcd_port(&[]));
    let etcdctl =
        |line: &str| run(shell(server.folder.path(), line).env("ETCDCTL_ENDPOINTS", &target.address));
    source.put("key", "of the source", 0);
    target.put("key", "of a client", 0);
    let import = format!("import --from-etcd {} --as operator", source.address);
    etcdctl(&advice(&server.run(&import).failure(1), "etcdctl del")).text();
    server.run(&import).text();
    assert_eq!(target.all().kvs, source.all().kvs);

    // This message takes a full disk, which has its own test.
    let compact = advice(include_str!("../../../../node/src/node/versioned/space.rs"), "etcdctl compact");
    let revision = target.put("key", "later", 0);
    etcdctl(&format!("{compact} {revision}")).text();
    assert!(etcdctl(&format!("etcdctl get key --rev {}", revision - 1)).err.contains("has been compacted"));
}

/// Like a playbook: a CA of openssl, a file with variables for each member's unit, and health checks with etcdctl.
fn install_with_tls(folder: &Path, members: &[Member]) {
    let names: Vec<_> =
        members.iter().flat_map(|it| [it.client, it.peer]).map(|it| format!("IP:{}", it.ip())).collect();
    write(folder, "names", format!("subjectAltName={}\nbasicConstraints=CA:FALSE", names.join(",")));
    write(
        folder,
        "issue",
        "openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout new.key -subj /CN=$1 |
           openssl x509 -req -CA ca.pem -CAkey ca.key -extfile names -days $2 -out new.pem
         mv new.key $1.key; mv new.pem $1.pem",
    );
    let mut script =
        "set -e; openssl req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.pem -subj /CN=etcd-ca
                      sh issue admin 1"
            .to_owned();
    let initial = initial_cluster(&Vec::from_iter(members)).replace("--initial-cluster ", "");
    for member in members {
        let (name, client, peer) = (&member.name, member.client_url(), member.peer_url());
        let tls = ["", "PEER_"].map(|of| {
            format!(
                "ETCD_{of}TRUSTED_CA_FILE=ca.pem\nETCD_{of}CERT_FILE={name}.pem\nETCD_{of}KEY_FILE={name}.key\n\
                 ETCD_{of}CLIENT_CERT_AUTH=True\n"
            )
        });
        let variables = format!(
            "ETCD_NAME={name}\nETCD_LISTEN_CLIENT_URLS={client}\nETCD_ADVERTISE_CLIENT_URLS={client}\n\
             ETCD_LISTEN_PEER_URLS={peer}\nETCD_INITIAL_ADVERTISE_PEER_URLS={peer}\nETCD_INITIAL_CLUSTER={initial}\n\
             ETCD_INITIAL_CLUSTER_STATE=new\nETCD_INITIAL_CLUSTER_TOKEN=playbook\nETCD_ELECTION_TIMEOUT=5000\n\
             ETCD_HEARTBEAT_INTERVAL=250\nETCD_PROXY=off\nETCD_ENABLE_V2=true\n{}",
            tls.concat()
        );
        write(folder, &format!("{name}.env"), variables);
        script += &format!("\nsh issue {name} 1");
    }
    run(&mut shell(folder, &script)).text();
}

fn start_unit(member: &mut Member) {
    member.spawn_as(shell(&member.folder, &format!("set -a; . ./{}.env; exec raftmap etcd", member.name)));
}

#[test]
#[ignore = "needs etcdctl and openssl"]
fn a_playbook_starts_members_with_its_own_ca_and_renews_their_expired_certificates() {
    let folder = tempfile::tempdir().unwrap();
    let mut members = cluster::<3>(folder.path(), "https");
    install_with_tls(folder.path(), &members);
    members.iter_mut().for_each(start_unit);
    members.iter().for_each(|member| member.wait_for_log(READY));
    let as_admin = |member: &Member, line: &str| {
        at(
            member,
            &format!("export ETCDCTL_CACERT=ca.pem ETCDCTL_CERT=admin.pem ETCDCTL_KEY=admin.key; {line}"),
        )
    };
    let fill =
        "etcdctl endpoint health --cluster && for n in $(seq 20); do etcdctl put key-$n value-$n; done";
    as_admin(&members[0], fill).text();
    let keys = as_admin(&members[0], ALL_KEYS).text();

    // These expire after their first second.
    at(&members[0], "for name in m0 m1 m2; do sh issue $name 0; done").text();
    let briefly = "ETCDCTL_DIAL_TIMEOUT=1s ETCDCTL_COMMAND_TIMEOUT=1s etcdctl get key-1";
    members[0].wait_for_log("a certificate has expired");
    // etcdctl 3.4 does not name the cause.
    wait_until("clients reject the member", || as_admin(&members[0], briefly).out.is_empty());
    // The first attempt reaches one member, which is then killed.
    at(&members[0], "sh issue m0 1").text();
    kill(&mut members[0]);
    start_unit(&mut members[0]);
    // It has then read its certificate. It would not start with a new key beside the old certificate.
    members[0].wait_for_log("memory limit");
    at(&members[0], "for name in m0 m1 m2 admin; do sh issue $name 1; done").text();
    for member in &members {
        wait_until("the member has all keys", || as_admin(member, ALL_KEYS).out == keys.as_bytes());
    }
}
