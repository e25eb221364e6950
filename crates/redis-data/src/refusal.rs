//! Errors of rejected commands. Their texts are those of Redis, because clients evaluate them.

use std::borrow::Cow;

/// The text of an error, starting with its code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal(pub Cow<'static, str>);

impl Refusal {
    pub const fn new(text: &'static str) -> Self {
        Self(Cow::Borrowed(text))
    }

    pub(crate) fn invalid_expiry(command: &str) -> Self {
        Self(format!("ERR invalid expire time in '{command}' command").into())
    }

    pub(crate) fn long_key(bytes: usize, limit: usize) -> Self {
        Self(format!("{LONG_KEY_START}{bytes} bytes, but the limit is {limit} (--key-bytes-max)").into())
    }
}

pub const WRONG_TYPE: Refusal =
    Refusal::new("WRONGTYPE Operation against a key holding the wrong kind of value");
pub const SYNTAX: Refusal = Refusal::new("ERR syntax error");
pub const NOT_AN_INTEGER: Refusal = Refusal::new("ERR value is not an integer or out of range");
pub(crate) const OVERFLOW: Refusal = Refusal::new("ERR increment or decrement would overflow");
pub(crate) const NOT_A_FLOAT: Refusal = Refusal::new("ERR value is not a valid float");
pub(crate) const NOT_FINITE: Refusal = Refusal::new("ERR increment would produce NaN or Infinity");
pub(crate) const NO_SUCH_KEY: Refusal = Refusal::new("ERR no such key");
pub(crate) const OFFSET: Refusal = Refusal::new("ERR offset is out of range");
pub(crate) const BIT_OFFSET: Refusal = Refusal::new("ERR bit offset is not an integer or out of range");
pub(crate) const BIT: Refusal = Refusal::new("ERR bit is not an integer or out of range");
pub(crate) const HASH_NOT_AN_INTEGER: Refusal = Refusal::new("ERR hash value is not an integer");
pub(crate) const HASH_NOT_A_FLOAT: Refusal = Refusal::new("ERR hash value is not a float");
pub(crate) const RESERVED: Refusal =
    Refusal::new("ERR a string must not begin as the collections of this server do");
pub(crate) const EMPTY_KEY: Refusal = Refusal::new("ERR the key is empty");
pub(crate) const RESERVED_KEY: Refusal =
    Refusal::new("ERR the key begins with \"\\x00raftmap timer\\x00\", which is reserved for the server");
pub(crate) const LONG_KEY_START: &str = "ERR the key has ";
/// A write has timed out in its lane while the server was not ready. Clients retry after the code `LOADING`.
pub const KEYS_ARE_BUSY: Refusal = Refusal::new("LOADING others are still writing the same keys");
/// The turn of another write has outlasted a request. The command runs again, so no client gets this.
pub const HELD: Refusal = Refusal::new("LOADING a long script or transaction is using the same keys");
pub const NO_PERMISSION: Refusal = Refusal::new("NOPERM No permissions to access a key");

/// The errors above that a valid command never gets from Redis.
pub(crate) const UNEXPECTED: [Refusal; 3] = [RESERVED, EMPTY_KEY, RESERVED_KEY];

pub const OUT_OF_MEMORY: Refusal = Refusal::new("OOM this server's memory for requests is full");
