//! Tells a slow server from a stopped one.

use std::time::Duration;

use futures::future::join_all;
use tokio::net::TcpStream;
use tokio::time::timeout;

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
    let attempts = join_all(addresses.iter().map(|it| timeout(FIRST_TIMEOUT, TcpStream::connect(it))));
    attempts.await.iter().any(|attempt| matches!(attempt, Ok(Ok(_))))
}
