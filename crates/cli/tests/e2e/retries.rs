//! Lost responses, and writes that are sent again.

use std::time::Duration;

use raftmap_client::{Client, Expected, Operation, Tls, TxnAnswer};
use raftmap_local_cluster::{CLIENT, LocalMember, Proxy};

use crate::support::load::{must_get, must_put};
use crate::support::{TEST_TIMEOUT, World, soon, until};

/// How long a client waits for a response before it sends the request again.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(700);

const ROUNDS: u64 = 8;

/// A client that reaches each server through a proxy, and the state needed to check its writes.
struct Lossy {
    proxies: Vec<Proxy>,
    tls: Tls,
    observer: Client,
}

impl Lossy {
    async fn to(world: &World) -> Self {
        let before = |member: &LocalMember| Proxy::before(member.client_listen).unwrap();
        let proxies: Vec<Proxy> = world.plan().members.iter().map(before).collect();
        let observer = world.client().await.unwrap();
        must_put(&observer, "counter", "0").await;
        Self { proxies, tls: world.tls(CLIENT).unwrap(), observer }
    }

    /// A client that has already opened its session and connected to all servers. A handshake could not complete later,
    /// while the proxies hold back responses.
    async fn client(&self) -> Client {
        let addresses = self.proxies.iter().map(|proxy| proxy.address.to_string());
        let builder = Client::builder(addresses, self.tls.clone()).discover(false);
        let client = builder.timeout(TEST_TIMEOUT).attempt_timeout(ATTEMPT_TIMEOUT).connect().await.unwrap();
        must_put(&client, "warm", "the session is open").await;
        for _ in &self.proxies {
            client.get("warm").stale().await.unwrap();
        }
        client
    }

    /// Increments the counter from `value`, and drops the response. `meanwhile` runs after the write was applied,
    /// then responses arrive again. Returns the response to a later attempt, and the revision of the write.
    async fn increment(&self, value: u64, meanwhile: impl AsyncFnOnce()) -> (TxnAnswer, u64) {
        let next = (value + 1).to_string();
        let client = self.client().await;
        let txn = client
            .txn()
            .when("counter", Expected::Value(value.to_string().into()))
            .then(Operation::put("counter", next.clone()))
            .otherwise(Operation::get("counter"));
        self.proxies.iter().for_each(|proxy| proxy.link.hold_responses());
        let lose_response = async {
            let counter = until("the write to be applied", async || {
                let entry =
                    self.observer.get("counter").timeout(TEST_TIMEOUT).await.unwrap().expect("it was put");
                (entry.value == next).then_some(entry)
            });
            let counter = counter.await;
            meanwhile().await;
            for proxy in &self.proxies {
                // Data in transit is lost with its connection.
                proxy.link.cut();
                proxy.link.open();
            }
            counter.revision
        };
        let (response, revision) =
            soon("a retry to succeed", async { tokio::join!(txn, lose_response) }).await;
        (response.unwrap(), revision)
    }
}

/// Scenario 45.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_whose_response_was_lost_is_applied_once() {
    let world = World::start().await;
    let lossy = Lossy::to(&world).await;
    for value in 0..ROUNDS {
        let (response, revision) = lossy.increment(value, async || {}).await;
        assert!(response.succeeded, "the increment from {value} was applied twice: {response:?}");
        assert_eq!(response.revision, revision, "the response is not that of the attempt that was applied");
        let previous = response.results[0].previous.as_ref().expect("it was put");
        assert_eq!(
            previous.value,
            value.to_string(),
            "the response is not that of the attempt that was applied"
        );
    }
    assert_eq!(must_get(&lossy.observer, "counter").await, Some(ROUNDS.to_string()));
}

/// Scenario 45: sessions are replicated, and survive a failover and restarts.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_whose_response_was_lost_with_its_leader_is_applied_once() {
    let mut world = World::start_for_failover(&[]).await;
    let lossy = Lossy::to(&world).await;
    for value in 0..ROUNDS {
        let leader = world.leader().await.unwrap();
        let fail_over = async || match value % 3 {
            0 => world.kill(leader).unwrap(),
            1 => {
                world.kill_all().unwrap();
                world.start_all().await.unwrap();
            }
            // The result then comes from the stored state, not from applying the log again.
            _ => {
                world.stop_all().await.unwrap();
                world.start_all().await.unwrap();
            }
        };
        let (response, revision) = lossy.increment(value, fail_over).await;
        assert!(response.succeeded, "the increment from {value} was applied twice: {response:?}");
        assert_eq!(response.revision, revision, "the response is not that of the attempt that was applied");
        world.start_all().await.unwrap();
    }
    assert_eq!(must_get(&lossy.observer, "counter").await, Some(ROUNDS.to_string()));
}
