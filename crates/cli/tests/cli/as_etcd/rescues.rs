//! etcd's rescues, and the start sequences of its installers.

use std::fs;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::member::{Member, READY, base64, cluster, start_all};
use super::users::enable_users;
use crate::etcd_client::EtcdClient;
use crate::rescue::{advice, shell};
use crate::support::{run, wait_until, write};

fn all_keys(at: &Member) -> Value {
    at.call("kv/range", &json!({ "key": base64("\0"), "range_end": base64("\0") }))["kvs"].clone()
}

/// Three members, of which the first has all keys and the others are lost. Returns those keys.
fn lose_majority(members: &mut [Member; 3]) -> Value {
    start_all(members);
    let client = EtcdClient::connect(&members[0].client.to_string());
    (0..10).for_each(|batch| client.put_many((0..100).map(|number| format!("{batch}/{number}"))));
    let keys = all_keys(&members[0]);
    for member in members {
        member.signal(Signal::KILL);
        member.exit_code();
    }
    keys
}

#[test]
fn a_forced_cluster_has_all_keys_grows_again_and_rejects_the_old_members() {
    let folder = tempfile::tempdir().unwrap();
    let mut members = cluster(folder.path(), "http");
    let keys = lose_majority(&mut members);
    let [survivor, old, new] = &mut members;
    let said = run(&mut shell(folder.path(), "raftmap recover m0.etcd")).text();
    assert!(said.contains("once with --force-new-cluster"), "{said}");
    let usual = survivor.flags.clone();
    survivor.flags += " --force-new-cluster";
    survivor.spawn();
    survivor.wait_for_log("forcing a new cluster");
    survivor.signal(Signal::KILL);
    survivor.exit_code();
    survivor.start();
    assert_eq!(all_keys(survivor), keys);
    let header = survivor.call("maintenance/status", &json!({}))["header"].clone();
    survivor.stop();
    survivor.start();
    let after_repeat = survivor.call("maintenance/status", &json!({}))["header"].clone();
    assert_eq!(
        [&after_repeat["cluster_id"], &after_repeat["revision"]],
        [&header["cluster_id"], &header["revision"]]
    );
    survivor.stop();
    survivor.flags = usual;
    survivor.start();

    old.spawn();
    old.wait_for_log("cluster ID mismatch");
    fs::remove_dir_all(new.data_dir()).unwrap();
    survivor.call_when_healthy("cluster/member/add", &json!({ "peerURLs": [new.peer_url()] }));
    new.spawn_to_join(&[survivor]);
    new.wait_for_log(READY);
    assert_eq!(all_keys(new), keys);
    assert_eq!(new.call("cluster/member/list", &json!({}))["members"].as_array().unwrap().len(), 2);
}

#[test]
fn a_lone_founder_that_has_lost_its_disk_does_not_serve_and_its_advice_leads_back() {
    let folder = tempfile::tempdir().unwrap();
    let [mut founder] = cluster(folder.path(), "http");
    let [mut second, mut third] = ["m1", "m2"].map(|name| Member::new(folder.path(), name, "http"));
    let add = |at: &Member, new: &Member| {
        at.call_when_healthy("cluster/member/add", &json!({ "peerURLs": [new.peer_url()] }))
    };
    founder.start();
    founder.put("order", "paid");
    add(&founder, &second);
    second.spawn_to_join(&[&founder]);
    second.wait_for_log(READY);
    add(&founder, &third);
    third.spawn_to_join(&[&founder, &second]);
    third.wait_for_log(READY);
    let id = founder.id();

    founder.stop();
    fs::remove_dir_all(founder.data_dir()).unwrap();
    founder.spawn();
    assert_eq!(founder.exit_code(), Some(1));
    let log = founder.log();
    assert!(
        log.contains("run `etcdctl member remove` and `etcdctl member add`") && !log.contains(READY),
        "{log}"
    );

    second.call_when_healthy("cluster/member/remove", &json!({ "ID": id }));
    add(&second, &founder);
    fs::remove_dir_all(founder.data_dir()).unwrap();
    founder.spawn_to_join(&[&second, &third]);
    founder.wait_for_log(READY);
    assert!(founder.has("order"));
}

#[test]
fn the_restore_that_recover_prints_has_the_keys_and_no_other_is_taken_for_an_empty_directory() {
    let folder = tempfile::tempdir().unwrap();
    let mut members = cluster(folder.path(), "http");
    let keys = lose_majority(&mut members);
    let (survivor, sh) = (&mut members[0], |line: &str| run(&mut shell(folder.path(), line)).text());
    let said = sh("raftmap recover m0.etcd --out saved --yes");
    let restore = said.lines().find_map(|line| line.strip_prefix("next: ")).unwrap();
    sh(&restore.replace(" --as-etcd", "").replace("m0.etcd-restored", "other-kind"));
    sh("mkdir -p unknown/member/snap; touch unknown/member/snap/0001.snap");
    sh(
        "mkdir -p deeper/still only-log; cp -a m1.etcd deeper/still; echo log > only-log/$(printf %016x-%016x 1 1).wal",
    );
    let usual = survivor.flags.clone();
    for (directory, expected) in [
        ("other-kind", "--as-etcd"),
        ("m1.etcd/member", "contains it"),
        ("unknown", "`snap`"),
        ("deeper", "not where it belongs"),
        ("only-log", "not where it belongs"),
    ] {
        survivor.flags = format!("{usual} --data-dir {directory}");
        let error = run(&mut survivor.command()).failure(1);
        assert!(error.contains(expected) && !error.contains("fatal"), "{error}");
    }
    survivor.flags = format!(
        "{usual} --data-dir new --initial-cluster-state existing --listen-metrics-urls {}",
        survivor.client_url()
    );
    assert!(!run(&mut survivor.command()).failure(1).contains("fatal"), "no cluster was asked");
    let said = sh(restore);
    sh("test -d m0.etcd-restored/member/snap; ls m0.etcd-restored/member/wal/*.wal");
    survivor.flags = format!("{usual} {}", said.trim_end().rsplit_once("usual flags, and ").unwrap().1);
    survivor.start();
    assert_eq!(all_keys(survivor), keys);
}

#[test]
fn each_kind_of_cluster_names_the_command_that_starts_it() {
    let folder = tempfile::tempdir().unwrap();
    let mut member = Member::new(folder.path(), "one", "http");
    let own = format!("--id 1 --member 1={},{}", member.peer, member.client);
    let as_etcd = format!(
        "--listen-client-urls {} --listen-peer-urls {} --data-dir",
        member.client_url(),
        member.peer_url()
    );
    let sh = |line: &str| run(&mut shell(folder.path(), line));
    let mut start = |line: String, ready: &str| {
        member.spawn_as(shell(folder.path(), &format!("exec {line}")));
        member.wait_for_log(ready);
        member.stop();
    };
    sh(&format!("mkdir -p own/member; raftmap init --cluster shop --data own/member/raftmap {own}")).text();
    let serve = advice(&sh(&format!("raftmap etcd {as_etcd} own")).failure(1), "raftmap serve");
    start(format!("{serve} --insecure --data own/member/raftmap"), "ready: accepting");

    start(format!("raftmap etcd {as_etcd} other"), READY);
    let etcd = advice(
        &sh("raftmap serve --insecure --client-listen 127.0.0.1:0 --data other/member/raftmap").failure(1),
        "raftmap etcd",
    );
    start(format!("{etcd} {as_etcd} other"), READY);
}

/// A chart's script: it looks for data, starts in the background, and follows the log. After a fatal line, it empties
/// the directory unless that looks empty, and adds the member again.
#[test]
fn a_start_script_replaces_a_member_that_has_lost_its_volume() {
    let folder = tempfile::tempdir().unwrap();
    let mut members = cluster::<3>(folder.path(), "http");
    members.iter_mut().for_each(|member| member.flags += " --bcrypt-cost 4");
    start_all(&mut members);
    let [a, b, lost] = &mut members;
    let (id, has_data) = (lost.id(), |member: &Member| member.data_dir().join("member/snap").is_dir());
    a.put("key", "value");
    assert!(has_data(lost));
    lost.stop();
    fs::remove_dir_all(lost.data_dir()).unwrap();
    lost.spawn();
    assert_eq!(lost.exit_code(), Some(1));
    assert!(lost.log().contains(r#""level":"fatal""#) && !has_data(lost));
    a.call_when_healthy("cluster/member/remove", &json!({ "ID": id }));
    a.call_when_healthy("cluster/member/add", &json!({ "peerURLs": [lost.peer_url()] }));
    lost.spawn_to_join(&[a, b]);
    lost.wait_for_log(READY);
    assert!(lost.has("key"));

    // The other pods wait, without a password, until the first has set one.
    enable_users(a);
    wait_until("authentication is on", || b.call("auth/status", &json!({}))["enabled"] == true);
}

#[test]
fn the_settings_of_installers_start_a_member() {
    let folder = tempfile::tempdir().unwrap();
    // Variables in a unit's environment file, for a playbook or a compose file.
    let playbook =
        [("ETCD_ENABLE_V2", "true"), ("ETCD_PROXY", "off"), ("ETCD_METRICS", "basic"), ("ALLOW_NONE", "yes")];
    let mut member = Member::new(folder.path(), "variables", "http");
    let mut command = member.command();
    command.envs(playbook).env("ETCD_AUTO_COMPACTION_RETENTION", "8").env("ETCD_SNAPSHOT_COUNT", "10000");
    member.spawn_as(command);
    member.wait_for_log(READY);
    assert!(member.log().contains("version 2 of the API") && member.get("/v2/keys").unwrap().0 >= 400);

    // Flags in a unit.
    let mut member = Member::new(folder.path(), "flags", "http");
    member.flags = "--wal-dir wal --max-request-bytes 10485760 --quota-backend-bytes 8589934592 --auto-compaction-mode \
                    periodic --auto-compaction-retention 1 --log-outputs copy.log,stderr --enable-log-rotation"
        .to_owned();
    member.start();
    member.put("large", &"v".repeat(5 << 20));
    assert_eq!(fs::read_dir(folder.path().join("wal")).unwrap().count(), 1, "etcd must not start on it");
    wait_until("the file has the log, too", || {
        fs::read_to_string(folder.path().join("copy.log")).unwrap().contains(READY)
    });

    // A file like etcd's sample, with every key set.
    let mut member = Member::new(folder.path(), "file", "http");
    let (client, peer) = (member.client_url(), member.peer_url());
    let file = format!(
        "name: file\nwal-dir:\nlisten-client-urls: &client {client}\nadvertise-client-urls: *client\n\
         listen-peer-urls: &peer {peer}\ninitial-advertise-peer-urls: *peer\ndiscovery:\ndiscovery-fallback: 'proxy'\n\
         enable-v2: true\nproxy: false\nmax-request-bytes: 1.048576e+07\nversion: 3.5\nconfig: {{a: b}}\nforce-new-cluster: false\nlog-outputs: [stderr]\nauth-token-ttl: 0\n\
         client-transport-security: &tls\n  cert-file:\n  client-cert-auth: false\npeer-transport-security: *tls\n"
    );
    write(folder.path(), "etcd.yml", file);
    member.flags = "--config-file etcd.yml".to_owned();
    member.start();
    member.put("key", "value");
    wait_until("the metrics of dashboards exist", || {
        let page = member.get("/metrics").unwrap().1;
        ["mvcc_current_revision 2", "mvcc_compact_revision ", "server_client_requests_total{"]
            .iter()
            .all(|it| page.contains(it))
    });
}

#[test]
#[ignore = "needs curl, and openssl before 3.2 or with -x509v1"]
fn clients_may_have_certificates_of_version_1_or_of_the_ca_unless_they_are_wrong_or_expired() {
    let folder = tempfile::tempdir().unwrap();
    let mut member = Member::new(folder.path(), "one", "https");
    let script = format!(
        "set -e
        new_key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
        version_1=$(openssl req -help 2>&1 | grep -o -- -x509v1 || true)
        authority() {{ openssl req -x509 $new_key -keyout $1.key -out $1.crt -subj /CN=ca; }}
        issue() {{
          openssl req -new $new_key -keyout $1.key -subj /CN=$1 | openssl x509 -req -CA $2.crt -CAkey $2.key -out $1.crt ${{@:3}}
        }}
        authority ca; authority forged-ca
        echo subjectAltName=IP:{} > names; issue server ca -extfile names
        if [ -n \"$version_1\" ]; then
          issue_1() {{ openssl req -x509v1 -config /dev/null $new_key -keyout $1.key -subj /CN=$1 -CA $2.crt -CAkey $2.key -out $1.crt ${{@:3}}; }}
        else issue_1() {{ issue $@; }}; fi
        issue_1 plain ca; issue_1 forged forged-ca; issue expired ca -days 0
        issue pinned forged-ca -extfile names; issue_1 minted-1 pinned; issue minted-3 pinned -extfile names
        cat ca.crt pinned.crt > trusted.crt
        openssl x509 -in plain.crt -text | grep 'Version: 1'
        echo basicConstraints=CA:TRUE > ca.ext; issue expired-ca ca -days 0 -extfile ca.ext
        echo extendedKeyUsage=serverAuth >> ca.ext; issue ca-of-servers ca -extfile ca.ext
        echo extendedKeyUsage=anyExtendedKeyUsage > any.ext; issue any ca -extfile any.ext
        # Those for no days expire after this second.
        sleep 2",
        member.client.ip()
    );
    run(&mut shell(folder.path(), &script)).text();
    member.flags = "--cert-file server.crt --key-file server.key --trusted-ca-file trusted.crt --client-cert-auth --peer-auto-tls".to_owned();
    member.start();
    for (names, is_accepted) in [
        ("plain ca any pinned", true),
        ("forged forged-ca expired expired-ca ca-of-servers minted-1 minted-3", false),
    ] {
        for (name, version) in
            names.split(' ').flat_map(|name| [(name, "--tls-max 1.2"), (name, "--tlsv1.3")])
        {
            let url = member.client_url();
            let curl = format!(
                "curl -sS --noproxy '*' --cacert ca.crt --cert {name}.crt --key {name}.key {version} {url}/version"
            );
            let ended = run(&mut shell(folder.path(), &curl));
            assert_eq!(ended.code == Some(0), is_accepted, "{name} {version}: {ended:?}");
        }
    }
}
