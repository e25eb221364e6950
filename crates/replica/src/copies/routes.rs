//! Chooses between the peer addresses in the log and those that the operator lists.
//!
//! Either can be outdated, so a server tries both. But a server that has moved may be a copy, and then the addresses in
//! its log lead to the originals. So it follows the list alone.

use std::collections::BTreeMap;

use raftmap_raft::NodeId;

type Addresses = BTreeMap<NodeId, String>;

/// The peer addresses of members, apart from those in the log.
#[derive(Clone, Debug, Default)]
pub struct Routes {
    own: NodeId,
    listed: Addresses,
    /// As the members have announced them to this process.
    announced: Addresses,
    /// Listed members whose entry is as old as the data directory, although the server's own entry is newer.
    unedited: Vec<NodeId>,
    has_moved: bool,
}

impl Routes {
    /// `initial` has the addresses with which the data directory was created.
    pub fn new(own: NodeId, initial: &Addresses, listed: Addresses) -> Self {
        let is_initial = |id: &NodeId| initial.get(id).is_some_and(|address| has(&listed, *id, address));
        let has_moved = listed.contains_key(&own) && !is_initial(&own);
        let unedited = listed.keys().copied().filter(|id| has_moved && is_initial(id)).collect();
        Self { own, listed, announced: Addresses::new(), unedited, has_moved }
    }

    /// Takes note of an address that the log has or had for this server.
    pub fn logged_own(&mut self, address: &str) {
        self.has_moved |= self.listed_instead(self.own, address).is_some();
    }

    /// Takes note of the address of an admitted member. It may have moved again since the list was written.
    pub fn announced(&mut self, id: NodeId, address: &str) {
        self.announced.insert(id, address.to_owned());
    }

    /// Whether the list has moved a member away from its `logged` address, together with this server.
    pub fn has_left(&self, id: NodeId, logged: &str) -> bool {
        let is_list_outdated = self.unedited.contains(&id) || has(&self.announced, id, logged);
        self.has_moved && self.listed_instead(id, logged).is_some() && !is_list_outdated
    }

    /// The one or two addresses at which to dial a member. The last is where it counts as running.
    pub fn addresses(&self, id: NodeId, logged: &str) -> Vec<String> {
        let kept = (!self.has_left(id, logged)).then_some(logged);
        self.listed_instead(id, logged).into_iter().chain(kept).map(str::to_owned).collect()
    }

    fn listed_instead(&self, id: NodeId, logged: &str) -> Option<&str> {
        self.listed.get(&id).map(String::as_str).filter(|listed| !listed.eq_ignore_ascii_case(logged))
    }
}

fn has(addresses: &Addresses, id: NodeId, address: &str) -> bool {
    addresses.get(&id).is_some_and(|known| known.eq_ignore_ascii_case(address))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHER: NodeId = NodeId(2);

    /// Those of server 1 in a cluster that was created at `a1` and `a2`.
    fn routes(listed: [&str; 2]) -> Routes {
        let by_id = |addresses: [&str; 2]| (1..).map(NodeId).zip(addresses.map(str::to_owned)).collect();
        Routes::new(NodeId(1), &by_id(["a1", "a2"]), by_id(listed))
    }

    #[test]
    fn a_server_that_has_stayed_tries_both_addresses() {
        assert_eq!(routes(["A1", "b2"]).addresses(OTHER, "a2"), ["b2", "a2"]);
        assert_eq!(routes(["a1", "a2"]).addresses(OTHER, "a2"), ["a2"]);
    }

    #[test]
    fn a_server_that_has_moved_follows_the_list_even_after_it_has_published_its_address() {
        let mut moved = routes(["c1", "c2"]);
        moved.logged_own("c1");
        assert_eq!([moved.addresses(OTHER, "a2"), moved.addresses(OTHER, "b2")], [["c2"], ["c2"]]);

        let mut returned = routes(["a1", "a2"]);
        returned.logged_own("b1");
        assert_eq!(returned.addresses(OTHER, "b2"), ["a2"]);
    }

    #[test]
    fn an_outdated_list_does_not_hide_a_member() {
        assert_eq!(routes(["b1", "a2"]).addresses(OTHER, "b2"), ["a2", "b2"]);

        let mut moved = routes(["b1", "b2"]);
        moved.announced(OTHER, "c2");
        assert_eq!(moved.addresses(OTHER, "c2"), ["b2", "c2"]);
    }
}
