//! Tells a slow server from a stopped one.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::timeout;

use crate::reach;

const FIRST_TIMEOUT: Duration = Duration::from_secs(1);
const SLOW_TIMEOUT: Duration = Duration::from_secs(10);

/// Calls `ask` with a timeout, which is short unless one of the servers runs. The kernel accepts connections for a
/// process that is stalled, and that takes only one round trip to a distant one.
pub async fn ask_unless_stopped<T, E, F>(addresses: &[String], ask: impl Fn(Duration) -> F) -> Result<T, E>
where
    F: Future<Output = Result<T, E>>,
{
    let first = ask(FIRST_TIMEOUT).await;
    if first.is_err() && any_accepts(addresses).await { ask(SLOW_TIMEOUT).await } else { first }
}

async fn any_accepts(addresses: &[String]) -> bool {
    let attempts: FuturesUnordered<_> = addresses.iter().map(|address| accepts(address)).collect();
    attempts.any(std::future::ready).await
}

async fn accepts(address: &str) -> bool {
    reach::resolve_with_long_timeout(address).await.is_ok()
        && matches!(timeout(FIRST_TIMEOUT, reach::connect(address, 0)).await, Ok(Ok(_)))
}
