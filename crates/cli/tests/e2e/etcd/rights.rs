//! Users, passwords and rights.

use std::fs;

use raftmap_etcd_stubs::etcdserverpb::request_op::Request;
use raftmap_etcd_stubs::etcdserverpb::{
    AuthClient, AuthenticateRequest, CompactionRequest, Compare, DeleteRangeRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, PutRequest, RequestOp, TxnRequest,
};
use raftmap_etcd_stubs::v3lockpb::LockRequest;
use raftmap_node::users::Token;

use super::client::{bytes, end_of, error_of, one_server, prefix, put, stream, txn, watch_prefix};
use crate::support::until;

const DENIED: &str = "etcdserver: permission denied";

const ROLES: &str = r#"
[users.client]
roles = []
[roles.shop.etcd]
read = ["shop/", "prices/"]
write = ["shop/", "inbox/"]
[roles.root.etcd]
read = [""]
write = [""]
[roles.other]
read = [""]
write = [""]
[roles.other.maps."*"]
read = [""]
write = [""]
"#;

fn users_file(roles: &str, tokens: &[Token]) -> String {
    let user = |token: &Token| {
        format!("[users.{0}]\nroles = [\"{0}\"]\ntokens = [\"{1}\"]\n", token.name(), token.hash())
    };
    roles.to_owned() + &tokens.iter().map(user).collect::<String>()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_reaches_only_the_prefixes_of_its_roles_for_etcd() {
    let tokens = ["shop", "root", "other"].map(|name| Token::generate(name).unwrap());
    let folder = tempfile::tempdir().unwrap();
    let users = folder.path().join("users.toml");
    fs::write(&users, users_file(ROLES, &tokens)).unwrap();
    let (world, anonymous) = one_server(&["--users", users.to_str().unwrap()]).await;

    assert_eq!(error_of(anonymous.kv().range(prefix("shop/")).await), "etcdserver: user name is empty");
    assert_eq!(
        error_of(anonymous.with_header("token", "guessed").kv().put(put("a", "")).await),
        "etcdserver: invalid auth token"
    );
    let line = world.wait_for_log(world.ids()[0], 0, "call=\"EtcdWrite\"").await;
    assert!(line.contains("UNAUTHENTICATED"), "a refused put is a write, too: {line}");
    let with_line_end = format!("{}\r\n", tokens[0].secret_text());
    let auth = anonymous.service(AuthClient::new);
    let log_in = |name: &str, password: &str| {
        auth.authenticate(AuthenticateRequest { name: name.into(), password: password.into() })
    };
    for (name, password) in [("shop", "guessed"), ("root", tokens[0].secret_text()), ("root", &with_line_end)]
    {
        assert_eq!(
            error_of(log_in(name, password).await),
            "etcdserver: authentication failed, invalid user ID or password"
        );
    }
    let shop =
        anonymous.with_header("token", &log_in("shop", &with_line_end).await.unwrap().into_owned().token);
    let [root, other] = [1, 2].map(|nth| anonymous.with_header("token", tokens[nth].secret_text()));
    assert_eq!(error_of(other.kv().range(prefix("shop/")).await), DENIED);

    shop.put("inbox/1", "1").await;
    let id = root.grant(600).await;
    root.kv().put(PutRequest { lease: id, ..put("secrets/1", "1") }).await.unwrap();
    let delete = |key| DeleteRangeRequest { key: bytes(key), range_end: end_of("shop/"), prev_kv: false };
    let hidden = Request::RequestTxn(txn([Request::RequestRange(prefix("secrets/"))]));
    let compare = vec![Compare { key: bytes("secrets/1"), ..Compare::default() }];
    let errors = [
        error_of(shop.kv().put(put("prices/1", "1")).await),
        error_of(shop.kv().put(PutRequest { prev_kv: true, ..put("inbox/1", "2") }).await),
        error_of(shop.kv().delete_range(delete("secrets/")).await),
        error_of(
            shop.kv().txn(TxnRequest { failure: vec![RequestOp { request: Some(hidden) }], ..txn([]) }).await,
        ),
        error_of(shop.kv().txn(TxnRequest { compare, ..txn([]) }).await),
        error_of(shop.kv().compact(CompactionRequest { revision: 2, physical: false }).await),
        error_of(shop.leases().lease_revoke(LeaseRevokeRequest { id }).await),
        error_of(shop.leases().lease_time_to_live(LeaseTimeToLiveRequest { id, keys: true }).await),
        error_of(shop.locks().lock(LockRequest { name: bytes("prices"), lease: id }).await),
        error_of(shop.locks().lock(LockRequest { name: bytes("shop/lock"), lease: id }).await),
        error_of(shop.kv().put(PutRequest { lease: id, ..put("shop/1", "1") }).await),
    ];
    assert_eq!(errors, [DENIED; 11]);
    assert_eq!(error_of(stream(&shop, prefix("secrets/")).await), DENIED);
    shop.kv().delete_range(delete("shop/")).await.unwrap();
    let token = format!("authorization: {}\r\n", tokens[0].secret_text());
    assert_eq!(anonymous.http("POST /v3/kv/range", &token, r#"{"key": "c2hvcC8x"}"#).await.0, 200);

    let mut watches = shop.watches().await;
    assert!(watches.create(watch_prefix("secrets/", 0)).await.cancel_reason.ends_with(DENIED));
    assert!(!watches.create(watch_prefix("prices/", 0)).await.canceled);
    fs::write(&users, users_file(&ROLES.replace("prices/", "news/"), &tokens)).unwrap();
    until("the new rights", async || shop.kv().range(prefix("prices/")).await.err()).await;
    root.put("prices/1", "1").await;
    let ended = watches.next().await;
    assert!(ended.canceled && ended.events.is_empty() && ended.cancel_reason.ends_with(DENIED), "{ended:?}");
}
