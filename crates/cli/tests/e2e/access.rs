//! Users, roles and tokens with real servers: changes of permissions take effect, and secrets do not leak.

use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;

use raftmap_client::{Client, Code, Error, Expected, Map, Operation, SetupError, Swap, Tls};
use raftmap_local_cluster::OPERATOR;
use raftmap_node::users::Token;
use serde_json::Value;

use crate::support::{TEST_TIMEOUT, World, until};

/// Servers with a users file.
struct Secured {
    world: World,
    users: PathBuf,
    audit: PathBuf,
    /// The token of the user `till`, a cash register with the role `shop`.
    till: Token,
}

/// A users file in which `till` has the hashes of these tokens.
fn users(tokens: &[&Token]) -> String {
    let hashes: Vec<String> = tokens.iter().map(|token| format!("\"{}\"", token.hash())).collect();
    format!(
        "[roles.shop]\nread = [\"orders/\", \"prices/\"]\nwrite = [\"orders/\"]\n\
         [roles.keeper]\nadmin = true\n\
         [users.client]\nroles = [\"keeper\"]\n\
         [users.till]\nroles = [\"shop\"]\ntokens = [{}]\n",
        hashes.join(", ")
    )
}

impl Secured {
    async fn start() -> Self {
        let till = Token::generate("till").unwrap();
        let (mut file, mut audit) = (PathBuf::new(), PathBuf::new());
        let mut world = World::create(|plan| {
            (file, audit) = (plan.folder.join("users.toml"), plan.folder.join("audit.log"));
            fs::write(&file, users(&[&till])).unwrap();
            let arguments: [OsString; 6] = [
                "--users".into(),
                file.clone().into(),
                "--audit-log".into(),
                audit.clone().into(),
                "--client-auth".into(),
                "optional".into(),
            ];
            plan.serve_arguments.extend(arguments);
        })
        .await;
        world.form().await;
        Self { world, users: file, audit, till }
    }

    async fn try_connect_with(&self, token: &Token) -> Result<Client, SetupError> {
        let ca = fs::read(self.world.certs_dir().join("ca.pem")).unwrap();
        let tls = Tls::with_token(ca, token.secret_text());
        Client::builder(self.world.endpoints(), tls).timeout(TEST_TIMEOUT).connect().await
    }

    async fn connect_with(&self, token: &Token) -> Client {
        self.try_connect_with(token).await.unwrap()
    }

    async fn operator(&self) -> Client {
        let tls = self.world.tls(OPERATOR).unwrap();
        Client::builder(self.world.endpoints(), tls).timeout(TEST_TIMEOUT).connect().await.unwrap()
    }

    /// Replaces the users file atomically.
    fn replace_users(&self, text: &str) {
        let next = self.users.with_extension("next");
        fs::write(&next, text).unwrap();
        fs::rename(&next, &self.users).unwrap();
    }

    fn audited(&self) -> Vec<Value> {
        let text = fs::read_to_string(&self.audit).unwrap();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

/// The code and message of a rejected call, which must not have been applied.
fn refused(result: Result<impl Sized, Error>) -> (Code, String) {
    match result.map(drop).unwrap_err() {
        Error::NotApplied(cause) => (cause.code.unwrap(), cause.reason),
        unknown @ Error::OutcomeUnknown(_) => panic!("{unknown}"),
    }
}

fn denied(result: Result<impl Sized, Error>) -> String {
    let (code, reason) = refused(result);
    assert_eq!(code, Code::DENIED, "{reason}");
    reason
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_does_what_its_roles_allow_and_nothing_else() {
    let secured = Secured::start().await;
    let operator = secured.operator().await;
    operator.put("prices/tea", "3").await.unwrap();
    operator.put("stock/tea", "40").await.unwrap();

    let till = secured.connect_with(&secured.till).await;
    till.put("orders/1", "tea").await.unwrap();
    assert_eq!(till.get("prices/tea").await.unwrap().unwrap().value, "3");
    let swapped = till.compare_and_swap("orders/1", Expected::Value("tea".into()), "two teas").await.unwrap();
    assert!(matches!(swapped, Swap::Done { .. }), "{swapped:?}");

    let reason = denied(till.put("prices/tea", "0").await);
    assert!(reason.contains("cannot write \"prices/tea\"") && reason.contains("\"orders/\""), "{reason}");
    denied(till.get("stock/tea").await);
    denied(till.get_many(["orders/1", "stock/tea"]).await);
    denied(till.delete("prices/tea").await);
    // A transaction is rejected as a whole if any branch is not allowed.
    let across = till.txn().when("orders/1", Expected::Present).then(Operation::put("orders/2", "x"));
    denied(across.otherwise(Operation::get("stock/tea")).await);
    assert!(till.get("orders/2").await.unwrap().is_none());
    // A range is rejected if a part is not allowed, even a part that the call would only skip.
    denied(till.scan().await.map(drop));
    denied(till.scan().prefix("stock/").await.map(drop));
    denied(till.scan().start("orders/").end("prices0").await.map(drop));
    let mut pages = till.scan().prefix("orders/").await.unwrap();
    assert_eq!(pages.next_page().await.unwrap().unwrap().entries.len(), 1);
    denied(till.backup().await.map(drop));
    denied(till.remove_member(3).await);
    assert_eq!(operator.get("prices/tea").await.unwrap().unwrap().value, "3");
}

#[tokio::test(flavor = "multi_thread")]
async fn permissions_change_for_running_servers_and_open_streams() {
    let secured = Secured::start().await;
    let till = secured.connect_with(&secured.till).await;
    till.put("orders/1", "tea").await.unwrap();

    // During a token rotation, both tokens are valid. Afterwards, only the new one is.
    let next = Token::generate("till").unwrap();
    secured.replace_users(&users(&[&secured.till, &next]));
    until("the new token to be accepted", async || {
        secured.try_connect_with(&next).await.ok()?.put("orders/2", "x").await.ok()
    })
    .await;
    till.put("orders/3", "x").await.unwrap();

    // An invalid file is ignored.
    secured.replace_users("[users.till\n");
    for id in secured.world.ids() {
        secured.world.wait_for_log(id, 0, "the previous ones stay in use").await;
    }
    till.put("orders/4", "x").await.unwrap();

    secured.replace_users(&users(&[&next]));
    // The revocation applies to the open stream as well as to new connections.
    until("the old token to be rejected", async || {
        let error = till.put("orders/5", "x").await.err()?;
        (error.cause().code == Some(Code::UNAUTHENTICATED)).then_some(())
    })
    .await;
    until("the old token to be rejected on new connections", async || {
        secured.try_connect_with(&secured.till).await.err()
    })
    .await;
    secured.connect_with(&next).await.put("orders/6", "x").await.unwrap();

    // Changes of roles take effect, too.
    secured.replace_users(&users(&[&next]).replace("write = [\"orders/\"]", "write = []"));
    let demoted = secured.connect_with(&next).await;
    until("the user to lose write permission", async || demoted.put("orders/7", "x").await.err()).await;
    assert!(demoted.get("orders/6").await.unwrap().is_some());

    // An empty file is valid and locks out all users, so the servers log a warning.
    secured.replace_users("");
    for id in secured.world.ids() {
        secured.world.wait_for_log(id, 0, "the users file has no users").await;
    }
    until("the user to lose read permission", async || demoted.get("orders/6").await.err()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_guess_tokens_are_rejected_and_others_are_served() {
    let secured = Secured::start().await;
    let till = secured.connect_with(&secured.till).await;
    for _ in 0..40 {
        let guess = Token::generate("till").unwrap();
        let error = secured.try_connect_with(&guess).await.err().unwrap().to_string();
        assert!(error.contains("the token of till is invalid"), "{error}");
        assert!(!error.contains(guess.secret_text()), "{error}");
    }
    let anonymous =
        Tls { ca: fs::read(secured.world.certs_dir().join("ca.pem")).unwrap(), identity: None, token: None };
    let error =
        Client::builder(secured.world.endpoints(), anonymous).connect().await.err().unwrap().to_string();
    assert!(error.contains("authentication required"), "{error}");
    till.put("orders/1", "tea").await.unwrap();
    until("each guess to be in the audit log", async || {
        let refused = |line: &&Value| line["event"] == "refused" && line["code"] == "UNAUTHENTICATED";
        (secured.audited().iter().filter(refused).count() >= 40).then_some(())
    })
    .await;
}

/// No file or output of a server contains a token, and the audit log records who did what.
#[tokio::test(flavor = "multi_thread")]
async fn secrets_do_not_leak_and_the_audit_log_names_the_users() {
    let mut secured = Secured::start().await;
    for id in secured.world.ids() {
        secured.world.stop(id).await.unwrap();
        secured
            .world
            .start_changed(&[id], |_, command| {
                command.args(["--log", "debug"]);
            })
            .await;
    }
    secured.world.leader().await.unwrap();
    let till = secured.connect_with(&secured.till).await;
    till.put("orders/1", "tea").await.unwrap();
    let wrong = Token::generate("till").unwrap();
    let message = secured.try_connect_with(&wrong).await.err().unwrap().to_string();
    let denial = denied(till.get("stock/tea").await);
    let mut backup = secured.operator().await.backup().await.unwrap();
    while backup.next_part().await.unwrap().is_some() {}
    secured.operator().await.remove_member(9).await.unwrap_err();

    let mut shown = vec![message, denial];
    for id in secured.world.ids() {
        shown.push(secured.world.log_text(id));
        let pid = secured.world.pid(id).unwrap();
        for file_name in ["cmdline", "environ"] {
            let bytes = fs::read(format!("/proc/{pid}/{file_name}")).unwrap();
            shown.push(String::from_utf8_lossy(&bytes).into_owned());
        }
        shown.push(secured.world.metrics(id).await);
    }
    until("all events to be in the audit log", async || {
        let lines = secured.audited();
        let has = |field: &str, value: &str| lines.iter().any(|line| line[field] == value);
        (has("call", "Backup") && has("call", "RemoveMember") && has("code", "DENIED")).then_some(())
    })
    .await;
    let audited = secured.audited();
    let backup = audited.iter().find(|line| line["event"] == "admin").unwrap();
    assert!(backup["caller"].as_str().unwrap().starts_with("operator/operator at 127.0.0.1:"), "{backup}");
    assert_eq!(backup["done"], true);
    let removal = audited.iter().find(|line| line["call"] == "RemoveMember").unwrap();
    assert_eq!((&removal["about"], &removal["done"]), (&"server 9".into(), &false.into()), "{removal}");
    let denial = audited.iter().find(|line| line["code"] == "DENIED").unwrap();
    assert!(denial["caller"].as_str().unwrap().starts_with("user/till at "), "{denial}");
    shown.push(fs::read_to_string(&secured.audit).unwrap());

    let wrote =
        |line: &str| ["write requested", "orders/1", "user/till"].iter().all(|part| line.contains(part));
    assert!(shown.iter().any(|text| text.lines().any(wrote)), "the debug log must show who writes which key");
    for secret in [secured.till.secret_text(), wrong.secret_text()] {
        let secret = secret.rsplit('~').next().unwrap();
        let found = shown.iter().find(|text| text.contains(secret));
        assert!(found.is_none(), "a token leaked in {found:?}");
    }
    let keys = fs::read_to_string(secured.world.certs_dir().join("node-1.key")).unwrap();
    let line = keys.lines().nth(1).unwrap();
    assert!(shown.iter().all(|text| !text.contains(line)), "a private key leaked");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_needs_the_rights_for_each_of_its_maps() {
    let secured = Secured::start().await;
    let file = "[roles.shop.maps.prices]\nread = [\"\"]\n[roles.shop.maps.log]\nwrite = [\"\"]\n";
    secured.replace_users(&format!("{}{file}", users(&[&secured.till])));
    let till = secured.connect_with(&secured.till).await;
    let [prices, log, other] = ["prices", "log", "other"].map(|name| till.typed::<String, u32>(name));
    let copy = async |from: &Map<String, u32>, to: &Map<String, u32>| {
        let copy = till.transaction(async |tx| {
            tx.insert(&log, "copied", &1)?;
            tx.insert(to, "tea", &tx.get(from, "tea").await?.unwrap_or(0))
        });
        copy.await.map_err(|error| error.to_string())
    };
    until("the new rights", async || copy(&prices, &log).await.ok()).await;
    assert!(
        copy(&prices, &prices).await.unwrap_err().contains("in the map \"prices\", this user cannot write")
    );
    assert!(copy(&log, &log).await.unwrap_err().contains("cannot read"));
    assert!(copy(&prices, &other).await.unwrap_err().contains("\"other\""));
    assert_eq!(secured.operator().await.maps().await.unwrap(), ["log"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_reads_its_token_again_once_the_old_one_is_refused() {
    let secured = Secured::start().await;
    let (ca, file) =
        (fs::read(secured.world.certs_dir().join("ca.pem")).unwrap(), secured.world.path("token"));
    fs::write(&file, secured.till.secret_text()).unwrap();
    let path = file.clone();
    let read = move || Ok(Tls::with_token(ca.clone(), fs::read_to_string(&path)?));
    let builder = Client::builder(secured.world.endpoints(), read().unwrap()).timeout(TEST_TIMEOUT);
    let client = builder.reload_tls(read).connect().await.unwrap();
    let unchanged = secured.connect_with(&secured.till).await;
    client.put("orders/1", "tea").await.unwrap();
    let mut watch = client.watch().prefix("orders/").await.unwrap();

    let renewed = Token::generate("till").unwrap();
    fs::write(&file, renewed.secret_text()).unwrap();
    secured.replace_users(&users(&[&renewed]));
    until("the old token to be refused", async || unchanged.get("orders/1").await.err()).await;
    until("the new token to be accepted", async || secured.try_connect_with(&renewed).await.ok()).await;
    let puts = (0..20).map(|_| client.put("orders/2", "tea").into_future());
    let last = futures::future::try_join_all(puts).await.unwrap().iter().map(|put| put.revision).max();
    while Some(watch.next_changes().await.unwrap().unwrap().revision) < last {}
}
