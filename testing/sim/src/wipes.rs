//! Servers that lose their disks, and start with an empty one and the same ID.
//!
//! The simulator checks that no second cluster forms as long as one initial member knows that the first one has formed,
//! and that a server without its data exits as soon as another server tells it so.

use std::collections::BTreeSet;

use raftmap_log::{Formation, FormationRecord};
use raftmap_raft::{Entry, Membership, NodeId, Payload};
use raftmap_replica::Event;
use raftmap_state::{Body, Command, Member};

use crate::events::SimEvent;
use crate::oracle::Checked;
use crate::plan::Target;
use crate::time::Time;
use crate::world::World;

impl World {
    pub(crate) fn wipe(&mut self, target: Target, down: Time) {
        let id = self.resolve(target);
        // In a cluster of one server, no other server knows.
        let may_be_lost = self.plan.voters > 1 && (self.joined.is_empty() || self.cluster_outlives(id));
        if !may_be_lost || self.servers[&id].retired || self.budget.is_wiped(id) || !self.budget.may_stop(id)
        {
            return;
        }
        self.count("lost disks");
        if self.servers[&id].is_up() {
            self.stop_server(id, true, false);
        }
        self.joined.remove(&id);
        self.budget.wipe(id);
        self.oracle.wiped(id);
        let (plan, mut rng) = (self.plan.clone(), self.rng.fork());
        self.server(id).wipe(&plan, &mut rng);
        self.schedule(down, SimEvent::Start(id));
    }

    /// Whether the cluster is still known if `id` loses its disk. An added server is not enough: if all initial members
    /// start empty and do not hear from it, nothing tells this from their first start.
    fn cluster_outlives(&self, id: NodeId) -> bool {
        let prevents_formation = |other| self.joined.contains(&other) || self.servers[&other].retired;
        self.joined.iter().any(|joined| *joined != id)
            && (1..=self.plan.voters).map(NodeId).filter(|other| *other != id).any(prevents_formation)
    }

    /// Handles a disk that has recorded that the cluster has formed, or that the server has joined it.
    pub(crate) fn formation_stored(&mut self, id: NodeId, founders: Option<FormationRecord>) -> Checked {
        let Some(running) = &self.server(id).running else { return Ok(()) };
        if let Err(error) = running.log.formation().store(founders.clone().map(Formation::Formed).as_ref()) {
            return self.disk_failed(id, &error.to_string());
        }
        self.founders = founders.or(self.founders.take());
        self.joined.insert(id);
        self.deliver(id, Event::FormationStored);
        Ok(())
    }

    /// Whether a server must be replaced because it has lost its disk. A leader that is still replaying its log can
    /// accept such a server, like one with a damaged log. The server counts as lost again once the record of its
    /// former disk is applied.
    pub(crate) fn confirm_disk_loss(&mut self, id: NodeId) -> bool {
        if !self.budget.is_wiped(id) {
            let first_recorded =
                self.committed.iter().filter_map(recorded_member).find(|it| it.node_id == id);
            if first_recorded.zip(self.servers[&id].member()).is_some_and(|(first, now)| first != now) {
                self.budget.wipe(id);
            }
        }
        self.budget.is_wiped(id)
    }

    /// Stops a server that lost its disk. An operator must replace it by a server with a new ID.
    pub(crate) fn exit_after_disk_loss(&mut self, id: NodeId, reason: &str) -> Checked {
        self.count_repair("servers that exit because their disks were lost");
        self.retire(id, reason);
        Ok(())
    }

    /// The members that must settle. Servers that lost their disks and exited wait for an operator.
    pub(crate) fn lasting_members(&self, membership: &Membership) -> BTreeSet<NodeId> {
        let exited_after_wipe = |id: &NodeId| self.budget.is_wiped(*id) && self.servers[id].retired;
        membership.all().into_iter().filter(|id| !exited_after_wipe(id)).collect()
    }
}

fn recorded_member(entry: &Entry) -> Option<Member> {
    let Payload::Command(bytes) = &entry.payload else { return None };
    match Command::decode(bytes.clone()).ok()?.command.body {
        Body::RecordMember(member) => Some(member),
        _ => None,
    }
}
