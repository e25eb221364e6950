//! Lets the retry of a large write wait for the entry of its earlier attempt, instead of adding a second entry.
//!
//! **Invariant:** a retry joins only an entry with the same session, sequence and request, so it gets the same result.
//!
//! For example, a write takes 8 s to reach the followers, and its client retries after 5 s. A second entry would wait
//! behind the first, and commit at 16 s. The joined retry gets its result at 8 s.

use std::collections::BTreeMap;

use raftmap_raft::{Ctx, LogIndex};
use raftmap_state::Write;

/// A leader's large writes that are proposed and not applied, by index.
#[derive(Debug, Default)]
pub(crate) struct Retries(BTreeMap<LogIndex, Proposed>);

#[derive(Debug)]
struct Proposed {
    write: Write,
    guard: Option<LogIndex>,
    retries: Vec<Ctx>,
}

impl Retries {
    pub(crate) fn proposed(&mut self, index: LogIndex, write: Write, guard: Option<LogIndex>) {
        self.0.insert(index, Proposed { write, guard, retries: Vec::new() });
    }

    /// Returns whether the same write is in the log already. If so, `ctx` waits for that entry.
    pub(crate) fn join(&mut self, ctx: Ctx, write: &Write, guard: Option<LogIndex>) -> bool {
        // A retry may acknowledge more results. The client's next write does that, too.
        let tag = |write: &Write| write.session.map(|tag| (tag.session_id, tag.sequence));
        let is_same = |earlier: &&mut Proposed| {
            let Write { map, request, session: _, answer_bytes_max } = &earlier.write;
            tag(&earlier.write) == tag(write)
                && (earlier.guard, map, *answer_bytes_max) == (guard, &write.map, write.answer_bytes_max)
                && *request == write.request
        };
        self.0.values_mut().find(is_same).map(|earlier| earlier.retries.push(ctx)).is_some()
    }

    /// The retries that get the result of this entry.
    pub(crate) fn applied(&mut self, index: LogIndex) -> Vec<Ctx> {
        self.0.remove(&index).map(|proposed| proposed.retries).unwrap_or_default()
    }

    /// All retries, when this server no longer leads.
    pub(crate) fn drain(&mut self) -> Vec<Ctx> {
        std::mem::take(&mut self.0).into_values().flat_map(|proposed| proposed.retries).collect()
    }
}
