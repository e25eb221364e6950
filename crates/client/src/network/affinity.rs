//! Which servers belong to the client's cluster. Pure: no clock, no sockets. All three clients are tested with the cases
//! in `crates/client/tests/affinity.json`.
//!
//! A client never changes its cluster: the first given endpoint that knows its cluster decides. An empty cluster at the
//! same addresses looks like a deliberate replacement, but following it would repeat payments and fencing tokens.
//!
//! For example, a client is given `a` and `b`. Server `a` has no state yet, so it decides nothing. Server `b` reports the
//! identity 1. From now on, a server that reports 1 is *own*, one that reports 2 is *foreign*, and `a` is *unsure*.

use std::collections::BTreeSet;

use super::cluster_mark::ClusterMark;
use super::cluster_mark::ReportedIdentity::{Absent, Known, Unknown};

/// What one server has responded to `Members`.
#[derive(Clone, Debug)]
pub(super) struct Sighting {
    pub(super) server: String,
    pub(super) mark: ClusterMark,
    /// The client addresses of the members.
    pub(super) members: Vec<String>,
}

/// Whether a server belongs to the client's cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Own,
    /// The server does not know its cluster yet. It gets requests, since it checks them itself, but the client ignores
    /// its list of members.
    Unsure,
    Foreign,
}

/// What a client knows of its cluster's identity.
pub(super) struct Affinity {
    given: BTreeSet<String>,
    mark: ClusterMark,
    /// Addresses that have led to the cluster, and given ones that it lists as members.
    familiar: BTreeSet<String>,
}

impl Affinity {
    pub(super) fn new(given: BTreeSet<String>) -> Self {
        Self { given, mark: ClusterMark::default(), familiar: BTreeSet::new() }
    }

    pub(super) fn mark(&self) -> &ClusterMark {
        &self.mark
    }

    pub(super) fn is_given(&self, server: &str) -> bool {
        self.given.contains(server)
    }

    fn verdict(&self, Sighting { server, mark, .. }: &Sighting) -> Verdict {
        let is_familiar = self.familiar.contains(server);
        let is_own = match (self.mark.identity, mark.identity) {
            _ if self.mark.is_certain() && self.mark.has_other_name(mark) => false,
            (Known(_), Unknown) => return Verdict::Unsure,
            (Known(_), identity) => identity == self.mark.identity,
            (Absent, Absent) => true,
            // The cluster was upgraded.
            (Absent, Known(_)) => is_familiar,
            (Absent, Unknown) => is_familiar || self.is_given(server),
            (Unknown, _) => self.is_given(server),
        };
        if is_own { Verdict::Own } else { Verdict::Foreign }
    }

    /// Judges a server. If it belongs to the client's cluster, the client remembers its mark and its members.
    pub(super) fn judge(&mut self, seen: &Sighting) -> Verdict {
        let verdict = self.verdict(seen);
        if verdict == Verdict::Own {
            if seen.mark.is_certain() || !self.mark.is_certain() {
                self.mark = seen.mark.clone();
            }
            let listed = seen.members.iter().filter(|member| self.given.contains(*member));
            self.familiar.extend(listed.chain([&seen.server]).cloned());
        }
        verdict
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn sighting(text: &str) -> (Sighting, &str) {
        let words: Vec<&str> = text.split(' ').collect();
        let identity = match words[2] {
            "absent" => Absent,
            "unknown" => Unknown,
            id => Known(id.parse().unwrap()),
        };
        let mark = ClusterMark { identity, name: words[1].to_owned().into() };
        let members = ["a", "b", "c"].map(str::to_owned).into();
        (Sighting { server: words[0].to_owned(), mark, members }, words[words.len() - 1])
    }

    fn texts(list: &Value) -> impl Iterator<Item = &str> {
        list.as_array().unwrap().iter().map(|text| text.as_str().unwrap())
    }

    #[test]
    fn the_cases_of_all_clients_hold() {
        let file: Value = serde_json::from_str(include_str!("../../tests/affinity.json")).unwrap();
        for (name, case) in file["cases"].as_object().unwrap() {
            let given = texts(&case["given"]).map(str::to_owned).collect();
            let mut affinity = Affinity::new(given);
            for (seen, verdict) in case["rounds"].as_array().unwrap().iter().flat_map(texts).map(sighting) {
                assert_eq!(
                    format!("{:?}", affinity.judge(&seen)).to_lowercase(),
                    verdict,
                    "{name}: {seen:?}"
                );
            }
        }
    }
}
