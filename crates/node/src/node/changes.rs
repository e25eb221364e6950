//! Applies the Redis port's writes to a map.
//!
//! **Invariant:** a change is applied at most once, although the node retries it. All attempts carry the same session tag.
//!
//! For example, the leader commits a change as entry 500, and fails before it responds. The retry becomes entry 503 at
//! the next leader. The session knows its tag, so that entry changes nothing and returns the result of entry 500.

use std::time::Duration;

use bytes::Bytes;
use raftmap_state::{Answer, MapName, Operation, PackedTxn, Txn, WriteRequest};

use super::Node;
use super::large_writes::call;
use super::named_commits::CommitName;
use super::own_writes::Retries;
use crate::api::{Code, Failure, FailureOutcome, by_deadline};

/// Requests in flight delay all other writes, so their total size is limited. A larger request is sent alone.
pub(super) const REQUEST_BYTES_IN_FLIGHT_MAX: u32 = 8 << 20;
/// Smaller requests are not counted, because the window of their session limits them.
const COUNTED_BYTES_MIN: u32 = 4 << 10;

/// What [`Node::commit_change`] applies.
#[expect(clippy::large_enum_variant, reason = "a box would cost each transaction an allocation")]
pub enum Change {
    /// A write of the client port, within its limits.
    Request(WriteRequest),
    /// A transaction within these limits, and without `otherwise`. Unlike a request, it reads no values that it replaces,
    /// deletes or extends.
    WithResults(Txn),
    /// A transaction of any size, without results.
    Packed(PackedTxn),
}

impl Change {
    fn long_keys(&self) -> Vec<Bytes> {
        match self {
            Self::Request(request) => request.long_keys(),
            Self::WithResults(txn) => txn.then.iter().filter_map(Operation::long_key).collect(),
            Self::Packed(txn) => txn.long_keys().to_vec(),
        }
    }
}

/// Reports `TooLarge` as not applied. Every attempt meets the same limit, so no earlier one was applied either.
fn within_port_limits(failure: Failure) -> Failure {
    match failure.code {
        Code::TooLarge => Failure { outcome: FailureOutcome::NotApplied, ..failure },
        _ => failure,
    }
}

impl Node {
    /// Applies a change. `step_timeout` applies to each of its log entries. Only a packed transaction that
    /// [fits one entry](Self::fits_one_entry), and sets no long key, can have a `name`.
    ///
    /// # Errors
    /// Fails as a put does, and also if the session of the name has expired.
    #[doc(hidden)]
    pub async fn commit_change(
        &self,
        map: &MapName,
        change: Change,
        name: Option<&CommitName>,
        step_timeout: Duration,
    ) -> Result<Answer, Failure> {
        self.admit_long_keys(map, change.long_keys(), None).await?;
        match (change, name) {
            (Change::Packed(txn), Some(name)) => self.commit_as(name, map, txn, step_timeout).await,
            (_, Some(_)) => unreachable!("only a packed transaction has a name"),
            (Change::Packed(txn), None) => self.commit_packed(map, txn, None, step_timeout).await,
            (Change::Request(request), None) => {
                self.commit_request(map, &request, step_timeout).await.map_err(within_port_limits)
            }
            (Change::WithResults(txn), None) => {
                self.shared.limits.check_txn(&txn)?;
                let mut packed = PackedTxn::default();
                txn.conditions.iter().for_each(|condition| packed.when(condition));
                txn.then.iter().for_each(|operation| packed.then(operation));
                let answer_bytes_max = Some(self.shared.limits.answer_bytes_max);
                self.commit_packed(map, packed, answer_bytes_max, step_timeout)
                    .await
                    .map_err(within_port_limits)
            }
        }
    }

    async fn commit_request(
        &self,
        map: &MapName,
        request: &WriteRequest,
        timeout: Duration,
    ) -> Result<Answer, Failure> {
        self.shared.limits.check_write(request, None)?;
        let call = call(timeout);
        let bytes = u32::try_from(request.size_bytes()).unwrap_or(u32::MAX).min(REQUEST_BYTES_IN_FLIGHT_MAX);
        let _permit = if bytes < COUNTED_BYTES_MIN {
            None
        } else {
            let permit = async { Ok(self.shared.request_permits.acquire_many(bytes).await) };
            Some(Box::pin(by_deadline(call.deadline, FailureOutcome::NotApplied, permit)).await?)
        };
        self.write_request(&self.shared.request_session, (map, request, None), Retries::AsClientsDo, call)
            .await
    }
}
