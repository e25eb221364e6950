//! Helpers for the arguments and replies of commands.

use bytes::Bytes;

use crate::refusal::{NOT_AN_INTEGER, Refusal};
use crate::reply::Reply;
use crate::request::integer;

pub(crate) fn wrong_number(name: &str) -> Refusal {
    Refusal(format!("ERR wrong number of arguments for '{name}' command").into())
}

pub(super) fn number(word: &[u8]) -> Result<i64, Refusal> {
    integer(word).ok_or(NOT_AN_INTEGER)
}

pub(super) fn bulk(value: Option<Bytes>) -> Reply {
    value.map_or(Reply::Null, Reply::Bulk)
}

pub(crate) fn is(word: &[u8], option: &str) -> bool {
    word.eq_ignore_ascii_case(option.as_bytes())
}
