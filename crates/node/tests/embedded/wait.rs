//! Waits for conditions. The tests of other crates include this file.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// The time limit for expected events. No test measures it, so it is long.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The shortest interval at which conditions are checked.
pub(crate) const POLL: Duration = Duration::from_millis(20);

/// The result of `future`, which must complete within [`TEST_TIMEOUT`].
pub(crate) async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    let result = tokio::time::timeout(TEST_TIMEOUT, future).await;
    result.unwrap_or_else(|_| panic!("waited {TEST_TIMEOUT:?} for {what}"))
}

/// Repeats a call until it succeeds, for at most [`TEST_TIMEOUT`].
pub(crate) async fn until<T>(what: &str, mut probe: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        let began = Instant::now();
        if let Some(found) = probe().await {
            return found;
        }
        assert!(Instant::now() < deadline, "waited {TEST_TIMEOUT:?} for {what}");
        // A costly probe must leave the cores to what it waits for.
        sleep((3 * began.elapsed()).clamp(POLL, 10 * POLL)).await;
    }
}
