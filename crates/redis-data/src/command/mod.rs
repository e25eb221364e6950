//! The supported commands.

mod algebra;
mod bit_fields;
mod bits;
mod blocking;
mod budget;
mod collections;
mod connection;
mod definition;
mod description;
mod dumps;
mod expiry;
mod field_expiry;
mod hashes;
mod help;
mod hyperloglogs;
mod key_positions;
mod keys;
mod lists;
mod ranges;
mod sets;
mod sort;
mod sorted_sets;
mod streams;
mod strings;
mod table;
#[cfg(test)]
mod tests;
mod wait;
mod words;

use std::collections::HashMap;
use std::sync::LazyLock;

use foldhash::fast::RandomState;

pub use self::connection::ConnectionCommand;
pub use self::definition::{Command, Outcome, Reach, Run};
pub use self::description::describe;
use self::key_positions::Keys;
pub use self::streams::resolve_ids;
pub use self::table::COMMANDS;
pub use self::wait::{Wait, Wanted};
use self::words::shown;
pub use self::words::{WRONG_NUMBER, is, unknown_subcommand, wrong_number};
use crate::refusal::Refusal;
use crate::request::Request;

static BY_NAME: LazyLock<HashMap<&'static [u8], &'static Command, RandomState>> =
    LazyLock::new(|| COMMANDS.iter().map(|command| (command.name.as_bytes(), command)).collect());

/// The command with this name, in any letter case.
pub fn named(name: &[u8]) -> Option<&'static Command> {
    const NAME_BYTES_MAX: usize = 32;
    let mut lower = [0; NAME_BYTES_MAX];
    let lower = lower.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    BY_NAME.get(&*lower).copied()
}

/// Finds the command of a request, and checks its number of arguments.
pub fn find(request: &Request) -> Result<&'static Command, Refusal> {
    let Some(command) = named(&request[0]) else { return Err(unknown(request)) };
    // Each key must have a value.
    let has_pairs = command.keys != Keys::WithValues || request.len() % 2 == 1;
    if has_arity(command.arity, request.len()) && has_pairs {
        Ok(command)
    } else {
        Err(wrong_number(command.name))
    }
}

fn has_arity(arity: i64, words: usize) -> bool {
    let words = i64::try_from(words).unwrap_or(i64::MAX);
    if arity < 0 { words >= -arity } else { words == arity }
}

pub fn unknown(request: &Request) -> Refusal {
    const CHARS_MAX: usize = 128;
    let mut arguments = String::new();
    for word in &request[1..] {
        if arguments.len() >= CHARS_MAX {
            break;
        }
        arguments.push_str(&format!("'{}' ", shown(word)));
    }
    // With these, users, `redis-cli --rdb` and replicas ask for a copy of the data.
    let asks_for_copy =
        ["bgsave", "migrate", "psync", "save", "sync"].iter().any(|name| is(&request[0], name));
    let advice = if asks_for_copy {
        "(to copy the data, run `raftmap export --for-redis --out dump.rdb`)"
    } else {
        ""
    };
    let name = shown(&request[0]);
    Refusal(format!("ERR unknown command '{name}', with args beginning with: {arguments}{advice}").into())
}
