//! Finds which member of a running cluster a server without data is.

use std::net::UdpSocket;

use futures::future::join_all;
use raftmap_client::cluster::{Member, Members, Role};
use raftmap_log::ServerAddresses;
use raftmap_raft::NodeId;

use super::directory::{Startup, is_at};
use crate::node::LOST_MAJORITY;
use crate::reach::resolve_with_long_timeout;

impl Startup {
    /// The new member that this server is. The error says what an operator has to do for that.
    pub(super) async fn place_in(&self, known: &Members, id: NodeId) -> Result<ServerAddresses, String> {
        let listed = self.listed(id);
        let is_here =
            |member: &&Member| listed.as_ref().is_some_and(|listed| is_at(listed, &member.peer_address));
        let at_this_address =
            known.members.iter().filter(is_here).max_by_key(|member| member.role == Role::Learner);
        let named = at_this_address.or(known.members.iter().find(|member| member.id == id.0));
        // The command line of a replacement at another address still names its predecessor.
        let candidates = named.into_iter().chain(self.of_this_machine(known, id).await);
        let addresses = listed.as_ref().map(|own| format!("{},{}", own.peer_address, own.client_address));
        let Some(member) = candidates.min_by_key(|member| member.role != Role::Learner) else {
            return Err(match known.initial_members.iter().any(|initial| initial.id == id.0) {
                true => format!(
                    "server {id} was removed, and IDs are never reused: add this machine with a new one"
                ),
                false => format!(
                    "waiting to be added; as an operator, run `raftmap member add {id}={}`",
                    addresses.as_deref().unwrap_or("HOST")
                ),
            });
        };
        let node = NodeId(member.id);
        if member.role != Role::Learner {
            let elsewhere = addresses.filter(|_| at_this_address.is_none() && node == id);
            return Err(self.advice_for_voter(known, node, elsewhere));
        }
        // A server knows a new member before it has applied the entry with its addresses.
        if member.peer_address.is_empty() {
            return Err(format!("waiting for the others to learn the addresses of server {node}"));
        }
        if self.certificates.lacks_certificate_of(node) {
            return Err(format!(
                "this is server {node} now: waiting for its certificate and key, node-{node}.pem and node-{node}.key"
            ));
        }
        Ok(ServerAddresses {
            node,
            peer_address: member.peer_address.clone(),
            client_address: member.client_address.clone(),
        })
    }

    /// The members that may have succeeded the listed server `id` on this machine, by their certificates or addresses.
    /// Neither shows that if servers share a folder of certificates, or a machine.
    async fn of_this_machine<'a>(&self, known: &'a Members, id: NodeId) -> Vec<&'a Member> {
        let Some(listed) = self.listed(id) else { return Vec::new() };
        let certified = self.certificates.certified_ids();
        let is_certified = |member: &Member| certified.contains(&NodeId(member.id));
        let is_shared =
            known.members.iter().filter(|it| it.role != Role::Learner && is_certified(it)).count() > 1;
        let unlisted = known.members.iter().filter(|member| self.listed(NodeId(member.id)).is_none());
        let successors = unlisted.map(|member| async {
            let is_here = (is_certified(member) && !is_shared)
                || (is_local(&member.peer_address).await && !is_local(&listed.peer_address).await);
            is_here.then_some(&*member)
        });
        join_all(successors).await.into_iter().flatten().collect()
    }

    /// What to do if the cluster knows this server as `voter`. `elsewhere` are its addresses, if they are new.
    fn advice_for_voter(&self, known: &Members, voter: NodeId, elsewhere: Option<String>) -> String {
        let has_leader = known.members.iter().any(|member| member.is_leader);
        if known.restored_from.is_some() && !has_leader {
            return format!(
                "the others were restored from a backup, and have no leader: restore it here, too. {LOST_MAJORITY}"
            );
        }
        let mount = format!(
            "the cluster knows server {voter} with data. If its disk is not mounted, mount it and restart."
        );
        if !has_leader {
            return format!("{mount} It cannot be replaced while the cluster has no leader. {LOST_MAJORITY}");
        }
        let learners = known.members.iter().filter(|member| member.role == Role::Learner).map(
            |Member { id, .. }| {
                format!(" If this machine is the new server {id}, start it with {} {id}.", self.name("id"))
            },
        );
        let elsewhere = elsewhere.map_or_else(String::new, |it| format!(" {it}"));
        format!(
            "{mount}{} If the disk is lost, run `raftmap member replace {voter}{elsewhere}` as an operator{}",
            learners.collect::<String>(),
            if elsewhere.is_empty() {
                ", followed by this machine's host name if that has changed"
            } else {
                ""
            }
        )
    }
}

/// Whether the host of `HOST:PORT` is this machine.
async fn is_local(address: &str) -> bool {
    let found = resolve_with_long_timeout(address).await.unwrap_or_default();
    found.iter().any(|found| UdpSocket::bind((found.ip(), 0)).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::free_ports::free_loopback_addresses;
    use crate::node::Node;
    use crate::startup::Certificates;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_new_member_waits_until_its_addresses_are_known() {
        let folder = tempfile::tempdir().unwrap();
        let own = free_loopback_addresses(2).unwrap();
        let members = format!("1={},{}", own[0], own[1]);
        let node = Node::open(folder.path().join("data"), 1, members).insecure().await.unwrap();
        let mut known = node.client().cluster_members().await.unwrap();
        let certificates = Certificates { is_insecure: true, ..Certificates::default() };
        let startup = Startup { members: Vec::new(), id: None, cluster: None, certificates, has_flags: true };
        known.members[0].role = Role::Learner;
        assert_eq!(startup.place_in(&known, NodeId(1)).await.unwrap().peer_address, own[0].to_string());
        known.members[0].peer_address.clear();
        assert!(startup.place_in(&known, NodeId(1)).await.unwrap_err().starts_with("waiting"));
    }
}
