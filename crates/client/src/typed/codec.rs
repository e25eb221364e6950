//! How values are stored.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::finite::count_non_finite;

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
        // serde_json writes NaN and infinity as null. Only a type that reads them from that again loses nothing.
        if str::from_utf8(&stored).is_ok_and(|text| text.contains("null")) {
            let unreadable =
                |error| format!("it could not be read again, since JSON has no NaN or infinity: {error}");
            let read = serde_json::from_slice::<V>(&stored).map_err(unreadable)?;
            if count_non_finite(value)? > count_non_finite(&read)? {
                return Err("JSON has no NaN or infinity: use `None`, or a codec for another format".into());
            }
        }
        Ok(stored)
    }

    fn decode(&self, stored: &[u8]) -> Result<V, CodecError> {
        Ok(serde_json::from_slice(stored)?)
    }
}
