//! Errors of calls. They first say whether a write may have been applied, and then why the call failed.

use std::fmt;

use raftmap_proto::v1::failure::Code;

/// The HTTP header with a cluster's identity. A request names the cluster that it is meant for, and the response to
/// `Members` names that of the server. An error about another cluster has this name as its field.
pub const CLUSTER_HEADER: &str = "raftmap-cluster";

/// Quotes a stored key for a message.
pub(crate) fn quoted(key: &[u8]) -> String {
    str::from_utf8(key).map_or_else(|_| format!("\"{}\"", key.escape_ascii()), |text| format!("{text:?}"))
}

/// Why a call failed, and whether its write may have been applied. A failed read is always [`Error::NotApplied`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No attempt was applied, and none will be. It is safe to repeat the call.
    #[error("not applied: {0}")]
    NotApplied(Box<Cause>),
    /// The write may have been applied, or may still be: an attempt reached a server, but its response was lost.
    /// Repeating the call could apply the write twice; read the key first.
    #[error("outcome unknown: {0}")]
    OutcomeUnknown(Box<Cause>),
}

impl Error {
    /// An error that the client raises itself.
    pub(crate) fn not_applied(code: Code, reason: impl Into<String>) -> Self {
        Self::NotApplied(Box::new(Cause { reason: reason.into(), code: Some(code), ..Cause::default() }))
    }

    /// Returns the cause.
    pub fn cause(&self) -> &Cause {
        match self {
            Self::NotApplied(cause) | Self::OutcomeUnknown(cause) => cause,
        }
    }

    /// Returns whether the write may have been applied.
    pub fn maybe_applied(&self) -> bool {
        matches!(self, Self::OutcomeUnknown(_))
    }
}

/// Why the last attempt failed. If that was only a timeout, the cause is that of an earlier attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cause {
    /// A message for people: what happened and what to do.
    pub reason: String,
    /// The server's error code. [`Code::DEADLINE`] is also used if the client's own timeout has passed, and
    /// [`Code::UNAUTHENTICATED`] if either side rejected the other's certificate. `None` if no server responded, for
    /// example because the connection was lost.
    pub code: Option<Code>,
    /// For [`Code::INVALID`] and [`Code::TOO_LARGE`]: the invalid field of the request. `raftmap-cluster`, with
    /// [`Code::NODE_UNFIT`], if the servers are not known to belong to the client's cluster. Otherwise empty.
    pub field: String,
    /// For [`Code::TOO_LARGE`] and [`Code::OVERLOADED`]: the limit that was exceeded. Otherwise 0.
    pub limit: u64,
    /// The server of that attempt (`host:port`); empty if there was none or if it is in this process.
    pub server: String,
    /// How many attempts the call made.
    pub attempts: u32,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let details = [
            self.code.map(|code| format!("{code:?}")),
            (!self.field.is_empty()).then(|| format!("field {}", self.field)),
            (self.limit > 0).then(|| format!("limit {}", self.limit)),
            (!self.server.is_empty()).then(|| format!("server {}", self.server)),
            (self.attempts > 1).then(|| format!("{} attempts", self.attempts)),
        ];
        let details = details.into_iter().flatten().collect::<Vec<_>>().join(", ");
        f.write_str(&self.reason)?;
        if details.is_empty() { Ok(()) } else { write!(f, " ({details})") }
    }
}

/// Why a client could not be created.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SetupError {
    /// No endpoint was given.
    #[error("no endpoint given: name at least one server as host:port")]
    NoEndpoint,
    /// An endpoint is not in the form `host:port`.
    #[error("{endpoint:?} is not an endpoint: {reason}; write host:port, an IPv6 address in brackets")]
    BadEndpoint {
        /// The endpoint as it was given.
        endpoint: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The CA certificate, client certificate, key or token is invalid.
    #[error("TLS: {0}")]
    Tls(String),
    /// No server responded in time, or all of them rejected the client.
    #[error("no server answered: {0}")]
    Unreachable(String),
}

/// Why a server and a client do not accept each other. The most specific reason sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AccessRefusal {
    /// The client lacks a permission.
    Denied,
    /// A certificate has expired, or is not valid yet.
    CertificateDates,
    /// A certificate or token is invalid for another reason.
    Unauthenticated,
}

impl AccessRefusal {
    /// The refusal that the code of `cause` stands for, if any.
    pub fn of(cause: &Cause) -> Option<Self> {
        match cause.code? {
            Code::DENIED => Some(Self::Denied),
            Code::UNAUTHENTICATED => Some(Self::Unauthenticated),
            _ => None,
        }
    }
}

/// A [`SetupError`], with the kind of refusal, which that error has only as text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetupFailure {
    /// The error.
    pub error: SetupError,
    /// Set if access was refused at any server.
    pub refusal: Option<AccessRefusal>,
}

impl From<SetupError> for SetupFailure {
    fn from(error: SetupError) -> Self {
        Self { error, refusal: None }
    }
}

/// Formats an error and its sources on one line. Sources that the error's own text already contains are left out.
pub fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let cause_text = cause.to_string();
        if !text.ends_with(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        next = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_shows_only_the_fields_that_are_set() {
        let bare = Cause { reason: "no server was reached".to_owned(), attempts: 1, ..Cause::default() };
        assert_eq!(Error::NotApplied(Box::new(bare)).to_string(), "not applied: no server was reached");
        let full = Cause {
            reason: "the value is too large".to_owned(),
            code: Some(Code::TOO_LARGE),
            field: "entries[0].value".to_owned(),
            limit: 1_048_576,
            server: "a:1".to_owned(),
            attempts: 2,
        };
        assert_eq!(
            Error::OutcomeUnknown(Box::new(full)).to_string(),
            "outcome unknown: the value is too large \
             (TOO_LARGE, field entries[0].value, limit 1048576, server a:1, 2 attempts)"
        );
    }
}
