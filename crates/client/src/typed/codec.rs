//! How values are stored.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Why a [`Codec`] has failed.
pub type CodecError = Box<dyn std::error::Error + Send + Sync>;

/// A format for the values of a map: see [`Client::typed_with`](crate::Client::typed_with).
///
/// ```
/// use raftmap_client::typed::{Codec, CodecError};
///
/// /// Text without the quotes of JSON.
/// struct Plain;
///
/// impl Codec<String> for Plain {
///     fn encode(&self, value: &String) -> Result<Vec<u8>, CodecError> {
///         Ok(value.clone().into_bytes())
///     }
///
///     fn decode(&self, stored: &[u8]) -> Result<String, CodecError> {
///         Ok(str::from_utf8(stored)?.to_owned())
///     }
/// }
/// ```
pub trait Codec<V>: Send + Sync + 'static {
    /// Returns the bytes to store.
    ///
    /// # Errors
    /// If the format cannot hold the value. The call then fails, and writes nothing.
    fn encode(&self, value: &V) -> Result<Vec<u8>, CodecError>;

    /// Returns the value that these bytes stand for.
    ///
    /// # Errors
    /// If they are no `V`. The map adds the key to the error.
    fn decode(&self, stored: &[u8]) -> Result<V, CodecError>;
}

pub(super) struct Json;

impl<V: Serialize + DeserializeOwned> Codec<V> for Json {
    fn encode(&self, value: &V) -> Result<Vec<u8>, CodecError> {
        let stored = serde_json::to_vec(value)?;
        // serde_json writes NaN and infinity as null, after which no call could read the value.
        if str::from_utf8(&stored).is_ok_and(|text| text.contains("null"))
            && let Err(error) = serde_json::from_slice::<V>(&stored)
        {
            return Err(
                format!("it could not be read again, since JSON has no NaN or infinity: {error}").into()
            );
        }
        Ok(stored)
    }

    fn decode(&self, stored: &[u8]) -> Result<V, CodecError> {
        Ok(serde_json::from_slice(stored)?)
    }
}
