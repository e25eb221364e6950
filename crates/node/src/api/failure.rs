//! Describes why a request failed, and whether it may have changed the map.

use std::future::Future;
use std::time::{Duration, Instant};

use raftmap_replica::Reason;
use raftmap_state::Refusal;
use raftmap_state::validate::{InvalidRequest, VALUE_BYTES_CEILING};

/// Delay before a client tries again to open a session if all sessions are in use.
const SESSIONS_RETRY_AFTER: Duration = Duration::from_secs(1);

/// Why a request failed: `Failure` of `map.proto`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Failure {
    /// The kind of failure.
    pub code: Code,
    /// Whether the request may have been applied.
    pub outcome: FailureOutcome,
    /// Explains what happened and what to do.
    pub reason: String,
    /// The client address of the leader (`host:port`), if known.
    pub leader: Option<String>,
    /// For [`Code::Invalid`] and [`Code::TooLarge`]: the path of the field in `map.proto`.
    pub field: Option<&'static str>,
    /// For [`Code::TooLarge`] and [`Code::Overloaded`]: the limit.
    pub limit: Option<u64>,
    /// Time after which a retry makes sense.
    pub retry_after: Option<Duration>,
}

/// Whether a request that failed may have changed the map.
pub use raftmap_raft::Outcome as FailureOutcome;
pub use raftmap_state::Code;

const OUTDATED: &str = "users";

impl Failure {
    /// A failure of a request that was certainly not applied.
    pub fn not_applied(code: Code, reason: impl Into<String>) -> Self {
        Self {
            code,
            outcome: FailureOutcome::NotApplied,
            reason: reason.into(),
            leader: None,
            field: None,
            limit: None,
            retry_after: None,
        }
    }

    /// A failure of a request that may have been applied, or may be later.
    pub fn unknown(code: Code, reason: impl Into<String>) -> Self {
        Self { outcome: FailureOutcome::Unknown, ..Self::not_applied(code, reason) }
    }

    /// Whether the users or records on which a request relied have changed before it was applied.
    #[doc(hidden)]
    pub fn is_outdated(&self) -> bool {
        self.code == Code::Overloaded && self.field == Some(OUTDATED)
    }

    /// The field of a failure that [was held](Self::was_held).
    #[doc(hidden)]
    pub const HELD: &str = "turn";

    /// Whether the turn of another transaction has held a write until its time was nearly over.
    #[doc(hidden)]
    pub fn was_held(&self) -> bool {
        self.code == Code::Overloaded && self.field == Some(Self::HELD)
    }

    /// Adds the field that caused the failure.
    #[must_use]
    pub fn in_field(self, field: &'static str) -> Self {
        Self { field: Some(field), ..self }
    }

    /// Adds the limit that was exceeded.
    #[must_use]
    pub fn over_limit(self, limit: u64) -> Self {
        Self { limit: Some(limit), ..self }
    }

    /// Adds the time after which to retry.
    #[must_use]
    pub fn retry_after(self, delay: Duration) -> Self {
        Self { retry_after: Some(delay), ..self }
    }
}

impl From<InvalidRequest> for Failure {
    fn from(invalid: InvalidRequest) -> Self {
        Self {
            field: Some(invalid.field()),
            limit: invalid.limit(),
            ..Self::not_applied(invalid.code(), reason_of(&invalid))
        }
    }
}

/// A limit that a setting controls has the same message in every call and field.
fn reason_of(invalid: &InvalidRequest) -> String {
    let &InvalidRequest::TooLarge { field, actual, limit, unit } = invalid else {
        return invalid.to_string();
    };
    let (subject, setting) = match (field.rsplit('.').next().unwrap_or_default(), unit) {
        // No setting goes beyond this.
        _ if limit >= VALUE_BYTES_CEILING as u64 && unit == "bytes" => return invalid.to_string(),
        (_, "keys and operations") => ("request", "--operations-max; in place of etcd, --max-txn-ops"),
        ("request", _) => ("request", "--request-bytes-max; in place of etcd, --max-request-bytes"),
        ("value", _) => ("value", "--value-bytes-max"),
        ("key" | "keys" | "delete" | "get" | "to", "bytes") => ("key", "--key-bytes-max"),
        // A bound can be one byte longer: right after the longest key.
        ("start" | "end", _) => {
            return reason_of(&InvalidRequest::TooLarge { field: "key", actual, limit: limit - 1, unit });
        }
        _ => return invalid.to_string(),
    };
    format!("the {subject} has {actual} {unit}, but the limit is {limit} ({setting})")
}

/// A refused entry changes no key, so this attempt was not applied. Earlier attempts with the same session tag may have
/// been.
impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self { limit: refusal.limit(), ..Self::not_applied(refusal.code(), refusal.to_string()) }
    }
}

/// Leaves [`Failure::leader`] empty: a replica knows the leader's ID, not its address.
impl From<raftmap_replica::Failure> for Failure {
    fn from(failure: raftmap_replica::Failure) -> Self {
        if failure.reason == Reason::Refused(Refusal::ConditionsFail) {
            // Transactions that wait are not refused, so it is a guard that has failed. Clients retry after this code.
            let outdated =
                Self::not_applied(Code::Overloaded, "the users have changed during the request; retry");
            return Self { outcome: failure.outcome, ..outdated.in_field(OUTDATED) };
        }
        if failure.reason == Reason::Held {
            let held = Self::not_applied(Code::Overloaded, failure.reason.to_string());
            return Self { outcome: failure.outcome, ..held.in_field(Self::HELD) };
        }
        let (code, limit) = (failure.reason.code(), failure.reason.limit());
        // A delay is set because each attempt adds an entry to the log.
        let is_full = matches!(failure.reason, Reason::Refused(Refusal::TooManySessions { .. }));
        let retry_after = is_full.then_some(SESSIONS_RETRY_AFTER);
        // By this field, `raftmap member replace` knows that it must try the next ID.
        let field = matches!(failure.reason, Reason::MemberRemoved { .. }).then_some("member.id");
        let described = Self::not_applied(code, failure.to_string());
        Self { outcome: failure.outcome, field, limit, retry_after, ..described }
    }
}

/// Runs `request`. At the deadline, it fails with [`Code::Deadline`] and `outcome`.
///
/// # Errors
/// Fails if `request` fails, or at the deadline.
pub async fn by_deadline<T>(
    deadline: Instant,
    outcome: FailureOutcome,
    request: impl Future<Output = Result<T, Failure>> + Send,
) -> Result<T, Failure> {
    match tokio::time::timeout_at(deadline.into(), request).await {
        Ok(result) => result,
        Err(_) => {
            let reason = "the request timed out";
            Err(Failure { outcome, ..Failure::not_applied(Code::Deadline, reason) })
        }
    }
}
