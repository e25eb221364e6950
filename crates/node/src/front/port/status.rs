//! Encodes failures as a gRPC or Connect status, with the message `Failure` of `map.proto` as its detail.

use connectrpc::{ConnectError, ErrorCode, ErrorDetail};
use raftmap_proto::v1;

use crate::api::{Code, Failure, FailureOutcome};

/// Full name of the message, by which clients find it among the details of a status.
const FAILURE_TYPE: &str = "raftmap.v1.Failure";

pub(crate) const CODES: [Code; 21] = [
    Code::Unspecified,
    Code::Invalid,
    Code::TooLarge,
    Code::Overloaded,
    Code::NoLeader,
    Code::NoQuorum,
    Code::Deadline,
    Code::LeadershipLost,
    Code::DiskFull,
    Code::NodeUnfit,
    Code::ShuttingDown,
    Code::Unauthenticated,
    Code::Denied,
    Code::SessionUnknown,
    Code::SequenceForgotten,
    Code::SequenceReused,
    Code::Behind,
    Code::ScanLost,
    Code::Unsupported,
    Code::NotANumber,
    Code::OutOfRange,
];

/// Converts a failure to its message.
pub(crate) fn message(failure: &Failure) -> v1::Failure {
    v1::Failure {
        reason: failure.reason.clone(),
        outcome: match failure.outcome {
            FailureOutcome::Unknown => v1::failure::Outcome::UNKNOWN,
            FailureOutcome::NotApplied => v1::failure::Outcome::NOT_APPLIED,
        }
        .into(),
        leader: failure.leader.clone().unwrap_or_default(),
        code: i32::from(failure.code as u8).into(),
        field: failure.field.unwrap_or_default().to_owned(),
        limit: failure.limit.unwrap_or_default(),
        retry_after_ms: failure
            .retry_after
            .map_or(0, |delay| u32::try_from(delay.as_millis()).unwrap_or(u32::MAX)),
    }
}

/// Converts a failure to a status.
pub(crate) fn error(failure: &Failure) -> ConnectError {
    ConnectError::new(status(failure), failure.reason.clone())
        .with_detail(ErrorDetail::from_message(FAILURE_TYPE, &message(failure)))
}

/// The failure of a request whose operations are too many to decode and count.
pub(crate) fn too_many_operations() -> Failure {
    let reason = "the request has too many keys, conditions and operations (--operations-max)";
    Failure::not_applied(Code::TooLarge, reason).in_field("operations")
}

/// Adds a detail to a status that has none. Such a status comes from `connectrpc` itself, which could not decode the
/// request. Nothing was applied.
pub(crate) fn with_detail(error: ConnectError) -> ConnectError {
    if !error.details.is_empty() {
        return error;
    }
    // Its own text advises a setting of the library.
    if error.message.as_ref().is_some_and(|message| message.contains("with_element_memory_limit")) {
        return self::error(&too_many_operations());
    }
    let code = match error.code {
        ErrorCode::InvalidArgument => Code::Invalid,
        ErrorCode::ResourceExhausted | ErrorCode::OutOfRange => Code::TooLarge,
        ErrorCode::Unimplemented | ErrorCode::NotFound => Code::Unsupported,
        ErrorCode::DeadlineExceeded => Code::Deadline,
        ErrorCode::PermissionDenied => Code::Denied,
        ErrorCode::Unauthenticated => Code::Unauthenticated,
        _ => Code::Unspecified,
    };
    let reason = error.message.clone().unwrap_or_else(|| error.code.as_str().to_owned());
    let failure = Failure::not_applied(code, reason);
    error.with_detail(ErrorDetail::from_message(FAILURE_TYPE, &message(&failure)))
}

/// See the table at [`Code`]. UNAVAILABLE is used only if nothing was applied, because libraries retry it
/// automatically.
fn status(failure: &Failure) -> ErrorCode {
    match failure.code {
        Code::Unspecified => ErrorCode::Internal,
        Code::Invalid => ErrorCode::InvalidArgument,
        Code::TooLarge => ErrorCode::OutOfRange,
        Code::Overloaded | Code::DiskFull => ErrorCode::ResourceExhausted,
        Code::NoLeader
        | Code::NoQuorum
        | Code::NodeUnfit
        | Code::ShuttingDown
        | Code::LeadershipLost
        | Code::Behind => match failure.outcome {
            FailureOutcome::NotApplied => ErrorCode::Unavailable,
            FailureOutcome::Unknown => ErrorCode::Aborted,
        },
        Code::Deadline => ErrorCode::DeadlineExceeded,
        Code::Unauthenticated => ErrorCode::Unauthenticated,
        Code::Denied => ErrorCode::PermissionDenied,
        Code::SessionUnknown
        | Code::SequenceForgotten
        | Code::SequenceReused
        | Code::NotANumber
        | Code::OutOfRange => ErrorCode::FailedPrecondition,
        Code::ScanLost => ErrorCode::Aborted,
        Code::Unsupported => ErrorCode::Unimplemented,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_match_the_proto_file() {
        for code in CODES {
            let message = message(&Failure::not_applied(code, "why"));
            let known = message.code.as_known().unwrap();
            assert_eq!(format!("{known:?}"), code.name());
        }
    }

    #[test]
    fn unavailable_means_not_applied() {
        for code in CODES {
            assert_ne!(error(&Failure::unknown(code, "why")).code, ErrorCode::Unavailable, "{code:?}");
        }
        assert_eq!(error(&Failure::not_applied(Code::NoLeader, "why")).code, ErrorCode::Unavailable);
    }

    #[test]
    fn a_detail_is_added_only_to_a_status_without_one() {
        let bare = with_detail(ConnectError::invalid_argument("truncated"));
        assert_eq!(bare.details.len(), 1);
        let ours = error(&Failure::not_applied(Code::Denied, "no"));
        assert_eq!(with_detail(ours.clone()).details[0].value, ours.details[0].value);
    }
}
