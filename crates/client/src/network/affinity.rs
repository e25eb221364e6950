//! Which servers belong to the client's cluster, and when the client moves to another cluster. Pure: no clock, no
//! sockets. All three clients are tested with the cases in `crates/client/tests/affinity.json`.
//!
//! Only the endpoints that the user gave can move a client to another cluster, and never away from one that works. A
//! wrong move writes to the wrong map, while a missed one only fails calls.

use std::collections::BTreeSet;

use super::cluster_mark::ClusterMark;
use super::cluster_mark::ReportedIdentity::{Absent, Known, Unknown};

/// What one server has responded to `Members`.
#[derive(Clone, Debug)]
pub(super) struct Sighting {
    pub(super) server: String,
    pub(super) mark: ClusterMark,
    pub(super) has_leader: bool,
    /// The client addresses of the members.
    pub(super) members: Vec<String>,
}

/// Whether a server belongs to the client's cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Own,
    /// It does not know yet. It gets requests, since it checks them itself, but the client learns nothing from it.
    Unsure,
    Foreign,
}

/// What a client knows of its cluster's identity.
pub(super) struct Affinity {
    given: BTreeSet<String>,
    mark: ClusterMark,
    /// Addresses that have led to the cluster, and given ones that it lists as members.
    familiar: BTreeSet<String>,
    /// Clusters that ran at the same time as this one, so they have not replaced it.
    neighbors: Vec<ClusterMark>,
}

impl Affinity {
    /// With the default mark, the first given address that responds decides.
    pub(super) fn new(given: BTreeSet<String>, mark: ClusterMark) -> Self {
        Self { given, mark, familiar: BTreeSet::new(), neighbors: Vec::new() }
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

    /// Judges a server, and learns from one of the client's cluster.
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

    /// The cluster that has replaced the client's, if any. `round` has the responses of all servers that gave one.
    pub(super) fn successor(&mut self, round: &[Sighting]) -> Option<ClusterMark> {
        let with = |verdict| round.iter().filter(|seen| self.verdict(seen) == verdict).collect::<Vec<_>>();
        let (own, mut others) = (with(Verdict::Own), with(Verdict::Foreign));
        others.retain(|seen| self.is_given(&seen.server) && seen.mark.is_certain());
        // With most of its members, a cluster without a leader is only in an election.
        let responding = own.iter().filter(|seen| seen.members.contains(&seen.server)).count();
        let members = own.iter().map(|seen| seen.members.len()).max().unwrap_or_default();
        if 2 * responding > members || own.iter().any(|seen| seen.has_leader) {
            self.neighbors = others.iter().map(|seen| seen.mark.clone()).collect();
            return None;
        }
        let has_majority = |seen: &Sighting| {
            2 * others.iter().filter(|other| other.mark == seen.mark).count() > self.given.len()
        };
        // A recovered cluster can have fewer servers.
        let is_heir = |seen: &Sighting| {
            own.is_empty() && self.familiar.contains(&seen.server) && !self.neighbors.contains(&seen.mark)
        };
        let successor = others.iter().find(|seen| has_majority(seen));
        successor.or_else(|| others.iter().find(|seen| is_heir(seen))).map(|seen| seen.mark.clone())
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
        (Sighting { server: words[0].to_owned(), mark, has_leader: words[3] == "led", members }, words[4])
    }

    fn texts(list: &Value) -> impl Iterator<Item = &str> {
        list.as_array().unwrap().iter().map(|text| text.as_str().unwrap())
    }

    #[test]
    fn the_cases_of_all_clients_hold() {
        let file: Value = serde_json::from_str(include_str!("../../tests/affinity.json")).unwrap();
        for (name, case) in file["cases"].as_object().unwrap() {
            let given = texts(&case["given"]).map(str::to_owned).collect();
            let (mut affinity, mut successor) = (Affinity::new(given, ClusterMark::default()), None);
            for round in case["rounds"].as_array().unwrap() {
                assert_eq!(successor, None, "{name}");
                let judge = |(seen, verdict): (Sighting, &str)| {
                    assert_eq!(
                        format!("{:?}", affinity.judge(&seen)).to_lowercase(),
                        verdict,
                        "{name}: {seen:?}"
                    );
                    seen
                };
                let round: Vec<_> = texts(round).map(sighting).map(judge).collect();
                successor = affinity.successor(&round);
            }
            assert_eq!(successor.is_some(), case["moves"], "{name}");
        }
    }
}
