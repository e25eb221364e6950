//! Moving data between Redis and raftmap, in both directions.

mod completeness;
mod contents;
mod export;
mod random;
mod real_servers;
mod restore;

use redis::{Cmd, Connection, FromRedisValue};

use crate::support::OneServer;

fn start() -> OneServer {
    OneServer::start_with(&["--redis-listen", "127.0.0.1:0"])
}

/// A command whose arguments contain no spaces. More can be added.
fn command(line: &str) -> Cmd {
    let mut command = Cmd::new();
    command.arg(line.split(' ').collect::<Vec<_>>());
    command
}

#[track_caller]
fn ask<T: FromRedisValue>(server: &mut Connection, line: &str) -> T {
    command(line).query(server).unwrap()
}

/// Runs commands, which are separated by commas.
#[track_caller]
fn run_all(server: &mut Connection, lines: &str) {
    lines.split(',').for_each(|line| ask::<()>(server, line.trim()));
}
