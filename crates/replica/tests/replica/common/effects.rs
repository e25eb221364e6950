//! Carries out the effects of replicas.

use raftmap_raft::{GroupId, LogIndex, NodeId, Snapshot, StateId};
use raftmap_replica::{Effect, Event, RefusalKind, StateDigest, StateSize};
use raftmap_state::{Get, MemoryEngine, MemoryIngest, SnapshotInstall, StateMachine};

use super::{Cluster, Completion};

impl Cluster {
    /// Carries out the effects of a server. Returns whether there were any.
    pub(super) fn run(&mut self, id: u64) -> bool {
        let now = self.now_at(id);
        let server = self.nodes.get_mut(&id).unwrap();
        let events = std::mem::take(&mut server.events);
        let mut busy = !events.is_empty();
        for event in events {
            server.replica.step(now, event);
        }
        for effect in server.replica.take_effects(now) {
            busy = true;
            let server = self.nodes.get_mut(&id).unwrap();
            match effect {
                Effect::Write(write) => server.write(write),
                Effect::RecordApplied(position) => server.config.applied_before = Some(position),
                Effect::Probe if server.hanging_reads => {}
                Effect::Probe => server.events.push_back(Event::Probed(server.size)),
                Effect::DropState => {
                    server.size = StateSize::default();
                    server.events.push_back(Event::StateDropped);
                }
                Effect::Send { to, batch } => self.network.push_back((NodeId(id), to, batch)),
                Effect::Apply(mut entries) => {
                    server.misapply(&mut entries);
                    let applied = server.worker.apply(&entries).unwrap();
                    server.unreported = Some(applied);
                    if !server.slow_state {
                        server.finish_apply();
                    }
                    let scan = server.worker.take_integrity_scan().filter(|_| server.scans);
                    server.events.extend(scan.map(|mut scan| {
                        let index = scan.at().index;
                        match scan.advance(u64::MAX) {
                            Ok(digest) => {
                                Event::IntegrityScanDone(StateDigest { index, digest: digest.unwrap().0 })
                            }
                            Err(error) => Event::IntegrityScanFailed { index, reason: error.to_string() },
                        }
                    }));
                }
                Effect::Subscribe { number, awaited } => {
                    server.events.push_back(server.worker.subscribe(number, awaited).unwrap());
                }
                Effect::Unsubscribe { number } => server.worker.unsubscribe(number),
                Effect::PersistState => {
                    let position = server.worker.machine().persist().unwrap();
                    // A slow state machine has not reported its last entries yet.
                    let reported = server.replica.status().raft.applied;
                    server.events.push_back(Event::StatePersisted(position.index.min(reported)));
                }
                Effect::FetchSnapshot { from, at_least } => self.fetch_snapshot(id, from.0, at_least),
                // Copies complete at once, so there is nothing to cancel.
                Effect::CancelSnapshot => {}
                Effect::Install { state, .. } => {
                    let machine = server.snapshots.remove(&state).unwrap();
                    let installed = server.worker.install(machine).unwrap();
                    server.events.push_back(installed);
                }
                Effect::Discard(state) => drop(server.snapshots.remove(&state)),
                Effect::Serve(serves) => server.serves = serves,
                Effect::Fetch { purpose, from, to, .. } => {
                    let range = usize::try_from(from.0 - 1).unwrap()..usize::try_from(to.0).unwrap();
                    let entries = server.log[range].to_vec();
                    server.events.push_back(Event::Fetched { purpose, entries });
                }
                Effect::Answer { ctx, result } => {
                    self.end(ctx, result.map_or_else(Completion::Failed, Completion::Answered));
                }
                Effect::Read { ctx } => {
                    let key = server.reads.remove(&ctx).unwrap();
                    let got =
                        server.worker.machine().reader().get(&Get { keys: vec![key] }, 1 << 20).unwrap();
                    let value = got.records[0].as_ref().map(|record| record.value.clone());
                    self.end(ctx, Completion::Read(value));
                }
                Effect::RefusePeer { peer, reason, kind } => {
                    server.refused.push((peer, reason.clone()));
                    let refused = self.nodes.get_mut(&peer.0);
                    if let Some(refused) = refused.filter(|_| matches!(kind, RefusalKind::DataLost { .. })) {
                        refused.events.push_back(Event::Refused { reason, kind });
                    }
                }
                Effect::StoreFormation(founders) => {
                    server.founders = founders;
                    server.events.push_back(Event::FormationStored);
                }
                Effect::UpdateAddresses { member_addresses, removed: _, index: _ } => {
                    server.member_addresses = member_addresses
                }
                Effect::Stop { reason, kind } => {
                    server.stopped = Some(reason);
                    server.stop_kind = Some(kind);
                }
                Effect::Notice(notice) => server.notices.push(notice),
            }
        }
        busy
    }

    fn fetch_snapshot(&mut self, id: u64, from: u64, at_least: LogIndex) {
        let source = &self.nodes[&from];
        let machine = source.worker.machine();
        let serves = source.serves.snapshots && machine.applied().index >= at_least && !self.is_cut(id, from);
        let copied = serves.then(|| copy(machine));
        let server = self.nodes.get_mut(&id).unwrap();
        server.sources.push(from);
        server.events.push_back(match copied {
            None => Event::SnapshotFailed,
            Some(machine) => {
                let (position, state) = (machine.applied(), StateId(server.sources.len() as u64));
                let membership = server.replica.status().membership;
                server.snapshots.insert(state, machine);
                Event::SnapshotReady(Snapshot { position, membership, state })
            }
        });
    }

    /// Completes the pending writes of a slow disk.
    pub(crate) fn sync(&mut self, id: u64) {
        let server = self.nodes.get_mut(&id).unwrap();
        if let Some(last) = server.unsynced.drain(..).next_back() {
            server.events.push_back(Event::Persisted(last, 0));
        }
        self.settle();
    }
}

/// A copy of this state machine, made with a snapshot.
fn copy(machine: &StateMachine<MemoryEngine>) -> StateMachine<MemoryEngine> {
    let reader = machine.reader().snapshot().unwrap();
    let ingest = MemoryIngest::default();
    let mut install = SnapshotInstall::new(GroupId::DEFAULT, reader.header_bytes(), ingest).unwrap();
    let token = install.token();
    for chunk in reader.resume(&token, 1 << 20).unwrap() {
        install.take(&chunk.unwrap()).unwrap();
    }
    install.finish().unwrap()
}
