//! Connections between servers, and the messages on them.

use raftmap_raft::NodeId;
use raftmap_replica::Event;
use raftmap_replica::copies::{Admission, ProcessId};

use crate::events::SimEvent;
use crate::network::{Packet, RECONNECT_DELAY, pair};
use crate::oracle::Checked;
use crate::time::Time;
use crate::world::World;

/// The time after which a connection over a cut link is closed.
const LINK_TIMEOUT: Time = Time::secs(4);

impl World {
    pub(crate) fn connect(&mut self, ends: (NodeId, NodeId)) -> Checked {
        let (a, b) = ends;
        if self.network.is_connected(a, b) {
            return Ok(());
        }
        let takes_part = |id, other| {
            let server = &self.servers[&id];
            let is_admitted = self.admission(other, id, ProcessId(server.incarnation)) == Admission::Admit;
            is_admitted
                && self.responds(id)
                && server.running.as_ref().is_some_and(|running| !running.is_held)
        };
        if !takes_part(a, b) || !takes_part(b, a) || !self.network.is_open(ends) {
            let delay = RECONNECT_DELAY.draw(&mut self.rng);
            self.schedule(delay, SimEvent::Connect(ends));
            return Ok(());
        }
        self.trace.event(self.now, "connect", &[a.0, b.0], || format!("{a} and {b} are connected"));
        self.network.connect(ends);
        for (local, remote) in [(a, b), (b, a)] {
            let level = self.servers[&remote].level;
            if let Some(member) = self.servers[&remote].member() {
                self.deliver(local, Event::PeerConnected { member, level });
            }
        }
        Ok(())
    }

    /// Closes the connection between two servers, if there is one.
    pub(crate) fn disconnect(&mut self, a: NodeId, b: NodeId) {
        let ends = pair(a, b);
        if !self.network.disconnect(ends) {
            return;
        }
        self.trace.event(self.now, "disconnect", &[ends.0.0, ends.1.0], || {
            format!("{} and {} are disconnected", ends.0, ends.1)
        });
        self.deliver(a, Event::PeerLost(b));
        self.deliver(b, Event::PeerLost(a));
        let delay = RECONNECT_DELAY.draw(&mut self.rng);
        self.schedule(delay, SimEvent::Connect(ends));
    }

    pub(crate) fn cut(&mut self, link: (NodeId, NodeId)) {
        self.network.cut(link);
        let ends = pair(link.0, link.1);
        let epoch = self.network.epoch(ends);
        self.schedule(LINK_TIMEOUT, SimEvent::LinkTimeout(ends, epoch));
    }

    pub(crate) fn link_timed_out(&mut self, ends: (NodeId, NodeId), epoch: u64) -> Checked {
        if self.network.epoch(ends) == epoch && !self.network.is_open(ends) {
            self.disconnect(ends.0, ends.1);
        }
        Ok(())
    }

    /// Closes a connection after a delay, since the other end cannot signal that it is gone.
    pub(crate) fn lose_connection(&mut self, a: NodeId, b: NodeId, delay: Time) {
        let ends = pair(a, b);
        let epoch = self.network.epoch(ends);
        self.schedule(delay, SimEvent::ConnectionLost(ends, epoch));
    }

    pub(crate) fn connection_lost(&mut self, ends: (NodeId, NodeId), epoch: u64) -> Checked {
        if self.network.epoch(ends) == epoch {
            self.disconnect(ends.0, ends.1);
        }
        Ok(())
    }

    pub(crate) fn send(&mut self, from: NodeId, to: NodeId, batch: raftmap_replica::PeerBatch) {
        self.record_sent_time(from, &batch);
        self.send_within_bandwidth((from, to), batch);
    }

    pub(crate) fn send_now(&mut self, link: (NodeId, NodeId), batch: raftmap_replica::PeerBatch) {
        for (at, packet) in self.network.send(&mut self.rng, self.now, link, batch) {
            let delay = at - self.now;
            self.schedule(delay, SimEvent::Arrive(packet));
        }
    }

    pub(crate) fn arrive(&mut self, packet: Packet) -> Checked {
        if let Some(Packet { from, to, batch, .. }) = self.network.arrive(packet)
            && self.servers[&to].is_up()
        {
            for message in &batch.messages {
                self.trace
                    .event(self.now, "arrive", &[from.0, to.0], || format!("{from} → {to}: {message:?}"));
            }
            self.record_received_time(to, &batch);
            self.deliver(to, Event::Peer { from, batch });
        }
        Ok(())
    }
}
