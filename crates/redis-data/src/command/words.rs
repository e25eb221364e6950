//! Helpers for the arguments and replies of commands.

use bytes::Bytes;

use crate::refusal::{NOT_AN_INTEGER, Refusal};
use crate::reply::Reply;
use crate::request::integer;

/// How [`wrong_number`] begins.
pub const WRONG_NUMBER: &str = "ERR wrong number of arguments";

pub fn wrong_number(name: &str) -> Refusal {
    Refusal(format!("{WRONG_NUMBER} for '{name}' command").into())
}

pub(super) fn number(word: &[u8]) -> Result<i64, Refusal> {
    integer(word).ok_or(NOT_AN_INTEGER)
}

pub(super) fn bulk(value: Option<Bytes>) -> Reply {
    value.map_or(Reply::Null, Reply::Bulk)
}

#[inline]
pub fn is(word: &[u8], option: &str) -> bool {
    word.eq_ignore_ascii_case(option.as_bytes())
}

/// The start of an argument, for an error.
pub(super) fn shown(word: &[u8]) -> String {
    const CHARS_MAX: usize = 128;
    String::from_utf8_lossy(word).chars().take(CHARS_MAX).collect()
}

/// For a subcommand that is unknown, or does not take these arguments.
pub(super) fn invalid_subcommand(command: &str, word: &[u8]) -> Refusal {
    let name = shown(word);
    let reason =
        format!("ERR unknown subcommand or wrong number of arguments for '{name}'. Try {command} HELP.");
    Refusal(reason.into())
}

pub fn unknown_subcommand(command: &str, word: &[u8]) -> Refusal {
    Refusal(format!("ERR unknown subcommand '{}'. Try {command} HELP.", shown(word)).into())
}
