//! `#[serde(with)]` for a list of keys and values: `[key, value]` each.

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serializer};

use super::Blob;

pub(crate) fn serialize<S: Serializer>(list: &[(Bytes, Bytes)], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(list.iter().map(|(key, value)| (Blob(key.clone()), Blob(value.clone()))))
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<(Bytes, Bytes)>, D::Error> {
    let list = Vec::<(Blob, Blob)>::deserialize(deserializer)?;
    Ok(list.into_iter().map(|(key, value)| (key.0, value.0)).collect())
}
