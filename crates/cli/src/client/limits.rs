//! Asks a cluster how large its keys and values may be.

use raftmap_client::{Client, Code, Expected};
use raftmap_state::validate::{KEY_BYTES_CEILING, RequestLimits, VALUE_BYTES_CEILING};

use crate::exit::Failure;

/// The largest keys and values that a cluster accepts in ordinary requests.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) key_bytes_max: usize,
    pub(crate) value_bytes_max: usize,
}

impl Limits {
    /// The largest value or element that an import can write.
    pub(crate) fn imported_bytes_max(self) -> usize {
        let ordinary = RequestLimits { value_bytes_max: self.value_bytes_max, ..RequestLimits::default() };
        ordinary.of_imports().value_bytes_max
    }

    /// The limit that a key or value of this size exceeds, if any. Servers name their limits only when they refuse a
    /// request. An empty key makes sure that they do.
    pub(crate) async fn exceeded_by(
        client: &Client,
        key_bytes: usize,
        value_bytes: usize,
    ) -> Result<Option<usize>, Failure> {
        let expected = Expected::Value(vec![0; value_bytes].into());
        match client.txn().when(vec![b'k'; key_bytes], expected).when("", Expected::Absent).await {
            Err(error) if error.cause().code == Some(Code::TOO_LARGE) => {
                Ok(usize::try_from(error.cause().limit).ok())
            }
            Err(error) if error.cause().code != Some(Code::INVALID) => Err(Failure::of_read(error)),
            _ => Ok(None),
        }
    }

    pub(crate) async fn of(client: &Client) -> Result<Self, Failure> {
        let limit = |key_bytes, value_bytes| Self::exceeded_by(client, key_bytes, value_bytes);
        let key_bytes_max = limit(KEY_BYTES_CEILING + 1, 0).await?.unwrap_or(KEY_BYTES_CEILING);
        let mut fitting = RequestLimits::default().value_bytes_max;
        while fitting < VALUE_BYTES_CEILING {
            if let Some(limit) = limit(1, fitting + 1).await? {
                return Ok(Self { key_bytes_max, value_bytes_max: limit.min(fitting) });
            }
            fitting *= 2;
        }
        Ok(Self { key_bytes_max, value_bytes_max: VALUE_BYTES_CEILING })
    }
}
