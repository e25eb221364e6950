//! Keys of other stores that the map cannot store.

use std::collections::BTreeMap;

use raftmap_state::validate::RequestLimits;

use crate::output::counted;

const TOO_LARGE: &str = "whose value is too large";

/// The note for a source with `HEXPIRE`.
pub(super) const FIELDS_DO_NOT_EXPIRE: &str =
    "some fields of hashes have an expiry time in Redis: here they do not expire";

/// The keys that the map cannot store, by reason: their number and one example.
#[derive(Default)]
pub(super) struct LeftOut(BTreeMap<String, (u64, String)>);

impl LeftOut {
    pub(super) fn add(&mut self, why: &str, key: &[u8]) {
        let example = || (0, String::from_utf8_lossy(key).escape_debug().to_string());
        self.0.entry(why.to_owned()).or_insert_with(example).0 += 1;
    }

    /// Whether the map can store a Redis key with this name and type. If not, records the key as left out.
    pub(super) fn accepts(&mut self, key: &[u8], kind: &str) -> bool {
        let why = match kind {
            _ if key.is_empty() => "without a name".to_owned(),
            _ if key.len() > RequestLimits::default().key_bytes_max => "whose name is too long".to_owned(),
            "string" | "hash" | "set" | "zset" => return true,
            _ => format!("of type {kind}"),
        };
        self.add(&why, key);
        false
    }

    /// Whether the map can store a value of this size. If not, records the key as left out.
    pub(super) fn accepts_size(&mut self, key: &[u8], bytes: usize) -> bool {
        let fits = bytes <= RequestLimits::default().value_bytes_max;
        if !fits {
            self.add(TOO_LARGE, key);
        }
        fits
    }

    pub(super) fn keys(&self) -> u64 {
        self.0.values().map(|(count, _)| count).sum()
    }

    /// One line of text for each reason.
    pub(super) fn lines(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|(why, (count, example))| {
            format!("left out {} {why}, such as {example}", counted(*count, "key"))
        })
    }
}

/// Selects the first database of a file that has keys. A file is imported into one map.
#[derive(Default)]
pub(super) struct FirstDatabase(Option<u32>);

impl FirstDatabase {
    /// Whether a key of `database` is imported. If not, records the key as left out.
    pub(super) fn accepts(&mut self, database: u32, key: &[u8], left_out: &mut LeftOut) -> bool {
        if self.0.is_none() && database > 0 {
            note!(
                "raftmap: importing database {database}, the first with keys; Redis clients find it under that number \
                 only with --map redis-{database}"
            );
        }
        let is_first = *self.0.get_or_insert(database) == database;
        if !is_first {
            left_out.add(&format!("of database {database}"), key);
        }
        is_first
    }
}
