//! Lua 5.1 scripts, with the libraries that Redis provides. Like a command, a script runs on a draft and is atomic.
//!
//! A server turns `EVAL` into a [`ScriptCall`] with [`call_of`], gets a thread from [`spawn`], and passes the call and a
//! draft to an [`Interpreter`] there. For all that is not in the draft, the script calls the server's [`Host`].
//!
//! | module | task |
//! |---|---|
//! | `call`, `header` | a script, its flags and its arguments |
//! | `engine`, `threads`, `prelude.lua` | sandboxed Lua engines, and their reuse |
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
mod pack;
mod pop;
mod progress;
mod structs;
mod tables;
#[cfg(test)]
mod tests;
mod threads;
mod values;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use indexmap::IndexMap;
use raftmap_redis_data::command::{ConnectionCommand, wrong_number};
use raftmap_redis_data::refusal::{NOT_AN_INTEGER, Refusal};
use raftmap_redis_data::request::integer;

use self::call::hash;
pub use self::call::{Call as ScriptCall, Script};
pub use self::engine::{Interpreter, check, round_trip};
pub use self::host::Host;
pub use self::threads::spawn;

/// The maximum number of cached scripts, and their maximum size together. Clients send a script again if it is no
/// longer cached.
const SCRIPTS_MAX: usize = 4096;
const SCRIPTS_BYTES_MAX: usize = 32 << 20;

/// The cached scripts by their hashes, the latest one last.
#[derive(Default)]
pub struct Scripts(Mutex<IndexMap<String, Arc<Script>>>);

impl Scripts {
    fn lock(&self) -> MutexGuard<'_, IndexMap<String, Arc<Script>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Caches a script, and evicts the oldest ones to make room.
    pub fn add(&self, source: &Bytes) -> Result<Arc<Script>, Refusal> {
        // SHA-1 has collisions.
        if let Some(known) = self.find(hash(source).as_bytes()).filter(|known| known.source == source) {
            return Ok(known);
        }
        let (script, mut scripts) = (Arc::new(Script::parse(source)?), self.lock());
        scripts.entry(script.hash.clone()).or_insert_with(|| Arc::clone(&script));
        let mut bytes: usize = scripts.values().map(|script| script.source.len()).sum();
        while scripts.len() > SCRIPTS_MAX || bytes > SCRIPTS_BYTES_MAX {
            bytes -= scripts.shift_remove_index(0).map_or(0, |(_, script)| script.source.len());
        }
        Ok(script)
    }

    /// Looks a script up by its hash, in upper or lower case.
    pub fn find(&self, hash: &[u8]) -> Option<Arc<Script>> {
        self.lock().get(&std::str::from_utf8(hash).ok()?.to_ascii_lowercase()).cloned()
    }

    /// `SCRIPT FLUSH`.
    pub fn forget_all(&self) {
        self.lock().clear();
    }
}

/// Stops the script that runs on this thread, even if it catches errors.
pub fn stop_script(reason: &str) {
    budget::stop(reason);
}

/// The call that `EVAL` or a similar command makes.
pub fn call_of(
    scripts: &Scripts,
    command: ConnectionCommand,
    words: &[Bytes],
) -> Result<ScriptCall, Refusal> {
    let script = match command {
        ConnectionCommand::Eval | ConnectionCommand::EvalReadOnly => scripts.add(&words[0])?,
        _ => {
            let unknown = Refusal("NOSCRIPT No matching script. Please use EVAL.".into());
            scripts.find(&words[0]).ok_or(unknown)?
        }
    };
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
