//! `CLIENT` and `CLUSTER`: commands about connections and servers.

use bytes::Bytes;
use raftmap_node::users::Rights;
use raftmap_redis_data::command::{Outcome, is};
use raftmap_redis_data::refusal::{Refusal, SYNTAX};
use raftmap_redis_data::reply::{OK, Reply};
use tokio::time::Instant;

use super::Connection;
use crate::pubsub::TopicKind;
use crate::server::clients::{ClientFilter, ClientState};
use crate::server::slots;

/// The name that StackExchange.Redis uses in its client name or library name.
const STACK_EXCHANGE: &[u8] = b"SE.Redis";

/// Other clients get names in `CLIENT LIST`.
const NAME_BYTES_MAX: usize = 1024;

/// Checks a name for `CLIENT SETNAME`: it must fit into a line of `CLIENT LIST`.
pub(super) fn client_name(name: &Bytes) -> Result<Bytes, Refusal> {
    if name.len() > NAME_BYTES_MAX {
        let reason = format!("ERR Client names cannot be longer than {NAME_BYTES_MAX} bytes.");
        return Err(Refusal(reason.into()));
    }
    if name.iter().all(|byte| (b'!'..=b'~').contains(byte)) {
        // A slice would keep the buffer of the request.
        return Ok(Bytes::copy_from_slice(name));
    }
    Err(Refusal("ERR Client names cannot contain spaces, newlines or special characters.".into()))
}

fn is_on(switch: &[u8]) -> Result<bool, Refusal> {
    if is(switch, "ON") || is(switch, "OFF") { Ok(is(switch, "ON")) } else { Err(SYNTAX) }
}

impl Connection<'_> {
    /// Shows the state of this connection to other clients.
    pub(super) fn report(&self) {
        let state = ClientState {
            name: self.name.clone(),
            database: self.map.database,
            library: self.library.0.clone(),
            library_version: self.library.1.clone(),
            protocol: self.version_number(),
            channels: self.topics.names(TopicKind::Channel).len(),
            patterns: self.topics.names(TopicKind::Pattern).len(),
            shard_channels: self.topics.names(TopicKind::Shard).len(),
            queued: self.queued.as_ref().map(|queued| queued.len()),
            watched: self.watched.len(),
            switches: self.switches,
            last_command: self.last_command,
            active: Some(Instant::now()),
        };
        self.listed.entry.set(state);
    }

    pub(super) async fn client(&mut self, words: &[Bytes], rights: &Rights) -> Outcome {
        let is_one_of = |names: &[&str]| names.iter().any(|name| is(&words[0], name));
        // Other users see and disconnect only their own connection.
        let is_operator = || self.shared.databases.check_whole_server(rights, "CLIENT").is_ok();
        match words {
            [_] if is_one_of(&["ID"]) => Ok(Reply::Integer(self.id.cast_signed())),
            [_] if is_one_of(&["GETNAME"]) && self.name.is_empty() => Ok(Reply::Null),
            [_] if is_one_of(&["GETNAME"]) => Ok(Reply::Bulk(self.name.clone())),
            [_, name] if is_one_of(&["SETNAME"]) => {
                self.name = client_name(name)?;
                Ok(OK)
            }
            [_] if is_one_of(&["INFO"]) => {
                self.report();
                Ok(Reply::text(self.listed.entry.describe()))
            }
            [_, options @ ..] if is_one_of(&["LIST"]) => self.list_clients(options, is_operator()).await,
            [_, address] if is_one_of(&["KILL"]) => {
                let options = ["ADDR".into(), address.clone(), "SKIPME".into(), "no".into()];
                match self.kill_clients(&options, is_operator()).await? {
                    0 => Err(Refusal("ERR No such client".into())),
                    _ => Ok(OK),
                }
            }
            [_, options @ ..] if is_one_of(&["KILL"]) => {
                ClientFilter::of_kill(options)?;
                self.shared.databases.check_whole_server(rights, "CLIENT KILL")?;
                self.kill_clients(options, true).await.map(Reply::count)
            }
            [_, attribute, value] if is_one_of(&["SETINFO"]) => {
                let value = client_name(value)?;
                if is(attribute, "LIB-NAME") {
                    self.library.0 = value;
                } else if is(attribute, "LIB-VER") {
                    self.library.1 = value;
                } else {
                    let attribute = String::from_utf8_lossy(attribute).into_owned();
                    return Err(Refusal(format!("ERR Unrecognized option '{attribute}'").into()));
                }
                Ok(OK)
            }
            [_, switch] if is_one_of(&["NO-TOUCH"]) => {
                self.switches.no_touch = is_on(switch)?;
                Ok(OK)
            }
            [_, switch] if is_one_of(&["NO-EVICT"]) => {
                let is_on = is_on(switch)?;
                if is_on {
                    self.act_on_server(rights, "CLIENT NO-EVICT", "")?;
                }
                self.switches.no_evict = is_on;
                Ok(OK)
            }
            [_, mode @ ..] if is_one_of(&["REPLY"]) => self.muting.set(mode),
            _ => {
                let name = String::from_utf8_lossy(&words[0]).into_owned();
                Err(Refusal(format!("ERR CLIENT {name} is not supported with these arguments").into()))
            }
        }
    }

    async fn list_clients(&self, options: &[Bytes], is_operator: bool) -> Outcome {
        self.report();
        let (clients, filter) = (&self.shared.server.clients, ClientFilter::of_list(options)?);
        if !is_operator {
            return Ok(Reply::text(clients.list(&filter.only(self.id), self.id)));
        }
        self.wait_for_mesh().await;
        let others = self.shared.mesh.list_clients(options).await;
        Ok(Reply::text(clients.list(&filter, self.id) + others.as_str()))
    }

    async fn kill_clients(&self, options: &[Bytes], is_operator: bool) -> Result<usize, Refusal> {
        let (clients, filter) = (&self.shared.server.clients, ClientFilter::of_kill(options)?);
        if !is_operator {
            return Ok(clients.kill(&filter.only(self.id), self.id));
        }
        self.wait_for_mesh().await;
        let killed = clients.kill(&filter, self.id) + self.shared.mesh.kill_clients(options).await;
        self.accepted.acted("CLIENT KILL", &format!("{killed} clients"));
        Ok(killed)
    }

    /// A server that is not ready still shows its own clients at once.
    async fn wait_for_mesh(&self) {
        if !self.shared.server.is_sentinel() && self.shared.server.cluster.is_ready() {
            self.shared.mesh.joined().await;
        }
    }

    /// `CLUSTER`. StackExchange.Redis asks every server for its nodes, and if it gets them, refuses to send commands with
    /// keys of several slots.
    pub(super) fn cluster(&self, words: &[Bytes]) -> Outcome {
        let is_stack_exchange = [&self.name, &self.library.0]
            .iter()
            .any(|name| name.windows(STACK_EXCHANGE.len()).any(|part| part == STACK_EXCHANGE));
        if is_stack_exchange {
            return Err(Refusal("ERR This instance has cluster support disabled".into()));
        }
        slots::cluster(words, &self.shared.server.cluster, &self.route)
    }
}
