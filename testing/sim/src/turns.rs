//! Transactions that take turns on the keys of the other clients, and ask the leader whether these are unwritten.
//!
//! The commits change nothing, so the other checks show that held writes are neither lost nor applied twice. Some turns
//! are abandoned, share their keys, or hold expiry.

use raftmap_raft::{Ctx, NodeId};
use raftmap_replica::Failure;
use raftmap_state::{Answer, Claim, LEVEL_OF_CLAIMS, MapName, PackedTxn, Turn, TurnId, TurnStep};

use crate::events::SimEvent;
use crate::oracle::Checked;
use crate::plan::Spread;
use crate::time::Time;
use crate::turn_model::{Taker, request};
use crate::world::World;

const INTERVAL: Spread = Spread(Time::ms(2), Time::ms(200));

impl World {
    pub(crate) fn continue_turns(&mut self) -> Checked {
        let applied = |id: NodeId| {
            let view = self.servers[&id].running.as_ref()?.worker.view();
            (view.level >= LEVEL_OF_CLAIMS).then_some((id, view.applied))
        };
        let able: Vec<_> = self.ids().into_iter().filter_map(applied).collect();
        // The cluster time, if a server knows that the cluster takes claims.
        let views = self.servers.values().filter_map(|server| Some(server.running.as_ref()?.worker.view()));
        let views = views.filter(|view| view.level >= LEVEL_OF_CLAIMS);
        let now_ms = views.map(|view| view.time_offset.cluster_time_ms(view.log_time_ms)).max();
        let Some(takers) = self.turn_takers.as_mut().filter(|_| !self.faults_ended) else { return Ok(()) };
        let (delay, server) = (INTERVAL.draw(&mut takers.rng), takers.rng.choice(&able));
        let new = server.map(|&(server, since)| {
            let key = takers.rng.choice([None, Some(0), Some(1)]).flatten();
            Taker { id: TurnId(takers.rng.u64(..)), server, key, since }
        });
        let next = match (takers.rng.u32(..40), new) {
            (0, _) => takers.begun.pop().and(None),
            (1..30, _) if !takers.begun.is_empty() => {
                let taker = takers.begun.remove(0);
                Some((taker, takers.end(taker), false))
            }
            // It has read without a turn.
            (1..20, Some(taker)) => Some((taker, takers.end(taker), false)),
            (20..26 | 30..32, Some(taker)) => {
                let mut txn = PackedTxn::default();
                let mut claim = Claim::exclusive(taker.scope());
                if let Some(now_ms) = now_ms {
                    let expires_ms =
                        takers.rng.bool().then(|| (now_ms + takers.rng.u64(..400)).saturating_sub(200));
                    claim.expiring = Vec::from_iter(expires_ms.map(|ms| (MapName::default(), ms)));
                    if takers.rng.bool() {
                        claim.written = Default::default();
                    }
                }
                txn.set_turn(Turn { id: taker.id, step: TurnStep::Begin(claim) });
                Some((taker, request(txn), true))
            }
            _ => None,
        };
        self.schedule(delay, SimEvent::Turn);
        if let Some((taker, kind, begins)) =
            next.filter(|(it, ..)| able.iter().any(|(id, _)| *id == it.server))
        {
            let ctx = self.request(taker.server, kind);
            self.turn_takers.iter_mut().for_each(|it| it.beginning.extend(begins.then_some((ctx, taker))));
        }
        Ok(())
    }

    /// Handles the response of a server, if it is for the start of a turn.
    pub(crate) fn turn_begins(&mut self, ctx: Ctx, result: &Result<Answer, Failure>) {
        if let Some(takers) = &mut self.turn_takers
            && let (Some(taker), Ok(Answer::Txn(txn))) = (takers.beginning.remove(&ctx), result)
        {
            takers.begun.push(Taker { since: txn.revision, ..taker });
            self.count_repair("turns");
        }
    }
}
