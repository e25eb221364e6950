//! The structure of the users file, before it is validated.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    #[serde(default)]
    pub(super) roles: BTreeMap<String, RoleEntry>,
    #[serde(default)]
    pub(super) users: BTreeMap<String, UserEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RoleEntry {
    #[serde(default)]
    pub(super) read: Vec<PrefixEntry>,
    #[serde(default)]
    pub(super) write: Vec<PrefixEntry>,
    #[serde(default)]
    pub(super) admin: bool,
    /// By name of the map; [`OTHER_MAPS`] stands for those that are not named.
    #[serde(default)]
    pub(super) maps: BTreeMap<String, MapEntry>,
    /// The rights in the versioned map.
    pub(super) etcd: Option<MapEntry>,
}

/// The rights of a role in a map other than the default one.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MapEntry {
    #[serde(default)]
    pub(super) read: Vec<PrefixEntry>,
    #[serde(default)]
    pub(super) write: Vec<PrefixEntry>,
}

/// All maps that a role does not name, except the default map and the versioned one.
pub(super) const OTHER_MAPS: &str = "*";

#[derive(Deserialize)]
#[serde(untagged, expecting = "a prefix must be a string or { hex = \"00ff\" }")]
pub(super) enum PrefixEntry {
    Text(String),
    Hex(HexEntry),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct HexEntry {
    pub(super) hex: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct UserEntry {
    pub(super) roles: BTreeSet<String>,
    #[serde(default)]
    pub(super) tokens: Vec<String>,
}
