//! Twins: copies of one or all servers, of any age, that start beside their originals.
//!
//! A twin takes the steps of `node/src/node/copies.rs`, and the servers answer as `node/src/peers/twins.rs` does.
//! It must never be admitted while its original can be reached. If the original is down, the twin takes its place, and
//! `copied_starts.rs` continues.

use std::collections::BTreeMap;

use raftmap_raft::NodeId;
use raftmap_replica::copies::{Admission, AtAddress, ProcessId, Routes, admit};
use raftmap_state::{Damage, LEVEL};

use crate::copy_model::{Image, Twin};
use crate::events::SimEvent;
use crate::network::{RECONNECT_DELAY, pair};
use crate::oracle::{Checked, broken};
use crate::plan::{Target, TwinStart};
use crate::time::Time;
use crate::world::World;

/// Servers number their processes by their starts.
const TWIN: ProcessId = ProcessId(u64::MAX);

fn address(site: &str, id: NodeId) -> String {
    format!("{site}-{id}:7001")
}

impl World {
    /// Copies one or all servers now, and starts the copies when they have this `age`.
    pub(crate) fn plan_twins(&mut self, target: Option<Target>, age: Time, start: TwinStart) {
        let at =
            |site, ids: &[NodeId]| ids.iter().map(|id| (*id, address(site, *id))).collect::<BTreeMap<_, _>>();
        for id in target.map_or_else(|| self.ids(), |target| vec![self.resolve(target)]) {
            let Some(image) = self.image_of(id) else { continue };
            let moved = match start {
                TwinStart::Unchanged | TwinStart::InPlace => Vec::new(),
                TwinStart::OwnAddress => vec![id],
                TwinStart::AllAddresses => self.ids(),
            };
            let routes = Routes::new(id, &at("server", &self.ids()), at("copy", &moved));
            let (is_rehearsal, replaces) = (start == TwinStart::AllAddresses, start == TwinStart::InPlace);
            self.schedule(age, SimEvent::Twin(self.twins.len()));
            self.twins.push(Some(Twin { image, routes, is_rehearsal, replaces }));
        }
    }

    /// Copies the directory of a running, intact member that has recorded its origin.
    fn image_of(&mut self, id: NodeId) -> Option<Image> {
        let (server, seed) = (&self.servers[&id], self.rng.u64(..));
        let running = server.running.as_ref()?;
        let status = running.replica.status();
        let is_intact = !self.budget.is_damaged(id) && !status.raft.damaged && !status.raft.state_lost;
        (is_intact && status.level == LEVEL && !self.budget.any_state_was_wrong()).then(|| Image {
            member: running.member,
            disk: server.disk.copy(),
            engines: server
                .engines
                .iter()
                .map(|(id, engine)| (*id, engine.crash(seed, Damage::None)))
                .collect(),
            members: status.membership.all(),
        })
    }

    /// Lets a twin introduce itself to the servers that it dials.
    pub(crate) fn step_twin(&mut self, number: usize) -> Checked {
        let Some(twin) = self.twins[number].take().filter(|_| !self.faults_ended) else { return Ok(()) };
        let id = twin.image.member.node_id;
        if twin.replaces {
            self.put_back(twin.image);
            return Ok(());
        }
        let is_dialed = |other: &NodeId| {
            let original = address("server", *other);
            *other != id && twin.routes.addresses(*other, &original).contains(&original)
        };
        let mut asked: Vec<_> = twin.image.members.iter().copied().filter(is_dialed).collect();
        if twin.is_rehearsal {
            self.count_repair("twins that keep to their new addresses");
            return asked
                .first()
                .map_or(Ok(()), |other| broken!("a moved twin of server {id} dials server {other}"));
        }
        asked.retain(|other| self.responds(*other));
        let answers: Vec<_> = asked.iter().map(|other| self.admission(*other, id, TWIN)).collect();
        let reaches = |other: &&NodeId| {
            self.network.is_open(pair(**other, id)) || self.network.is_connected(**other, id)
        };
        if answers.contains(&Admission::Twin) {
            self.count_repair("twins that exit");
        } else if answers.is_empty() || answers.contains(&Admission::Wait) {
            self.twins[number] = Some(twin);
            let delay = RECONNECT_DELAY.draw(&mut self.rng);
            self.schedule(delay, SimEvent::Twin(number));
        } else if !self.servers[&id].is_up() {
            self.put_back(twin.image);
        } else if let Some(other) = asked.iter().find(reaches) {
            return broken!("server {other} admits a twin of server {id}, although it reaches the original");
        } else {
            // This looks like a move (docs/limits.md, "Copies that are not recognized").
            self.count_repair("twins left out because nobody reaches their original");
        }
        Ok(())
    }

    /// What server `at` answers to a process that claims to be server `id`.
    pub(crate) fn admission(&self, at: NodeId, id: NodeId, newcomer: ProcessId) -> Admission {
        let server = &self.servers[&id];
        let process = ProcessId(server.incarnation);
        let at_address = match server.running.as_ref().filter(|_| self.network.is_open(pair(at, id))) {
            None => AtAddress::Nobody,
            Some(_) if server.paused => AtAddress::Silent,
            Some(running) if running.is_held => AtAddress::Starting(process),
            Some(_) => AtAddress::Running(process),
        };
        admit(newcomer, self.network.is_connected(at, id).then_some(process), at_address)
    }

    pub(crate) fn responds(&self, id: NodeId) -> bool {
        self.servers[&id].is_up() && !self.servers[&id].paused
    }
}
