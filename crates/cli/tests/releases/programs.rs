//! Programs that were written for the latest release, and that `.ci/run upgrades` has built with today's libraries.

use std::path::Path;
use std::process::Command;

use crate::data::{ENDPOINTS, Sample};
use crate::{LATEST, run};

fn program(name: &str) -> Command {
    let examples = Path::new(env!("CARGO_BIN_EXE_raftmap")).with_file_name("examples");
    let path = examples.join(format!("released-{name}"));
    assert!(path.exists(), "{} is missing: run `.ci/run upgrades`", path.display());
    Command::new(path)
}

#[test]
#[ignore = "needs a released program, built with today's libraries: .ci/run upgrades"]
fn the_program_that_uses_the_client_runs_on_the_data_of_its_release() {
    let sample = Sample::start(LATEST);
    let printed = run(program("client").arg(ENDPOINTS).arg(sample.path().join("certs")));
    assert_eq!(printed, "3 members, leader known: true\n");
}

#[test]
#[ignore = "needs a released program, built with today's libraries: .ci/run upgrades"]
fn the_program_that_embeds_nodes_runs() {
    let printed = run(&mut program("embedded"));
    assert_eq!(printed.matches("reads Some(\"paid\")").count(), 3, "{printed}");
}
