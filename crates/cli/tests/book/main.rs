//! Tests the manual: its commands and code run, its links lead somewhere, and its tables match the program.
//!
//! # Commands
//!
//! The test runs every page that `docs/SUMMARY.md` names, except [`SKIPPED_PAGES`]. Commands are in `console` blocks:
//!
//! ~~~text
//! ```console
//! $ raftmap get greeting
//! hello
//! $ raftmap get nothing
//! raftmap: no such key: nothing
//! (exit code 4)
//! ```
//! ~~~
//!
//! - A line that starts with `$ ` is a command. Lines that start with `> ` continue it. All commands of a page run in one bash, in
//!   an empty directory, with the built `raftmap` first in `PATH` and without `RAFTMAP_` variables. The test stops whatever they started.
//! - The lines below a command are its output: standard output and standard error together. `(exit code N)` is its exit code if that
//!   is not 0.
//! - `...` matches any text within a line, and any lines if it is alone.
//! - A number after `revision` or `sessionId` is a placeholder for the actual number, in later commands, too.
//! - A port from 7000 to 7999 after a host is a placeholder for a free port of four digits. Other tests use ports from 10,000 on ([`raftmap_node::local_cluster`]).
//! - `cargo run --` runs the `raftmap` that was built for the tests, and `--example NAME` an [example](examples).
//!
//! `console,like` ignores numbers, hashes, and which server leads. `console,norun` is not run; it is counted in [`NORUN_BLOCKS`].
//!
//! A block inside an HTML comment is hidden from the reader, and runs like any other. After a hidden `. "$BOOK_HOSTS"`, a prompt
//! such as `host1$ ` runs its command on a machine that `hosts.sh` simulates.
//!
//! A line `> The examples use the cluster from the [...](PAGE#ANCHOR)` runs the commands of that section before those
//! of the page. The tests that run commands are ignored: one takes long, and the other needs `curl` and `redis-cli`.
//!
//! Run a single page, and show its output:
//!
//! ```text
//! BOOK_PAGE=recipes.md cargo test --workspace --test book -- --include-ignored --nocapture every_command
//! ```
//!
//! # Code
//!
//! Each `rust` block consists of lines of an [example](examples) that a page runs.
#![expect(clippy::unwrap_used, reason = "a test")]

mod api;
mod commands;
mod examples;
mod expect;
mod generated;
mod help;
mod links;
mod metrics;
mod page;
mod ports;
mod run;
mod session;
mod settings;

use std::path::PathBuf;

/// Pages whose commands need containers or several machines, install a package, or build and test the repository.
const SKIPPED_PAGES: [&str; 10] = [
    "containers.md",
    "deploy-kubernetes.md",
    "deploy.md",
    "install.md",
    "javascript.md",
    "jobs.md",
    "kubernetes.md",
    "python.md",
    "test-servers.md",
    "testing.md",
];

/// The number of `norun` blocks: their commands need other machines or the network, or change the reader's shell.
const NORUN_BLOCKS: usize = 12;

/// The repository.
fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().unwrap()
}

fn docs() -> PathBuf {
    root().join("docs")
}
