//! `#[serde(with)]` for a list of keys and records: `[key, record]` each.

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Blob;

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
