//! The results of requests during changes of leader, lost connections and restarts.

use std::num::NonZeroU64;

use crate::common::{
    Cluster, Completion, ELECTION_TICKS, HEARTBEAT_TICKS, TICK_MS, change, put, put_with_ttl,
};
use bytes::Bytes;
use raftmap_raft::{Config, LogIndex, NodeId, Outcome, Term};
use raftmap_replica::{
    Effect, Event, Forward, ForwardReply, PeerBatch, PeerMessage, Reason, ReplicaConfig, RequestKind,
    StopKind,
};
use raftmap_state::{Answer, Delete, DiskSpace, Put, PutAnswer, PutEntry, WriteRequest};

fn read_value(cluster: &Cluster, ctx: raftmap_raft::Ctx) -> Option<&[u8]> {
    match cluster.completion_of(ctx) {
        Completion::Read(value) => value.as_deref(),
        other => panic!("not read: {other:?}"),
    }
}

fn others(cluster: &Cluster, leader: u64) -> Vec<u64> {
    cluster.nodes.keys().copied().filter(|id| *id != leader).collect()
}

#[test]
fn a_write_succeeds_and_is_visible_at_every_server() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    let write = cluster.put(leader, "k", "v");
    cluster.settle();
    assert!(matches!(cluster.completion_of(write), Completion::Answered(Answer::Put(_))));
    for id in 1..=3 {
        let read = cluster.read(id, "k");
        cluster.settle();
        cluster.until("the read is complete", |cluster| cluster.ended.contains_key(&read));
        assert_eq!(read_value(&cluster, read), Some(&b"v"[..]), "at server {id}");
    }
}

/// An idle leader only acts at its heartbeats, and an idle follower only at its election timeout.
#[test]
fn ticks_are_quiet_while_no_request_is_pending() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    cluster.pass(3_000);
    let quiet = |cluster: &Cluster, id: u64| cluster.nodes[&id].replica.quiet_ticks();
    assert!((1..HEARTBEAT_TICKS).contains(&quiet(&cluster, leader)), "{}", quiet(&cluster, leader));
    for follower in others(&cluster, leader) {
        let quiet = quiet(&cluster, follower);
        assert!(quiet >= ELECTION_TICKS - HEARTBEAT_TICKS, "{quiet}");
        // Deadlines are checked at every tick.
        cluster.isolate(follower);
        cluster.put(follower, "k", "v");
        assert_eq!(cluster.nodes[&follower].replica.quiet_ticks(), 0);
    }
}

/// With many clients, a request waits for others, but only briefly.
#[test]
fn remaining_requests_are_sent_after_a_short_wait() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    let concurrent: Vec<_> =
        (0..20).flat_map(|_| [cluster.put(leader, "k", "v"), cluster.read(leader, "k")]).collect();
    cluster.settle();
    assert!(concurrent.iter().all(|ctx| cluster.ended.contains_key(ctx)));
    assert_eq!(cluster.nodes[&leader].replica.wake_at_ms(), None);

    let last = [cluster.put(leader, "k", "w"), cluster.read(leader, "k")];
    cluster.settle();
    assert!(!last.iter().any(|ctx| cluster.ended.contains_key(ctx)));
    cluster.now.monotonic_ms = cluster.nodes[&leader].replica.wake_at_ms().unwrap();
    cluster.settle();
    assert!(last.iter().all(|ctx| cluster.ended.contains_key(ctx)));
    assert_eq!(cluster.nodes[&leader].replica.wake_at_ms(), None);
}

#[test]
fn a_follower_forwards_a_write_and_gets_the_response() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    let follower = others(&cluster, leader)[0];
    let write = cluster.put(follower, "k", "v");
    cluster.settle();
    let Completion::Answered(Answer::Put(response)) = cluster.completion_of(write) else {
        panic!("no response")
    };
    let log = &cluster.nodes[&leader].log;
    assert_eq!(Some(response.revision), log.last().map(|entry| entry.index));
}

#[test]
fn a_forwarded_command_that_arrives_twice_is_applied_once() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    let follower = others(&cluster, leader)[0];
    cluster.put(follower, "k", "v");
    let now = cluster.now;
    let effects = cluster.nodes.get_mut(&follower).unwrap().replica.take_effects(now);
    let forward = effects.into_iter().find_map(|effect| match effect {
        Effect::Send { batch, .. } => Some(batch),
        _ => None,
    });
    let batch = forward.unwrap();
    assert!(batch.messages.iter().any(|message| matches!(message, PeerMessage::Forward(_))));
    let before = cluster.nodes[&leader].log.len();
    for _ in 0..2 {
        cluster.event(leader, Event::Peer { from: NodeId(follower), batch: batch.clone() });
    }
    cluster.settle();
    assert_eq!(cluster.nodes[&leader].log.len(), before + 1);
}

#[test]
fn a_command_is_forwarded_at_most_once() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    let (a, b) = (others(&cluster, leader)[0], others(&cluster, leader)[1]);
    let write = cluster.put(a, "k", "v");
    let now = cluster.now;
    for effect in cluster.nodes.get_mut(&a).unwrap().replica.take_effects(now) {
        if let Effect::Send { batch, .. } = effect {
            cluster.network.push_back((NodeId(a), NodeId(b), batch));
        }
    }
    cluster.settle();
    let forwarded_again = cluster.nodes[&leader].log.iter().filter(|entry| entry.index.0 > 4).count();
    assert_eq!(forwarded_again, 0, "a follower must not forward a forwarded command");
    assert!(!cluster.ended.contains_key(&write), "only the leader's reply counts");
}

/// The leader replies to a request of a server's previous run over the connection of the next one.
#[test]
fn a_reply_to_a_previous_run_is_ignored_after_a_restart() {
    let forward_in_run = |run: u64| {
        let mut cluster = Cluster::with(3, |mut config| {
            config.raft.seed |= run << 32;
            config
        });
        let leader = cluster.elect();
        let follower = others(&cluster, leader)[0];
        let write = cluster.put(follower, "k", "v");
        let now = cluster.now;
        let effects = cluster.nodes.get_mut(&follower).unwrap().replica.take_effects(now);
        let batch = effects.into_iter().find_map(|effect| match effect {
            Effect::Send { batch, .. } => Some(batch),
            _ => None,
        });
        (cluster, leader, follower, write, batch.unwrap())
    };
    let (_, _, _, _, earlier) = forward_in_run(1);
    let Some(PeerMessage::Forward(Forward { sequence, .. })) = earlier.messages.first() else {
        panic!("nothing was forwarded")
    };
    let (mut cluster, leader, follower, write, batch) = forward_in_run(2);
    let result = Ok(Answer::Put(PutAnswer { revision: LogIndex(1), previous: Vec::new() }));
    let reply = PeerMessage::ForwardReply(ForwardReply { sequence: *sequence, result });
    let late = PeerBatch { messages: vec![reply], ..batch.clone() };
    cluster.event(follower, Event::Peer { from: NodeId(leader), batch: late });
    cluster.settle();
    assert!(!cluster.ended.contains_key(&write), "it received the response to another write");
    cluster.event(leader, Event::Peer { from: NodeId(follower), batch });
    cluster.settle();
    assert!(matches!(cluster.completion_of(write), Completion::Answered(_)));
}

/// Scenario 46, and the other possible outcomes of a write.
#[test]
fn a_deposed_leader_fails_proposals_as_unknown_and_queued_writes_as_not_applied() {
    let mut cluster = Cluster::with(3, |config| ReplicaConfig { batches_max: 1, ..config });
    let old = cluster.elect();
    cluster.isolate(old);
    let proposed = cluster.request(old, 60_000, put("a", "1"));
    cluster.settle();
    let queued = cluster.request(old, 60_000, put("b", "1"));
    cluster.until("both have ended", |cluster| {
        cluster.ended.contains_key(&proposed) && cluster.ended.contains_key(&queued)
    });
    assert_eq!(cluster.failure_of(proposed).outcome, Outcome::Unknown);
    assert_eq!(cluster.failure_of(proposed).reason, Reason::LeadershipLost);
    assert_eq!(cluster.failure_of(queued).outcome, Outcome::NotApplied);
}

/// Scenario 46: the leader fails before it replies, and only the next leader reveals that. One of the two servers
/// that forwarded a write becomes leader, and the other one follows it.
#[test]
fn a_write_forwarded_to_a_failed_leader_fails_as_unknown_before_its_deadline() {
    let mut cluster = Cluster::new(3);
    let old = cluster.elect();
    let followers = others(&cluster, old);
    cluster.isolate(old);
    let writes: Vec<_> = followers.iter().map(|id| cluster.request(*id, 60_000, put("k", "v"))).collect();
    cluster.until("both have ended", |cluster| writes.iter().all(|write| cluster.ended.contains_key(write)));
    for write in writes {
        assert_eq!(cluster.failure_of(write).outcome, Outcome::Unknown);
        assert_eq!(cluster.failure_of(write).reason, Reason::LeadershipLost);
    }
}

#[test]
fn the_outcome_after_a_deadline_depends_on_the_progress_of_the_request() {
    let mut cluster = Cluster::with(3, |config| ReplicaConfig { batches_max: 1, ..config });
    let leader = cluster.elect();
    cluster.isolate(leader);
    let proposed = cluster.request(leader, 100, put("a", "1"));
    cluster.settle();
    let queued = cluster.request(leader, 100, put("b", "1"));
    let read =
        cluster.request(leader, 100, RequestKind::Read { linearizable: true, min_revision: LogIndex(0) });
    cluster.pass(200);
    assert_eq!(cluster.failure_of(proposed).outcome, Outcome::Unknown);
    assert_eq!(cluster.failure_of(proposed).reason, Reason::Deadline);
    assert_eq!(cluster.failure_of(queued).outcome, Outcome::NotApplied);
    assert_eq!(cluster.failure_of(read).outcome, Outcome::NotApplied);
}

#[test]
fn requests_without_a_leader_wait_and_then_fail_with_the_reason() {
    let mut cluster = Cluster::new(3);
    for other in [2, 3] {
        cluster.event(1, Event::PeerLost(NodeId(other)));
    }
    cluster.isolate(1);
    let write = cluster.request(1, 60_000, put("k", "v"));
    cluster.pass(1_000);
    assert!(!cluster.ended.contains_key(&write), "an election may yet succeed");
    cluster.until("the write has failed", |cluster| cluster.ended.contains_key(&write));
    assert_eq!(cluster.failure_of(write).reason, Reason::NoQuorum { connected: 1, voters: 3, needed: 2 });
    assert_eq!(cluster.failure_of(write).outcome, Outcome::NotApplied);
}

#[test]
fn waiting_requests_continue_once_there_is_a_leader() {
    let mut cluster = Cluster::new(3);
    let early: Vec<_> = (1..=3).map(|id| cluster.put(id, "k", "v")).collect();
    let reads: Vec<_> = (1..=3).map(|id| cluster.read(id, "k")).collect();
    cluster.elect();
    cluster.until("all have ended", |cluster| {
        early.iter().chain(&reads).all(|ctx| cluster.ended.contains_key(ctx))
    });
    for write in early {
        assert!(
            matches!(cluster.completion_of(write), Completion::Answered(_)),
            "{:?}",
            cluster.completion_of(write)
        );
    }
    for read in reads {
        assert!(
            matches!(cluster.completion_of(read), Completion::Read(_)),
            "{:?}",
            cluster.completion_of(read)
        );
    }
}

/// A lost connection is noticed before the election. Clients must not switch servers meanwhile.
#[test]
fn requests_wait_while_the_connection_to_the_leader_is_lost() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    let follower = others(&cluster, leader)[0];
    cluster.isolate(leader);
    cluster.event(follower, Event::PeerLost(NodeId(leader)));
    let put = cluster.put(follower, "a", "1");
    cluster.settle();
    assert!(!cluster.ended.contains_key(&put), "it waits for the next leader");
    cluster.until("the next leader responds", |cluster| cluster.ended.contains_key(&put));
    assert!(
        matches!(cluster.completion_of(put), Completion::Answered(_)),
        "{:?}",
        cluster.completion_of(put)
    );

    let next = cluster.elect();
    let follower = others(&cluster, next).into_iter().find(|id| *id != leader).unwrap();
    cluster.isolate(follower);
    cluster.event(follower, Event::PeerLost(NodeId(next)));
    let put = cluster.put(follower, "a", "1");
    cluster.settle();
    assert!(!cluster.ended.contains_key(&put));
    cluster.until("the write fails", |cluster| cluster.ended.contains_key(&put));
    assert_eq!(cluster.failure_of(put).outcome, Outcome::NotApplied);
}

#[test]
fn a_server_is_ready_while_requests_succeed_or_wait_for_a_leader() {
    let mut cluster = Cluster::new(3);
    let ready = |cluster: &Cluster, id: u64| cluster.nodes[&id].replica.is_ready();
    assert!((1..=3).all(|id| !ready(&cluster, id)), "there was no leader yet");
    let old = cluster.elect();
    assert!((1..=3).all(|id| ready(&cluster, id)));

    let rest = others(&cluster, old);
    cluster.isolate(old);
    for id in &rest {
        cluster.event(*id, Event::PeerLost(NodeId(old)));
    }
    cluster.until("the others have a leader", |cluster| {
        assert!(
            rest.iter().all(|id| ready(cluster, *id)),
            "the followers stay ready, since requests wait for the next leader"
        );
        rest.contains(&cluster.leader().unwrap_or(old))
    });
    cluster.until("the old leader is unready", |cluster| !ready(cluster, old));
    let write = cluster.request(old, 60_000, put("k", "v"));
    cluster.pass(2 * TICK_MS);
    assert_eq!(cluster.failure_of(write).outcome, Outcome::NotApplied);
    cluster.cut.clear();
    for id in &rest {
        cluster.connect(*id, old);
    }
    cluster.until("it hears of a leader", |cluster| ready(cluster, old));

    cluster.event(old, Event::ShutDown);
    assert!(!ready(&cluster, old));
}

#[test]
fn a_read_survives_a_change_of_leader() {
    let mut cluster = Cluster::new(3);
    let old = cluster.elect();
    let follower = others(&cluster, old)[0];
    let write = cluster.put(old, "k", "v");
    cluster.settle();
    assert!(matches!(cluster.completion_of(write), Completion::Answered(_)));
    cluster.isolate(old);
    let read = cluster.request_read(follower, "k", 60_000);
    cluster.until("the read is complete", |cluster| cluster.ended.contains_key(&read));
    assert_eq!(read_value(&cluster, read), Some(&b"v"[..]));
}

#[test]
fn an_isolated_leader_serves_no_linearizable_reads() {
    let mut cluster = Cluster::new(3);
    let old = cluster.elect();
    cluster.isolate(old);
    let read = cluster.request(old, 400, RequestKind::Read { linearizable: true, min_revision: LogIndex(0) });
    cluster.pass(600);
    assert_eq!(cluster.failure_of(read).outcome, Outcome::NotApplied);
}

#[test]
fn a_stale_read_is_answered_at_once_and_one_with_a_revision_waits_for_it() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    cluster.pass(200);
    let follower = others(&cluster, leader)[0];
    let stale = cluster.read_with(follower, "k", false, LogIndex(0));
    cluster.settle();
    assert_eq!(read_value(&cluster, stale), None);
    let next = LogIndex(cluster.nodes[&leader].log.len() as u64 + 1);
    let ahead = cluster.read_with(follower, "k", false, next);
    cluster.settle();
    assert!(!cluster.ended.contains_key(&ahead));
    cluster.put(leader, "k", "v");
    cluster.settle();
    assert_eq!(read_value(&cluster, ahead), Some(&b"v"[..]));
    let never = cluster.read_with(follower, "k", false, LogIndex(next.0 + 100));
    cluster.pass(10_100);
    assert!(matches!(cluster.failure_of(never).reason, Reason::Behind { .. }));
}

/// A leader may delay the commit index for followers. A follower that needs it for a read requests it.
#[test]
fn a_follower_that_may_lag_reads_what_was_written_at_once() {
    let mut cluster = Cluster::with(3, |config| {
        let raft = Config { max_follower_lag: 256, ..config.raft.clone() };
        ReplicaConfig { raft, ..config }
    });
    let leader = cluster.elect();
    cluster.pass(200);
    let follower = others(&cluster, leader)[0];
    for n in 0..10 {
        let value = n.to_string();
        cluster.put(leader, "k", &value);
        cluster.settle();
        let written = LogIndex(cluster.nodes[&leader].log.len() as u64);
        let reads = [0, 1].map(|_| cluster.read_with(follower, "k", false, written));
        cluster.settle();
        assert_eq!(reads.map(|read| read_value(&cluster, read)), [Some(value.as_bytes()); 2]);
    }
    assert_eq!(cluster.nodes[&follower].replica.status().requests, 0);
}

/// There is one uncommitted batch at a time, or two if the second one is large.
#[test]
fn proposals_wait_while_a_batch_is_uncommitted() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    cluster.pass(200);
    for id in 1..=3 {
        cluster.nodes.get_mut(&id).unwrap().slow_disk = true;
    }
    let before = cluster.nodes[&leader].log.len();
    let mut writes = Vec::new();
    let mut proposed_after = |cluster: &mut Cluster, count: usize| {
        for _ in 0..count {
            writes.push(cluster.put(leader, &format!("k{}", writes.len()), "v"));
            cluster.settle();
        }
        cluster.nodes[&leader].log.len() - before
    };
    assert_eq!(proposed_after(&mut cluster, 64), 1, "63 queued writes wait for the first batch");
    assert_eq!(proposed_after(&mut cluster, 1), 65, "64 queued writes form a second batch");
    assert_eq!(proposed_after(&mut cluster, 70), 65, "there are no more than two batches");
    for _ in 0..4 {
        for id in 1..=3 {
            cluster.sync(id);
        }
    }
    assert_eq!(cluster.nodes[&leader].log.len(), before + writes.len());
    assert_eq!(cluster.nodes[&leader].unsynced.len(), 0);
    assert!(writes.iter().all(|write| matches!(cluster.completion_of(*write), Completion::Answered(_))));
}

#[test]
fn a_full_queue_refuses_writes_and_reports_its_limit() {
    let mut cluster = Cluster::with(3, |config| ReplicaConfig { requests_max: 3, ..config });
    let leader = cluster.elect();
    cluster.isolate(leader);
    for n in 0..3 {
        cluster.put(leader, &format!("k{n}"), "v");
    }
    let refused = cluster.put(leader, "k9", "v");
    cluster.settle();
    assert_eq!(cluster.failure_of(refused).reason, Reason::Overloaded { limit: 3 });
    assert_eq!(cluster.failure_of(refused).outcome, Outcome::NotApplied);
}

/// A measurement of `free_bytes` on a disk that requires 257 MiB of free space.
fn measured(free_bytes: u64) -> Event {
    Event::Space(DiskSpace { free_bytes, reserve_bytes: 256 << 20, upkeep_bytes: 1 << 20 })
}

#[test]
fn a_nearly_full_disk_refuses_puts_and_accepts_deletes() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    cluster.event(leader, measured(1 << 20));
    let refused = cluster.put(leader, "k", "v");
    let request = WriteRequest::Delete(Delete { keys: vec![Bytes::from("k")], return_previous: false });
    let delete = cluster.request(leader, 10_000, change(request));
    cluster.settle();
    let expected = Reason::DiskFull { free_bytes: 1 << 20, reserve_bytes: 257 << 20 };
    assert_eq!(cluster.failure_of(refused).reason, expected);
    assert!(matches!(cluster.completion_of(delete), Completion::Answered(_)));
    cluster.event(leader, measured(1 << 30));
    let again = cluster.put(leader, "k", "v");
    cluster.settle();
    assert!(
        matches!(cluster.completion_of(again), Completion::Answered(_)),
        "puts succeed once there is space"
    );
}

#[test]
fn a_full_index_refuses_puts_at_all_servers_and_accepts_deletes() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    let follower = *cluster.nodes.keys().find(|id| **id != leader).unwrap();
    cluster.event(leader, Event::IndexFull(true));
    let refused = [leader, follower].map(|id| cluster.put(id, "k", "v"));
    let request = WriteRequest::Delete(Delete { keys: vec![Bytes::from("k")], return_previous: false });
    let delete = cluster.request(leader, 10_000, change(request));
    cluster.settle();
    for put in refused {
        assert!(cluster.failure_of(put).to_string().contains("delete long keys"));
    }
    assert!(matches!(cluster.completion_of(delete), Completion::Answered(_)));
    cluster.event(leader, Event::IndexFull(false));
    let again = cluster.put(follower, "k", "v");
    cluster.settle();
    assert!(matches!(cluster.completion_of(again), Completion::Answered(_)));
}

#[test]
fn only_the_leader_checks_the_disk_space() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    let follower = *cluster.nodes.keys().find(|id| **id != leader).unwrap();
    cluster.event(follower, measured(1 << 20));
    let accepted = cluster.put(follower, "k", "v");
    cluster.settle();
    assert!(matches!(cluster.completion_of(accepted), Completion::Answered(_)));
    cluster.event(leader, measured(1 << 20));
    let refused = cluster.put(follower, "k", "v");
    cluster.settle();
    assert!(matches!(cluster.failure_of(refused).reason, Reason::DiskFull { .. }));
}

/// An entry removes a few hundred expired keys.
#[test]
fn keys_that_expire_together_are_removed_within_one_tick() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    cluster.pass(2_000);
    let entry = |n: u32| PutEntry {
        key: Bytes::from(format!("k{n}")),
        value: Bytes::new(),
        ttl_ms: NonZeroU64::new(1_000),
    };
    let put = Put { entries: (0..3_000).map(entry).collect(), return_previous: false };
    let write = cluster.request(leader, 10_000, change(WriteRequest::Put(put)));
    cluster.settle();
    assert!(matches!(cluster.completion_of(write), Completion::Answered(_)));
    let applied = |cluster: &Cluster| cluster.nodes[&leader].worker.machine().applied().index;
    let before = applied(&cluster);
    cluster.until("the first keys are removed", |cluster| applied(cluster) > before);
    assert_eq!(
        cluster.nodes[&leader].worker.machine().next_deadline_ms(),
        None,
        "all other keys are removed too"
    );
}

#[test]
fn an_idle_cluster_writes_nothing_until_something_expires() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    cluster.pass(2_000);
    let write = cluster.request(leader, 10_000, put_with_ttl("k", "v", Some(5_000)));
    cluster.settle();
    assert!(matches!(cluster.completion_of(write), Completion::Answered(_)));
    let writes = |cluster: &Cluster| cluster.nodes.values().map(|server| server.writes).sum::<usize>();
    let before = writes(&cluster);
    cluster.pass(4_000);
    assert_eq!(writes(&cluster), before, "nothing to write");
    cluster.pass(2_000);
    assert!(writes(&cluster) > before, "the expiry writes a time entry");
    let read = cluster.read(leader, "k");
    cluster.settle();
    assert_eq!(read_value(&cluster, read), None);
    let after = writes(&cluster);
    cluster.pass(10_000);
    assert_eq!(writes(&cluster), after, "nothing is written after the expiry");
}

#[test]
fn a_server_that_shuts_down_refuses_new_requests_and_completes_pending_ones() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.elect();
    let before = cluster.put(leader, "a", "1");
    cluster.event(leader, Event::ShutDown);
    let after = cluster.put(leader, "b", "1");
    cluster.settle();
    assert!(matches!(cluster.completion_of(before), Completion::Answered(_)));
    assert_eq!(cluster.failure_of(after).reason, Reason::ShuttingDown);
}

#[test]
fn a_leader_that_leads_again_does_not_wait_for_batches_that_were_replaced() {
    let mut cluster = Cluster::with(3, |config| ReplicaConfig { batches_max: 1, ..config });
    let old = cluster.elect();
    cluster.isolate(old);
    let lost: Vec<_> = (0..10).map(|n| cluster.put(old, &format!("lost{n}"), "v")).collect();
    cluster.until("the old leader has failed its writes", |cluster| {
        lost.iter().all(|write| cluster.ended.contains_key(write))
    });
    cluster.cut.clear();
    cluster.elect();
    for _ in 0..50 {
        let leader = cluster.elect();
        if leader == old {
            break;
        }
        cluster.isolate(leader);
        cluster.until("another leader", |cluster| cluster.leader().is_some_and(|id| id != leader));
        cluster.cut.clear();
    }
    assert_eq!(cluster.elect(), old, "the old leader wins one of fifty elections");
    let write = cluster.put(old, "k", "v");
    cluster.settle();
    assert!(matches!(cluster.completion_of(write), Completion::Answered(_)));
}

#[test]
fn a_server_with_a_foreign_state_exits_once_its_log_is_repaired() {
    for (applied_term, exits) in [(Term(0), false), (Term(9), true)] {
        // With the histories of the others, the server would withdraw before the repair.
        let mut cluster = Cluster::new(3);
        cluster.loses_histories = true;
        cluster.replace_by_damaged(3, applied_term);
        for other in [1, 2] {
            cluster.connect(3, other);
        }
        cluster.elect();
        cluster.until("server 3 is repaired", |cluster| !cluster.nodes[&3].replica.status().raft.damaged);
        let stopped = &cluster.nodes[&3].stopped;
        assert_eq!(cluster.nodes[&3].stop_kind, exits.then_some(StopKind::StateOfOtherLog));
        assert_eq!(
            stopped.as_ref().is_some_and(|reason| reason.contains("do not belong together")),
            exits,
            "{stopped:?}"
        );
    }
}

#[test]
fn the_retry_of_a_large_write_waits_for_its_first_entry() {
    let mut cluster = Cluster::new(3);
    let [leader, follower, other] = cluster.by_role();
    let session_id = raftmap_state::SessionId(1 << 63 | 7);
    cluster.request(leader, 1_000, RequestKind::OpenSession(session_id));
    cluster.settle();
    let tagged = |letter: &str| {
        let RequestKind::Write(write) = put("large", &letter.repeat(100_000)) else { unreachable!() };
        let session = Some(raftmap_state::SessionTag { session_id, sequence: 1, acknowledged_below: 0 });
        RequestKind::Write(raftmap_state::Write { session, ..write })
    };
    let before = cluster.server(leader).log.len();
    [follower, other].into_iter().for_each(|id| cluster.server(id).slow_disk = true);
    let first = cluster.request(leader, 100, tagged("a"));
    cluster.pass(200);
    assert_eq!(cluster.failure_of(first).reason, Reason::Deadline);

    let retries = [leader, follower].map(|id| cluster.request(id, 10_000, tagged("a")));
    cluster.pass(100);
    let reused = cluster.request(leader, 10_000, tagged("b"));
    cluster.server(follower).slow_disk = false;
    cluster.sync(follower);
    cluster.pass(100);
    assert!(matches!(cluster.completion_of(retries[0]), Completion::Answered(_)));
    assert_eq!(cluster.completion_of(retries[0]), cluster.completion_of(retries[1]));
    assert!(matches!(cluster.failure_of(reused).reason, Reason::Refused(_)), "another write is no retry");
    assert_eq!(cluster.server(leader).log.len(), before + 2);
}
