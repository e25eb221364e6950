//! The network between servers, as TCP and the transport provide it. Messages on a connection arrive in order and at
//! most once. A link that is cut holds its messages until it is restored or the connection times out. Messages on a
//! lost connection are lost.
//!
//! With message chaos, Raft messages are also lost, duplicated and reordered. The transport never does that, but Raft
//! tolerates it.

use std::collections::{BTreeMap, VecDeque};

use fastrand::Rng;
use raftmap_raft::NodeId;
use raftmap_replica::{PeerBatch, PeerMessage};

use crate::plan::Spread;
use crate::time::Time;

/// The delay before servers connect again.
pub(crate) const RECONNECT_DELAY: Spread = Spread(Time::ms(50), Time::ms(400));

/// A batch of messages in transit.
#[derive(Debug)]
pub(crate) struct Packet {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    /// The number of the connection.
    epoch: u64,
    pub(crate) batch: PeerBatch,
}

/// The sender's end of a slow link while it is busy.
#[derive(Debug)]
pub(crate) struct Sending {
    /// The number of the connection.
    pub(crate) epoch: u64,
    pub(crate) current: PeerBatch,
    pub(crate) unsent_bytes: u64,
    /// The latest batch without its messages.
    pub(crate) header: PeerBatch,
    pub(crate) ahead: Vec<PeerMessage>,
    pub(crate) queue: VecDeque<Vec<PeerMessage>>,
}

/// All connections and links.
#[derive(Debug)]
pub(crate) struct Network {
    delay: Spread,
    /// The rate of each of loss, duplication and reordering, per thousand batches of Raft messages.
    chaos: u32,
    connections: BTreeMap<(NodeId, NodeId), Connection>,
    links: BTreeMap<(NodeId, NodeId), Link>,
}

#[derive(Debug, Default)]
struct Connection {
    is_established: bool,
    epoch: u64,
}

/// One direction between two servers.
#[derive(Debug, Default)]
struct Link {
    /// The number of faults that currently cut the link.
    cuts: u32,
    held: VecDeque<Packet>,
    last_arrival: Time,
}

/// A pair of servers, the lower ID first.
pub(crate) fn pair(a: NodeId, b: NodeId) -> (NodeId, NodeId) {
    (a.min(b), a.max(b))
}

impl Network {
    pub(crate) fn new(nodes: u64, delay: Spread, chaos: u32) -> Self {
        let ids = || (1..=nodes).map(NodeId);
        let links: BTreeMap<_, _> = ids()
            .flat_map(|a| ids().map(move |b| (a, b)))
            .filter(|(a, b)| a != b)
            .map(|link| (link, Link::default()))
            .collect();
        let connections =
            links.keys().filter(|(a, b)| a < b).map(|pair| (*pair, Connection::default())).collect();
        Self { delay, chaos, connections, links }
    }

    /// Ends message chaos.
    pub(crate) fn stop_chaos(&mut self) {
        self.chaos = 0;
    }

    pub(crate) fn pairs(&self) -> Vec<(NodeId, NodeId)> {
        self.connections.keys().copied().collect()
    }

    pub(crate) fn is_connected(&self, a: NodeId, b: NodeId) -> bool {
        self.connections[&pair(a, b)].is_established
    }

    /// Whether a connection can be established.
    pub(crate) fn is_open(&self, (a, b): (NodeId, NodeId)) -> bool {
        self.links[&(a, b)].cuts == 0 && self.links[&(b, a)].cuts == 0
    }

    pub(crate) fn connect(&mut self, ends: (NodeId, NodeId)) {
        self.connection(ends).is_established = true;
    }

    /// Closes a connection, which loses all messages on it. Returns whether it existed.
    pub(crate) fn disconnect(&mut self, (a, b): (NodeId, NodeId)) -> bool {
        let connection = self.connection((a, b));
        connection.epoch += 1;
        let was_established = std::mem::replace(&mut connection.is_established, false);
        for link in [(a, b), (b, a)] {
            self.link(link).held.clear();
        }
        was_established
    }

    fn connection(&mut self, ends: (NodeId, NodeId)) -> &mut Connection {
        self.connections.get_mut(&ends).expect("both are servers")
    }

    fn link(&mut self, link: (NodeId, NodeId)) -> &mut Link {
        self.links.get_mut(&link).expect("both are servers")
    }

    pub(crate) fn cut(&mut self, link: (NodeId, NodeId)) {
        self.link(link).cuts += 1;
    }

    /// Ends one cut of a link. If none is left, returns the messages that it held, with their times of arrival.
    pub(crate) fn restore(
        &mut self,
        rng: &mut Rng,
        link: (NodeId, NodeId),
        now: Time,
    ) -> Vec<(Time, Packet)> {
        let this = self.link(link);
        this.cuts -= 1;
        let held = if this.cuts == 0 { std::mem::take(&mut this.held) } else { VecDeque::new() };
        held.into_iter().map(|packet| (self.arrival(rng, link, now), packet)).collect()
    }

    /// The time of arrival of a message sent now, which is after all earlier ones.
    fn arrival(&mut self, rng: &mut Rng, link: (NodeId, NodeId), now: Time) -> Time {
        let delay = self.delay.draw(rng);
        let link = self.link(link);
        link.last_arrival = (now + delay).max(link.last_arrival + Time(1));
        link.last_arrival
    }

    /// Sends a batch. Returns its arrivals: none if it is lost, two if it is duplicated.
    pub(crate) fn send(
        &mut self,
        rng: &mut Rng,
        now: Time,
        (from, to): (NodeId, NodeId),
        batch: PeerBatch,
    ) -> Vec<(Time, Packet)> {
        let Connection { is_established, epoch } = self.connections[&pair(from, to)];
        if !is_established {
            return Vec::new();
        }
        let packet = Packet { from, to, epoch, batch };
        let consensus = |message: &PeerMessage| matches!(message, PeerMessage::Raft(_));
        if self.chaos > 0 && packet.batch.messages.iter().all(consensus) {
            return self.send_in_chaos(rng, now, packet);
        }
        vec![(self.arrival(rng, (from, to), now), packet)]
    }

    fn send_in_chaos(&mut self, rng: &mut Rng, now: Time, packet: Packet) -> Vec<(Time, Packet)> {
        let link = (packet.from, packet.to);
        let Packet { from, to, epoch, .. } = packet;
        let mut arrivals = Vec::new();
        if rng.u32(..1000) < self.chaos {
            let late = now + Time(self.delay.draw(rng).0 * rng.u64(1..8));
            arrivals.push((late, Packet { from, to, epoch, batch: packet.batch.clone() }));
        }
        match rng.u32(..1000) {
            roll if roll < self.chaos => {}
            roll if roll < 2 * self.chaos => {
                let late = now + Time(self.delay.draw(rng).0 * rng.u64(1..8));
                arrivals.push((late, packet));
            }
            _ => arrivals.push((self.arrival(rng, link, now), packet)),
        }
        arrivals
    }

    /// Returns the packet for delivery. Drops it if its connection was closed, and holds it if its link is cut.
    pub(crate) fn arrive(&mut self, packet: Packet) -> Option<Packet> {
        let connection = &self.connections[&pair(packet.from, packet.to)];
        if !connection.is_established || connection.epoch != packet.epoch {
            return None;
        }
        let link = self.link((packet.from, packet.to));
        if link.cuts > 0 {
            link.held.push_back(packet);
            return None;
        }
        Some(packet)
    }

    /// The number of the connection, which changes when it is closed.
    pub(crate) fn epoch(&self, ends: (NodeId, NodeId)) -> u64 {
        self.connections[&ends].epoch
    }
}
