//! What a running script can call: the commands of Redis, on its draft.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use mlua::{Lua, Table, Value};
use tokio::runtime::Handle;

use super::budget;
use super::call::Call;
use super::pop::Pop;
use super::progress::Progress;
use super::tables::build;
use super::values::from_reply;
use crate::command::{self, Command, ConnectionCommand, Run};
use crate::databases::none_selected;
use crate::draft::Draft;
use crate::info::info;
use crate::map::MapError;
use crate::number::format_double;
use crate::pubsub::{self, Numbers};
use crate::refusal::Refusal;
use crate::reply::{OK, Reply, Version};
use crate::request::Request;
use crate::scan::{self, KeyFilter};
use crate::sentinel::ClientRoute;
use crate::server;
use crate::shared::Shared;
use crate::source::database_of;

/// A script can list this many keys at once, or as many as it may use if that is more.
const LISTED_KEYS_MIN: usize = 1 << 20;
/// How often `RANDOMKEY` looks for a key that the script has not deleted.
const RANDOM_ATTEMPTS_MAX: usize = 100;

/// The state of the running script, which its functions use.
struct Running {
    /// The changes in the selected database.
    draft: Draft,
    /// The changes in previously selected databases.
    others: Vec<Draft>,
    /// Whether the last `SELECT` failed. Then other commands do, too.
    is_select_refused: bool,
    shared: Arc<Shared>,
    call: Arc<Call>,
    runtime: Handle,
    /// The protocol version of replies, which `redis.setresp` changes.
    version: Version,
    /// An error that ends the run, whatever the script returns.
    error: Option<MapError>,
    progress: Progress,
    has_written: bool,
    pop: Pop,
}

thread_local! {
    static RUNNING: RefCell<Option<Running>> = const { RefCell::new(None) };
}

/// Calls `run`, which runs a script on this thread. Returns its reply, the draft with its changes and, if
/// `needs_undo`, the request that reverts a [pop](super::pop).
pub(super) fn with_script(
    draft: Draft,
    (shared, runtime): (&Arc<Shared>, &Handle),
    (call, needs_undo): (&Arc<Call>, bool),
    run: impl FnOnce() -> Result<Reply, Refusal>,
) -> Result<(Reply, Draft, Option<Request>), MapError> {
    let database = draft.database();
    let progress = Progress::new(draft.len(), draft.limits().write_keys_max);
    RUNNING.replace(Some(Running {
        draft,
        others: Vec::new(),
        is_select_refused: false,
        shared: Arc::clone(shared),
        call: Arc::clone(call),
        runtime: runtime.clone(),
        version: Version::Two,
        error: None,
        progress,
        has_written: false,
        pop: if needs_undo { Pop::Possible } else { Pop::RuledOut },
    }));
    let reply = run();
    let Some(mut running) = RUNNING.take() else { unreachable!("nothing else takes it") };
    // The caller finds out why, and discards the reply.
    if running.draft.check().is_err() {
        return Ok((Reply::Null, running.draft, None));
    }
    running.select(database);
    let Running { draft, others, error, pop, .. } = running;
    error.map_or(Ok(()), Err)?;
    let reply = reply.map_err(MapError::Invalid)?;
    let undo = pop.undo(call, &reply).filter(|_| others.is_empty());
    Ok((reply, draft.combine(others), undo))
}

/// The number of words in a command, and a list of them. Lua passes up to 8,000 arguments, but `mlua` takes fewer.
type Arguments = (usize, Table);

/// `redis.call`, which returns errors as values.
pub(super) fn run_command(lua: &Lua, arguments: Arguments) -> mlua::Result<Value> {
    let outcome = words(&arguments)?.and_then(|words| {
        RUNNING.with_borrow_mut(|running| {
            running.as_mut().map_or(Ok(Reply::Null), |running| running.run(&words))
        })
    });
    budget::check()?;
    let reply = outcome.unwrap_or_else(|refusal| Reply::Error(refusal.0));
    let version = RUNNING.with_borrow(|running| running.as_ref().map_or(Version::Two, |it| it.version));
    build(lua, reply.bytes(), || from_reply(lua, &reply, version))
}

/// `redis.setresp`.
pub(super) fn set_protocol(_: &Lua, version: f64) -> mlua::Result<()> {
    let version = if version > 2.0 { Version::Three } else { Version::Two };
    RUNNING.with_borrow_mut(|running| running.iter_mut().for_each(|running| running.version = version));
    Ok(())
}

/// `redis.acl_check_cmd`: whether the user may run a command. `None`: it is not a valid command.
pub(super) fn may_run(_: &Lua, arguments: Arguments) -> mlua::Result<Option<bool>> {
    let Ok(words) = words(&arguments)? else { return Ok(None) };
    let Ok(command) = command::find(&words) else { return Ok(None) };
    Ok(RUNNING.with_borrow(|running| {
        Some(running.as_ref().is_some_and(|running| running.check_rights(command, &words[1..]).is_ok()))
    }))
}

/// Copies a command and its arguments out of the engine.
fn words((count, list): &Arguments) -> mlua::Result<Result<Vec<Bytes>, Refusal>> {
    if *count == 0 {
        return Ok(Err(Refusal::new("ERR Please specify at least one argument for this redis.call() call")));
    }
    let (mut words, mut bytes) = (Vec::with_capacity(*count), 0);
    for index in 1..=*count {
        let Some(word) = word(&list.raw_get(index)?) else {
            return Ok(Err(Refusal::new("ERR Lua redis lib command arguments must be strings or integers")));
        };
        bytes += word.len();
        budget::check_buffer(bytes)?;
        words.push(word);
    }
    Ok(Ok(words))
}

fn word(value: &Value) -> Option<Bytes> {
    match value {
        Value::String(text) => Some(Bytes::copy_from_slice(&text.as_bytes())),
        Value::Integer(number) => Some(number.to_string().into()),
        Value::Number(number) => Some(format_double(*number).into()),
        _ => None,
    }
}

impl Running {
    fn run(&mut self, request: &Vec<Bytes>) -> Result<Reply, Refusal> {
        let (command, words, began) = (command::find(request)?, &request[1..], Instant::now());
        budget::stopped().map_or(Ok(()), Err)?;
        let outcome = self.dispatch(command, words);
        if self.draft.len() > 0 && self.others.iter().any(|other| other.len() > 0) {
            self.draft.refuse(Refusal::new("ERR a script can only use keys of one database"));
        }
        if self.error.is_some() || self.draft.check().is_err() {
            budget::stop("ERR the script cannot continue");
        }
        let reply = outcome?;
        self.has_written |= command.writes;
        let keys = self.others.iter().chain([&self.draft]).map(Draft::len).sum();
        if let Some(work) = self.progress.note(command, words, &reply, keys) {
            budget::earn(work, began.elapsed());
        }
        Ok(reply)
    }

    fn dispatch(&mut self, command: &Command, words: &[Bytes]) -> Result<Reply, Refusal> {
        if self.is_select_refused && command.name != "select" {
            return Err(none_selected());
        }
        self.check_rights(command, words)?;
        if command.writes && !self.call.writes {
            return Err(Refusal("ERR Write commands are not allowed from read-only scripts.".into()));
        }
        // As in Redis, a script that has begun to write can finish.
        if command.grows && !self.has_written && !self.call.script.header.allows_oom {
            self.shared.server.check_memory()?;
        }
        let connection_command = match command.run {
            Run::Draft(_) => return self.pop.run(command, words, &mut self.draft),
            Run::Connection(connection_command) => connection_command,
        };
        match connection_command {
            ConnectionCommand::Ping => server::ping(words),
            ConnectionCommand::PubSub => {
                pubsub::report(&self.shared.broker.counts, words, &self.call.rights, Numbers::OfCluster)
            }
            ConnectionCommand::Echo => Ok(Reply::Bulk(words[0].clone())),
            ConnectionCommand::Time => Ok(server::time()),
            ConnectionCommand::Info => {
                let route = ClientRoute::new(None, self.shared.server.address());
                Ok(self.runtime.block_on(info(&self.shared, &route, words)))
            }
            ConnectionCommand::Select => {
                let database = database_of(&words[0]);
                self.is_select_refused = database.is_err();
                self.select(database?);
                Ok(OK)
            }
            ConnectionCommand::Keys
            | ConnectionCommand::Scan
            | ConnectionCommand::DbSize
            | ConnectionCommand::RandomKey => self.find_keys(connection_command, words),
            _ => Err(Refusal("ERR This Redis command is not allowed from script".into())),
        }
    }

    /// Checks the rights in the selected database.
    fn check_rights(&self, command: &Command, words: &[Bytes]) -> Result<(), Refusal> {
        let map = self.shared.databases.get(self.draft.database());
        map.check_rights(&self.call.rights, command, words)
    }

    /// Selects a database for the following commands of the script.
    fn select(&mut self, database: usize) {
        if database != self.draft.database() {
            let known = self.others.iter().position(|draft| draft.database() == database);
            let mut selected = match known {
                Some(index) => self.others.swap_remove(index),
                None => self.draft.for_database(database),
            };
            selected.take_over_messages(&mut self.draft);
            self.others.push(std::mem::replace(&mut self.draft, selected));
        }
    }

    /// Runs a command that lists keys. Reads them from the map, and applies the script's uncommitted changes.
    fn find_keys(&mut self, of: ConnectionCommand, words: &[Bytes]) -> Result<Reply, Refusal> {
        let (shared, rights) = (Arc::clone(&self.shared), Arc::clone(&self.call.rights));
        let map = shared.databases.get(self.draft.database());
        let (client, cursors, rights) = (&map.client, &shared.cursors, map.rights(&rights));
        let (cursor, count, filter) = match of {
            ConnectionCommand::Scan => scan::parse(words)?,
            _ => (0, 0, KeyFilter { pattern: words.first().cloned(), kind: None }),
        };
        let (next, mut keys) = match of {
            ConnectionCommand::Scan => {
                self.wait_for(scan::scan_page(map, cursors, cursor, count, &filter, rights))?
            }
            ConnectionCommand::RandomKey => {
                let mut found = None;
                // The script may have deleted the key that is found.
                for _ in 0..RANDOM_ATTEMPTS_MAX {
                    found = self.wait_for(scan::random_key(map, cursors, rights))?;
                    if found.as_ref().is_none_or(|key| !self.draft.is_deleted(key)) {
                        break;
                    }
                }
                (0, found.into_iter().collect())
            }
            _ => {
                let (mut keys, keys_max) =
                    (Vec::new(), self.draft.limits().write_keys_max.max(LISTED_KEYS_MIN));
                let mut take = |key: Bytes| {
                    keys.push(Bytes::copy_from_slice(&key));
                    if keys.len() > keys_max {
                        let reason =
                            format!("ERR more than {keys_max} keys match (--redis-write-keys-max): use SCAN");
                        budget::stop(&reason);
                        return Err(Refusal(reason.into()));
                    }
                    Ok(())
                };
                self.wait_for(scan::for_each(client, &filter, rights, &mut take))??;
                (0, keys)
            }
        };
        keys.retain(|key| !self.draft.is_deleted(key));
        // New keys are on the last page.
        if next == 0 {
            let created = self
                .draft
                .created()
                .filter(|(key, kind)| rights.read().contains(key) && filter.selects(key, *kind));
            keys.extend(created.map(|(key, _)| key.clone()));
        }
        Ok(match of {
            ConnectionCommand::DbSize => Reply::count(keys.len()),
            ConnectionCommand::RandomKey => keys.pop().map_or(Reply::Null, Reply::Bulk),
            ConnectionCommand::Scan => {
                let keys = Reply::Array(keys.into_iter().map(Reply::Bulk).collect());
                Reply::Array(vec![Reply::text(next.to_string()), keys])
            }
            _ => Reply::Array(keys.into_iter().map(Reply::Bulk).collect()),
        })
    }

    fn wait_for<T>(&mut self, future: impl Future<Output = Result<T, MapError>>) -> Result<T, Refusal> {
        self.runtime.clone().block_on(future).map_err(|error| {
            // Set here, because the script might catch the error.
            self.error = Some(error);
            Refusal("ERR the cluster cannot be read".into())
        })
    }
}
