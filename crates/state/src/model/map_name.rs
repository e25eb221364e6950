//! The names and IDs of maps.

use std::fmt;
use std::sync::Arc;

use raftmap_raft::LogIndex;

use super::invalid_request::{InvalidRequest, at_most};

/// The name of a map. The default map has the empty name, which is the [`Default`].
///
/// A map exists as long as it has keys; it need not be created. All maps share the revisions of the cluster, so
/// revisions can be compared across maps.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MapName(
    // `Arc<String>` is half the size of `Arc<str>`. Each `Write` carries a name, and its size is limited.
    Option<Arc<String>>,
);

/// The longest name, in characters.
pub const MAP_NAME_CHARS_MAX: usize = 64;

/// The name of the [versioned map](crate::versioned).
const VERSIONED: &str = "etcd";

/// No client can name it, because it starts with a space.
const RECORDS: &str = " records";

impl MapName {
    /// Stands for the [records](crate::Records) in a write.
    #[doc(hidden)]
    pub fn records() -> Self {
        Self(Some(Arc::new(RECORDS.to_owned())))
    }

    /// Whether this is [`Self::records`].
    #[doc(hidden)]
    pub fn is_records(&self) -> bool {
        self.as_str() == RECORDS
    }

    /// The name under which gets and scans read the current values of the [versioned map](crate::versioned).
    pub fn versioned() -> Self {
        Self(Some(Arc::new(VERSIONED.to_owned())))
    }

    /// Whether this is [`Self::versioned`].
    pub fn is_versioned(&self) -> bool {
        self.as_str() == VERSIONED
    }

    /// Checks a name.
    ///
    /// # Errors
    /// If the name is too long, or has control characters, or spaces at its start or end.
    pub fn new(name: &str) -> Result<Self, InvalidRequest> {
        if name.is_empty() {
            return Ok(Self::default());
        }
        at_most("map", name.chars().count() as u64, MAP_NAME_CHARS_MAX as u64, "characters")?;
        if name.chars().any(char::is_control) || name.trim() != name {
            let reason = "must have no control characters, and no spaces at its start or end";
            return Err(InvalidRequest::Number { field: "map", reason });
        }
        Ok(Self(Some(Arc::new(name.to_owned()))))
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        self.0.as_deref().map_or("", String::as_str)
    }

    /// Whether this is the default map.
    pub fn is_default(&self) -> bool {
        self.0.is_none()
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.as_str().as_bytes()
    }
}

/// Shows the name in quotes, or `the default map`.
impl fmt::Display for MapName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Some(name) => write!(f, "{name:?}"),
            None => f.write_str("the default map"),
        }
    }
}

/// The default map.
pub(crate) static DEFAULT_MAP: MapName = MapName(None);

/// Identifies the rows of a map. A map that is dropped and then written again gets another ID, so that a drop does not
/// have to wait until its rows are removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MapId(pub(crate) u64);

impl MapId {
    /// The default map, until it is dropped for the first time.
    pub const ORIGINAL: Self = Self(0);

    /// The ID of the map that an entry creates.
    pub(crate) fn created_at(index: LogIndex) -> Self {
        Self(index.0)
    }

    /// The ID of a map that a transaction over several maps creates. `nth` is its place there, and below 128.
    ///
    /// The ID is above all log indexes. It leaves out their highest bits: only a restore sets those, and it keeps the
    /// lowest 40.
    pub(crate) fn created_among(index: LogIndex, nth: u8) -> Self {
        Self(1 << 62 | (index.0 % (1 << 55)) << 7 | u64::from(nth))
    }

    /// No map has this ID.
    pub(crate) const NONE: Self = Self(u64::MAX);

    /// The ID under which the `nth` key with elements, such as the fields of a Redis hash, stores them. It is above all
    /// log indexes.
    pub(crate) fn of_elements(nth: u64) -> Self {
        Self(1 << 63 | nth)
    }

    pub(crate) fn is_of_elements(self) -> bool {
        (Self::of_elements(0)..Self::NONE).contains(&self)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn maps_get_different_ids_in_all_generations() {
        let mut ids = BTreeSet::new();
        for (step, generation) in (1..).zip([0, 1, 1 << 15, 1 << 16, 270_103, (1 << 22) - 1]) {
            let index = LogIndex(generation << 40 | step);
            let among = (0..100).map(|nth| MapId::created_among(index, nth));
            for id in among.chain([MapId::created_at(index)]) {
                assert!(ids.insert(id) && id < MapId::of_elements(0), "{id:?} in generation {generation}");
            }
        }
    }

    #[test]
    fn a_name_has_up_to_64_characters_of_any_language() {
        assert!(MapName::new("").unwrap().is_default());
        for name in ["carts", "a b/c:1", &"é".repeat(64), &"😀".repeat(64)] {
            assert_eq!(MapName::new(name).unwrap().as_str(), name);
        }
        for name in ["a\nb", " carts", "carts ", "\0", &"é".repeat(65), &"a".repeat(1000)] {
            assert!(MapName::new(name).is_err(), "{name:?}");
        }
    }
}
