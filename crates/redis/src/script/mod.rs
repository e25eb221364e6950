//! Lua 5.1 scripts, with the libraries that Redis provides. Like a command, a script runs on a draft and is atomic.

mod bits;
mod call;
mod engine;
mod header;
mod host;
mod json;
mod json_decode;
mod json_settings;
mod pack;
mod structs;
mod tables;
#[cfg(test)]
mod tests;
mod threads;
mod values;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use aws_lc_rs::digest;
use bytes::Bytes;
use raftmap::users::Rights;

pub(crate) use self::call::Call as ScriptCall;
pub(crate) use self::engine::{Interpreter, check, prepare, round_trip};
use self::header::Header;
pub(crate) use self::threads::spawn;
use crate::command::{ConnectionCommand, wrong_number};
use crate::refusal::{NOT_AN_INTEGER, Refusal};
use crate::request::integer;

/// The maximum memory of a script's engine. Its changes, and the arguments of a command, have the same limit.
const MEMORY_BYTES_MAX: usize = 64 << 20;

/// The maximum number of cached scripts, the maximum size of each, and of all together. Clients send a script again if
/// it is no longer cached.
const SCRIPTS_MAX: usize = 4096;
const SCRIPT_BYTES_MAX: usize = 1 << 20;
const SCRIPTS_BYTES_MAX: usize = 32 << 20;

/// The SHA-1 hash of a script in hexadecimal, which clients use as its name.
pub(crate) fn hash(source: &[u8]) -> String {
    let digest = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, source);
    let digits = digest.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

/// The cached scripts, the latest one last.
#[derive(Default)]
pub(crate) struct Scripts(Mutex<VecDeque<(String, Bytes)>>);

impl Scripts {
    pub(crate) fn add(&self, source: &Bytes) -> Result<String, Refusal> {
        if source.len() > SCRIPT_BYTES_MAX {
            return Err(Refusal(format!("ERR a script is limited to {SCRIPT_BYTES_MAX} bytes").into()));
        }
        let hash = hash(source);
        let mut scripts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !scripts.iter().rev().any(|(known, _)| *known == hash) {
            scripts.push_back((hash.clone(), Bytes::copy_from_slice(source)));
            let mut bytes: usize = scripts.iter().map(|(_, source)| source.len()).sum();
            while scripts.len() > SCRIPTS_MAX || bytes > SCRIPTS_BYTES_MAX {
                bytes -= scripts.pop_front().map_or(0, |(_, source)| source.len());
            }
        }
        Ok(hash)
    }

    pub(crate) fn find(&self, hash: &[u8]) -> Option<Bytes> {
        let hash = std::str::from_utf8(hash).ok()?.to_ascii_lowercase();
        let scripts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Search from the end, because recent scripts are used most.
        scripts.iter().rev().find(|(known, _)| *known == hash).map(|(_, source)| source.clone())
    }

    pub(crate) fn forget_all(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }
}

/// The call that `EVAL` or a similar command makes.
pub(crate) fn call_of(
    scripts: &Scripts,
    command: ConnectionCommand,
    words: &[Bytes],
    rights: Arc<Rights>,
) -> Result<ScriptCall, Refusal> {
    let source = match command {
        ConnectionCommand::Eval | ConnectionCommand::EvalReadOnly => {
            scripts.add(&words[0])?;
            words[0].clone()
        }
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
    let (header, code) = Header::parse(&source)?;
    if header.is_present && !header.is_read_only && !may_write {
        return Err(Refusal("ERR Can not execute a script with write flag using *_ro command.".into()));
    }
    Ok(ScriptCall {
        source,
        code,
        keys: keys.to_vec(),
        arguments: arguments.to_vec(),
        rights,
        writes: may_write && !header.is_read_only,
        allows_oom: header.allows_oom,
    })
}
