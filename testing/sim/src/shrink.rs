//! Finds a minimal set of faults that breaks a guarantee.
//!
//! It uses delta debugging (Zeller and Hildebrandt, 2002) on the list of faults. The result may break another guarantee
//! than the original run, which is just as useful.

use std::collections::BTreeSet;

use crate::plan::Plan;
use crate::trace::Trace;
use crate::world::run;

/// The maximum number of runs.
const RUNS_MAX: usize = 400;

/// A failing plan with few faults.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The original plan.
    pub plan: Plan,
    /// The numbers of the faults that are needed.
    pub only: Vec<usize>,
}

/// Shrinks a plan that breaks a guarantee.
pub fn shrink(plan: &Plan) -> Shrunk {
    let mut runs = 0;
    let only = smallest(plan.faults.len(), |only| {
        runs += 1;
        let mut smaller = plan.clone();
        smaller.keep_only(&only.iter().copied().collect::<BTreeSet<_>>());
        runs <= RUNS_MAX && run(smaller, Trace::default()).violation.is_some()
    });
    Shrunk { plan: plan.clone(), only }
}

/// Returns a subset of `0..count` for which `fails` is true, and from which no single number could be removed in the
/// attempts made.
fn smallest(count: usize, mut fails: impl FnMut(&[usize]) -> bool) -> Vec<usize> {
    let mut only: Vec<usize> = (0..count).collect();
    let mut parts = 2;
    while !only.is_empty() {
        let size = only.len().div_ceil(parts);
        let mut without = only.chunks(size).enumerate().map(|(left_out, _)| {
            let chunks = only.chunks(size).enumerate().filter(|(index, _)| *index != left_out);
            chunks.flat_map(|(_, chunk)| chunk).copied().collect::<Vec<_>>()
        });
        match without.find(|rest| fails(rest)) {
            Some(rest) => {
                drop(without);
                only = rest;
                parts = parts.saturating_sub(1).max(2);
            }
            None if size == 1 => break,
            None => parts *= 2,
        }
    }
    only
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_needed_faults_remain() {
        for needed in [vec![], vec![0], vec![99], vec![3, 40, 41], (0..100).step_by(9).collect()] {
            let fails = |only: &[usize]| needed.iter().all(|number| only.contains(number));
            assert_eq!(smallest(100, fails), needed);
        }
    }

    #[test]
    fn one_of_two_sufficient_faults_remains() {
        assert_eq!(smallest(50, |only| only.contains(&7) || only.contains(&31)).len(), 1);
    }
}
