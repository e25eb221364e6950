//! What to do after a failed attempt. Pure: no clock, no sockets; random numbers are arguments.

use std::time::Duration;

use buffa::EnumValue;
use raftmap_proto::v1::Failure;
use raftmap_proto::v1::failure::{Code, Outcome};

use crate::error::{AccessRefusal, CLUSTER_HEADER, Cause, Error};
use crate::validity;

/// The longest pause before an attempt, unless a server requests a longer one.
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// The longest pause before the second attempt. It doubles with each attempt.
const PAUSE_FIRST: Duration = Duration::from_millis(10);
/// The longest pause that a server can request.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(5);

/// How to continue after a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// Do not retry: the failure is permanent.
    End,
    /// Retry at another server, if there is one.
    Elsewhere,
    /// Retry at the leader. The failure does not count against the server that was used.
    Again,
    /// Retry in a new session, as a new write. Only safe if no earlier attempt may have been applied.
    NewSession,
}

/// A failed attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failed {
    /// Whether this attempt may have been applied, or may still be.
    pub(crate) maybe_applied: bool,
    pub(crate) next: Next,
    pub(crate) cause: Box<Cause>,
    /// The leader's address, if the server included it.
    pub(crate) leader: Option<String>,
    /// The pause that the server requests.
    pub(crate) retry_after: Duration,
    /// Whether the next attempt gets more time: the server is slow, its queue of turns is long, or the response may be large.
    pub(crate) needs_more_time: bool,
    /// Whether a certificate has expired, or is not valid yet.
    pub(crate) has_invalid_dates: bool,
    /// Whether only servers of another cluster respond.
    pub(crate) meets_other_cluster: bool,
}

impl Failed {
    fn locally(server: &str, maybe_applied: bool, reason: String) -> Self {
        Self {
            maybe_applied,
            next: Next::Elsewhere,
            cause: Box::new(Cause { reason, server: server.to_owned(), ..Cause::default() }),
            leader: None,
            retry_after: Duration::ZERO,
            has_invalid_dates: false,
            meets_other_cluster: false,
            needs_more_time: false,
        }
    }

    /// The request was not sent.
    pub(crate) fn not_sent(server: &str, reason: impl Into<String>) -> Self {
        Self::locally(server, false, reason.into())
    }

    /// The request was not sent, because the server does not belong to the client's cluster.
    pub(crate) fn other_cluster(server: &str) -> Self {
        Self::not_sent(server, "this address leads to another cluster")
    }

    /// The same failure, while only the servers of another cluster respond, at these `endpoints`.
    pub(crate) fn meeting_only(self, endpoints: &[String]) -> Self {
        let reason = format!(
            "the servers at {} belong to another cluster, and this client stays with its own: if the cluster was \
             restored or replaced on purpose, restart the program",
            endpoints.join(", ")
        );
        // The code and the field with which such a server refuses a request.
        let (code, field) = (Some(Code::NODE_UNFIT), CLUSTER_HEADER.to_owned());
        let cause = Box::new(Cause { reason, code, field, ..Cause::default() });
        Self { cause, meets_other_cluster: true, ..self }
    }

    /// The connection failed because one side rejected the other's certificate.
    pub(crate) fn certificate_rejected(server: &str, reason: impl Into<String>) -> Self {
        let reason: String = reason.into();
        let has_invalid_dates = validity::is_about_dates(&reason);
        let mut failed = Self { has_invalid_dates, ..Self::not_sent(server, validity::of_server(reason)) };
        failed.cause.code = Some(Code::UNAUTHENTICATED);
        failed
    }

    /// Why access was refused, if it was.
    pub(crate) fn refusal(&self) -> Option<AccessRefusal> {
        if self.has_invalid_dates {
            Some(AccessRefusal::CertificateDates)
        } else {
            AccessRefusal::of(&self.cause)
        }
    }

    /// The request was sent, and the connection was lost before the response arrived.
    pub(crate) fn lost(server: &str, reason: impl Into<String>) -> Self {
        Self::locally(server, true, reason.into())
    }

    /// The attempt timed out.
    pub(crate) fn timed_out(server: &str, sent: bool, after: Duration) -> Self {
        let mut failed = Self::locally(server, sent, format!("no answer within {after:?}"));
        failed.cause.code = Some(Code::DEADLINE);
        failed
    }

    /// The same failure for a read, which can time out just because its response is large.
    pub(crate) fn of_read(self) -> Self {
        Self { needs_more_time: self.cause.code == Some(Code::DEADLINE), ..self.without_effect() }
    }

    /// The server responded with a failure.
    pub(crate) fn refused(server: &str, failure: Failure) -> Self {
        let code = failure.code.as_known();
        let unknown = failure.outcome != EnumValue::from(Outcome::NOT_APPLIED);
        let mut failed = Self {
            // A server that does not know the session has not applied this attempt. Only earlier attempts may have been
            // applied.
            maybe_applied: unknown && code != Some(Code::SESSION_UNKNOWN),
            next: next(code),
            cause: Box::new(Cause {
                reason: failure.reason,
                code,
                field: failure.field,
                limit: failure.limit,
                server: server.to_owned(),
                attempts: 0,
            }),
            leader: Some(failure.leader)
                .filter(|leader| !leader.is_empty() && !leader.eq_ignore_ascii_case(server)),
            retry_after: Duration::from_millis(failure.retry_after_ms.into()).min(RETRY_AFTER_MAX),
            has_invalid_dates: false,
            meets_other_cluster: false,
            needs_more_time: code == Some(Code::DEADLINE),
        };
        // The next attempt starts at the end of the queue.
        failed.needs_more_time |= failed.was_held();
        failed
    }

    /// Whether a write has waited at the leader for the turn of a transaction, and could not wait any longer.
    pub(crate) fn was_held(&self) -> bool {
        self.cause.code == Some(Code::OVERLOADED) && self.cause.field == "turn"
    }

    /// Whether a retry at the same server would fail again. Another one may still work.
    pub(crate) fn is_final(&self) -> bool {
        self.next == Next::End || self.cause.code == Some(Code::UNAUTHENTICATED)
    }

    /// The same failure, but retried at another server, without the pause that this server requested.
    pub(crate) fn retry_elsewhere(self) -> Self {
        Self { next: Next::Elsewhere, retry_after: Duration::ZERO, ..self }
    }

    /// The same failure for a call that changes nothing, such as a read.
    pub(crate) fn without_effect(self) -> Self {
        Self { maybe_applied: false, ..self }
    }
}

fn next(code: Option<Code>) -> Next {
    match code {
        Some(Code::OVERLOADED) => Next::Again,
        Some(
            Code::NO_LEADER
            | Code::NO_QUORUM
            | Code::DEADLINE
            | Code::LEADERSHIP_LOST
            | Code::NODE_UNFIT
            | Code::SHUTTING_DOWN
            | Code::BEHIND,
        ) => Next::Elsewhere,
        // The servers have forgotten the session, or another client uses the same one.
        Some(Code::SESSION_UNKNOWN | Code::SEQUENCE_FORGOTTEN | Code::SEQUENCE_REUSED) => Next::NewSession,
        _ => Next::End,
    }
}

/// The failed attempts of a call so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    attempts: u32,
    maybe_applied: bool,
    last: Option<Box<Cause>>,
}

impl History {
    /// Adds a failed attempt and returns how to continue.
    pub(crate) fn record(&mut self, failed: &Failed) -> Next {
        // A timeout, here or at the server, explains less than an earlier failure, so it does not replace that as the
        // cause.
        if failed.cause.code == Some(Code::DEADLINE) {
            self.record_timeout(failed);
        } else {
            self.attempts += 1;
            self.maybe_applied |= failed.maybe_applied;
            self.last = Some(failed.cause.clone());
        }
        match failed.next {
            // In a new session, the write could be applied a second time.
            Next::NewSession if self.maybe_applied => Next::End,
            next => next,
        }
    }

    /// Whether an attempt may have been applied, or may still be.
    pub(crate) fn maybe_applied(&self) -> bool {
        self.maybe_applied
    }

    /// Adds an attempt that timed out. The cause of an earlier attempt is kept, because it explains more.
    pub(crate) fn record_timeout(&mut self, failed: &Failed) {
        self.attempts += 1;
        self.maybe_applied |= failed.maybe_applied;
        self.last.get_or_insert_with(|| failed.cause.clone());
    }

    /// Records that the call was not sent because the client had too much in flight. `unit` names what `limit` counts,
    /// such as "reads".
    pub(crate) fn record_limit(&mut self, limit: usize, unit: &str) {
        self.last.get_or_insert_with(|| {
            Box::new(Cause {
                reason: format!("not sent: this client already had {limit} {unit} in flight, its limit"),
                code: Some(Code::OVERLOADED),
                limit: limit as u64,
                ..Cause::default()
            })
        });
    }

    /// The pause before the next attempt. After the first failure, another server is tried immediately. Later pauses
    /// grow exponentially up to a maximum, with full jitter: `random` is a random number below 1. Otherwise calls that
    /// failed together would also retry together.
    pub(crate) fn pause(&self, failed: &Failed, random: f64) -> Duration {
        if failed.was_held() || (self.attempts <= 1 && failed.next != Next::Again) {
            return failed.retry_after;
        }
        let doublings = self.attempts.saturating_sub(1).min(16);
        let bound = (PAUSE_FIRST * (1 << doublings)).min(PAUSE_MAX);
        failed.retry_after + bound.mul_f64(random)
    }

    /// The error of a call after a permanent failure.
    pub(crate) fn into_error(self) -> Error {
        let mut cause = self.last.unwrap_or_default();
        cause.attempts = self.attempts;
        if self.maybe_applied { Error::OutcomeUnknown(cause) } else { Error::NotApplied(cause) }
    }

    /// The error of a call whose timeout has passed.
    pub(crate) fn give_up(mut self, timeout: Duration) -> Error {
        let last = self.last.get_or_insert_with(|| {
            let reason = "there was no time for an attempt".to_owned();
            Box::new(Cause { reason, code: Some(Code::DEADLINE), ..Cause::default() })
        });
        last.reason = format!("{}; gave up after {timeout:?}", last.reason);
        self.into_error()
    }
}

#[cfg(test)]
mod tests {
    use buffa::Enumeration;
    use serde_json::{Value, json};

    use super::*;

    fn refused(code: Code, outcome: Outcome) -> Failed {
        Failed::refused("a:1", Failure { code: code.into(), outcome: outcome.into(), ..Failure::default() })
    }

    fn history(attempts: &[Failed]) -> History {
        let mut history = History::default();
        for failed in attempts {
            history.record(failed);
        }
        history
    }

    #[test]
    fn failures_continue_as_the_table_of_all_clients_says() {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../proto/proto/retry.json");
        let table: Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
        let row = |failed: Failed| {
            let next = match failed.next {
                Next::End => "end",
                Next::Elsewhere => "elsewhere",
                Next::Again => "again",
                Next::NewSession => "new_session",
            };
            json!({ "next": next, "maybe_applied": failed.maybe_applied })
        };
        assert_eq!(table["failures"].as_object().unwrap().len(), Code::values().len());
        for &code in Code::values() {
            let listed = &table["failures"][code.proto_name()];
            for (outcome, is_unknown) in [(Outcome::NOT_APPLIED, false), (Outcome::UNKNOWN, true)] {
                let maybe_applied = listed["maybe_applied"].as_bool().unwrap_or(is_unknown);
                let expected = json!({ "next": listed["next"], "maybe_applied": maybe_applied });
                assert_eq!(row(refused(code, outcome)), expected, "{code:?}");
            }
        }
        let no_response = json!({
            "not_sent": row(Failed::not_sent("a:1", "refused")),
            "connection_lost": row(Failed::lost("a:1", "reset")),
            "timed_out": row(Failed::timed_out("a:1", true, PAUSE_FIRST)),
        });
        assert_eq!(no_response, table["no_response"]);
    }

    #[test]
    fn a_call_is_not_applied_only_if_no_attempt_was() {
        let certain = refused(Code::NO_LEADER, Outcome::NOT_APPLIED);
        let uncertain = refused(Code::LEADERSHIP_LOST, Outcome::UNKNOWN);
        assert!(!history(&[certain.clone(), certain.clone()]).into_error().maybe_applied());
        assert!(history(&[uncertain.clone(), certain.clone()]).into_error().maybe_applied());
        assert!(history(&[certain, uncertain]).into_error().maybe_applied());
        assert!(!history(&[]).give_up(PAUSE_MAX).maybe_applied());
    }

    #[test]
    fn an_unrecognized_outcome_counts_as_unknown() {
        let failure =
            Failure { outcome: EnumValue::Unknown(9), code: EnumValue::Unknown(99), ..Failure::default() };
        let failed = Failed::refused("a:1", failure);
        assert!(failed.maybe_applied);
        assert_eq!(failed.next, Next::End);
    }

    #[test]
    fn a_write_moves_to_a_new_session_only_if_the_old_one_cannot_have_applied_it() {
        let forgotten = refused(Code::SESSION_UNKNOWN, Outcome::UNKNOWN);
        assert_eq!(History::default().record(&forgotten), Next::NewSession);
        let mut lost_before = history(&[Failed::lost("a:1", "the connection broke")]);
        assert_eq!(lost_before.record(&forgotten), Next::End);
        assert!(lost_before.into_error().maybe_applied());
    }

    #[test]
    fn a_leader_hint_that_names_the_server_itself_is_ignored() {
        let hint = |leader: &str| {
            Failed::refused("a:1", Failure { leader: leader.to_owned(), ..Failure::default() }).leader
        };
        assert_eq!(hint("b:1").as_deref(), Some("b:1"));
        assert_eq!(hint("a:1"), None);
        assert_eq!(hint(""), None);
    }

    #[test]
    fn pauses_grow_to_a_maximum_and_include_what_the_server_requests() {
        let failed = Failed::not_sent("a:1", "refused");
        let pause =
            |attempts: usize, failed: &Failed| history(&vec![failed.clone(); attempts]).pause(failed, 1.0);
        assert_eq!(pause(1, &failed), Duration::ZERO, "another server is tried immediately");
        assert_eq!(pause(2, &failed), Duration::from_millis(20));
        assert_eq!(pause(3, &failed), Duration::from_millis(40));
        assert_eq!(pause(100, &failed), PAUSE_MAX);
        let busy = |ms| Failed {
            retry_after: Duration::from_millis(ms),
            ..refused(Code::OVERLOADED, Outcome::NOT_APPLIED)
        };
        assert_eq!(pause(1, &busy(0)), PAUSE_FIRST, "an overloaded server gets a pause");
        assert_eq!(pause(1, &busy(70)), Duration::from_millis(80));
        let excessive = Failure { retry_after_ms: u32::MAX, ..Failure::default() };
        assert_eq!(Failed::refused("a:1", excessive).retry_after, RETRY_AFTER_MAX);
    }

    #[test]
    fn an_earlier_failure_is_reported_instead_of_a_timeout() {
        let mut history = history(&[refused(Code::NO_QUORUM, Outcome::NOT_APPLIED)]);
        history.record_timeout(&Failed::timed_out("b:1", true, PAUSE_FIRST));
        let error = history.give_up(Duration::from_secs(1));
        assert!(error.maybe_applied(), "the attempt that timed out may have been applied");
        assert_eq!(error.cause().code, Some(Code::NO_QUORUM));
        assert_eq!(error.cause().attempts, 2);
    }

    #[test]
    fn an_earlier_failure_is_reported_instead_of_a_timeout_at_a_server() {
        let no_quorum = refused(Code::NO_QUORUM, Outcome::NOT_APPLIED);
        let history = history(&[no_quorum, refused(Code::DEADLINE, Outcome::NOT_APPLIED)]);
        let error = history.give_up(Duration::from_secs(1));
        assert_eq!((error.cause().code, error.cause().attempts), (Some(Code::NO_QUORUM), 2));
    }
}
