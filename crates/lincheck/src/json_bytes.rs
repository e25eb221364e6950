//! Keys and values in JSON.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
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
        map.serialize_entry("base64", &STANDARD.encode(&self.0))?;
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
                        STANDARD.decode(text).map_err(de::Error::custom)?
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

/// `#[serde(with)]` for a key or value.
pub(crate) mod blob {
    use super::*;

    pub(crate) fn serialize<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
        Blob(bytes.clone()).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        Blob::deserialize(deserializer).map(|blob| blob.0)
    }
}

/// `#[serde(with)]` for a list of keys.
pub(crate) mod blobs {
    use super::*;

    pub(crate) fn serialize<S: Serializer>(keys: &[Bytes], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(keys.iter().map(|key| Blob(key.clone())))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Bytes>, D::Error> {
        let keys = Vec::<Blob>::deserialize(deserializer)?;
        Ok(keys.into_iter().map(|key| key.0).collect())
    }
}

/// `#[serde(with)]` for a list of keys and values: `[key, value]` each.
pub(crate) mod pairs {
    use super::*;

    pub(crate) fn serialize<S: Serializer>(
        list: &[(Bytes, Bytes)],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(list.iter().map(|(key, value)| (Blob(key.clone()), Blob(value.clone()))))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<(Bytes, Bytes)>, D::Error> {
        let list = Vec::<(Blob, Blob)>::deserialize(deserializer)?;
        Ok(list.into_iter().map(|(key, value)| (key.0, value.0)).collect())
    }
}

/// `#[serde(with)]` for a list of keys and records: `[key, record]` each.
pub(crate) mod records {
    use super::*;

    pub(crate) fn serialize<S: Serializer, R: Serialize>(
        list: &[(Bytes, R)],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(list.iter().map(|(key, record)| (Blob(key.clone()), record)))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>, R: Deserialize<'de>>(
        deserializer: D,
    ) -> Result<Vec<(Bytes, R)>, D::Error> {
        let list = Vec::<(Blob, R)>::deserialize(deserializer)?;
        Ok(list.into_iter().map(|(key, record)| (key.0, record)).collect())
    }
}
