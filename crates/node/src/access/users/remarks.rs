//! Finds settings in a valid users file that may be mistakes.

use super::file::{File, PrefixEntry, RoleEntry};
use super::prefixes::Quoted;

/// Maximum number of items that a message names.
const NAMED_MAX: usize = 8;

/// Notes and warnings for administrators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Remarks {
    /// Settings that are fine if they are intended.
    pub notes: Vec<String>,
    /// Settings that are probably mistakes.
    pub warnings: Vec<String>,
}

impl Remarks {
    /// Adds the notes and warnings of `more`.
    pub fn extend(&mut self, more: Self) {
        self.notes.extend(more.notes);
        self.warnings.extend(more.warnings);
    }

    pub(super) fn of(file: &File) -> Self {
        let mut remarks = Self::default();
        if file.users.is_empty() {
            let warning = "the users file has no users: clients have no access until it is renewed";
            remarks.warnings.push(warning.to_owned());
        }
        let allowing_all =
            file.roles.iter().filter(|(_, role)| role.texts().any(|(_, text)| text.is_empty()));
        if let Some(roles) = short_list(allowing_all.map(|(name, _)| name.clone())) {
            remarks.notes.push(format!("an empty prefix allows every key; roles that have one: {roles}"));
        }
        let typos = file.roles.iter().flat_map(|(name, role)| {
            let typos = role.texts().filter(|(_, text)| is_likely_typo(text));
            typos.map(move |(right, text)| format!("{right} {} in role {name}", Quoted(text.as_bytes())))
        });
        if let Some(prefixes) = short_list(typos) {
            remarks.warnings.push(format!(
                "a prefix is no pattern: a `*` or a space at its end must be in the key, too: {prefixes}"
            ));
        }
        remarks
    }
}

impl RoleEntry {
    /// The prefixes that are written as text, each with its right.
    fn texts(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let maps = self.maps.values().chain(&self.etcd).map(|map| (&map.read, &map.write));
        let all = std::iter::once((&self.read, &self.write)).chain(maps).flat_map(|(read, write)| {
            let read = read.iter().map(|prefix| ("read", prefix));
            read.chain(write.iter().map(|prefix| ("write", prefix)))
        });
        all.filter_map(|(right, prefix)| match prefix {
            PrefixEntry::Text(text) => Some((right, text.as_str())),
            PrefixEntry::Hex(_) => None,
        })
    }
}

fn is_likely_typo(prefix: &str) -> bool {
    prefix.ends_with('*') || prefix.trim() != prefix
}

/// Lists the first items, and the number of others.
fn short_list(mut all: impl Iterator<Item = String>) -> Option<String> {
    let named: Vec<String> = all.by_ref().take(NAMED_MAX).collect();
    let more = all.count();
    match more {
        _ if named.is_empty() => None,
        0 => Some(named.join(", ")),
        _ => Some(format!("{} and {more} more", named.join(", "))),
    }
}

#[cfg(test)]
mod tests {
    use super::super::Users;
    use super::*;

    fn remarks(text: &str) -> Remarks {
        Users::parse(text).unwrap().remarks().clone()
    }

    #[test]
    fn a_file_without_users_causes_a_warning() {
        assert!(remarks("").warnings[0].contains("no users"));
        assert!(remarks("[roles.r]\nread = [\"a/\"]").warnings[0].contains("no users"));
        assert_eq!(remarks("[roles.r]\nread = [\"a/\"]\n[users.ann]\nroles = [\"r\"]"), Remarks::default());
    }

    #[test]
    fn prefixes_that_look_like_patterns_cause_a_warning() {
        let of = |prefix: &str| remarks(&format!("[roles.r]\nwrite = [{prefix}]\n[users.ann]\nroles = []"));
        for typo in ["\"a/*\"", "\"*\"", "\"a/ \"", "\" a/\""] {
            let remarks = of(typo);
            assert!(remarks.warnings[0].ends_with(&format!("write {typo} in role r")), "{remarks:?}");
        }
        for fine in ["\"a*/\"", "\"a b\"", "{ hex = \"2a\" }"] {
            assert_eq!(of(fine), Remarks::default(), "{fine}");
        }
        let allowing_all = of("\"a/\", \"\"");
        assert!(
            allowing_all.warnings.is_empty()
                && allowing_all.notes[0].ends_with("every key; roles that have one: r"),
            "{allowing_all:?}"
        );
    }

    #[test]
    fn a_warning_names_only_a_few_typos() {
        let many = vec!["\"a*\""; 1000].join(",");
        let remarks = remarks(&format!("[roles.r]\nread = [{many}]\n[users.ann]\nroles = []"));
        assert!(remarks.warnings[0].ends_with(" and 992 more"), "{remarks:?}");
    }
}
