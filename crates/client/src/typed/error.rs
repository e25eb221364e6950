//! Errors of typed maps.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use raftmap_proto::v1::failure::Code;

use crate::error::{Cause, Error, quoted};
use crate::queues::Name;

/// How many keys a message names.
const NAMED_KEYS_MAX: usize = 3;

/// Why a call of a [`Map`](super::Map) failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MapError {
    /// The call has failed. The error says whether a write may have been applied.
    #[error(transparent)]
    Call(#[from] Error),
    /// A stored key or value has another type than the map.
    #[error(transparent)]
    WrongType(Box<WrongType>),
}

impl MapError {
    /// Returns whether the call may have changed the map. If not, it is safe to repeat.
    pub fn maybe_applied(&self) -> bool {
        match self {
            Self::Call(error) => error.maybe_applied(),
            Self::WrongType(_) => false,
        }
    }
}

impl From<WrongType> for MapError {
    fn from(wrong: WrongType) -> Self {
        Self::WrongType(Box::new(wrong))
    }
}

/// An entry whose key or value has another type than the map.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WrongType {
    /// The name of the map.
    pub map: String,
    /// The key, as it is stored.
    pub key: Bytes,
    /// The value, as it is stored; empty if the call has read only keys.
    pub value: Bytes,
    pub(super) reason: String,
}

impl fmt::Display for WrongType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the key {} of ", quoted(&self.key))?;
        match self.map.as_str() {
            "" => f.write_str("the default map")?,
            name => write!(f, "the map {name:?}")?,
        }
        write!(f, " {}", self.reason)
    }
}

impl std::error::Error for WrongType {}

pub(super) fn invalid(reason: String) -> MapError {
    Error::not_applied(Code::INVALID, reason).into()
}

fn listed<'a>(names: impl ExactSizeIterator<Item = &'a Name>) -> String {
    let more = if names.len() > NAMED_KEYS_MAX { " and others" } else { "" };
    names.take(NAMED_KEYS_MAX).map(|(_, key)| quoted(key)).collect::<Vec<_>>().join(", ") + more
}

pub(super) fn timed_out(names: &[Name], timeout: Duration, cause: &str) -> Error {
    Error::not_applied(
        Code::DEADLINE,
        format!("cannot change {} within {timeout:?}: {cause}", listed(names.iter())),
    )
}

pub(super) fn closure_is_late(timeout: Duration) -> MapError {
    Error::not_applied(
        Code::DEADLINE,
        format!("cannot commit within {timeout:?}: the time ran out in the closure"),
    )
    .into()
}

/// For a range that does not fit in one request. `cause` names the limit.
pub(super) fn range_is_too_large(cause: &Cause) -> MapError {
    let reason = "the range does not fit in one request, so nothing was removed: to remove it in steps, pass a `limit` \
                  such as 1000 (or a lower one than now), and repeat the call until it returns 0";
    Error::NotApplied(Box::new(Cause { reason: reason.to_owned(), ..cause.clone() })).into()
}

pub(super) fn is_too_large(error: &Error) -> bool {
    !error.maybe_applied() && error.cause().code == Some(Code::TOO_LARGE)
}

/// `changed` has the keys that are known to have caused the conflicts.
pub(super) fn lost_conflicts(changed: &BTreeSet<Name>, timeout: Duration, conflicts: u32) -> Error {
    let cause = match conflicts {
        0 => "the time ran out while other calls of this client went first".to_owned(),
        _ if changed.is_empty() => format!("other clients were faster {conflicts} times"),
        _ => format!("other clients were faster {conflicts} times, and changed {}", listed(changed.iter())),
    };
    Error::not_applied(Code::DEADLINE, format!("cannot commit within {timeout:?}: {cause}"))
}
