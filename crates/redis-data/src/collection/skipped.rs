//! Remembers stretches of stored rows that a draft has removed or replaced. Otherwise, a script that pops members one by
//! one would read past all earlier ones for each pop.

use std::collections::BTreeMap;
use std::sync::Mutex;

use bytes::Bytes;
use raftmap_state::locked;

/// Reading past fewer rows is faster than starting a new read.
const ROWS_MIN: usize = 32;

/// The first and the last name of each stretch. They do not overlap.
#[derive(Default)]
pub(super) struct Skipped(Mutex<BTreeMap<Bytes, Bytes>>);

impl Skipped {
    /// The next of the stored `rows` that has not changed. `read_after` starts a new read, in the same direction.
    pub(super) fn next<R: Iterator<Item = (Bytes, Bytes)>>(
        &self,
        rows: &mut R,
        reverse: bool,
        is_changed: impl Fn(&[u8]) -> bool,
        read_after: impl Fn(&[u8]) -> R,
    ) -> Option<(Bytes, Bytes)> {
        let mut row = rows.next();
        let Some((name, _)) = row.as_ref().filter(|(name, _)| is_changed(name)) else { return row };
        let (mut first, mut last, mut passed) = (name.clone(), name.clone(), 0);
        let mut known = locked(&self.0);
        while let Some((name, _)) = row.take_if(|(name, _)| is_changed(name)) {
            let around = known.range::<Bytes, _>(..=&name).next_back().filter(|(_, to)| name <= **to);
            if let Some((from, to)) = around.map(|(from, to)| (from.clone(), to.clone())) {
                known.remove(&from);
                *rows = read_after(if reverse { &from } else { &to });
                (first, last, passed) = (first.min(from), last.max(to), ROWS_MIN);
            } else {
                (first, last, passed) = (first.min(name.clone()), last.max(name), passed + 1);
            }
            row = rows.next();
        }
        if passed >= ROWS_MIN {
            // Copies, since a slice would keep a whole block in memory.
            known.insert(Bytes::copy_from_slice(&first), Bytes::copy_from_slice(&last));
        }
        row
    }
}
