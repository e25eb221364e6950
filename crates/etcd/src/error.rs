//! Errors for clients. Those that etcd has, too, have its status and its text: clients compare them word for word.

use std::borrow::Cow;

use http::StatusCode;
use raftmap_node::api::{Code, Failure, FailureOutcome};
use raftmap_node::observe::limits::SharedLimit;
use raftmap_state::validate::InvalidRequest;
use raftmap_state::versioned::Rejection;

/// A status of gRPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    Unknown = 2,
    InvalidArgument = 3,
    NotFound = 5,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    Unauthenticated = 16,
}

impl Status {
    /// The status that etcd's JSON gateway responds with.
    pub(crate) fn in_http(self) -> StatusCode {
        match self {
            Self::Unknown | Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            Self::InvalidArgument | Self::FailedPrecondition | Self::OutOfRange => StatusCode::BAD_REQUEST,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::PermissionDenied => StatusCode::FORBIDDEN,
            Self::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
            Self::Unimplemented => StatusCode::NOT_IMPLEMENTED,
            Self::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Self::Unauthenticated => StatusCode::UNAUTHORIZED,
        }
    }
}

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Error {
    pub(crate) status: Status,
    pub(crate) message: Cow<'static, str>,
    /// The cause in raftmap's terms, for logs and metrics. `None`: the error is a regular response, such as "compacted".
    pub(crate) failure: Option<Box<Failure>>,
}

/// The field of a failure whose request names no user.
pub(crate) const USER_FIELD: &str = "user";

pub(crate) const EMPTY_KEY: Error = Error::new(Status::InvalidArgument, "etcdserver: key is not provided");
pub(crate) const KEY_NOT_FOUND: Error = Error::new(Status::InvalidArgument, "etcdserver: key not found");
pub(crate) const VALUE_PROVIDED: Error = Error::new(Status::InvalidArgument, "etcdserver: value is provided");
pub(crate) const LEASE_PROVIDED: Error = Error::new(Status::InvalidArgument, "etcdserver: lease is provided");
pub(crate) const TOO_MANY_OPERATIONS: Error =
    Error::new(Status::InvalidArgument, "etcdserver: too many operations in txn request");
pub(crate) const DUPLICATE_KEY: Error =
    Error::new(Status::InvalidArgument, "etcdserver: duplicate key given in txn request");
pub(crate) const AUTHENTICATION_FAILED: Error =
    Error::new(Status::InvalidArgument, "etcdserver: authentication failed, invalid user ID or password");
pub(crate) const NO_USER: Error = Error::new(Status::InvalidArgument, "etcdserver: user name is empty");
pub(crate) const NO_AUTHENTICATION: Error = refused("etcdserver: authentication is not enabled");
pub(crate) const NO_LEADER: Error = Error::new(Status::Unavailable, "etcdserver: no leader");
pub(crate) const STOPPED: Error = Error::new(Status::Unavailable, "etcdserver: server stopped");
pub(crate) const STARTING: Error =
    Error::new(Status::Unavailable, "raftmap: this server is starting, and has not found a leader yet");
pub(crate) const TIMED_OUT: Error = Error::new(Status::Unavailable, "etcdserver: request timed out");

/// A request that the current state does not allow, with etcd's text.
pub(crate) const fn refused(message: &'static str) -> Error {
    Error::new(Status::FailedPrecondition, message)
}

impl Error {
    pub(crate) const fn new(status: Status, message: &'static str) -> Self {
        Self { status, message: Cow::Borrowed(message), failure: None }
    }

    /// A request that is wrong in a way for which etcd has no text.
    pub(crate) fn invalid(reason: impl Into<String>) -> Self {
        Failure::not_applied(Code::Invalid, reason).into()
    }

    /// A request for something that raftmap does not have.
    pub(crate) fn unsupported(reason: impl Into<String>) -> Self {
        Self {
            status: Status::Unimplemented,
            ..Self::explained(Failure::not_applied(Code::Unsupported, reason))
        }
    }

    /// The status for a failure, with its own text instead of etcd's.
    pub(crate) fn explained(failure: Failure) -> Self {
        Self { message: format!("raftmap: {}", failure.reason).into(), ..failure.into() }
    }

    fn own(status: Status, failure: &Failure) -> Self {
        Self { status, message: format!("raftmap: {}", failure.reason).into(), failure: None }
    }

    pub(crate) fn because_of(self, failure: Failure) -> Self {
        Self { failure: Some(Box::new(failure)), ..self }
    }

    /// For a write by gRPC: if this server was too busy to start it, or `is_refusing` all requests, the only error after
    /// which Go's client sends a write again. The reason is in the server's log.
    pub(crate) fn retried_by_go(self, is_refusing: bool) -> Self {
        let may_repeat = |failure: &Failure| {
            (failure.code == Code::Overloaded || is_refusing) && failure.outcome == FailureOutcome::NotApplied
        };
        match self.status == Status::Unavailable && self.failure.as_deref().is_some_and(may_repeat) {
            true => Self { message: "there is no connection available".into(), ..self },
            false => self,
        }
    }

    /// The error as gRPC for Go prints it. etcd's clients look for this form in the reason for a cancelled watch.
    pub(crate) fn as_reason(&self) -> String {
        format!("rpc error: code = {:?} desc = {}", self.status, self.message)
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        let unavailable = |message| Self::new(Status::Unavailable, message);
        let may_be_applied = failure.outcome == FailureOutcome::Unknown;
        let error = match failure.code {
            Code::Invalid if failure.field == Some("key") => EMPTY_KEY,
            Code::TooLarge if failure.field == Some("operations") => TOO_MANY_OPERATIONS,
            Code::TooLarge if failure.field == Some("ttl") => {
                Self::new(Status::OutOfRange, "etcdserver: too large lease TTL")
            }
            Code::TooLarge if failure.field.is_none_or(|field| field == "request") => {
                Self::new(Status::InvalidArgument, "etcdserver: request is too large")
            }
            Code::Invalid | Code::TooLarge => Self::own(Status::InvalidArgument, &failure),
            Code::Unauthenticated if failure.field == Some(USER_FIELD) => NO_USER,
            Code::Unauthenticated => Self::new(Status::Unauthenticated, "etcdserver: invalid auth token"),
            Code::Denied => Self::new(Status::PermissionDenied, "etcdserver: permission denied"),
            Code::Deadline | Code::Behind => TIMED_OUT,
            Code::Overloaded if may_be_applied => TIMED_OUT,
            Code::ShuttingDown => STOPPED,
            // Clients take all of the following errors to mean that nothing was applied.
            _ if may_be_applied => {
                unavailable("etcdserver: request timed out, possibly due to previous leader failure")
            }
            Code::NoLeader | Code::NoQuorum => NO_LEADER,
            Code::LeadershipLost => unavailable("etcdserver: leader changed"),
            Code::NodeUnfit => unavailable("etcdserver: unhealthy cluster"),
            Code::Unsupported => unavailable("etcdserver: not capable"),
            // Clients would not try again after etcd's "too many requests".
            Code::Overloaded => Self::own(Status::Unavailable, &failure),
            Code::DiskFull if SharedLimit::named_in(&failure.reason) == Some(SharedLimit::Index) => {
                Self::own(Status::ResourceExhausted, &failure)
            }
            Code::DiskFull => {
                Self::new(Status::ResourceExhausted, "etcdserver: mvcc: database space exceeded")
            }
            _ => Self::own(Status::Internal, &failure),
        };
        error.because_of(failure)
    }
}

impl From<InvalidRequest> for Error {
    fn from(invalid: InvalidRequest) -> Self {
        Failure::from(invalid).into()
    }
}

impl From<Rejection> for Error {
    fn from(rejection: Rejection) -> Self {
        let out_of_range = |message| Self::new(Status::OutOfRange, message);
        match rejection {
            Rejection::KeyNotFound => KEY_NOT_FOUND,
            Rejection::LeaseNotFound => Self::new(Status::NotFound, "etcdserver: requested lease not found"),
            Rejection::LeaseExists => refused("etcdserver: lease already exists"),
            Rejection::Compacted => out_of_range("etcdserver: mvcc: required revision has been compacted"),
            Rejection::FutureRevision => {
                out_of_range("etcdserver: mvcc: required revision is a future revision")
            }
            Rejection::TooManyLeases | Rejection::InUse => {
                // Another server would respond in the same way.
                let error = Self::explained(Failure::not_applied(Code::Overloaded, rejection.to_string()));
                Self { status: Status::ResourceExhausted, ..error }
            }
        }
    }
}
