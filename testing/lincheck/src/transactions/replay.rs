//! Runs transactions one after the other, and compares the results of those that were acknowledged.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::ops::Range;

use super::history::{List, Mark, Outcome, Step, Transaction};
use super::violation::Violation;

#[derive(Default)]
struct Store<'a> {
    /// None of them is empty.
    lists: BTreeMap<&'a str, Vec<Mark>>,
    counters: BTreeMap<&'a str, u64>,
}

pub(super) fn replay(history: &[Transaction], order: &[usize]) -> Result<(), Violation> {
    let mut store = Store::default();
    for &index in order {
        for step in &history[index].steps {
            if let (Some(found), Outcome::Done) = (store.run(step), history[index].outcome) {
                return Err(Violation::at(index, format!("it reports {step}, but {found}")));
            }
        }
    }
    Ok(())
}

impl<'a> Store<'a> {
    /// Returns what the step finds, if its result differs.
    fn run(&mut self, step: &'a Step) -> Option<String> {
        match step {
            Step::Read { key, marks } => {
                let list = self.lists.get(key.as_str()).map_or(&[][..], Vec::as_slice);
                (marks.as_deref() != Some(list)).then(|| format!("the list was then {list:?}"))
            }
            Step::Append { key, mark, length } => {
                let list = self.lists.entry(key).or_default();
                list.push(*mark);
                (*length != Some(list.len())).then(|| format!("the list was then {list:?}"))
            }
            Step::Scan { range, limit, reverse, lists } => {
                let mut found = self.lists_in(range);
                if *reverse {
                    found.reverse();
                }
                found.truncate(limit.map_or(usize::MAX, NonZeroUsize::get));
                (lists.as_ref() != Some(&found)).then(|| format!("the lists were then {found:?}"))
            }
            Step::Count { range, count } => {
                let found = self.lists_in(range).len();
                (*count != Some(found)).then(|| format!("the count was then {found}"))
            }
            Step::Add { key, amount } => {
                *self.counters.entry(key).or_default() += amount;
                None
            }
            Step::Sum { key, sum } => {
                let found = self.counters.get(key.as_str()).copied().unwrap_or(0);
                (*sum != Some(found)).then(|| format!("the sum was then {found}"))
            }
        }
    }

    fn lists_in(&self, range: &'a Range<String>) -> Vec<List> {
        let lists =
            self.lists.range(range.start.as_str()..).take_while(|(key, _)| **key < range.end.as_str());
        lists.map(|(key, marks)| List { key: (*key).to_owned(), marks: marks.clone() }).collect()
    }
}
