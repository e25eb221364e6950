//! Whole runs.

use std::collections::BTreeSet;

use raftmap_sim::{Choice, Class, Plan, Trace, run};

/// As in the program. Runs allocate so much that the system's allocator would slow them.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn plan(seed: u64) -> Plan {
    Plan::draw(seed, &Choice::default())
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in 0..4 {
        let (first, second) = (run(plan(seed), Trace::default()), run(plan(seed), Trace::default()));
        assert_eq!((first.trace_hash, first.events), (second.trace_hash, second.events), "seed {seed}");
        let file = tempfile::tempfile().unwrap();
        let written = run(plan(seed), Trace::to_file(file));
        assert_eq!(written.trace_hash, first.trace_hash, "seed {seed} with a trace");
    }
    assert_ne!(run(plan(0), Trace::default()).trace_hash, run(plan(1), Trace::default()).trace_hash);
}

#[test]
fn many_seeds_keep_all_guarantees() {
    let mut versioned = BTreeSet::new();
    for seed in 1000..1040 {
        let outcome = run(plan(seed), Trace::default());
        assert_eq!(outcome.violation, None, "seed {seed}");
        assert!(outcome.committed > 0, "seed {seed}");
        versioned.extend(
            outcome
                .versioned
                .into_iter()
                .chain(outcome.repairs)
                .chain(outcome.calls)
                .filter(|(_, count)| *count > 0)
                .map(|(case, _)| case),
        );
    }
    for case in [
        "retries of applied writes",
        "reads within a revision",
        "expired leases with several keys",
        "compacted watches",
        "writes refused after a change of users",
        "entries during a bulk deletion",
        "large writes",
        "turns",
        "signs of life from long batches",
        "done over several maps",
        "keys that a leader finds unwritten",
        "keys that a leader cannot confirm",
        "transactions with ranges",
        "transactions with ranges in a turn",
        "conflicts of transactions with ranges",
        "twins that exit",
        "copies that a leader repairs",
        "large writes that lacked a part",
        "histories that began at feature level 9",
    ] {
        assert!(versioned.contains(case), "no run has {case}");
    }
}

#[test]
#[ignore = "needs time: many rounds"]
fn kinds_of_faults_are_selected_by_name() {
    let choice = Choice { nodes: Some(5), classes: BTreeSet::from([Class::Power]) };
    let mut power_cuts = 0;
    for seed in 0..5 {
        let outcome = run(Plan::draw(seed, &choice), Trace::default());
        assert_eq!(outcome.violation, None);
        let known = ["power cuts", "crashes of all servers", "writes that a crash cut short"];
        let others: Vec<_> = outcome.faults.keys().filter(|kind| !known.contains(kind)).collect();
        assert!(others.is_empty(), "{others:?}");
        power_cuts += outcome.faults.get("power cuts").copied().unwrap_or(0);
    }
    assert!(power_cuts > 0);
}

#[test]
fn skipped_faults_are_not_injected() {
    let mut plan = plan(3);
    assert!(!plan.faults.is_empty());
    plan.keep_only(&BTreeSet::new());
    assert!(run(plan, Trace::default()).faults.is_empty());
}
