//! The tests and examples reuse what `cargo run` has built. Cargo builds a dependency again
//! if it is used with other features, so a single feature for tests would cost users minutes.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

/// The dependencies and their features, as cargo builds them for this selection.
fn dependencies(selection: &[&str]) -> BTreeSet<String> {
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", "--locked", "--prefix", "none", "--format", "{p} {f}"]).args(selection);
    let listed = tree.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")).output().unwrap();
    assert!(listed.status.success(), "{}", String::from_utf8_lossy(&listed.stderr));
    let lines = String::from_utf8(listed.stdout).unwrap();
    // A star marks packages that were listed before.
    let lines = lines.lines().map(|line| line.trim_end_matches(" (*)").trim_end());
    lines.filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

#[test]
fn tests_and_examples_need_no_second_build_of_the_dependencies() {
    let program = dependencies(&["--edges", "no-dev"]);
    let tests = dependencies(&["--workspace"]);
    assert!(program.len() > 100, "{program:?}");
    let built_again: Vec<_> = program.difference(&tests).collect();
    assert!(built_again.is_empty(), "the tests build these with other features: {built_again:#?}");
    let for_tests: Vec<_> = program.iter().filter(|line| line.contains("test-util")).collect();
    assert!(for_tests.is_empty(), "the program has features for tests: {for_tests:#?}");
}
