//! Random histories. Those of a correct map pass, and corrupted ones get the verdict of the brute-force reference
//! checker.

use proptest::prelude::*;
use raftmap_lincheck::{Operation, Options, Verdict, check};

use crate::generate::{Executor, Shape, corrupt};
use crate::independent::{Revisions, is_linearizable};

fn shape() -> impl Strategy<Value = Shape> {
    (1_usize..4, 0_u64..4, 0_u32..60, 1_u64..8, 0_u32..50, 0_u32..40).prop_map(
        |(keys, values, unknown, overlap, many_keys, other_entries)| Shape {
            keys,
            values,
            unknown,
            overlap,
            many_keys,
            other_entries,
            ..Shape::default()
        },
    )
}

fn show(history: &[Operation]) -> String {
    history.iter().map(|operation| format!("{operation:?}\n")).collect()
}

fn passes(verdict: &Verdict) -> Option<bool> {
    match verdict {
        Verdict::Linearizable(_) => Some(true),
        Verdict::NotLinearizable(_) => Some(false),
        Verdict::Undecided(_) => None,
    }
}

fn corrupted(seed: u64, shape: Shape, corruptions: usize) -> Vec<Operation> {
    let mut executor = Executor::new(seed, shape);
    let mut history = executor.history();
    (0..corruptions).for_each(|_| corrupt(&mut history, &mut executor.rng));
    history
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn histories_of_a_correct_map_pass(seed: u64, shape in shape(), operations in 1_usize..120) {
        let history = Executor::new(seed, Shape { operations, ..shape }).history();
        let verdict = check(&history, &Options::default());
        prop_assert!(verdict.is_linearizable(), "{verdict}\n{}", show(&history));
    }

    #[test]
    fn the_verdict_is_that_of_an_exhaustive_search(
        seed: u64, shape in shape(), operations in 1_usize..8, corruptions in 0_usize..3,
    ) {
        let history = corrupted(seed, Shape { operations, ..shape }, corruptions);
        let verdict = check(&history, &Options::default());
        let expected = is_linearizable(&history, Revisions::Ordered);
        prop_assert_eq!(passes(&verdict), Some(expected), "{}\n{}", verdict, show(&history));
    }

    #[test]
    fn histories_that_pass_are_linearizable_without_their_revisions(
        seed: u64, shape in shape(), operations in 8_usize..24, corruptions in 0_usize..2,
    ) {
        let unknown = shape.unknown.min(20);
        let shape = Shape { operations, unknown, overlap: shape.overlap.min(3), ..shape };
        let history = corrupted(seed, shape, corruptions);
        let verdict = check(&history, &Options::default());
        prop_assert!(
            passes(&verdict) == Some(false) || is_linearizable(&history, Revisions::Ignored),
            "{verdict}\n{}", show(&history)
        );
    }
}
