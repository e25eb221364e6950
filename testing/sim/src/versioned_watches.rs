//! Watchers of the versioned map. They start at any revision, and move between servers, including ones that lag.

use raftmap_raft::NodeId;
use raftmap_state::MemoryEngine;
use raftmap_state::versioned::{Changed, Event, Marks, Page, Position, Span, View, Watcher};

use crate::events::SimEvent;
use crate::oracle::{Checked, broken};
use crate::plan::Spread;
use crate::time::Time;
use crate::versioned::expect_equal;
use crate::versioned::ledger::Ledger;
use crate::versioned::model::includes;
use crate::world::World;

/// The time between two requests of a watcher.
const REQUEST_INTERVAL: Spread = Spread(Time::ms(1), Time::ms(500));
/// A rare pause, which can be longer than the grace time of a compaction.
const LONG_PAUSE: Spread = Spread(Time::secs(5), Time::secs(25));

impl World {
    /// Lets a watcher request the next changes.
    pub(crate) fn watch_versioned(&mut self, nth: usize) -> Checked {
        let rng = &mut self.versioned_watches[nth].rng;
        let pause = if rng.u32(..100) == 0 { LONG_PAUSE } else { REQUEST_INTERVAL }.draw(rng);
        self.schedule(pause, SimEvent::WatchVersioned(nth));
        let Some(ledger) = &mut self.ledger else { return Ok(()) };
        let watch = &mut self.versioned_watches[nth];
        let server = &self.servers[&watch.server];
        let responds = !server.paused && !self.budget.is_state_wrong(server.id) && watch.rng.u32(..5) > 0;
        let Some(running) = server.running.as_ref().filter(|running| responds && running.serves.reads) else {
            watch.server = NodeId(watch.rng.u64(1..=self.plan.nodes));
            return Ok(());
        };
        let view = running.state.open_versioned_view()?;
        let mut watcher = match watch.watcher.take().filter(|_| watch.rng.u32(..20) > 0) {
            Some(watcher) => watcher,
            None => {
                watch.marked = watch.rng.bool().then(|| (Marks::new(view.revision()), view.revision()));
                watch.start(ledger.state_at(view.index()), ledger.usage)
            }
        };
        let through = if watch.rng.u32(..4) == 0 { watcher.next + watch.rng.i64(-2..8) } else { i64::MAX };
        let bytes_max = [0, 1_000, 20_000][watch.rng.usize(..3)];
        let mut span = Span::all(through);
        if let Some((marks, compared)) = &mut watch.marked {
            mark_changes(&view, &watcher, marks, compared, [0, 1_000, 20_000][watch.rng.usize(..3)])?;
            let (before, through) = (watcher.clone(), through.min(*compared).min(view.revision()));
            span = marks.skip(&mut watcher, through);
            if watcher.next > before.next {
                ledger.check_events(&before, watcher.next, through, &[])?;
            }
            ledger.counts.add("watches that read only marked changes", span.only.is_some());
        }
        let (before, through) = (watcher.clone(), span.through);
        let page = watcher.read(&view, &span, bytes_max)?;
        let numbers = [nth as u64, watch.server.0, watcher.next.cast_unsigned()];
        self.trace.hash_event(self.now, "watch versioned", &numbers);
        match page {
            Page::Compacted(revision) => ledger.check_compacted(&view, &before, revision),
            Page::Events(events) => {
                ledger.check_events(&before, watcher.next, through.min(view.revision()), &events)?;
                ledger.counts.add("watches ahead of their server", before.next > view.revision() + 1);
                watch.watcher = Some(watcher);
                Ok(())
            }
        }
    }
}

/// Does for one watcher what a server does for all.
fn mark_changes(
    view: &View<MemoryEngine>,
    watcher: &Watcher,
    marks: &mut Marks,
    compared: &mut i64,
    bytes_max: usize,
) -> Checked {
    let watched = watcher.keys.to_range();
    let done = view.compare(*compared, bytes_max, |position, changed| {
        let concerns = match changed {
            Changed::Key(key) => includes(&watcher.keys, key),
            Changed::Within(range) => range.contains(&watched.start) || watched.contains(&range.start),
        };
        if concerns {
            marks.add(position);
        }
    })?;
    if !done.left_out.is_empty() {
        marks.add_revisions(done.left_out);
    }
    *compared = done.through;
    Ok(())
}

impl Ledger {
    fn check_compacted(&mut self, view: &View<MemoryEngine>, watcher: &Watcher, revision: i64) -> Checked {
        self.counts.add("compacted watches", true);
        let state = self.state_at(view.index());
        if watcher.next >= state.kept_from {
            return broken!("versioned map: {watcher:?} is cancelled as compacted, in {state:?}");
        }
        expect_equal("the compaction that a watcher receives", &revision, &state.compacted)
    }

    /// Checks that a watcher has advanced to `next`, at most past `through`, with exactly the events before it.
    fn check_events(&mut self, watcher: &Watcher, next: i64, through: i64, events: &[Event]) -> Checked {
        let allowed =
            if watcher.next > through { watcher.next - 1..=watcher.next - 1 } else { watcher.next..=through };
        if !allowed.contains(&(next - 1)) {
            return broken!("versioned map: {watcher:?} reads through {through}, and continues at {next}");
        }
        let [start, end] = [watcher.next, next].map(|at| self.model.count_before(Position::start_of(at)));
        let is_wanted = |event: &&Event| {
            includes(&watcher.keys, &event.current.key)
                && if event.current.version == 0 { watcher.deletions } else { watcher.puts }
        };
        let wanted = self.model.changes[start..end].iter().map(|change| &change.event).filter(is_wanted);
        let expected: Vec<_> = wanted
            .cloned()
            .map(|event| Event { previous: event.previous.filter(|_| watcher.previous), ..event })
            .collect();
        self.counts.add("watch events", events.len() as u64);
        expect_equal(("the page of", watcher), &events, &&expected[..])
    }
}
