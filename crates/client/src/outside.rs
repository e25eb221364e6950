//! Refuses a direct call of the client in the closure of an update or a transaction.
//!
//! Such a call would not be part of the commit: a read could be outdated by then, and a write would be repeated at each
//! conflict.

use raftmap_proto::v1::failure::Code;

use crate::error::Error;

tokio::task_local! {
    static RUNNING: Option<Closure>;
}

/// Lets `future` call the client within the closure of a transaction, which is otherwise refused. Its writes take
/// effect at once, and again whenever the closure runs again. The commit does not depend on its reads.
///
/// ```no_run
/// # use raftmap_client::{Client, Map, MapError, outside_transaction};
/// # async fn example(client: Client, stock: Map<String, u32>, log: Map<String, String>) -> Result<(), MapError> {
/// client
///     .transaction(async |tx| {
///         outside_transaction(log.insert("last try", &"tea".to_owned())).await?;
///         tx.insert(&stock, "tea", &3)
///     })
///     .await
/// # }
/// ```
pub fn outside_transaction<F: IntoFuture>(future: F) -> impl Future<Output = F::Output> {
    RUNNING.scope(None, future.into_future())
}

/// The closure of an update or a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Closure {
    /// The identity of its client.
    client: usize,
}

impl Closure {
    pub(crate) fn of(client: usize) -> Self {
        Self { client }
    }

    pub(crate) fn call<T>(self, closure: impl FnOnce() -> T) -> T {
        RUNNING.sync_scope(Some(self), closure)
    }

    pub(crate) fn run<F: Future>(self, future: F) -> impl Future<Output = F::Output> + use<F> {
        RUNNING.scope(Some(self), future)
    }
}

/// Fails within a closure of this client.
pub(crate) fn check(client: usize) -> Result<(), Error> {
    if RUNNING.try_get().ok().flatten() != Some(Closure::of(client)) {
        return Ok(());
    }
    let reason = "the closure of an update or a transaction calls the client directly, so the call would not be part \
                  of the commit: use `tx` in `Client::transaction`, or wrap the call in `outside_transaction(...)` if \
                  it is meant to run at each attempt";
    Err(Error::not_applied(Code::INVALID, reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_closure_s_own_calls_of_its_own_client_are_refused() {
        let is_refused = async |client| check(client).is_err();
        let body = async {
            assert!(is_refused(1).await && !is_refused(2).await);
            assert!(!outside_transaction(is_refused(1)).await);
            assert!(!tokio::spawn(is_refused(1)).await.unwrap());
        };
        let beside = async { assert!(!is_refused(1).await) };
        tokio::join!(Closure::of(1).run(body), beside);
    }
}
