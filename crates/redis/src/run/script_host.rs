//! Gives a script what it needs beyond its draft: the rights of its user, commands about the server, and lists of keys.
//!
//! A script has a thread of its own, so these calls may block.

use std::any::Any;
use std::cell::OnceCell;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use raftmap::users::Rights;
use raftmap_redis_data::command::{Command, ConnectionCommand, Outcome};
use raftmap_redis_data::draft::Draft;
use raftmap_redis_data::refusal::Refusal;
use raftmap_redis_data::reply::Reply;
use raftmap_redis_data::request::Request;
use raftmap_redis_lua::{Host, Interpreter, ScriptCall, stop_script};
use tokio::runtime::Handle;

use crate::map::MapError;
use crate::map::databases::Databases;
use crate::map::scan::{self, KeyFilter};
use crate::pubsub::{self, Numbers};
use crate::server::info::info;
use crate::server::sentinel::ClientRoute;
use crate::server::{self, Server};

/// A script can list this many keys at once, or as many as it may use if that is more.
const LISTED_KEYS_MIN: usize = 1 << 20;
/// How often `RANDOMKEY` looks for a key that the script has not deleted.
const RANDOM_ATTEMPTS_MAX: usize = 100;

/// Runs the scripts of one draft. Create it on their thread.
pub(super) struct HostedInterpreter {
    interpreter: Interpreter,
    port: Rc<Port>,
}

/// The parts of the port that scripts use.
pub(super) struct Port {
    pub(super) server: Arc<Server>,
    pub(super) databases: Databases,
    pub(super) runtime: Handle,
}

impl HostedInterpreter {
    pub(super) fn new(port: Port) -> Self {
        Self { interpreter: Interpreter::of_this_thread(), port: Rc::new(port) }
    }

    /// See [`Interpreter::run`].
    pub(super) fn run(
        &mut self,
        call: &Arc<ScriptCall>,
        rights: &Arc<Rights>,
        draft: Draft,
        needs_undo: bool,
    ) -> Result<(Reply, Draft, Option<Request>), MapError> {
        let host = Rc::new(ScriptHost {
            port: Rc::clone(&self.port),
            rights: Arc::clone(rights),
            error: OnceCell::new(),
        });
        let result = self.interpreter.run(call, Rc::clone(&host) as _, draft, needs_undo);
        result.map_err(|refusal| host.error.get().cloned().unwrap_or(MapError::Invalid(refusal)))
    }
}

/// The host of one run.
struct ScriptHost {
    port: Rc<Port>,
    rights: Arc<Rights>,
    /// Why the map could not be read. That stops the script, and its client gets this error.
    error: OnceCell<MapError>,
}

impl Host for ScriptHost {
    fn user(&self) -> Arc<dyn Any> {
        Arc::clone(&self.rights) as _
    }

    fn check_rights(&self, database: usize, command: &Command, words: &[Bytes]) -> Result<(), Refusal> {
        self.port.databases.get(database).check_rights(&self.rights, command, words)
    }

    fn check_memory(&self) -> Result<(), Refusal> {
        self.port.server.check_memory()
    }

    fn run(&self, command: ConnectionCommand, words: &[Bytes], draft: &Draft) -> Outcome {
        let Port { server, databases, runtime } = &*self.port;
        match command {
            ConnectionCommand::Ping => server::ping(words),
            ConnectionCommand::PubSub => {
                pubsub::report(&server.broker.counts, words, &self.rights, Numbers::OfCluster)
            }
            ConnectionCommand::Echo => Ok(Reply::Bulk(words[0].clone())),
            ConnectionCommand::Time => runtime.block_on(server.clock.time()),
            ConnectionCommand::Info => {
                let route = ClientRoute::new(None, server.address());
                Ok(runtime.block_on(info(server, databases, &route, words)))
            }
            ConnectionCommand::Keys
            | ConnectionCommand::Scan
            | ConnectionCommand::DbSize
            | ConnectionCommand::RandomKey => self.find_keys(command, words, draft),
            _ => Err(Refusal("ERR This Redis command is not allowed from script".into())),
        }
    }

    fn has_failed(&self) -> bool {
        self.error.get().is_some()
    }
}

impl ScriptHost {
    /// Runs a command that lists keys. Reads them from the map, and applies the script's uncommitted changes.
    fn find_keys(&self, of: ConnectionCommand, words: &[Bytes], draft: &Draft) -> Outcome {
        let map = self.port.databases.get(draft.database());
        let (client, cursors, rights) =
            (&map.client, self.port.databases.cursors(), map.rights(&self.rights));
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
                    if found.as_ref().is_none_or(|key| !draft.is_deleted(key)) {
                        break;
                    }
                }
                (0, found.into_iter().collect())
            }
            _ => {
                let (mut keys, keys_max) = (Vec::new(), draft.limits().write_keys_max.max(LISTED_KEYS_MIN));
                let mut take = |key: Bytes| {
                    keys.push(Bytes::copy_from_slice(&key));
                    if keys.len() > keys_max {
                        let reason =
                            format!("ERR more than {keys_max} keys match (--redis-write-keys-max): use SCAN");
                        stop_script(&reason);
                        return Err(Refusal(reason.into()));
                    }
                    Ok(())
                };
                self.wait_for(scan::for_each(client, &filter, rights, &mut take))??;
                (0, keys)
            }
        };
        keys.retain(|key| !draft.is_deleted(key));
        // New keys are on the last page.
        if next == 0 {
            let created = draft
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

    fn wait_for<T>(&self, future: impl Future<Output = Result<T, MapError>>) -> Result<T, Refusal> {
        self.port.runtime.block_on(future).map_err(|error| {
            self.error.get_or_init(|| error);
            Refusal("ERR the cluster cannot be read".into())
        })
    }
}
