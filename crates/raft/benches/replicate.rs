//! Measures entries per second through three Raft nodes in one thread. An iteration proposes one batch and runs until
//! no message is in flight. By then the leader has applied the batch; followers may delay that. Writes count as durable
//! at once.

use bytes::Bytes;
use divan::Bencher;
use divan::counter::ItemsCount;
use raftmap_raft::{Action, Config, Ctx, Input, LogIndex, Membership, Message, NodeId, Raft, Restored};

const BATCHES: [u64; 2] = [1, 64];

fn main() {
    divan::main();
}

struct Node {
    raft: Raft,
    inbox: Vec<(NodeId, Message)>,
}

/// Delivers messages until none is in flight.
fn settle(nodes: &mut [Node]) {
    carry_out_actions(nodes, 0);
    while nodes.iter().any(|node| !node.inbox.is_empty()) {
        for at in 0..nodes.len() {
            let node = &mut nodes[at];
            for (from, message) in std::mem::take(&mut node.inbox) {
                node.raft.step(Input::Receive { from, message });
            }
            carry_out_actions(nodes, at);
        }
    }
}

fn carry_out_actions(nodes: &mut [Node], at: usize) {
    let from = nodes[at].raft.id();
    let mut has_new_input = true;
    while std::mem::take(&mut has_new_input) {
        for action in nodes[at].raft.take_actions() {
            let report = match action {
                Action::Write(write) => Input::Persisted(write.id),
                Action::Apply { entries, .. } => {
                    Input::Applied(entries.last().map_or(LogIndex(0), |entry| entry.index))
                }
                Action::Send { to, message } => {
                    let to = usize::try_from(to.0 - 1).expect("node IDs are 1 to 3");
                    nodes[to].inbox.push((from, message));
                    continue;
                }
                _ => continue,
            };
            nodes[at].raft.step(report);
            has_new_input = true;
        }
    }
}

#[divan::bench(args = BATCHES)]
fn replicate(bencher: Bencher, batch: u64) {
    let members = Membership::of_voters([1, 2, 3].map(NodeId));
    let node = |id| {
        let memberships = vec![(LogIndex(0), members.clone())];
        let raft = Raft::new(Config::new(NodeId(id), id), Restored { memberships, ..Restored::default() });
        Node { raft, inbox: Vec::new() }
    };
    let mut nodes = [1, 2, 3].map(node);
    nodes[0].raft.step(Input::Campaign);
    settle(&mut nodes);
    let command = Bytes::from(vec![7; 144]);
    bencher.counter(ItemsCount::new(batch)).bench_local(|| {
        for ctx in 0..batch {
            nodes[0].raft.step(Input::Propose { ctx: Ctx(ctx), command: command.clone() });
        }
        settle(&mut nodes);
    });
}
