//! Which transactions must precede which. Transactions are indexes of the history here.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::history::{Outcome, Step, Transaction, appended_keys, keys_in};
use super::lists::Lists;
use super::violation::Violation;

/// Why one transaction precedes another. Most reasons name a key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reason<'a> {
    AppendedBefore(&'a str),
    WasReadBy(&'a str),
    Missed(&'a str),
    WasSummedBy(&'a str),
    MissedAddition(&'a str),
    EndedBefore,
}

pub(super) struct Graph<'a> {
    /// For each applied transaction, those that must precede it.
    predecessors: BTreeMap<usize, BTreeMap<usize, Reason<'a>>>,
}

impl<'a> Graph<'a> {
    pub(super) fn new(history: &'a [Transaction], lists: &Lists<'a>) -> Self {
        let mut graph =
            Self { predecessors: lists.applied.iter().map(|index| (*index, BTreeMap::new())).collect() };
        graph.add_key_order(history, lists);
        graph.add_counter_order(history, &lists.applied);
        graph.add_time_order(history, &lists.applied);
        graph
    }

    /// The order of the steps within a transaction is left to the replay.
    fn add(&mut self, earlier: usize, later: usize, reason: Reason<'a>) {
        if earlier != later {
            self.predecessors.entry(later).or_default().entry(earlier).or_insert(reason);
        }
    }

    fn add_key_order(&mut self, history: &'a [Transaction], lists: &Lists<'a>) {
        // A transaction of unknown outcome can be applied after the last read of only some of its keys.
        let mut late_writers: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for &index in &lists.applied {
            for (key, _) in history[index].appends().filter(|(_, mark)| !lists.seen.contains(mark)) {
                late_writers.entry(key).or_default().push(index);
            }
        }
        // The transactions that append next when a list has this length.
        let next_writers =
            |key: &str, length: usize| match lists.writers.get(key).and_then(|it| it.get(length)) {
                Some(writer) => std::slice::from_ref(writer),
                None => late_writers.get(key).map_or(&[][..], Vec::as_slice),
            };
        for (key, writers) in &lists.writers {
            for (length, &writer) in (1..).zip(writers) {
                for &next in next_writers(key, length) {
                    self.add(writer, next, Reason::AppendedBefore(key));
                }
            }
        }
        let created = appended_keys(lists.applied.iter().map(|index| &history[*index]));
        for (reader, transaction) in history.iter().enumerate() {
            for (key, marks) in transaction.reads(&lists.keys) {
                if let Some(&writer) = lists.writers[key][..marks.len()].last() {
                    self.add(writer, reader, Reason::WasReadBy(key));
                }
                for &next in next_writers(key, marks.len()) {
                    self.add(reader, next, Reason::Missed(key));
                }
            }
            for step in transaction.done_steps() {
                let Step::Count { range, count: Some(count) } = step else { continue };
                // These keys are created in order, so it has counted the first ones.
                for (nth, key) in keys_in(&created, range).enumerate() {
                    for &creator in next_writers(key, 0) {
                        if nth < *count {
                            self.add(creator, reader, Reason::WasReadBy(key));
                        } else {
                            self.add(reader, creator, Reason::Missed(key));
                        }
                    }
                }
            }
        }
    }

    /// Additions commute, so only sums order them.
    fn add_counter_order(&mut self, history: &'a [Transaction], applied: &BTreeSet<usize>) {
        let mut additions: BTreeMap<&str, Vec<(usize, u64)>> = BTreeMap::new();
        for &index in applied {
            for (key, amount) in history[index].additions() {
                additions.entry(key).or_default().push((index, amount));
            }
        }
        for (reader, transaction) in history.iter().enumerate() {
            for (key, sum) in transaction.sums() {
                for &(adder, amount) in additions.get(key).into_iter().flatten() {
                    if sum & amount != 0 {
                        self.add(adder, reader, Reason::WasSummedBy(key));
                    } else {
                        self.add(reader, adder, Reason::MissedAddition(key));
                    }
                }
            }
        }
    }

    /// Leaves out the edges that follow from others, so a transaction gets at most one for each concurrent client.
    fn add_time_order(&mut self, history: &[Transaction], applied: &BTreeSet<usize>) {
        let mut by_call: Vec<usize> = applied.iter().copied().collect();
        by_call.sort_by_key(|index| history[*index].call);
        let mut by_end = by_call.clone();
        by_end.retain(|index| history[*index].outcome == Outcome::Done);
        by_end.sort_by_key(|index| history[*index].end);
        let mut by_end = by_end.into_iter().peekable();
        // The transactions that have ended, and precede no other that has.
        let mut latest: Vec<usize> = Vec::new();
        for later in by_call {
            while let Some(ended) = by_end.next_if(|index| history[*index].end < history[later].call) {
                latest.retain(|index| history[*index].end >= history[ended].call);
                latest.push(ended);
            }
            for &earlier in &latest {
                self.add(earlier, later, Reason::EndedBefore);
            }
        }
    }

    /// Returns the transactions in an order that fits all edges, or a cycle.
    pub(super) fn sort(mut self) -> Result<Vec<usize>, Violation> {
        let mut successors: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (later, predecessors) in &self.predecessors {
            for earlier in predecessors.keys() {
                successors.entry(*earlier).or_default().push(*later);
            }
        }
        let mut order = Vec::new();
        let mut candidates: Vec<usize> = self.predecessors.keys().copied().collect();
        while let Some(index) = candidates.pop() {
            if self.predecessors.get(&index).is_some_and(BTreeMap::is_empty) {
                self.predecessors.remove(&index);
                order.push(index);
                for later in successors.remove(&index).unwrap_or_default() {
                    self.predecessors.entry(later).or_default().remove(&index);
                    candidates.push(later);
                }
            }
        }
        match self.predecessors.keys().next() {
            Some(&stuck) => Err(self.describe(&self.cycle_before(stuck))),
            None => Ok(order),
        }
    }

    /// A short cycle, whose first transaction is also its last. Each transaction of the graph must have a predecessor.
    fn cycle_before(&self, mut start: usize) -> Vec<usize> {
        let mut visited = BTreeSet::new();
        while visited.insert(start) {
            start = *self.predecessors[&start].keys().next().expect("it could not be sorted");
        }
        // Breadth first and backwards, so that each transaction learns its next one on a shortest way to `start`.
        let mut next = BTreeMap::new();
        let mut queue = VecDeque::from([start]);
        while !next.contains_key(&start) {
            let later = queue.pop_front().expect("`start` is in a cycle");
            for &earlier in self.predecessors[&later].keys() {
                next.entry(earlier).or_insert_with(|| {
                    queue.push_back(earlier);
                    later
                });
            }
        }
        let mut cycle = vec![start, next[&start]];
        while let Some(&last) = cycle.last().filter(|last| **last != start) {
            cycle.push(next[&last]);
        }
        cycle
    }

    fn describe(&self, cycle: &[usize]) -> Violation {
        let sentence = |pair: &[usize]| {
            let [earlier, later] = [pair[0] + 1, pair[1] + 1];
            match self.predecessors[&pair[1]][&pair[0]] {
                Reason::AppendedBefore(key) => {
                    format!("line {earlier} appended to {key:?} before line {later}")
                }
                Reason::WasReadBy(key) => {
                    format!("line {earlier} appended to {key:?} what line {later} read")
                }
                Reason::Missed(key) => {
                    format!("line {earlier} read {key:?} without the append of line {later}")
                }
                Reason::WasSummedBy(key) => format!("line {earlier} added to {key:?} what line {later} read"),
                Reason::MissedAddition(key) => {
                    format!("line {earlier} read {key:?} without the addition of line {later}")
                }
                Reason::EndedBefore => format!("line {earlier} ended before line {later} began"),
            }
        };
        Violation::Cycle(cycle.windows(2).map(sentence).collect())
    }
}
