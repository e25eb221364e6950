//! What a turn costs others, and how it ends.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use raftmap_client::typed::Transaction;
use raftmap_client::{Client, Map, MapError};
use raftmap_node::{Node, ReadAndWrite};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Notify;

use crate::open::members;
use crate::typed::{HOUR, start};
use crate::wait::{soon, until};

/// Just less than the time after which the leader ends a turn by itself.
const BEFORE_TIMER: Duration = Duration::from_millis(4800);
/// The key `a` in base64.
const A: &str = "YQ==";

pub(crate) async fn node() -> (TempDir, Node, String) {
    let (folder, (members, endpoints)) =
        (tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap(), members(1));
    let node = Node::open(folder.path().join("data"), 1, members).insecure().await.unwrap();
    until("readiness", async || node.readiness().borrow().then_some(())).await;
    (folder, node, endpoints[0].to_string())
}

/// HTTP/1.1 with JSON, as a generated client or a script speaks it.
pub(crate) struct Connection(BufReader<TcpStream>);

impl Connection {
    pub(crate) async fn to(address: &str) -> Self {
        Self(BufReader::new(TcpStream::connect(address).await.unwrap()))
    }

    async fn send(&mut self, call: &str, headers: &str, length: usize, body: &str) -> (u16, Value) {
        let head = format!(
            "POST /raftmap.v1.{call} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n"
        );
        let request = format!("{head}{headers}content-length: {length}\r\n\r\n{body}");
        self.0.write_all(request.as_bytes()).await.unwrap();
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert!(self.0.read_line(&mut head).await.unwrap() > 0, "{head}");
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
        let mut body = vec![0; length.parse().unwrap()];
        self.0.read_exact(&mut body).await.unwrap();
        (head[9..12].parse().unwrap(), serde_json::from_slice(&body).unwrap())
    }

    pub(crate) async fn call(&mut self, call: &str, request: Value) -> (u16, Value) {
        let body = request.to_string();
        self.send(call, "", body.len(), &body).await
    }

    /// Takes the turn 7 for the key `a`.
    async fn take(&mut self, map: &str) -> Value {
        let (status, response) =
            self.call("Turns/Take", json!({"turn": 7, "maps": [{"map": map, "read": [A]}]})).await;
        assert_eq!((status, &response["turn"]), (200, &json!("7")), "{response}");
        response
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_turn_ends_with_its_connection_and_with_a_refused_commit() {
    let (_folder, node, address) = node().await;
    for ending in ["closed", "invalid", "too large"] {
        let (mut connection, began) = (Connection::to(&address).await, Instant::now());
        connection.take("").await;
        let _kept_open = match ending {
            "invalid" => {
                let commit = json!({"turn": 7, "maps": [{"then": [{"put": {"key": ""}}]}]});
                assert_eq!(connection.call("Transactions/Commit", commit).await.0, 400);
                Some(connection)
            }
            "too large" => {
                let body = " ".repeat(10 << 20);
                let (mut reader, mut writer) = connection.0.into_inner().into_split();
                let head = "POST /raftmap.v1.Transactions/Commit HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json";
                let request = format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                writer.write_all(request.as_bytes()).await.unwrap();
                assert_eq!(reader.read_u8().await.unwrap(), b'H');
                Some(Connection(BufReader::new(reader.reunite(writer).unwrap())))
            }
            _ => {
                drop(connection);
                None
            }
        };
        node.client().put("a", "new").timeout(HOUR).await.unwrap();
        assert!(began.elapsed() < BEFORE_TIMER, "{ending}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_turn_outlasts_a_connection_for_one_request() {
    let (_folder, node, address) = node().await;
    let (body, began) = (json!({"maps": [{"keys": [A]}]}).to_string(), Instant::now());
    let mut connection = Connection::to(&address).await;
    assert_eq!(connection.send("Transactions/Hold", "connection: close\r\n", body.len(), &body).await.0, 200);
    drop(connection);
    node.client().put("a", "new").timeout(HOUR).await.unwrap();
    assert!(began.elapsed() >= BEFORE_TIMER);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_turn_delays_expiry_only_in_its_map_and_only_for_a_key_that_expires() {
    let (_folder, node, address) = node().await;
    let (own, other) = (node.client().map("own"), node.client().map("other"));
    let until_expired = async |client: &Client| {
        until("expiry", async || client.get("b").await.unwrap().is_none().then_some(())).await;
    };
    for (ttl, bystander) in [(HOUR, &own), (Duration::from_millis(1500), &other)] {
        // Nothing expires in the first second of a term.
        own.put("b", "old").ttl(Duration::from_millis(1)).await.unwrap();
        until_expired(&own).await;
        let mut connection = Connection::to(&address).await;
        let (revision, began) = (own.put("a", "old").ttl(ttl).await.unwrap().revision, Instant::now());
        connection.take("own").await;
        bystander.put("b", "old").ttl(Duration::from_millis(1600)).await.unwrap();
        until_expired(bystander).await;
        assert!(began.elapsed() < BEFORE_TIMER);
        let changes = json!({"map": "own", "conditions": [{"key": A, "revision": revision}]});
        let (_, response) =
            connection.call("Transactions/Commit", json!({"turn": 7, "maps": [changes]})).await;
        assert_eq!(response["succeeded"], true, "{response}");
    }
    until("expiry after the turn", async || own.get("a").await.unwrap().is_none().then_some(())).await;
}

/// Adds 1 to the key `a`. Its first runs lose to `other`.
async fn add_after_conflicts(
    tx: Transaction,
    [own, other]: &[Map<String, u32>; 2],
    run: u32,
) -> Result<(), MapError> {
    let count = tx.get(own, "a").await?.unwrap_or(0);
    if run < 2 {
        other.insert("a", &count).await?;
    }
    tx.insert(own, "a", &(count + 1))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_is_cancelled_at_any_step_leaves_no_turn() {
    let (_node, embedded, remote) = start().await;
    for (client, other) in [(&remote, &embedded), (&embedded, &remote)] {
        let maps = [client.typed("counts"), other.typed("counts")];
        for polls in 1.. {
            let (runs, began) = (AtomicU32::new(0), Instant::now());
            let has_ended = {
                let add = |tx| add_after_conflicts(tx, &maps, runs.fetch_add(1, Ordering::Relaxed));
                let (mut call, mut left) = (pin!(client.transaction(add)), polls);
                // It is dropped when it is woken, so a response is there that it never sees.
                poll_fn(|context| match left {
                    0 => Poll::Ready(false),
                    _ => {
                        left -= 1;
                        call.as_mut().poll(context).map(|result| result.map(|()| true).unwrap())
                    }
                })
                .await
            };
            other.map("counts").put("a", "0").timeout(HOUR).await.unwrap();
            assert!(began.elapsed() < BEFORE_TIMER, "after {polls} steps");
            if has_ended {
                assert_eq!(runs.into_inner(), 3);
                break;
            }
        }
    }
}

/// One payment has conflicted twice, and is slow in its turn.
#[tokio::test(flavor = "multi_thread")]
async fn calls_that_only_read_or_only_write_a_common_key_do_not_wait_for_each_other() {
    let (_node, other, client) = start().await;
    let (shop, theirs) = (client.typed::<String, u32>("shop"), other.typed::<String, u32>("shop"));
    let (has_turn, may_end) = (Notify::new(), Notify::new());
    let pay = async |wallet: &str, conflicts: u32| {
        let runs = AtomicU32::new(0);
        let payment = client.transaction(async |tx| {
            let run = runs.fetch_add(1, Ordering::Relaxed);
            let spent = tx.get_many(&shop, ["price", wallet]).await?[1].unwrap_or(0);
            if run < conflicts {
                theirs.insert(wallet, &spent).await?;
            } else if wallet == "slow" {
                has_turn.notify_one();
                may_end.notified().await;
            }
            tx.insert(&shop, wallet, &(spent + 1))?;
            tx.insert(&shop, "last", &spent)
        });
        payment.await.unwrap();
        runs.into_inner()
    };
    let others = async {
        has_turn.notified().await;
        let began = Instant::now();
        let runs = [pay("ann", 0).await, pay("bob", 1).await, pay("eve", 2).await];
        assert!(began.elapsed() < BEFORE_TIMER);
        may_end.notify_one();
        runs
    };
    assert_eq!(soon("payments", async { tokio::join!(pay("slow", 2), others) }).await, (3, [1, 2, 3]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_about_conflicts_names_only_the_key_that_has_changed() {
    let (_folder, node, address) = node().await;
    let timeout = Duration::from_secs(3);
    let client = Client::builder([address], raftmap_client::Security::Insecure)
        .timeout(timeout)
        .connect()
        .await
        .unwrap();
    let (shop, theirs) = (client.typed::<String, u32>("shop"), node.client().typed::<String, u32>("shop"));
    let runs = AtomicU32::new(0);
    let payment = client.transaction(async |tx| {
        tx.get_many(&shop, ["price", "wallet"]).await?;
        theirs.insert("wallet", &0).await?;
        if runs.fetch_add(1, Ordering::Relaxed) == 1 {
            tokio::time::sleep(timeout).await;
        }
        tx.insert(&shop, "wallet", &1)
    });
    let error = payment.await.unwrap_err().to_string();
    assert!(error.contains(r#"changed "wallet""#) && !error.contains("price"), "{error}");
}

/// A write that is refused goes to the end of the queue again.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_passes_a_queue_of_turns_that_is_longer_than_an_attempt() {
    const CALLERS: u32 = 10;
    let (_folder, _node, address) = node().await;
    let taken = AtomicU32::new(0);
    let take_turns = async |caller: u32| {
        let mut connection = Connection::to(&address).await;
        for turn in (caller..).step_by(CALLERS as usize) {
            let take = json!({"turn": turn, "maps": [{"read": [A], "written": [A]}]});
            connection.call("Turns/Take", take).await;
            taken.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(150)).await;
            connection.call("Transactions/Commit", json!({"turn": turn})).await;
        }
    };
    let write = async {
        let builder = Client::builder([&address], raftmap_client::Security::Insecure);
        let client = builder.attempt_timeout(Duration::from_secs(1)).connect().await.unwrap();
        until("a queue", async || (taken.load(Ordering::Relaxed) > 2).then_some(())).await;
        client.put("a", "new").timeout(Duration::from_mins(1)).await.unwrap();
    };
    tokio::select! {
        _ = futures::future::join_all((1..=CALLERS).map(take_turns)) => unreachable!(),
        () = write => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_turn_for_a_range_and_one_for_a_key_outside_of_it_run_at_once() {
    let (_folder, _node, address) = node().await;
    let of_key = ("Transactions/Hold", json!({"maps": [{"keys": [A]}]}));
    // From `b` on.
    let of_range = ("Turns/Take", json!({"turn": 7, "maps": [{"ranges": [{"start": "Yg=="}]}]}));
    for (map, turns) in [("key-first", [&of_key, &of_range]), ("range-first", [&of_range, &of_key])] {
        let (mut connection, began) = (Connection::to(&address).await, Instant::now());
        for (call, request) in turns {
            let mut request = request.clone();
            request["maps"][0]["map"] = map.into();
            let (status, response) = connection.call(call, request).await;
            assert!(status == 200 && response["turn"].is_string(), "{response}");
        }
        assert!(began.elapsed() < BEFORE_TIMER, "{map}");
    }
}
