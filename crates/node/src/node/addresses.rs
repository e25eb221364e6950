//! Keeps the addresses of members distinct, and publishes this server's own if it has moved.

use std::sync::Weak;
use std::time::{Duration, Instant};

use raftmap_log::ServerAddresses;
use raftmap_raft::NodeId;
use raftmap_replica::MemberCall;
use raftmap_state::MemberAddress;

use super::{Node, Shared};
use crate::api::{Backend, Call, Code, Failure};

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_millis(200);

impl Node {
    /// Refuses a second member at one address: one machine would then count twice for a majority, or not at all.
    pub(super) async fn check_address_is_free(&self, new: &MemberAddress) -> Result<(), Failure> {
        let status = self.replica_status().await?;
        let has_it = |id| self.has_address(id, &new.peer_address);
        // A repeated replacement without its address would add a second successor, where no server will start.
        let is_learner = |id| status.membership.all().contains(&id) && !status.membership.is_voter(id);
        let is_successor = |it: &&MemberAddress| {
            it.replaces == new.replaces && is_learner(it.node_id) && !has_it(it.node_id)
        };
        if let Some(lost) = new.replaces.filter(|lost| has_it(*lost) && !is_learner(new.node_id))
            && let Some(MemberAddress { node_id: other, .. }) =
                status.member_addresses.iter().find(is_successor)
        {
            let reason = format!(
                "server {other} is about to replace server {lost}: first run `raftmap member remove {other}`"
            );
            return Err(Failure::not_applied(Code::Invalid, reason));
        }
        let mut others = status.membership.all().into_iter().filter(|id| Some(*id) != new.replaces);
        let Some(holder) = others.find(|id| !has_it(new.node_id) && has_it(*id)) else { return Ok(()) };
        let MemberAddress { node_id: id, peer_address: peer, client_address: client, .. } = new;
        let remedy = match status.membership.is_voter(holder) {
            true => format!("raftmap member replace {holder} {id}={peer},{client}"),
            false => format!("raftmap member remove {holder}"),
        };
        let reason = format!("server {holder} has the address {peer}; if it is lost, run `{remedy}`");
        Err(Failure { field: Some("member.peer_address"), ..Failure::not_applied(Code::Invalid, reason) })
    }

    fn has_address(&self, id: NodeId, peer_address: &str) -> bool {
        self.shared
            .addresses
            .of(id)
            .is_some_and(|known| known.peer_address.eq_ignore_ascii_case(peer_address))
    }

    /// Returns whether the cluster has these addresses now, or this server is no member.
    async fn try_to_publish(&self, own: &ServerAddresses) -> Result<bool, Failure> {
        let call =
            || Call { request_id: String::new(), deadline: Instant::now() + ATTEMPT_TIMEOUT, trace: None };
        self.confirm_read(call()).await?;
        let status = self.replica_status().await?;
        let logged = status.member_addresses.iter().find(|logged| logged.node_id == own.node);
        let logged = logged.map(|logged| (&logged.peer_address, &logged.client_address));
        let initial = self.identity().own().map(|initial| (&initial.peer_address, &initial.client_address));
        let is_known = logged.or(initial) == Some((&own.peer_address, &own.client_address));
        if is_known || !status.membership.all().contains(&own.node) {
            return Ok(true);
        }
        let ServerAddresses { node: node_id, peer_address, client_address } = own.clone();
        let moved = MemberAddress { node_id, peer_address, client_address, replaces: None };
        // Two members can swap their addresses: one that is connected is not at the address of this one.
        let is_here =
            |id: &NodeId| self.has_address(*id, &own.peer_address) && !status.connected.contains(id);
        if let Some(holder) = status.membership.all().into_iter().filter(|id| *id != own.node).find(is_here) {
            let reason = format!("server {holder} has the address {}", own.peer_address);
            return Err(Failure::not_applied(Code::Invalid, reason));
        }
        let is_published = self.call_members(MemberCall::Add(moved), call()).await?.is_ok();
        if is_published {
            tracing::info!(peer = own.peer_address, client = own.client_address, "published new addresses");
        }
        Ok(is_published)
    }
}

/// Writes this server's addresses to the log, if they differ from those that the cluster knows.
pub(super) async fn publish(shared: Weak<Shared>, own: ServerAddresses) {
    let mut has_warned = false;
    while let Some(node) = shared.upgrade().map(Node::of).filter(|node| !node.is_shut_down()) {
        let is_ready = *node.shared.ready.borrow();
        match if is_ready { node.try_to_publish(&own).await } else { Ok(false) } {
            Ok(true) => return,
            Err(failure) if failure.code == Code::Invalid && !has_warned => {
                tracing::warn!(
                    "cannot publish new addresses until that member has moved or is removed: {failure}"
                );
                has_warned = true;
            }
            Ok(false) | Err(_) => {}
        }
        drop(node);
        tokio::time::sleep(RETRY_AFTER).await;
    }
}
