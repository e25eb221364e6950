//! The supported commands.

mod algebra;
mod collections;
mod connection;
mod expiry;
mod hashes;
mod key_places;
mod keys;
mod ranges;
mod sets;
mod sorted_sets;
mod strings;
mod table;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::LazyLock;

use bytes::Bytes;
use foldhash::fast::RandomState;

pub(crate) use self::connection::ConnectionCommand;
use self::key_places::Keys;
pub(crate) use self::table::COMMANDS;
use crate::draft::Draft;
use crate::refusal::{NOT_AN_INTEGER, Refusal};
use crate::reply::Reply;
use crate::request::{Request, integer};

/// The result of a command.
pub(crate) type Outcome = Result<Reply, Refusal>;

/// A command with its properties.
#[derive(Debug)]
pub(crate) struct Command {
    pub(crate) name: &'static str,
    /// The number of words, including the name. If negative, the minimum number.
    pub(crate) arity: i64,
    pub(crate) keys: Keys,
    /// Whether it may change keys.
    pub(crate) writes: bool,
    /// Whether it may need more memory.
    pub(crate) grows: bool,
    /// Whether it may read many elements of a collection.
    pub(crate) reads_ranges: bool,
    pub(crate) run: Run,
}

impl Command {
    /// Runs a command on keys with its arguments.
    pub(crate) fn run_on(&self, draft: &mut Draft, words: &[Bytes]) -> Outcome {
        let Run::Draft(run) = self.run else { unreachable!("a connection runs its own commands") };
        self.keys.of(words).try_for_each(|key| draft.check_key(key))?;
        run(draft, words)
    }
}

/// How a command runs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Run {
    /// On a draft, with its arguments.
    Draft(fn(&mut Draft, &[Bytes]) -> Outcome),
    /// On the connection that received it.
    Connection(ConnectionCommand),
}

static BY_NAME: LazyLock<HashMap<&'static [u8], &'static Command, RandomState>> =
    LazyLock::new(|| COMMANDS.iter().map(|command| (command.name.as_bytes(), command)).collect());

/// Finds the command of a request, and checks its number of arguments.
pub(crate) fn find(request: &Request) -> Result<&'static Command, Refusal> {
    const NAME_BYTES_MAX: usize = 32;
    let name = &request[0];
    let mut lower = [0; NAME_BYTES_MAX];
    let found = lower.get_mut(..name.len()).and_then(|lower| {
        lower.copy_from_slice(name);
        lower.make_ascii_lowercase();
        BY_NAME.get(&*lower).copied()
    });
    let Some(command) = found else { return Err(unknown(request)) };
    let words = i64::try_from(request.len()).unwrap_or(i64::MAX);
    let has_arity = if command.arity < 0 { words >= -command.arity } else { words == command.arity };
    // Each key must have a value.
    let has_pairs = command.keys != Keys::WithValues || request.len() % 2 == 1;
    if has_arity && has_pairs { Ok(command) } else { Err(wrong_number(command.name)) }
}

pub(crate) fn wrong_number(name: &str) -> Refusal {
    Refusal(format!("ERR wrong number of arguments for '{name}' command").into())
}

pub(crate) fn unknown(request: &Request) -> Refusal {
    const CHARS_MAX: usize = 128;
    let shown = |word: &Bytes| String::from_utf8_lossy(word).chars().take(CHARS_MAX).collect::<String>();
    let mut arguments = String::new();
    for word in &request[1..] {
        if arguments.len() >= CHARS_MAX {
            break;
        }
        arguments.push_str(&format!("'{}' ", shown(word)));
    }
    Refusal(
        format!("ERR unknown command '{}', with args beginning with: {arguments}", shown(&request[0])).into(),
    )
}

fn number(word: &[u8]) -> Result<i64, Refusal> {
    integer(word).ok_or(NOT_AN_INTEGER)
}

fn bulk(value: Option<Bytes>) -> Reply {
    value.map_or(Reply::Nothing, Reply::Bulk)
}

pub(crate) fn is(word: &[u8], option: &str) -> bool {
    word.eq_ignore_ascii_case(option.as_bytes())
}
