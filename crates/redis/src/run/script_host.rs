//! Gives a script what it needs beyond its draft: the rights of its user, commands about the server, and lists of keys.

use std::any::Any;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use raftmap_node::users::Rights;
use raftmap_redis_data::command::{Command, ConnectionCommand, Outcome};
use raftmap_redis_data::draft::Draft;
use raftmap_redis_data::memory::meter;
use raftmap_redis_data::refusal::Refusal;
use raftmap_redis_data::reply::Reply;
use raftmap_redis_data::request::Request;
use raftmap_redis_lua::{Host, Interpreter, ScriptCall};

use crate::host::{self, Handle, bridge};
use crate::map::databases::Databases;
use crate::map::{MapError, listing};
use crate::pubsub::{self, Numbers};
use crate::server;
use crate::server::info::info;
use crate::server::sentinel::ClientRoute;

/// Runs the scripts of one draft. Create it on their thread.
pub(super) struct HostedInterpreter {
    interpreter: Interpreter,
    port: Rc<Port>,
}

/// The parts of the port that scripts use.
pub(super) struct Port {
    pub(super) server: Arc<host::Server>,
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
        let host = Rc::new(ScriptHost { port: Rc::clone(&self.port), rights: Arc::clone(rights) });
        self.interpreter.run(call, host, draft, needs_undo).map_err(MapError::Invalid)
    }
}

/// The host of one run.
struct ScriptHost {
    port: Rc<Port>,
    rights: Arc<Rights>,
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

    fn run(&self, command: ConnectionCommand, words: &[Bytes], draft: &mut Draft) -> Outcome {
        let Port { server, databases, runtime } = &*self.port;
        let server = || -> &server::Server { bridge(&**server) };
        match command {
            ConnectionCommand::Ping => return server::ping(words),
            ConnectionCommand::Echo => return Ok(Reply::Bulk(words[0].clone())),
            ConnectionCommand::Time if let Some(time) = server().clock.known_time() => return Ok(time),
            // The others may block or take long.
            _ => meter::need_thread()?,
        }
        match command {
            ConnectionCommand::PubSub => {
                pubsub::report(&server().broker.counts, words, &self.rights, Numbers::OfCluster)
            }
            ConnectionCommand::Time => runtime.block_on(server().clock.time()),
            ConnectionCommand::Info => {
                let route = ClientRoute::new(None, server().address);
                Ok(runtime.block_on(info(server(), databases, &route, &self.rights, words)))
            }
            _ => listing::run((command, words), &self.rights, databases.cursors(), draft),
        }
    }
}
