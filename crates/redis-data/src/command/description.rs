//! The replies of `COMMAND`, by which clients in cluster mode find the keys of a request.
//!
//! **Invariant:** the described keys are those that the server finds when it runs the command, because both come from
//! [`COMMANDS`]. [`Command::described_keys`] has the exceptions.
//!
//! | command | arity | first key | last key | step | so the keys are |
//! |---|---|---|---|---|---|
//! | `GET a` | 2 | 1 | 1 | 1 | `a` |
//! | `MSET a 1 b 2` | -3 | 1 | -1 | 2 | `a`, `b` |
//! | `EVAL script 2 a b x` | -3 | 0 | 0 | 0 | `a`, `b` |
//!
//! Position 0 is the name of the command, and -1 is its last word. An arity of -3 means at least three words. The keys of
//! `EVAL` have no fixed positions, so it has the flag `movablekeys`. A client then follows the key specifications, or
//! asks `COMMAND GETKEYS`.
//!
//! A *container*, such as `XINFO`, cannot run without a subcommand. It has no flags and no keys, but the description of
//! each subcommand does: `xinfo|stream` has its key at position 2.

use bytes::Bytes;

use super::connection::ConnectionCommand as Of;
use super::definition::{Command, Outcome, Run};
use super::help::{Subcommand, subcommands};
use super::key_positions::Keys;
use super::named;
use super::table::COMMANDS;
use super::words::{is, unknown_subcommand, wrong_number};
use crate::glob::matches;
use crate::refusal::{Refusal, SYNTAX};
use crate::reply::Reply;

/// Replies to `COMMAND` with these arguments.
pub fn describe(words: &[Bytes]) -> Outcome {
    let all = || Reply::Array(COMMANDS.iter().map(Command::description).collect());
    let Some((first, rest)) = words.split_first() else { return Ok(all()) };
    match (&first.to_ascii_lowercase()[..], rest) {
        (b"count", []) => Ok(Reply::count(COMMANDS.len())),
        (b"count", _) => Err(wrong_number("command|count")),
        (b"info", []) => Ok(all()),
        (b"info", names) => Ok(Reply::Array(names.iter().map(|name| description_of(name)).collect())),
        (b"list", []) => Ok(names_like(b"*")),
        (b"list", [by, kind, pattern]) if is(by, "FILTERBY") && is(kind, "PATTERN") => {
            Ok(names_like(pattern))
        }
        (b"list", _) => Err(SYNTAX),
        (b"getkeys", []) => Err(wrong_number("command|getkeys")),
        (b"getkeys", request) => keys_of(request),
        // Without this documentation, redis-cli uses its built-in copy.
        (b"docs", _) => Ok(Reply::Map(Vec::new())),
        _ => Err(unknown_subcommand("COMMAND", first)),
    }
}

/// Describes a command, or a subcommand such as `xinfo|stream`. The reply is null if the name is unknown.
fn description_of(name: &[u8]) -> Reply {
    let mut parts = name.splitn(2, |byte| *byte == b'|');
    let found = parts.next().and_then(named).and_then(|command| match parts.next() {
        None => Some(command.description()),
        Some(name) => command.subcommand(name).map(|it| command.describe_subcommand(it)),
    });
    found.unwrap_or(Reply::Null)
}

/// `COMMAND LIST`: the names of the commands and subcommands that match a pattern.
fn names_like(pattern: &[u8]) -> Reply {
    let names = COMMANDS.iter().flat_map(|command| {
        std::iter::once(command.name.to_owned())
            .chain(subcommands(command.name).map(|it| command.subcommand_name(it)))
    });
    let pattern = pattern.to_ascii_lowercase();
    Reply::Array(names.filter(|name| matches(&pattern, name.as_bytes())).map(Reply::text).collect())
}

/// `COMMAND GETKEYS`: the keys of a request.
fn keys_of(request: &[Bytes]) -> Outcome {
    const UNKNOWN: Refusal = Refusal::new("ERR Invalid command specified");
    let (command, words) = (named(&request[0]).ok_or(UNKNOWN)?, &request[1..]);
    let (arity, keys) = match words.first().filter(|_| command.is_container()) {
        Some(name) => {
            command.subcommand(name).map(|it| (it.arity, command.subcommand_keys(it))).ok_or(UNKNOWN)?
        }
        None => (command.arity, command.described_keys()),
    };
    if keys == Keys::None || command.names_channels() {
        return Err(Refusal::new("ERR The command has no key arguments"));
    }
    if !super::has_arity(arity, request.len()) {
        return Err(Refusal::new("ERR Invalid number of arguments specified for command"));
    }
    let keys: Vec<_> = keys.of(words).cloned().map(Reply::Bulk).collect();
    if keys.is_empty() && !command.is_script() {
        return Err(Refusal::new("ERR Invalid arguments specified for command"));
    }
    Ok(Reply::Array(keys))
}

/// The ten fields of Redis 7: name, arity, flags, three key positions, ACL categories, tips, key specifications and
/// subcommands. The categories are empty, because rights are given for keys. So are the tips, because there is one shard.
fn description(name: String, arity: i64, flags: &[&'static str], keys: Keys, parts: Vec<Reply>) -> Reply {
    let status = |flag: &&'static str| Reply::Status((*flag).into());
    let mut fields =
        vec![Reply::text(name), Reply::Integer(arity), Reply::Set(flags.iter().map(status).collect())];
    fields.extend(keys.positions().map(Reply::Integer));
    let access = match flags {
        _ if flags.contains(&"pubsub") => "not_key",
        _ if flags.contains(&"readonly") => "RO",
        _ => "RW",
    };
    let (categories, tips) = (Vec::new(), Vec::new());
    fields.extend([categories, tips, keys.specifications(access), parts].map(Reply::Array));
    Reply::Array(fields)
}

impl Command {
    /// Whether the connection runs this command itself, without a draft, and `test` accepts it.
    fn is(&self, test: impl FnOnce(Of) -> bool) -> bool {
        matches!(self.run, Run::Connection(of) if test(of))
    }

    fn is_script(&self) -> bool {
        self.is(Of::is_script)
    }

    /// Whether the command needs a subcommand. `COMMAND` has subcommands, but also runs without one.
    fn is_container(&self) -> bool {
        subcommands(self.name).next().is_some() && !self.is(|of| of == Of::Command)
    }

    fn subcommand(&self, name: &[u8]) -> Option<&'static Subcommand> {
        subcommands(self.name).find(|it| is(name, it.name()))
    }

    fn subcommand_name(&self, subcommand: &Subcommand) -> String {
        format!("{}|{}", self.name, subcommand.name().to_ascii_lowercase())
    }

    /// The keys by which clients route the command. The table has those whose rights are checked, which differ for two
    /// kinds of commands. A script has no keys there, since each of its commands is checked. `PUBLISH` has its channel
    /// there, but clients may send it to any server.
    fn described_keys(&self) -> Keys {
        match self.name {
            _ if self.is_script() => Keys::CountedSecond,
            _ if self.is_container() => Keys::None,
            "publish" => Keys::None,
            _ => self.keys,
        }
    }

    fn subcommand_keys(&self, subcommand: &Subcommand) -> Keys {
        if subcommand.is_help() { Keys::None } else { self.keys }
    }

    fn flags(&self, words: &[Bytes]) -> Vec<&'static str> {
        let is_pubsub = self.names_channels() || self.is(|of| of == Of::PubSub);
        let uses_keys = matches!(self.run, Run::Draft(_)) && !is_pubsub;
        let only_reads = |of: Of| of.is_listing() || matches!(of, Of::EvalReadOnly | Of::EvalShaReadOnly);
        let runs_unready = self.is(|of| !of.needs_ready_server() && of != Of::Script);
        let writes_without_keys = self.is(|of| matches!(of, Of::FlushAll | Of::FlushDb | Of::Function));
        let flags = [
            ("write", (uses_keys && self.writes) || writes_without_keys),
            ("readonly", (uses_keys && !self.writes) || self.is(only_reads)),
            ("denyoom", self.needs_memory(words)),
            ("pubsub", is_pubsub),
            ("noscript", self.is(|of| !of.runs_in_scripts())),
            ("blocking", self.may_block() || self.is(|of| matches!(of, Of::Wait | Of::WaitAof))),
            ("loading", runs_unready),
            ("stale", runs_unready),
            ("asking", self.name == "restore-asking"),
            ("no_auth", self.is(Of::is_handshake)),
            ("no_mandatory_keys", self.is_script()),
            ("movablekeys", self.described_keys().are_movable()),
        ];
        flags.into_iter().filter_map(|(flag, applies)| applies.then_some(flag)).collect()
    }

    fn description(&self) -> Reply {
        let flags = if self.is_container() { Vec::new() } else { self.flags(&[]) };
        let parts = subcommands(self.name).map(|it| self.describe_subcommand(it)).collect();
        description(self.name.to_owned(), self.arity, &flags, self.described_keys(), parts)
    }

    fn describe_subcommand(&self, subcommand: &Subcommand) -> Reply {
        let mut flags = self.flags(&[subcommand.name().into()]);
        // `HELP` touches no data, so it keeps only the flags that say where it can run.
        flags.retain(|flag| !subcommand.is_help() || ["noscript", "loading", "stale"].contains(flag));
        description(
            self.subcommand_name(subcommand),
            subcommand.arity,
            &flags,
            self.subcommand_keys(subcommand),
            Vec::new(),
        )
    }
}
