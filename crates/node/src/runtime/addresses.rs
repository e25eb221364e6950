//! The addresses of all known servers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use raftmap_log::{Identity, ServerAddresses};
use raftmap_raft::{LogIndex, NodeId};
use raftmap_replica::copies::Routes;
use raftmap_state::MemberAddress;

use crate::peers::Presence;

/// The addresses of servers: those in the log, else those in the data directory.
pub(crate) struct AddressBook {
    initial: BTreeMap<NodeId, ServerAddresses>,
    /// This server's addresses, if its operator has given them. They replace all others.
    own: Option<ServerAddresses>,
    /// The members as the operator has listed them.
    listed: Vec<ServerAddresses>,
    presence: Arc<Presence>,
    known: RwLock<BTreeMap<NodeId, ServerAddresses>>,
    /// The index of the entry that changed members or addresses last.
    index: AtomicU64,
}

impl AddressBook {
    /// A copy also knows all servers that are `listed`: they may have replaced the members in its log.
    pub(crate) fn new(identity: &Identity, listed: Vec<ServerAddresses>, is_copy: bool) -> Self {
        let own = listed.iter().find(|member| member.node == identity.node()).cloned();
        let peer_address = |member: &ServerAddresses| (member.node, member.peer_address.clone());
        let created_with = identity.addresses().map(peer_address).collect();
        let routes = Routes::new(identity.node(), &created_with, listed.iter().map(peer_address).collect());
        let successors = listed.iter().filter(|_| is_copy);
        let initial: BTreeMap<_, _> = successors
            .chain(identity.addresses())
            .chain(&own)
            .map(|member| (member.node, member.clone()))
            .collect();
        let (known, presence) = (RwLock::new(initial.clone()), Arc::new(Presence::new(routes)));
        Self { initial, own, listed, presence, known, index: AtomicU64::new(0) }
    }

    /// This process, with the routes that this book keeps current.
    pub(crate) fn presence(&self) -> Arc<Presence> {
        Arc::clone(&self.presence)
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
        if let Some(logged) = self.own.as_ref().and_then(|own| known.insert(own.node, own.clone())) {
            self.presence.routes().logged_own(&logged.peer_address);
        }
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
        let mut known = self.known().get(&id).cloned()?;
        // Clients of a copied cluster must not learn the addresses of the original.
        if self.presence.routes().has_left(id, &known.peer_address)
            && let Some(listed) = self.listed.iter().find(|listed| listed.node == id)
        {
            known.client_address.clone_from(&listed.client_address);
        }
        Some(known)
    }

    /// The peer addresses of all servers.
    pub(crate) fn peer_addresses(&self) -> BTreeMap<NodeId, String> {
        self.known().values().map(|member| (member.node, member.peer_address.clone())).collect()
    }
}
