//! Changes of members by etcd's calls, and members whose data is wrong.

use std::fs;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::member::{Member, READY, base64, cluster, cluster_for_failover, initial_cluster, start_all};
use crate::support::{program, raftmap, run, wait_until};

fn listed(at: &Member, id: &Value) -> Value {
    let list = at.call("cluster/member/list", &json!({ "linearizable": true }));
    list["members"].as_array().unwrap().iter().find(|member| member["ID"] == *id).cloned().unwrap_or_default()
}

fn add(at: &Member, new: &Member, is_learner: bool) -> Value {
    at.call_when_healthy(
        "cluster/member/add",
        &json!({ "peerURLs": [new.peer_url()], "isLearner": is_learner }),
    )["member"]["ID"]
        .clone()
}

#[test]
fn a_cluster_grows_and_shrinks_by_calls_at_any_member() {
    let folder = tempfile::tempdir().unwrap();
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(|name| Member::new(folder.path(), name, "http"));
    a.start();
    let id_b = add(&a, &b, false);
    a.put("before b has started", "");
    a.refuses("", "cluster/member/add", &json!({ "peerURLs": [b.peer_url()] }), "Peer URLs already exists");
    assert_eq!(listed(&a, &id_b), json!({ "ID": id_b, "peerURLs": [b.peer_url()] }));
    b.spawn_to_join(&[&a]);
    b.wait_for_log("established TCP streaming connection with remote peer");
    b.wait_for_log(READY);

    let id_c = add(&b, &c, true);
    let of_c = json!({ "ID": id_c });
    b.refuses(
        "",
        "cluster/member/add",
        &json!({ "peerURLs": ["http://127.0.0.1:1"], "isLearner": true }),
        "too many learner",
    );
    b.refuses("", "cluster/member/promote", &of_c, "in sync with leader");
    c.spawn_to_join(&[&a, &b]);
    c.wait_for_log(READY);
    assert_eq!((&listed(&a, &id_c)["name"], &listed(&a, &id_c)["isLearner"]), (&json!("c"), &json!(true)));
    assert!(c.get("/readyz").unwrap().1.contains("[-]non_learner"));
    wait_until("c is promoted", || b.call_as("", "cluster/member/promote", &of_c).is_ok());
    b.refuses("", "cluster/member/promote", &of_c, "can only promote a learner member");

    c.stop();
    c.peer = Member::new(folder.path(), "unused", "http").peer;
    b.call("cluster/member/update", &json!({ "ID": id_c, "peerURLs": [c.peer_url()] }));
    c.start();
    assert_eq!(listed(&a, &id_c)["peerURLs"], json!([c.peer_url()]));
    b.refuses("", "maintenance/transfer-leadership", &json!({ "targetID": id_c }), "not leader");
    // At its new address, it can lead only once the leader has learned that its log is complete.
    c.put("after the move", "");
    wait_until("c leads", || {
        a.call_as("", "maintenance/transfer-leadership", &json!({ "targetID": id_c })).is_ok()
    });
    assert_eq!(c.call("maintenance/status", &json!({}))["leader"], id_c);

    // raftmap's own commands find all members at their client URLs.
    let status = run(raftmap().args(["status", "--insecure", "--endpoints", &a.client.to_string()])).text();
    assert!(status.contains(&b.client.to_string()) && status.contains("leader"), "{status}");

    // As `kubeadm reset` may: a member removes itself.
    let id_a = a.id();
    a.call_when_healthy("cluster/member/remove", &json!({ "ID": id_a }));
    for _ in 0..2 {
        assert_eq!(a.exit_code(), Some(0));
        assert!(a.log().contains("the member has been permanently removed from the cluster"));
        a.spawn();
    }
    assert!(listed(&b, &id_a).is_null() && c.has("before b has started"));
}

#[test]
fn a_member_without_its_data_is_refused_with_the_remedy() {
    let folder = tempfile::tempdir().unwrap();
    let mut members = cluster::<3>(folder.path(), "http");
    start_all(&mut members);
    let [_, _, wiped] = &mut members;
    wiped.stop();
    for state in ["new", "existing"] {
        fs::remove_dir_all(wiped.data_dir()).unwrap();
        wiped.flags += &format!(" --initial-cluster-state {state}");
        wiped.spawn();
        assert_eq!(wiped.exit_code(), Some(1));
        assert!(
            wiped.log().contains("has already been bootstrapped")
                && wiped.log().contains("etcdctl member remove")
        );
    }
}

#[test]
fn members_with_different_tokens_say_so() {
    let folder = tempfile::tempdir().unwrap();
    let [mut a, mut b] = cluster(folder.path(), "http");
    b.flags = format!("{} --initial-cluster-token other", initial_cluster(&[&a, &b]));
    a.spawn();
    b.spawn();
    a.wait_for_log(r#""error":"cluster ID mismatch""#);
    assert!(!a.log().contains("established TCP"));
}

/// Copies a folder, as kubeadm does before an upgrade.
fn copy(member: &Member, from: &str, to: &str) {
    let _missing = fs::remove_dir_all(member.data_dir().join(to));
    run(program("cp").args(["-r", from, to]).current_dir(member.data_dir())).text();
}

#[test]
fn an_earlier_copy_of_a_directory_does_not_vote_away_a_write() {
    const WAITS: &str = "the data directory is a copy";
    let folder = tempfile::tempdir().unwrap();
    let mut members = cluster_for_failover::<3>(folder.path());
    start_all(&mut members);
    wait_for_origins(&members);
    let [a, b, c] = &mut members;
    b.stop();
    copy(b, "member", "backup");
    b.start();
    c.stop();
    wait_until("a and b have a leader", || a.call_as("", "kv/put", &json!({ "key": "aw==" })).is_ok());
    a.put("only at a and b", "");
    a.stop();
    b.stop();

    copy(b, "backup", "member");
    c.spawn();
    b.spawn();
    b.wait_for_log(WAITS);
    a.start();
    b.wait_for_log(READY);
    assert!(b.has("only at a and b"));
    b.wait_for_log("this server votes again");
}

/// Replaces the directory of a stopped member by a copy.
fn move_to_new_volume(member: &Member) {
    copy(member, "member", "moved");
    copy(member, "moved", "member");
}

fn wait_for_origins(members: &[Member]) {
    for member in members {
        let origin = member.data_dir().join("member/raftmap.origin");
        wait_until("it has recorded its origin", || origin.exists());
    }
}

#[test]
fn all_members_start_on_copies_unless_these_are_from_different_times() {
    let folder = tempfile::tempdir().unwrap();
    let mut members = cluster_for_failover::<3>(folder.path());
    start_all(&mut members);
    wait_for_origins(&members);
    members[0].put("first", "");
    members.iter_mut().for_each(Member::stop);
    members.iter().for_each(|member| copy(member, "member", "old"));
    members.iter().for_each(move_to_new_volume);
    members[0].spawn();
    members[0].wait_for_log("the data directory is a copy");
    assert_eq!(["/livez", "/readyz"].map(|path| members[0].get(path).unwrap().0), [200, 503]);
    start_all(&mut members[1..]);
    members[0].wait_for_log(READY);
    members[0].put("second", "");
    assert!(members[2].has("first"));

    members.iter_mut().for_each(Member::stop);
    move_to_new_volume(&members[0]);
    members[1..].iter().for_each(|member| copy(member, "old", "member"));
    members.iter_mut().for_each(Member::spawn);
    let advice = format!("start only the member at {} with --force-new-cluster", members[0].peer);
    members.iter().for_each(|member| member.wait_for_log(&advice));
    members.iter_mut().for_each(Member::stop);
    members[0].flags += " --force-new-cluster";
    members[0].start();
    assert!(members[0].has("second"));
}

#[test]
fn a_copy_starts_if_each_election_needs_the_original_or_if_the_operator_says_so() {
    let folder = tempfile::tempdir().unwrap();
    let mut members = cluster_for_failover::<2>(folder.path());
    start_all(&mut members);
    wait_for_origins(&members);
    let [other, moved] = &mut members;
    // Until its election timeout, the other one still believes in a leader.
    moved.signal(Signal::KILL);
    moved.exit_code();
    move_to_new_volume(moved);
    moved.start();
    let add = |url: String| json!({ "peerURLs": [url] });
    moved.refuses("", "cluster/member/add", &add(format!("https://{}", moved.peer)), "already exists");

    other.stop();
    moved.stop();
    move_to_new_volume(moved);
    moved.spawn();
    moved.wait_for_log("raftmap.origin");
    fs::remove_file(moved.data_dir().join("member/raftmap.origin")).unwrap();
    wait_for_origins(&members);
}

#[test]
fn a_copy_beside_its_original_exits_and_can_be_forced_into_a_separate_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let mut members = cluster::<2>(folder.path(), "http");
    start_all(&mut members);
    wait_for_origins(&members);
    members[0].put("shared", "");
    members[0].signal(Signal::STOP);
    copy(&members[0], ".", "../twin.etcd");
    members[0].signal(Signal::CONT);
    let mut twin = Member::new(folder.path(), "twin", "http");
    twin.spawn();
    assert_eq!(twin.exit_code(), Some(1));
    let log = twin.log();
    assert!(log.contains("is already running") && log.contains("once with --force-new-cluster"), "{log}");
    assert!(!log.contains(r#""level":"fatal""#), "a start script would remove the original: {log}");
    twin.flags = "--force-new-cluster".to_owned();
    twin.start();
    twin.put("own", "");
    assert!(twin.has("shared") && !members[1].has("own"));
}

#[test]
fn a_copy_with_new_urls_for_all_members_does_not_take_the_place_of_a_stopped_original() {
    let [folder, staging] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (mut members, mut copies) =
        (cluster::<2>(folder.path(), "http"), cluster::<2>(staging.path(), "http"));
    start_all(&mut members);
    members[0].stop();
    run(program("cp").arg("-r").args([members[0].data_dir(), copies[0].data_dir()])).text();
    copies[0].spawn();
    assert_eq!(copies[0].exit_code(), Some(1));
    let log = copies[0].log();
    assert!(log.contains("new URLs for all members") && !log.contains(r#""level":"fatal""#), "{log}");
    // Other names for the same addresses are no move.
    let flags = format!("{} --initial-advertise-peer-urls {}", members[0].flags, members[0].peer_url());
    members[0].flags = flags.replace("127.0.0.1", "localhost");
    members[0].start();
}

#[test]
fn a_copy_of_the_only_member_is_forced_into_a_separate_cluster_at_the_same_urls() {
    let folder = tempfile::tempdir().unwrap();
    let mut members = cluster::<1>(folder.path(), "http");
    start_all(&mut members);
    wait_for_origins(&members);
    let [only] = &mut members;
    let cluster_id = |at: &Member| at.call("maintenance/status", &json!({}))["header"]["cluster_id"].clone();
    let original = cluster_id(only);
    only.stop();
    copy(only, ".", "../copy.etcd");
    only.flags += " --data-dir copy.etcd --force-new-cluster";
    only.start();
    assert_ne!(cluster_id(only), original);
}

#[test]
fn a_follower_removes_the_leader() {
    let folder = tempfile::tempdir().unwrap();
    let mut members = cluster_for_failover::<3>(folder.path());
    start_all(&mut members);
    let leader = members[0].call("maintenance/status", &json!({}))["leader"].clone();
    let follower = members.iter().find(|member| member.id() != leader).unwrap();
    let response = follower.call_when_healthy("cluster/member/remove", &json!({ "ID": leader }));
    assert_eq!(response["members"].as_array().unwrap().len(), 2);
}

/// Go's client would cancel its watches after "no leader", although the member may only be slow to start.
#[test]
fn a_member_that_has_not_found_its_leader_yet_cancels_no_watch() {
    let folder = tempfile::tempdir().unwrap();
    let [mut first, _absent] = cluster(folder.path(), "http");
    first.spawn();
    let watch = json!({ "create_request": { "key": base64("k") } }).to_string();
    let mut response = None;
    wait_until("the member responds", || {
        response = first.http("POST /v3/watch", "Grpc-Metadata-Hasleader: true\r\n", &watch).ok();
        response.is_some()
    });
    let (status, text) = response.unwrap();
    assert!(status == 503 && text.contains("this server is starting"), "{status}: {text}");
}
