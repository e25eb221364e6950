//! `#[serde(with)]` for a list of keys.

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serializer};

use super::Blob;

pub(crate) fn serialize<S: Serializer>(keys: &[Bytes], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(keys.iter().map(|key| Blob(key.clone())))
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Bytes>, D::Error> {
    let keys = Vec::<Blob>::deserialize(deserializer)?;
    Ok(keys.into_iter().map(|key| key.0).collect())
}
