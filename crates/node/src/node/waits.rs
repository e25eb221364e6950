//! Transactions that wait until their conditions hold. The replica decides where and when they are tried. This module
//! cancels them when their clients disconnect.

use std::time::{Duration, Instant};

use raftmap_replica::RequestKind;
use raftmap_state::Answer;
use tokio::sync::oneshot;

use super::Node;
use crate::api::{Checked, Code, Failure, FailureOutcome, WriteInput};
use crate::runtime::Reply;

/// Time limit for the transaction itself after its wait.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval of checks that this server can reach the leader, and that the leader can reach a majority.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(1800);

/// Maximum number of waiting transactions on a server with ample memory.
pub(super) const WAITING_MAX: usize = 16_384;

/// The same with the current memory. Each takes 12 KiB.
fn waiting_max() -> usize {
    (crate::memory::limit_bytes() >> 18).clamp(2048, WAITING_MAX)
}

impl Node {
    /// Runs a transaction once its conditions hold, or after `wait` in any case.
    pub(super) async fn write_when_conditions_hold(
        &self,
        write: Checked<WriteInput>,
        wait: Duration,
    ) -> Result<Answer, Failure> {
        let permits = &self.shared.wait_permits;
        let is_within_limit = |_: &_| WAITING_MAX - permits.available_permits() <= waiting_max();
        let Some(_permit) = permits.try_acquire().ok().filter(is_within_limit) else {
            let reason = "this server's memory allows no more waiting requests; retry later";
            return Err(Failure::not_applied(Code::Overloaded, reason).over_limit(waiting_max() as u64));
        };
        let (write, mut call) = self.split_write(write);
        let guard = self.guard();
        self.admit_long_keys(&write.map, write.request.long_keys(), Some(call.deadline)).await?;
        call.deadline = call.deadline.max(Instant::now() + wait + ATTEMPT_TIMEOUT);
        let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        let (reply, answer) = oneshot::channel();
        let kind = match guard {
            Some(guard) => RequestKind::GuardedAwait { write, wait_ms, guard },
            None => RequestKind::Await { write, wait_ms },
        };
        let waiting = self.shared.inbox.submit_waiting(self.request(kind, call), Reply::Write(reply));
        let answer = tokio::select! {
            answer = self.await_write(answer) => answer,
            // The leader may have received the transaction, and may have proposed it.
            failure = self.until_unconfirmed() => return Err(Failure { outcome: FailureOutcome::Unknown, ..failure }),
        };
        waiting.end();
        answer
    }

    /// Waits until this server can no longer confirm that it is up to date, and returns the reason.
    async fn until_unconfirmed(&self) -> Failure {
        loop {
            tokio::time::sleep(CONFIRM_INTERVAL).await;
            if let Err(failure) = self.confirm_up_to_date().await {
                return failure;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use raftmap_client::{Client, Expected};
    use raftmap_state::{Operation, Txn, WriteRequest};
    use tokio::task::JoinSet;
    use tokio::time::timeout;

    use super::*;
    use crate::api::{Backend, Call};
    use crate::node::watches::tests::{LONG, start, until};

    /// The number of waiting requests.
    fn waiting(node: &Node) -> usize {
        WAITING_MAX - node.shared.wait_permits.available_permits()
    }

    /// Deletes the key `job` once it has this value.
    async fn take(client: Client, value: &'static str) {
        let delete = raftmap_client::Operation::delete("job");
        let take = client.txn().when("job", Expected::Value(value.into())).then(delete).wait(LONG);
        assert!(take.await.unwrap().succeeded);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn waiting_writes_no_entries_and_a_cancelled_wait_has_no_effect() {
        const WRITES: u64 = 20;
        let (_folder, node, client) = start().await;
        let waits = tokio::spawn(take(client.clone(), "ready"));
        until(|| waiting(&node) == 1).await;
        let first = client.put("job", "not ready").await.unwrap().revision;
        let mut last = first;
        for _ in 0..WRITES {
            last = client.put("job", "not ready").await.unwrap().revision;
        }
        let entries = last - first;
        assert!((WRITES..WRITES * 5 / 4).contains(&entries), "{WRITES} writes took {entries} entries");
        waits.abort();
        until(|| waiting(&node) == 0).await;
        client.put("job", "ready").await.unwrap();
        assert!(client.get("job").await.unwrap().is_some(), "the cancelled transaction deleted the key");
    }

    /// The writer replaces the value as soon as the previous write was acknowledged.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_value_that_is_replaced_at_once_is_not_missed() {
        let (_folder, node, client) = start().await;
        for _ in 0..20 {
            let waits = tokio::spawn(take(client.clone(), "go"));
            while node.replica_status().await.unwrap().waits == 0 {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
            client.put("job", "go").await.unwrap();
            client.put("job", "stop").await.unwrap();
            timeout(LONG, waits).await.expect("the transaction missed the value").unwrap();
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn waiting_transactions_run_in_order() {
        let (_folder, node, client) = start().await;
        let mut waits = JoinSet::new();
        for number in 0..8 {
            let taken = take(client.clone(), "1");
            waits.spawn(async move {
                taken.await;
                number
            });
            until(|| waiting(&node) == number + 1).await;
        }
        let mut order = Vec::new();
        let first = client.put("other", "1").await.unwrap().revision;
        while !waits.is_empty() {
            client.put("job", "1").await.unwrap();
            order.push(timeout(LONG, waits.join_next()).await.unwrap().unwrap().unwrap());
        }
        assert_eq!(order, (0..8).collect::<Vec<_>>());
        let entries = client.put("other", "1").await.unwrap().revision - first;
        assert!(entries < 8 * 3, "{entries} entries: more than the first waiting transaction was proposed");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn waiting_for_a_held_lock_writes_no_entries() {
        let (_folder, node, client) = start().await;
        let take = |client: Client| async move {
            client.lock("lock").acquire().await.unwrap().release().await.unwrap();
        };
        // Each waiting client needs a session, which is opened only once.
        for opened in [1, 0] {
            let held = client.lock("lock").acquire().await.unwrap();
            let mut waits = JoinSet::new();
            waits.spawn(take(client.clone()));
            until(|| waiting(&node) == 1).await;
            let before = client.put("other", "1").await.unwrap().revision;
            waits.spawn(take(client.clone()));
            until(|| waiting(&node) == 2).await;
            let after = client.put("other", "2").await.unwrap().revision;
            assert_eq!(after - before, 1 + opened, "the second one only waits");
            held.release().await.unwrap();
            while let Some(released) = timeout(LONG, waits.join_next()).await.unwrap() {
                released.unwrap();
            }
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_number_of_waiting_transactions_is_limited() {
        let (_folder, node, client) = start().await;
        let permits = &node.shared.wait_permits;
        let all = permits.acquire_many(u32::try_from(waiting_max()).unwrap()).await.unwrap();
        let call = Call { request_id: String::new(), deadline: Instant::now() + LONG, trace: None };
        let request = WriteRequest::Txn(Txn { then: vec![Operation::Get("key".into())], ..Txn::default() });
        let write = node.check_write(WriteInput { request, session: None, call }).unwrap();
        let failure = node.submit_waiting(write, LONG).await.unwrap_err();
        assert_eq!((failure.code, failure.limit), (Code::Overloaded, Some(waiting_max() as u64)));
        drop(all);
        client.txn().then(raftmap_client::Operation::get("key")).wait(LONG).await.unwrap();
    }
}
