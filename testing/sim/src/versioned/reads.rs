//! Compares reads of a server with the model.

use fastrand::Rng;
use raftmap_state::MemoryEngine;
use raftmap_state::versioned::{KeyValue, Keys, Lease, Position, Query, Rejection, SortBy, View};

use super::draw::Draw;
use super::expect_equal;
use super::ledger::{Ledger, State};
use crate::oracle::{Checked, broken};

impl Ledger {
    /// Draws reads at the current position or an earlier one, and checks their results.
    pub(crate) fn check_reads(&mut self, view: &View<MemoryEngine>, rng: &mut Rng) -> Checked {
        let state = self.state_at(view.index()).clone();
        let State { revision, compacted, kept_from, .. } = state;
        expect_equal(
            "the revision and compaction",
            &(view.revision(), view.compacted()),
            &(revision, compacted),
        )?;
        let at = match rng.u32(..4) {
            0 => Position::after(revision),
            1 => Position { revision: rng.i64(kept_from - 2..=kept_from + 2).max(0), step: rng.u64(..3) },
            _ => Position { revision: rng.i64(kept_from..=revision + 1), step: rng.u64(..3) },
        };
        // The keys of a bulk deletion go all at once, so there is no position between them.
        let within =
            self.model.changes[self.model.count_before(at)..].iter().take_while(|change| change.continues);
        let at =
            Position { step: at.step + self.usage.step_bytes.map_or(0, |_| within.count() as u64), ..at };
        let readable = match at.revision {
            future if future > revision => Err(Rejection::FutureRevision),
            old if old < compacted => Err(Rejection::Compacted),
            kept => Ok(Position::start_of(kept + 1)),
        };
        expect_equal(("the position of", at.revision), &view.position_of(at.revision), &readable)?;
        let mut draw = Draw { rng, usage: self.usage, revision };
        let txn = draw.txn(0);
        let mut branches = Vec::new();
        self.model.decide(&txn, revision, &mut branches);
        expect_equal(("the decision of", &txn), &view.decide(&txn)?.branches, &branches)?;
        self.check_lease(view, &state, draw.lease())?;
        if view.keeps(at) {
            let earlier = self.model.count_before(Position::start_of(at.revision));
            let is_within = (earlier + 1..self.model.count_before(Position::after(at.revision)))
                .contains(&self.model.count_before(at));
            self.counts.add("reads", true);
            self.counts.add("reads within a revision", is_within);
            self.counts.add("reads in the grace time", at.revision < compacted);
            self.check_keys(view, at, &mut draw)
        } else if (Position::start_of(kept_from)..=Position::after(revision)).contains(&at) {
            broken!(
                "versioned map: {at:?} cannot be read at {}, but is not past its grace time",
                view.index()
            )
        } else {
            Ok(())
        }
    }

    fn check_keys(&self, view: &View<MemoryEngine>, at: Position, draw: &mut Draw<'_>) -> Checked {
        let key = draw.key();
        let expected = self.model.read(&Keys::One(key.clone()), at).pop();
        expect_equal((&key, at), &view.get(&key, at)?, &expected)?;

        let query = draw.query();
        let existing = self.model.read(&query.keys, at);
        let count = existing.len() as u64;
        expect_equal(("the count of", &query.keys, at), &view.count(&query.keys, at)?, &count)?;
        let (expected, more) = select(existing, &query);
        let mut visited = Vec::new();
        let Some(selection) = view.select(query.clone(), at, |found| visited.push(found))? else {
            return broken!("versioned map: a few keys are too large to sort");
        };
        let counted = selection.count.map_or_else(|| view.count(&query.keys, at), Ok)?;
        expect_equal((&query, at), &(&visited, counted, selection.more), &(&expected, count, more))?;
        let again: Vec<_> = selection.rows_after(0)?.collect::<Result<_, _>>()?;
        expect_equal(("the second pass of", &query, at), &again, &expected)
    }

    fn check_lease(&self, view: &View<MemoryEngine>, state: &State, id: i64) -> Checked {
        let expected = state.leases.get(&id).map(|lease| Lease {
            ttl_seconds: lease.ttl_seconds,
            expires_at_ms: lease.deadline_ms.saturating_add_signed(state.offset.0),
        });
        let keys = self.model.leased_keys(id, state.revision);
        expect_equal(("lease", id), &(view.lease(id)?, view.leased_keys(id)?), &(expected, keys))
    }
}

/// The result of a query, and whether its limit has excluded keys.
fn select(mut keys: Vec<KeyValue>, query: &Query) -> (Vec<KeyValue>, bool) {
    keys.retain(|found| {
        query.mod_revisions.contains(&found.mod_revision)
            && query.create_revisions.contains(&found.create_revision)
    });
    keys.sort_by(|a, b| {
        let order = match query.sort_by {
            SortBy::Key => a.key.cmp(&b.key),
            SortBy::Version => a.version.cmp(&b.version),
            SortBy::CreateRevision => a.create_revision.cmp(&b.create_revision),
            SortBy::ModRevision => a.mod_revision.cmp(&b.mod_revision),
            SortBy::Value => a.value.cmp(&b.value),
        };
        if query.descending { order.reverse() } else { order }
    });
    let more = keys.len() > query.limit;
    keys.truncate(query.limit);
    (keys, more)
}
