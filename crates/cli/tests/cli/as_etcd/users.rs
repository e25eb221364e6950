//! Users and roles in the log.

use std::io::{self, Write};
use std::net::TcpStream;
use std::path::Path;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::member::{Member, base64, cluster, start_all};
use crate::rescue::shell;
use crate::support::{OneServer, TEST_TIMEOUT, raftmap, run, write};

const DENIED: &str = "etcdserver: permission denied";

pub(super) fn log_in(at: &Member, name: &str, password: &str) -> String {
    at.call("auth/authenticate", &json!({ "name": name, "password": password }))["token"]
        .as_str()
        .unwrap()
        .to_owned()
}

fn orders() -> Value {
    json!({ "name": "shop", "perm": { "permType": "READWRITE", "key": base64("orders/"), "range_end": base64("orders0") } })
}

/// Adds `root`, and `till`, who may use the keys below `orders/`. Their passwords are their names.
pub(super) fn enable_users(at: &Member) {
    for (user, role) in [("root", "root"), ("till", "shop")] {
        at.call("auth/user/add", &json!({ "name": user, "password": user }));
        at.call("auth/role/add", &json!({ "name": role }));
        at.call("auth/user/grant", &json!({ "user": user, "role": role }));
    }
    at.call("auth/role/grant", &orders());
    at.call("auth/enable", &json!({}));
}

pub(super) fn key(key: &str) -> Value {
    json!({ "key": base64(key) })
}

/// Starts a cluster. The leader comes first.
fn start_three(folder: &Path) -> [Member; 3] {
    let mut members = cluster(folder, "http");
    members.iter_mut().for_each(|member| member.flags += " --bcrypt-cost 4");
    start_all(&mut members);
    members
        .sort_by_cached_key(|member| member.call("maintenance/status", &json!({}))["leader"] != member.id());
    members
}

fn own_put() -> Value {
    json!({ "entries": [{ "key": base64("a"), "value": base64("b") }] })
}

#[test]
fn a_new_token_works_at_once_at_a_member_that_lags() {
    let folder = tempfile::tempdir().unwrap();
    let [leader, _other, lagging] = &start_three(folder.path());
    enable_users(leader);
    let calls = [("/v3/kv/put", key("a")), ("/raftmap.v1.Map/Put", own_put())];
    for ((path, put), misses_enabling) in calls.iter().flat_map(|call| [(call, false), (call, true)]) {
        lagging.call_as(&log_in(leader, "root", "root"), "auth/disable", &json!({})).unwrap();
        if !misses_enabling {
            lagging.call("auth/enable", &json!({}));
        }
        lagging.signal(Signal::STOP);
        if misses_enabling {
            leader.call("auth/enable", &json!({}));
        }
        // The first login after `auth/enable` stores the key that signs tokens.
        let (root, put) = (log_in(leader, "root", "root"), put.to_string());
        let mut client = TcpStream::connect(lagging.client).unwrap();
        client.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        let headers = format!(
            "Host: {}\r\nConnection: close\r\nAuthorization: Bearer {root}\r\nContent-Type: application/json",
            lagging.client
        );
        write!(client, "POST {path} HTTP/1.1\r\n{headers}\r\nContent-Length: {}\r\n\r\n{put}", put.len())
            .unwrap();
        lagging.signal(Signal::CONT);
        let response = io::read_to_string(client).unwrap();
        assert!(response.contains("revision"), "{path}, {misses_enabling}: {response}");
    }
}

#[test]
fn a_change_of_rights_holds_at_once_at_a_member_that_lags() {
    let folder = tempfile::tempdir().unwrap();
    let [leader, other, lagging] = &start_three(folder.path());
    enable_users(other);
    let (root, till) = (log_in(leader, "root", "root"), log_in(other, "till", "till"));
    let revoked = json!({ "role": "shop", "key": base64("orders/"), "range_end": base64("orders0") });
    for method in ["kv/put", "kv/range", "kv/deleterange"] {
        for (change, request, is_allowed) in
            [("auth/role/revoke", &revoked, false), ("auth/role/grant", &orders(), true)]
        {
            lagging.signal(Signal::STOP);
            leader.call_as(&root, change, request).unwrap();
            lagging.signal(Signal::CONT);
            let result = lagging.call_as(&till, method, &key("orders/1"));
            assert!(
                if is_allowed {
                    result.is_ok()
                } else {
                    result.as_ref().is_err_and(|error| error.contains(DENIED))
                },
                "{change}, {method}: {result:?}"
            );
        }
    }
    lagging.refuses("", "kv/put", &key("orders/1"), "user name is empty");
    lagging.refuses(&till, "kv/put", &key("prices/1"), DENIED);
    lagging.refuses(&till, "cluster/member/add", &json!({ "peerURLs": ["http://127.0.0.1:1"] }), DENIED);
    lagging.refuses(&till, "maintenance/snapshot", &json!({}), DENIED);
    leader.call_as(&root, "auth/user/changepw", &json!({ "name": "till", "password": "new" })).unwrap();
    lagging.refuses(&till, "kv/put", &key("orders/1"), "invalid auth token");
}

#[test]
fn the_same_users_hold_for_leases_and_for_the_own_api() {
    let folder = tempfile::tempdir().unwrap();
    let mut member = Member::new(folder.path(), "a", "http");
    member.flags = "--bcrypt-cost 4".to_owned();
    member.start();
    for (id, name) in [(1, "orders/1"), (2, "prices/1")] {
        member.call("lease/grant", &json!({ "ID": id, "TTL": 600 }));
        member.call("kv/put", &json!({ "key": base64(name), "lease": id }));
    }
    enable_users(&member);
    let (root, till) = (log_in(&member, "root", "root"), log_in(&member, "till", "till"));
    member.stop();
    member.start();
    member.call_as(&till, "lease/keepalive", &json!({ "ID": 1 })).unwrap();
    member.refuses(&till, "lease/keepalive", &json!({ "ID": 2 }), DENIED);
    member.refuses(&till, "lease/revoke", &json!({ "ID": 2 }), DENIED);

    let own = |token: &str, method: &str, request: Value| {
        let headers = format!("Authorization: Bearer {token}\r\nContent-Type: application/json\r\n");
        member.http(&format!("POST /raftmap.v1.{method}"), &headers, &request.to_string()).unwrap().1
    };
    assert!(own(&till, "Map/Put", own_put()).contains("permission_denied"));
    assert!(own(&root, "Map/Put", own_put()).contains("revision"));
    member.refuses(&root, "maintenance/snapshot", &json!({}), "use `raftmap backup`");
    let endpoint = member.client.to_string();
    let error = run(raftmap().args(["get", "a", "--insecure", "--endpoints", &endpoint])).failure(1);
    assert!(error.contains("authentication is enabled"), "{error}");
}

#[test]
fn commands_log_in_with_the_password_of_etcdctl() {
    let folder = tempfile::tempdir().unwrap();
    let mut member = Member::new(folder.path(), "a", "http");
    member.flags = "--bcrypt-cost 4".to_owned();
    member.start();
    member.put("orders/1", "paid");
    let with = |variables: &str, line: &str| {
        let options = format!("--insecure --endpoints {} --timeout-ms 60000", member.client);
        run(&mut shell(folder.path(), &format!("{variables} raftmap {line} {options}")))
    };
    let (root, revert) = ("ETCDCTL_USER=root:root", "revert saved --map etcd --all --yes");
    with(root, "status").text();
    enable_users(&member);
    for line in ["backup --out saved", "status", "member list", "export --map etcd"] {
        assert!(with("", line).failure(1).contains("set ETCDCTL_USER"), "{line}");
        with(root, line).text();
    }
    let token = log_in(&member, "root", "root");
    for variables in [root, "ETCDCTL_USER=root ETCDCTL_PASSWORD=root", &format!("RAFTMAP_TOKEN={token}")] {
        member.call_as(&token, "kv/deleterange", &key("orders/1")).unwrap();
        assert!(with(variables, revert).text().ends_with("reverted 1 key\n"));
    }
    assert!(with("ETCDCTL_USER=root:guess", revert).failure(1).contains("no user root with this password"));
    assert!(with("ETCDCTL_USER=till:till", revert).failure(1).contains("DENIED"));
}

#[test]
fn a_move_that_leaves_the_users_behind_is_incomplete() {
    let folder = tempfile::tempdir().unwrap();
    let [mut member] = cluster(folder.path(), "http");
    member.flags += " --bcrypt-cost 4";
    member.start();
    member.put("key", "value");
    enable_users(&member);
    let (address, as_root) =
        (member.client, |line: &str| run(shell(folder.path(), line).env("ETCDCTL_USER", "root:root")));
    let error = as_root(&format!("raftmap export --for-etcd {address} --out snapshot.db")).failure(7);
    assert!(error.contains("has no users") && error.contains("etcdctl snapshot save"), "{error}");

    as_root(&format!("raftmap backup --out all.backup --insecure --endpoints {address}")).text();
    let restore = "raftmap restore all.backup --cluster new --id 1 --member 1=host --data";
    assert!(as_root(&format!("{restore} own")).failure(7).contains("--as-etcd"));
    as_root(&format!("{restore} other --as-etcd")).text();

    let import = |users: &str| {
        let users = write(folder.path(), "users.toml", format!("[users.root]\nroles=[]\n{users}"));
        let target = OneServer::start_with(&["--users", users.to_str().unwrap()]);
        run(crate::etcd::import(&target, &address.to_string())
            .args(["--as", "operator"])
            .env("ETCDCTL_USER", "root:root"))
    };
    assert!(import("").failure(7).contains("define till with"));
    import("[users.till]\nroles=[]").text();
}
