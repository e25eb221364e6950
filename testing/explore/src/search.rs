//! A breadth-first search through all states of a model.

use std::hash::{BuildHasher, Hash};
use std::panic::{AssertUnwindSafe, catch_unwind};

use foldhash::fast::FixedState;
use hashbrown::HashTable;

/// Which invariant is broken, and how.
pub(crate) type Violation = String;

/// A system with a finite number of states.
pub(crate) trait Model {
    type State: Copy;
    type Step: Copy;

    /// Equal for two states if one can cover the other.
    fn key(state: &Self::State) -> impl Hash;

    /// Whether everything that can follow `other` can also follow `state`.
    fn covers(state: &Self::State, other: &Self::State) -> bool;

    fn start(&mut self) -> Result<Self::State, Violation>;

    /// Adds all steps that are possible in `state`.
    fn steps(&self, state: &Self::State, steps: &mut Vec<Self::Step>);

    /// Takes a step and checks the invariants.
    fn take(&mut self, state: &Self::State, step: Self::Step) -> Result<Self::State, Violation>;

    /// A line of a counterexample; `None` for a step that is not worth one.
    fn describe(&self, state: &Self::State, step: Self::Step) -> Option<String>;

    /// What should have happened in some state, but has not.
    fn missed_goals(&self) -> Vec<String>;
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// With the shortest list of steps that leads there.
    Violated { violation: Violation, steps: Vec<String> },
    /// The search is not complete.
    TooManyStates,
    /// The bounds are too narrow to check what the scenario is for.
    MissedGoals(Vec<String>),
}

/// Visits all states, and returns their number.
pub(crate) fn search<M: Model>(model: &mut M, states_max: u32) -> Result<usize, Failure> {
    let start = catch_panic(|| model.start());
    let start = start.map_err(|violation| Failure::Violated { violation, steps: Vec::new() })?;
    let hash = |state: &M::State| FixedState::default().hash_one(M::key(state));
    // Each state with the number of its predecessor. The list is also the queue.
    let mut states = vec![(start, 0)];
    let mut seen = HashTable::new();
    seen.insert_unique(hash(&start), 0_u32, |_| hash(&start));
    let mut steps = Vec::new();
    let mut current = 0;
    while let Some(&(state, _)) = states.get(current as usize) {
        model.steps(&state, &mut steps);
        for step in steps.drain(..) {
            let next = match catch_panic(|| model.take(&state, step)) {
                Ok(next) => next,
                Err(violation) => {
                    let mut steps = path_to(model, &states, current);
                    steps.extend(model.describe(&state, step));
                    return Err(Failure::Violated { violation, steps });
                }
            };
            if M::covers(&state, &next) {
                continue;
            }
            let next_hash = hash(&next);
            if seen.find(next_hash, |number| M::covers(&states[*number as usize].0, &next)).is_some() {
                continue;
            }
            let number = u32::try_from(states.len()).unwrap_or(u32::MAX);
            if number >= states_max {
                return Err(Failure::TooManyStates);
            }
            states.push((next, current));
            seen.insert_unique(next_hash, number, |number| hash(&states[*number as usize].0));
        }
        current += 1;
    }
    let missed = model.missed_goals();
    if missed.is_empty() { Ok(states.len()) } else { Err(Failure::MissedGoals(missed)) }
}

fn catch_panic<T>(run: impl FnOnce() -> Result<T, Violation>) -> Result<T, Violation> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        Err(format!("panic: {}", text.unwrap_or("no message")))
    })
}

/// Describes the steps from the start to a state. They are not stored, so it tries all steps of each predecessor.
fn path_to<M: Model>(model: &mut M, states: &[(M::State, u32)], mut number: u32) -> Vec<String> {
    let mut lines = Vec::new();
    while number != 0 {
        let (state, predecessor) = &states[number as usize];
        let before = &states[*predecessor as usize].0;
        let mut steps = Vec::new();
        model.steps(before, &mut steps);
        let step =
            steps.into_iter().find(|step| model.take(before, *step).is_ok_and(|it| M::covers(&it, state)));
        lines.extend(model.describe(before, step.expect("steps are deterministic")));
        number = *predecessor;
    }
    lines.reverse();
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds 1 or 3, up to 9.
    #[derive(Default)]
    struct Counter {
        forbidden: Option<u8>,
        fatal: Option<u8>,
        goal: u8,
        highest: u8,
    }

    impl Model for Counter {
        type State = u8;
        type Step = u8;

        fn key(state: &u8) -> impl Hash {
            *state
        }

        fn covers(state: &u8, other: &u8) -> bool {
            state == other
        }

        fn start(&mut self) -> Result<u8, Violation> {
            Ok(0)
        }

        fn steps(&self, state: &u8, steps: &mut Vec<u8>) {
            steps.extend([1, 3].into_iter().filter(|step| state + step <= 9));
        }

        fn take(&mut self, state: &u8, step: u8) -> Result<u8, Violation> {
            let next = state + step;
            assert!(self.fatal != Some(next), "fatal");
            self.highest = self.highest.max(next);
            if self.forbidden == Some(next) { Err("forbidden".into()) } else { Ok(next) }
        }

        fn describe(&self, _: &u8, step: u8) -> Option<String> {
            Some(step.to_string())
        }

        fn missed_goals(&self) -> Vec<String> {
            (self.highest < self.goal).then(|| self.goal.to_string()).into_iter().collect()
        }
    }

    fn violated(violation: &str, steps: &[&str]) -> Result<usize, Failure> {
        let steps = steps.iter().map(ToString::to_string).collect();
        Err(Failure::Violated { violation: violation.into(), steps })
    }

    #[test]
    fn only_a_complete_search_that_reaches_its_goals_passes() {
        assert_eq!(search(&mut Counter::default(), 10), Ok(10));
        assert_eq!(search(&mut Counter::default(), 9), Err(Failure::TooManyStates));
        let mut unreachable = Counter { goal: 10, ..Counter::default() };
        assert_eq!(search(&mut unreachable, 10), Err(Failure::MissedGoals(vec!["10".into()])));
    }

    #[test]
    fn a_violation_or_panic_comes_with_the_shortest_path() {
        let mut forbidden = Counter { forbidden: Some(7), ..Counter::default() };
        assert_eq!(search(&mut forbidden, 10), violated("forbidden", &["1", "3", "3"]));
        let mut fatal = Counter { fatal: Some(6), ..Counter::default() };
        assert_eq!(search(&mut fatal, 10), violated("panic: fatal", &["3", "3"]));
    }
}
