//! Keys of other stores that the map cannot store.

use std::collections::BTreeMap;

use crate::io::output::counted;

/// The keys that the map cannot store, by reason: their number and one example.
#[derive(Default)]
pub(super) struct LeftOut {
    keys: BTreeMap<String, (u64, String)>,
    /// How many of them are in databases that the user has not selected.
    pub(super) unselected: u64,
    /// The libraries of Redis functions.
    pub(super) libraries: u64,
    pub(super) has_unread_databases: bool,
    /// The fields of hashes that have their own expiry times. They keep them, so expired ones do not show up.
    pub(super) expiring_fields: u64,
}

impl LeftOut {
    pub(super) fn add(&mut self, why: &str, key: &[u8]) {
        let example = || (0, String::from_utf8_lossy(key).escape_debug().to_string());
        self.keys.entry(why.to_owned()).or_insert_with(example).0 += 1;
    }

    pub(super) fn keys(&self) -> u64 {
        self.keys.values().map(|(count, _)| count).sum()
    }

    /// Whether anything is missing that the user has asked for.
    pub(super) fn is_incomplete(&self) -> bool {
        self.keys() > self.unselected || self.libraries > 0 || self.has_unread_databases
    }

    /// One line of text for each reason.
    pub(super) fn lines(&self) -> impl Iterator<Item = String> {
        self.keys.iter().map(|(why, (count, example))| {
            format!("left out {} {why}, such as {example}", counted(*count, "key"))
        })
    }

    /// The end of the last line of an import.
    pub(super) fn summary(&self) -> String {
        let fields = (self.expiring_fields > 0)
            .then(|| format!("; kept the expiry of {}", counted(self.expiring_fields, "hash field")));
        fields.unwrap_or_default() + &self.omissions()
    }

    /// Each kind of omission, after a semicolon.
    pub(super) fn omissions(&self) -> String {
        let reasons: Vec<_> = self.keys.iter().map(|(why, (count, _))| format!("{count} {why}")).collect();
        let keys = (!reasons.is_empty())
            .then(|| format!("; {} left out: {}", counted(self.keys(), "key"), reasons.join(", ")));
        let libraries =
            (self.libraries > 0).then(|| format!("; libraries of functions left out: {}", self.libraries));
        let databases = self.has_unread_databases.then(|| "; other databases left out".to_owned());
        [keys, libraries, databases].into_iter().flatten().collect()
    }
}
