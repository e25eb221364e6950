//! Lua 5.1 scripts, with the libraries that Redis provides. Like a command, a script runs on a draft and is atomic.
//!
//! A server turns `EVAL` into a [`ScriptCall`] with [`call_of`], and passes the call and a draft to an [`Interpreter`]. For
//! a long script, it first gets a thread from [`spawn`]. For all that is not in the draft, the script calls the server's
//! [`Host`].
//!
//! | module | task |
//! |---|---|
//! | `call`, `header` | a script, its flags and its arguments |
//! | `engine`, `prelude.lua` | sandboxed Lua engines, and their reuse |
//! | `pace`, `threads`, `stack` | where a script runs |
//! | `host`, `pop` | `redis.call` |
//! | `budget`, `deadline`, `progress` | limits of time and memory |
//! | `values`, `tables` | converts between replies and Lua's values |
//! | `json`, `json_decode`, `json_settings`, `pack`, `structs`, `bits` | `cjson`, `cmsgpack`, `struct` and `bit` |
//!
//! `build.rs` compiles Lua with the edits in `lua/edits.rs`.

mod bits;
mod budget;
mod call;
mod deadline;
mod engine;
mod header;
mod host;
mod json;
mod json_decode;
mod json_settings;
mod pace;
mod pack;
mod pop;
mod progress;
mod stack;
mod structs;
mod tables;
#[cfg(test)]
mod tests;
mod threads;
mod values;

use std::sync::Arc;

use bytes::Bytes;
use raftmap_redis_data::command::{ConnectionCommand, wrong_number};
use raftmap_redis_data::refusal::{NOT_AN_INTEGER, Refusal};
use raftmap_redis_data::request::integer;

pub use self::call::{Call as ScriptCall, Script, hash};
pub use self::engine::{Interpreter, check, round_trip};
pub use self::host::Host;
pub use self::threads::spawn;

/// The call that `EVAL` or a similar command makes of the script in its first argument.
pub fn call_of(
    script: Arc<Script>,
    command: ConnectionCommand,
    words: &[Bytes],
) -> Result<ScriptCall, Refusal> {
    let may_write = matches!(command, ConnectionCommand::Eval | ConnectionCommand::EvalSha);
    let (count, rest) = words[1..].split_first().ok_or_else(|| wrong_number("eval"))?;
    let count = usize::try_from(integer(count).ok_or(NOT_AN_INTEGER)?)
        .map_err(|_| Refusal("ERR Number of keys can't be negative".into()))?;
    let (keys, arguments) = rest
        .split_at_checked(count)
        .ok_or(Refusal("ERR Number of keys can't be greater than number of args".into()))?;
    let header = script.header;
    if header.is_present && !header.is_read_only && !may_write {
        return Err(Refusal("ERR Can not execute a script with write flag using *_ro command.".into()));
    }
    Ok(ScriptCall {
        script,
        keys: keys.to_vec(),
        arguments: arguments.to_vec(),
        writes: may_write && !header.is_read_only,
    })
}
