//! The options that set or keep a time to live.

use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use raftmap_client::{Cause, Client, Entry, Error, Expected, Operation, TxnAnswer};
use raftmap_node::text::parse_ttl;

#[derive(Args)]
#[group(multiple = false)]
pub(crate) struct TtlArgs {
    /// Time from now after which the key expires, such as 90s, 15m, 1h or 7d [default: never]
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    ttl: Option<Duration>,

    /// The same, in milliseconds
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(1..))]
    ttl_ms: Option<u64>,
}

impl TtlArgs {
    pub(crate) fn get(&self) -> Option<Duration> {
        self.ttl.or(self.ttl_ms.map(Duration::from_millis))
    }
}

// No doc comment: clap would use it as the description of the command.
#[derive(Args)]
pub(crate) struct KeepTtlArg {
    /// Keep the key's expiry time. If the key does not exist, as after its expiry, nothing is written and the exit code is 4
    #[arg(long, conflicts_with_all = ["ttl", "ttl_ms"])]
    pub(crate) keep_ttl: bool,
}

/// Sets a key that is present and as `expected`, and keeps its expiry time. The first result has the previous entry of
/// the put, or else the entry that was not as expected.
pub(crate) async fn put_keeping_ttl(
    client: &Client,
    (key, value): (Bytes, Bytes),
    expected: Expected,
    timeout: Duration,
) -> Result<TxnAnswer, Error> {
    let expiry = |entry: &Entry| entry.expires_at_ms;
    let (began, mut kept) = (Instant::now(), client.get(key.clone()).await?.as_ref().and_then(expiry));
    while began.elapsed() < timeout {
        let txn =
            client.txn().when(key.clone(), expected.clone()).when(key.clone(), Expected::ExpiresAt(kept));
        let txn = txn.then(Operation::put(key.clone(), value.clone())).otherwise(Operation::get(key.clone()));
        let answer =
            kept.into_iter().fold(txn, |txn, ms| txn.then(Operation::expire_at(key.clone(), ms))).await?;
        match answer.results.first().and_then(|result| result.entry.as_ref()).map(expiry) {
            // Its owner has renewed it meanwhile.
            Some(current) if !answer.succeeded && current != kept => kept = current,
            _ => return Ok(answer),
        }
    }
    let reason = format!("the key's expiry time has kept changing for {timeout:?}: run the command again");
    Err(Error::NotApplied(Box::new(Cause { reason, ..Cause::default() })))
}
