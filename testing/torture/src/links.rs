//! The network between the servers: proxies or network namespaces.

use std::io;

use raftmap_local_cluster::{LocalMember, Network};
use raftmap_raft::NodeId;

use crate::error::{Failure, machine_error};
use crate::namespaces::Namespaces;

#[derive(Debug)]
pub(crate) enum Links {
    Proxies(Network),
    Namespaces(Namespaces),
}

impl Links {
    /// Adds a server to the network, and sets its addresses.
    pub(crate) fn add(&mut self, member: &mut LocalMember) -> io::Result<()> {
        match self {
            Self::Proxies(network) => network.add(member),
            Self::Namespaces(namespaces) => namespaces.add(member),
        }
    }

    /// Removes a server from the network.
    pub(crate) fn forget(&mut self, id: NodeId) -> Result<(), Failure> {
        match self {
            Self::Proxies(network) => network.forget(id),
            Self::Namespaces(namespaces) => {
                namespaces.forget(id).map_err(machine_error("remove a namespace"))?
            }
        }
        Ok(())
    }

    /// Drops all messages from and to a server.
    pub(crate) fn isolate(&self, id: NodeId) -> Result<(), Failure> {
        match self {
            Self::Proxies(network) => network.isolate(id),
            Self::Namespaces(namespaces) => {
                namespaces.isolate(id).map_err(machine_error("isolate a server"))?
            }
        }
        Ok(())
    }

    /// Drops the messages from one server to another.
    pub(crate) fn mute(&self, from: NodeId, to: NodeId) -> Result<(), Failure> {
        match self {
            Self::Proxies(network) => network.mute(from, to),
            Self::Namespaces(namespaces) => {
                namespaces.mute(from, to).map_err(machine_error("drop the messages of a server"))?
            }
        }
        Ok(())
    }

    /// Ends all faults of the network.
    pub(crate) fn heal(&self) -> Result<(), Failure> {
        match self {
            Self::Proxies(network) => network.heal(),
            Self::Namespaces(namespaces) => {
                namespaces.heal().map_err(machine_error("restore the network"))?
            }
        }
        Ok(())
    }

    /// Calls `act` with the proxies, for faults that need them. Does nothing with network namespaces.
    pub(crate) fn with_proxies(&self, act: impl FnOnce(&Network)) {
        if let Self::Proxies(network) = self {
            act(network);
        }
    }
}
