//! What applications do with the `etcd-client` crate. `tests/clients/etcd/test` starts the servers, and names them in the
//! environment.

mod cluster;
mod failover;
mod keys;
mod leases;
mod watches;

use std::time::Duration;

use etcd_client::{Client, Error, KeyValue, WatchResponse, WatchStream};

type Outcome<T = ()> = Result<T, Error>;

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| panic!("{name} is not set: run tests/clients/etcd/test"))
}

/// The leader is first.
fn endpoints() -> Vec<String> {
    variable("ETCD_ENDPOINTS").split(',').map(str::to_owned).collect()
}

/// A client that spreads its calls over all servers.
async fn connect() -> Outcome<Client> {
    Client::connect(endpoints(), None).await
}

/// Returns the revision of the write.
async fn put(client: &mut Client, key: &str, value: &str) -> Outcome<i64> {
    Ok(client.put(key, value, None).await?.header().unwrap().revision())
}

fn values(pairs: &[KeyValue]) -> Vec<&str> {
    pairs.iter().map(|pair| pair.value_str().unwrap()).collect()
}

async fn in_time<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), future).await.expect("waited 60 s")
}

async fn next(stream: &mut WatchStream) -> Outcome<WatchResponse> {
    Ok(in_time(stream.message()).await?.expect("the stream has ended"))
}

/// Repeats `attempt` until it returns a value.
async fn until<T>(mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    in_time(async {
        loop {
            match attempt().await {
                Some(value) => return value,
                None => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    })
    .await
}

/// The message with which the server has refused a call.
#[track_caller]
fn refusal<T>(outcome: Outcome<T>) -> String {
    match outcome.err() {
        Some(Error::GRpcStatus(status)) => status.message().to_owned(),
        other => panic!("expected a refusal, got {other:?}"),
    }
}
