//! Why a request to the map failed.

use raftmap_client::{Code, Error};
use raftmap_node::api::{self, Failure, FailureOutcome};
use raftmap_redis_data::refusal::{HELD, Refusal};

#[derive(Clone, Debug)]
pub(crate) enum MapError {
    /// The cluster rejects requests at present or cannot be reached. Nothing was applied.
    Refused(Refusal),
    /// This request is rejected, and nothing was applied. If it combined several commands, some of them may succeed alone.
    Invalid(Refusal),
    /// It is unknown whether the write was applied. The connection is closed, which tells the client so.
    Unknown(String),
}

impl MapError {
    /// Whether a write has only waited too long for the turn of another one.
    pub(crate) fn was_held(&self) -> bool {
        matches!(self, Self::Refused(refusal) if *refusal == HELD)
    }

    /// Commands about other keys must not fail with it.
    pub(super) fn of_bad_value(failure: &Failure) -> Self {
        Self::Invalid(Refusal(format!("ERR {}", failure.reason).into()))
    }

    pub(super) fn of_write(failure: Failure) -> Self {
        let refusal = |prefix| Refusal(format!("{prefix} {}", failure.reason).into());
        match (failure.outcome, failure.code) {
            (FailureOutcome::Unknown, _) => Self::Unknown(failure.reason),
            _ if failure.was_held() => Self::Refused(HELD),
            (_, api::Code::TooLarge | api::Code::Invalid) => Self::Invalid(refusal("ERR")),
            (_, api::Code::DiskFull) => Self::Invalid(refusal("OOM")),
            _ => Self::Refused(refusal("LOADING")),
        }
    }
}

/// The request itself is rejected, for example for its arguments or its user's rights.
impl From<Refusal> for MapError {
    fn from(refusal: Refusal) -> Self {
        Self::Invalid(refusal)
    }
}

/// The failure of a scan.
impl From<Error> for MapError {
    fn from(error: Error) -> Self {
        let refusal = |prefix| Refusal(format!("{prefix} {}", error.cause().reason).into());
        match error.cause().code {
            Some(Code::TOO_LARGE | Code::INVALID) => Self::Invalid(refusal("ERR")),
            // Clients retry after this error code.
            _ => Self::Refused(refusal("LOADING")),
        }
    }
}

/// The failure of a read.
impl From<Failure> for MapError {
    fn from(failure: Failure) -> Self {
        let prefix = if failure.code == api::Code::Invalid { "ERR" } else { "LOADING" };
        Self::Refused(Refusal(format!("{prefix} {}", failure.reason).into()))
    }
}
