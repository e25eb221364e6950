//! What the source of an import has, and the cluster does not get.

use std::collections::{BTreeMap, BTreeSet};

use crate::io::output::counted;

/// What an import leaves out. It also counts what it cannot find out.
#[derive(Default)]
pub(super) struct LeftOut {
    /// By reason: their number and one example.
    keys: BTreeMap<String, (u64, String)>,
    /// Other things that can be counted, by their name in the plural.
    parts: BTreeMap<&'static str, u64>,
    /// A sentence about each other omission, with what the user can do.
    sentences: BTreeSet<String>,
    /// The fields of hashes that have their own expiry times. They keep them, so expired ones do not show up.
    pub(super) expiring_fields: u64,
}

impl LeftOut {
    pub(super) fn add(&mut self, why: &str, key: &[u8]) {
        let example = || (0, String::from_utf8_lossy(key).escape_debug().to_string());
        self.keys.entry(why.to_owned()).or_insert_with(example).0 += 1;
    }

    pub(super) fn count(&mut self, what: &'static str, count: u64) {
        if count > 0 {
            *self.parts.entry(what).or_default() += count;
        }
    }

    pub(super) fn describe(&mut self, sentence: impl Into<String>) {
        self.sentences.insert(sentence.into());
    }

    pub(super) fn keys(&self) -> u64 {
        self.keys.values().map(|(count, _)| count).sum()
    }

    /// One sentence for each kind of omission.
    pub(super) fn sentences(&self) -> impl Iterator<Item = String> {
        let keys = self.keys.iter().map(|(why, (count, example))| {
            format!("left out {} {why}, such as {example}", counted(*count, "key"))
        });
        let parts = self.parts.iter().map(|(what, count)| format!("left out {what}: {count}"));
        keys.chain(parts).chain(self.sentences.iter().cloned())
    }

    /// The end of the last line of an import.
    pub(super) fn summary(&self) -> String {
        let fields = (self.expiring_fields > 0)
            .then(|| format!("; kept the expiry of {}", counted(self.expiring_fields, "hash field")));
        let reasons: Vec<_> = self.keys.iter().map(|(why, (count, _))| format!("{count} {why}")).collect();
        let keys = (!reasons.is_empty())
            .then(|| format!("; {} left out: {}", counted(self.keys(), "key"), reasons.join(", ")));
        fields.into_iter().chain(keys).collect()
    }
}
