//! Links with a limited bandwidth, as the transport uses them: a batch waits for those before it, messages that may
//! overtake get ahead of the queue, and the receiver learns of the parts of a batch that takes long.
//!
//! Only entries and commands take time. They are far smaller than real ones, so the links are far slower.

use std::collections::VecDeque;

use raftmap_raft::{Body, Entry, Event as RaftEvent, Message, NodeId, StepDownReason};
use raftmap_replica::{Event, Notice, PeerBatch, PeerMessage};

use crate::events::SimEvent;
use crate::network::{Sending, pair};
use crate::oracle::{Checked, broken};
use crate::time::Time;
use crate::world::World;

/// How long a link takes for one part of a batch.
const PART_MS: u64 = 100;
/// The first election is over by then.
const FORMED_AFTER: Time = Time::secs(5);

fn size_bytes(messages: &[PeerMessage]) -> u64 {
    let of_message = |message: &PeerMessage| match message {
        PeerMessage::Raft(Message { body: Body::Append(append), .. }) => {
            append.entries.iter().map(Entry::size_bytes).sum()
        }
        PeerMessage::Forward(forward) => forward.command.len(),
        _ => 0,
    };
    messages.iter().map(of_message).sum::<usize>() as u64
}

impl World {
    /// In bytes per second. The limit ends with the faults.
    fn bandwidth(&self) -> Option<u64> {
        self.plan.environment.bandwidth.filter(|_| !self.faults_ended)
    }

    /// Sends a batch once the link has carried those before it.
    pub(crate) fn send_within_bandwidth(&mut self, link: (NodeId, NodeId), mut batch: PeerBatch) {
        let epoch = self.network.epoch(pair(link.0, link.1));
        if let Some(sending) = self.sending.get_mut(&link).filter(|sending| sending.epoch == epoch) {
            let (ahead, others): (Vec<_>, _) = batch.messages.drain(..).partition(PeerMessage::may_overtake);
            sending.ahead.extend(ahead);
            sending.queue.extend(Some(others).filter(|others| !others.is_empty()));
            sending.header = batch;
            return;
        }
        let unsent_bytes = size_bytes(&batch.messages);
        if self.bandwidth().is_none() || unsent_bytes == 0 || !self.network.is_connected(link.0, link.1) {
            return self.send_now(link, batch);
        }
        let header = PeerBatch { messages: Vec::new(), ..batch.clone() };
        let sending = Sending {
            epoch,
            current: batch,
            unsent_bytes,
            header,
            ahead: Vec::new(),
            queue: VecDeque::new(),
        };
        self.send_part(link, sending);
    }

    fn send_part(&mut self, link: (NodeId, NodeId), mut sending: Sending) {
        let bandwidth = self.bandwidth().unwrap_or(u64::from(u32::MAX));
        let part_bytes = sending.unsent_bytes.min(bandwidth * PART_MS / 1000);
        sending.unsent_bytes -= part_bytes;
        self.schedule(
            Time(Time::secs(part_bytes).0 / bandwidth + 1),
            SimEvent::PartSent(link, sending.epoch),
        );
        self.sending.insert(link, sending);
    }

    pub(crate) fn part_sent(&mut self, link: (NodeId, NodeId), epoch: u64) -> Checked {
        if self.network.epoch(pair(link.0, link.1)) != epoch {
            return Ok(());
        }
        let Some(mut sending) = self.sending.remove(&link) else { return Ok(()) };
        if sending.unsent_bytes > 0 {
            if self.network.is_open(link) && self.responds(link.0) && self.responds(link.1) {
                self.count_repair("signs of life from long batches");
                self.deliver(link.1, Event::Arriving(link.0));
            }
            self.send_part(link, sending);
            return Ok(());
        }
        self.send_now(link, std::mem::take(&mut sending.current));
        let messages = std::mem::take(&mut sending.ahead);
        if !messages.is_empty() {
            self.send_now(link, PeerBatch { messages, ..sending.header.clone() });
        }
        if let Some(messages) = sending.queue.pop_front() {
            sending.unsent_bytes = size_bytes(&messages);
            sending.current = PeerBatch { messages, ..sending.header.clone() };
            self.send_part(link, sending);
        }
        Ok(())
    }

    /// Checks that a leader stays while nothing is wrong but the bandwidth.
    pub(crate) fn check_leader_stays(&mut self, id: NodeId, notice: &Notice) -> Checked {
        self.is_disturbed |= matches!(notice, Notice::GivingWay { .. });
        let is_change = matches!(
            notice,
            Notice::Raft(
                RaftEvent::Leading { .. } | RaftEvent::SteppedDown { reason: StepDownReason::NoQuorum, .. }
            )
        );
        let is_calm = || {
            let has_begun = |planned: &crate::plan::Planned| !planned.skipped && planned.at <= self.now;
            self.plan.environment.chaos == 0 && !self.plan.faults.iter().any(has_begun) && !self.is_disturbed
        };
        if is_change && (FORMED_AFTER..self.plan.faults_end).contains(&self.now) && is_calm() {
            return broken!("the leader changes at server {id}, although all links work: {notice:?}");
        }
        Ok(())
    }
}
