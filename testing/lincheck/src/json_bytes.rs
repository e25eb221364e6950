//! Keys and values in JSON.

pub(crate) mod blob;
pub(crate) mod blobs;
pub(crate) mod pairs;
pub(crate) mod records;

use std::fmt;

use bytes::Bytes;
use data_encoding::BASE64;
use serde::de::{self, Deserialize, Deserializer, MapAccess, Visitor};
use serde::ser::{Serialize, SerializeMap, Serializer};

/// Bytes, written as a string if they are UTF-8, else as `{"base64": "..."}`.
struct Blob(Bytes);

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if let Ok(text) = std::str::from_utf8(&self.0) {
            return serializer.serialize_str(text);
        }
        let mut map = serializer.serialize_map(Some(1))?;
        map.serialize_entry("base64", &BASE64.encode(&self.0))?;
        map.end()
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Form;

        impl<'de> Visitor<'de> for Form {
            type Value = Blob;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string, or an object with the one field \"base64\"")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Blob, E> {
                Ok(Blob(Bytes::copy_from_slice(text.as_bytes())))
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Blob, A::Error> {
                let field: Option<(String, String)> = map.next_entry()?;
                let bytes = match field {
                    Some((name, text)) if name == "base64" => {
                        BASE64.decode(text.as_bytes()).map_err(de::Error::custom)?
                    }
                    _ => return Err(de::Error::invalid_type(de::Unexpected::Map, &self)),
                };
                match map.next_key::<String>()? {
                    None => Ok(Blob(bytes.into())),
                    Some(more) => Err(de::Error::unknown_field(&more, &["base64"])),
                }
            }
        }

        deserializer.deserialize_any(Form)
    }
}
