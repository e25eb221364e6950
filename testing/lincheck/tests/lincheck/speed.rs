//! The time for a million operations: `cargo test --release -p raftmap-lincheck -- --ignored --nocapture million`.

use std::time::Instant;

use raftmap_lincheck::{Options, check};

use crate::generate::{Executor, Shape};

fn measure(name: &str, shape: Shape) {
    let history = Executor::new(1, shape).history();
    let start = Instant::now();
    let verdict = check(&history, &Options::default());
    println!("{name}: {:.1} s, {verdict}", start.elapsed().as_secs_f64());
    assert!(verdict.is_linearizable());
}

#[test]
#[ignore = "a measurement, to be built with --release"]
fn a_million_operations_over_a_thousand_keys() {
    let shape = Shape { operations: 1_000_000, clients: 32, keys: 1_000, overlap: 32, ..Shape::default() };
    let single = Shape { many_keys: 0, scans: 0, unknown: 0, ..shape.clone() };
    measure("one key each", single.clone());
    measure("one in a hundred unknown", Shape { unknown: 1, ..single.clone() });
    measure("one in ten unknown", Shape { unknown: 10, ..single });
    measure("many keys and scans", Shape { unknown: 1, scans: 2, ..shape });
}
