//! Watches: watchers request changes from servers, and move to another server if theirs does not respond.

use fastrand::Rng;
use raftmap_raft::NodeId;
use raftmap_replica::Event;

use crate::events::SimEvent;
use crate::oracle::{Checked, Violation, broken};
use crate::plan::Spread;
use crate::time::Time;
use crate::world::World;

/// The time between two requests of a watcher, which may be paused.
const REQUEST_INTERVAL: Spread = Spread(Time::ms(1), Time::ms(300));

impl World {
    /// Lets a watcher request the next changes.
    pub(crate) fn watch(&mut self, nth: usize) -> Checked {
        let mut rng = self.watchers_rng.fork();
        self.schedule(REQUEST_INTERVAL.draw(&mut rng), SimEvent::Watch(nth));
        let bytes_max = [1, rng.u64(300..3_000)][rng.usize(..2)];
        let before = self.watchers[nth].server;
        self.request_changes(nth, bytes_max, &mut rng)?;
        self.report_watchers(before);
        Ok(())
    }

    /// Tells a server if its first watcher has arrived, or its last one has left.
    fn report_watchers(&mut self, id: NodeId) {
        let is_watched = self.watchers.iter().any(|watcher| watcher.server == id && watcher.cursor.is_some());
        if let Some(running) = &mut self.server(id).running
            && std::mem::replace(&mut running.is_watched, is_watched) != is_watched
        {
            self.deliver(id, Event::Watched(is_watched));
        }
    }

    /// Checks that every watcher can receive all changes at the end of a run.
    pub(crate) fn check_watchers(&mut self) -> Checked {
        let mut rng = self.watchers_rng.fork();
        // Some faults last longer than the run, and the other servers may all have had a wrong state.
        self.servers.values_mut().for_each(|server| server.clients_cut = 0);
        for nth in 0..self.watchers.len() {
            // Removed servers do not respond, but all others do by now.
            for _ in 0..10_000 {
                if self.request_changes(nth, u64::MAX, &mut rng)?
                    && self.watchers[nth].through.0 == self.committed.len() as u64
                {
                    break;
                }
            }
            let through = self.watchers[nth].through;
            if through.0 != self.committed.len() as u64 {
                return broken!("watcher {nth} is at {through}, and the end is {}", self.committed.len());
            }
        }
        Ok(())
    }

    /// Requests changes from the watcher's server, or selects another server. Returns whether the watcher has
    /// everything that the server has.
    fn request_changes(&mut self, nth: usize, bytes_max: u64, rng: &mut Rng) -> Result<bool, Violation> {
        let watcher = &mut self.watchers[nth];
        let server = &self.servers[&watcher.server];
        let may_respond = !server.paused && server.clients_cut == 0 && !self.budget.is_state_wrong(server.id);
        let running = server
            .running
            .as_ref()
            .filter(|running| may_respond && running.serves.reads && !running.had_wrong_state);
        let connected = match (running, &mut watcher.cursor) {
            (Some(running), Some(connected)) if connected.0 == server.incarnation => {
                Some((running, connected))
            }
            (Some(running), _) => Some((running, watcher.connect(server.incarnation))),
            _ => None,
        };
        // A server must have applied everything that the watcher has seen.
        let received = match connected {
            Some((running, (_, cursor)))
                if running.state.changed_keys().moment().index >= cursor.min_applied_index() =>
            {
                let page = cursor.next(&running.state, bytes_max);
                let page = page.map_err(|error| Violation(format!("cannot watch: {error}")))?;
                Some((page, cursor.sent_through()))
            }
            _ => None,
        };
        let is_lost = rng.u32(..12) == 0;
        let Some((page, through)) = received.filter(|_| !is_lost) else {
            watcher.cursor = None;
            watcher.server = NodeId(rng.u64(1..=self.plan.nodes));
            return Ok(false);
        };
        self.trace.hash_event(
            self.now,
            "watch",
            &[nth as u64, watcher.server.0, through.map_or(0, |at| at.index.0)],
        );
        match (page, through) {
            (Some(page), _) => watcher.take(page, &self.committed)?,
            (None, Some(moment)) => watcher.check_at(moment, &self.committed)?,
            (None, None) => {
                return broken!(
                    "watcher {nth} receives neither changes nor the information that it has everything"
                );
            }
        }
        Ok(through.is_some())
    }
}
