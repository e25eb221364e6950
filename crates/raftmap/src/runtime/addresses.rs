//! The addresses of all known servers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{PoisonError, RwLock, RwLockReadGuard};

use raftmap_log::{Identity, ServerAddresses};
use raftmap_raft::{LogIndex, NodeId};
use raftmap_state::MemberAddress;

/// The addresses of servers: those in the log, else those in the data directory.
pub(crate) struct AddressBook {
    initial: BTreeMap<NodeId, ServerAddresses>,
    /// This server's addresses, if its operator has given them. They replace all others.
    own: Option<ServerAddresses>,
    known: RwLock<BTreeMap<NodeId, ServerAddresses>>,
    /// The index of the entry that changed members or addresses last.
    index: AtomicU64,
}

impl AddressBook {
    pub(crate) fn new(identity: &Identity, own: Option<ServerAddresses>) -> Self {
        let initial: BTreeMap<_, _> =
            identity.addresses().chain(&own).map(|member| (member.node, member.clone())).collect();
        Self { known: RwLock::new(initial.clone()), initial, own, index: AtomicU64::new(0) }
    }

    fn known(&self) -> RwLockReadGuard<'_, BTreeMap<NodeId, ServerAddresses>> {
        self.known.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn update(&self, index: LogIndex, member_addresses: &[MemberAddress], removed: &[NodeId]) {
        let mut known = self.initial.clone();
        known.extend(member_addresses.iter().map(|member_address| {
            let MemberAddress { node_id, peer_address, client_address, replaces: _ } = member_address.clone();
            (node_id, ServerAddresses { node: node_id, peer_address, client_address })
        }));
        known.extend(self.own.iter().map(|own| (own.node, own.clone())));
        known.retain(|id, _| !removed.contains(id));
        *self.known.write().unwrap_or_else(PoisonError::into_inner) = known;
        self.index.store(index.0, Ordering::Relaxed);
    }

    /// The index of the entry that changed members or addresses last.
    pub(crate) fn index(&self) -> u64 {
        self.index.load(Ordering::Relaxed)
    }

    /// The addresses of a server, if known.
    pub(crate) fn of(&self, id: NodeId) -> Option<ServerAddresses> {
        self.known().get(&id).cloned()
    }

    /// The peer addresses of all servers.
    pub(crate) fn peer_addresses(&self) -> BTreeMap<NodeId, String> {
        self.known().values().map(|member| (member.node, member.peer_address.clone())).collect()
    }
}
