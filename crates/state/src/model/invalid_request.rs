//! Why a request is invalid.

use super::code::Code;

/// Why a request is refused before it is proposed. `field` is the path of the field in `map.proto`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRequest {
    /// A list is empty.
    #[error("{field} is empty: give at least one")]
    Empty {
        /// The field of the list.
        field: &'static str,
    },
    /// A key is empty.
    #[error("{field}[{position}]: the key is empty")]
    EmptyKey {
        /// The field of the key.
        field: &'static str,
        /// The index in the list, from 0.
        position: usize,
    },
    /// A put or delete has the same key twice.
    #[error("{field}[{position}]: duplicate key")]
    KeyTwice {
        /// The field of the key.
        field: &'static str,
        /// The index of the second occurrence, from 0.
        position: usize,
    },
    /// A variant is not set, or this version does not know it. The conversion from `map.proto` returns this.
    #[error("{field} is not set, or this version does not know its value")]
    Unset {
        /// The oneof or enum field.
        field: &'static str,
    },
    /// A field has an invalid value, usually a number.
    #[error("{field}: {reason}")]
    Number {
        /// The name of the field.
        field: &'static str,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// An address is invalid.
    #[error(
        "{field} is not a valid address: use host:port, with at most {ADDRESS_BYTES_MAX} printable ASCII characters"
    )]
    Address {
        /// The field of the address.
        field: &'static str,
    },
    /// Something exceeds a limit.
    #[error("{field} has {actual} {unit}, but the limit is {limit}")]
    TooLarge {
        /// The field that is too large.
        field: &'static str,
        /// The actual size or number.
        actual: u64,
        /// The limit.
        limit: u64,
        /// The unit of both numbers.
        unit: &'static str,
    },
}

impl InvalidRequest {
    /// The corresponding code in `map.proto`.
    pub fn code(&self) -> Code {
        match self {
            Self::TooLarge { .. } => Code::TooLarge,
            _ => Code::Invalid,
        }
    }

    /// The field, for `Failure.field`.
    pub fn field(&self) -> &'static str {
        match self {
            Self::Empty { field }
            | Self::EmptyKey { field, .. }
            | Self::KeyTwice { field, .. }
            | Self::Unset { field }
            | Self::Number { field, .. }
            | Self::Address { field }
            | Self::TooLarge { field, .. } => field,
        }
    }

    /// The limit, for `Failure.limit`.
    pub fn limit(&self) -> Option<u64> {
        match self {
            Self::TooLarge { limit, .. } => Some(*limit),
            _ => None,
        }
    }
}

/// Refuses a size or a number above its limit.
pub(crate) fn at_most(
    field: &'static str,
    actual: u64,
    limit: u64,
    unit: &'static str,
) -> Result<(), InvalidRequest> {
    if actual > limit { Err(InvalidRequest::TooLarge { field, actual, limit, unit }) } else { Ok(()) }
}

/// The longest address, in bytes.
pub const ADDRESS_BYTES_MAX: usize = 300;
