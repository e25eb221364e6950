//! Checks whether a request may run, and decides how.

use std::sync::Arc;

use bytes::Bytes;
use raftmap_node::api::Code;
use raftmap_node::users::Rights;
use raftmap_redis_data::command::{self, Command, ConnectionCommand as Of, Run, is};
use raftmap_redis_data::refusal::{NO_PERMISSION, Refusal};
use raftmap_redis_data::request::Request;
use raftmap_redis_data::source::{database_of, map_of_database, none_selected};

use super::Connection;
use super::copies::CopiesWanted;
use super::pipeline::{Planned, ReplyKind};
use crate::map::MapError;
use crate::pubsub::TopicKind;
use crate::unit::{Step, Task, Unit};

impl<'a> Connection<'a> {
    /// Whether a command can be planned while the units of earlier requests have not run yet: it does not depend on
    /// them, or it becomes a unit itself.
    pub(super) fn may_plan_early(&self, command: &Command) -> bool {
        match command.run {
            Run::Draft(_)
            | Run::Connection(Of::Multi | Of::Exec | Of::Discard | Of::Ping | Of::Echo | Of::Select) => true,
            Run::Connection(of) => of.is_script() || (self.queued.is_some() && !of.is_handshake()),
        }
    }

    /// Runs a request at once, or returns it as a [`Unit`] to run later. `found` is its command.
    pub(super) async fn plan(
        &mut self,
        request: Request,
        found: Result<&'static Command, Refusal>,
    ) -> Result<Planned<'a>, MapError> {
        let name = found.as_ref().map_or("", |command| command.name);
        let is_select = is(&request[0], "SELECT")
            && self.queued.is_none()
            && !self.is_subscribed_mode()
            && !self.shared.server.is_sentinel();
        let keeps_database =
            is_select && request.get(1).is_some_and(|word| database_of(word) == Ok(self.map.database));
        let planned = self.try_plan(request, found).await;
        if is_select {
            self.is_select_refused = planned.is_err() && !keeps_database;
        }
        if let Err(MapError::Invalid(refusal)) = &planned
            && let Some(code) = audit_code(refusal)
        {
            self.accepted.refused(name, code, &refusal.0);
        }
        planned
    }

    async fn try_plan(
        &mut self,
        mut request: Request,
        found: Result<&'static Command, Refusal>,
    ) -> Result<Planned<'a>, MapError> {
        let command = self.check_mode(&request, found)?;
        request.remove(0);
        let words = request;
        if let Run::Connection(of) = command.run
            && of.is_handshake()
        {
            // Boxed, so that the future of other requests is small.
            return Ok(Planned::Reply(Box::pin(self.handshake(of, &words)).await?));
        }
        let rights = self.admit(command, &words).await.map_err(|refusal| self.refuse(refusal))?;
        Ok(match command.run {
            Run::Connection(of @ (Of::Multi | Of::Exec | Of::Discard | Of::Watch)) => {
                self.transact(of, words, rights).await?
            }
            Run::Connection(Of::Client) if self.queued.is_some() && is(&words[0], "REPLY") => {
                self.muting.check_in_transaction(&words[1..]).map_err(|refusal| self.refuse(refusal))?;
                Planned::Reply(self.queue(command, words)?)
            }
            _ if self.queued.is_some() => Planned::Reply(self.queue(command, words)?),
            Run::Draft(_) => {
                // A message is published in the default map, so it can run with commands for any database.
                let (map, finish) = match command.name {
                    "publish" if !self.shared.mesh.has_links() && self.shared.relay.link().is_some() => {
                        (None, ReplyKind::Publish(words[0].clone()))
                    }
                    _ if command.publishes() => (None, ReplyKind::Single),
                    _ => (Some(self.map), ReplyKind::Single),
                };
                let step = Step::of_user(command, words, &rights);
                let wait = step.wait();
                let unit = Unit { needs_receipt: true, ..Unit::of(Task::Command(step)) };
                match wait {
                    Some(wait) => Planned::Blocking(unit, wait),
                    None => Planned::Unit(map, unit, finish),
                }
            }
            Run::Connection(of) if of.is_script() => {
                let call = self.script_call(of, &words)?;
                if call.needs_memory() {
                    self.shared.server.check_memory()?;
                }
                let unit = Unit { needs_receipt: true, ..Unit::of(Task::Script(Arc::new(call), rights)) };
                Planned::Unit(Some(self.map), unit, ReplyKind::Script)
            }
            Run::Connection(of @ (Of::Wait | Of::WaitAof)) => {
                Planned::Copies(CopiesWanted::parse(of, &words)?)
            }
            Run::Connection(of) => Planned::Reply(self.run_connection_command(of, words, rights).await?),
        })
    }

    /// Checks that the port and the state of the connection allow the command of a request.
    pub(super) fn check_mode(
        &mut self,
        request: &Request,
        found: Result<&'static Command, Refusal>,
    ) -> Result<&'static Command, Refusal> {
        // A web page in a browser on this machine may have sent an HTTP request with commands in its body.
        if is(&request[0], "POST") || is(&request[0], "Host:") {
            self.is_closing = true;
            return Err(Refusal::new("ERR this port does not take HTTP"));
        }
        let command = found.map_err(|refusal| self.refuse(refusal))?;
        let of = if let Run::Connection(of) = command.run { Some(of) } else { None };
        if self.shared.server.is_sentinel() && !of.is_some_and(Of::is_allowed_on_sentinel_port) {
            return Err(command::unknown(request));
        }
        if self.is_select_refused && !self.is_allowed_without_database(command, request) {
            return Err(none_selected());
        }
        let is_for_subscribers = of.is_some_and(|of| of == Of::Ping || of.changes_subscriptions());
        if self.is_subscribed_mode() && !is_for_subscribers && !of.is_some_and(Of::is_handshake) {
            let reason = format!(
                "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this \
                 context",
                command.name
            );
            return Err(Refusal(reason.into()));
        }
        Ok(command)
    }

    /// Checks that the user may run a command, and that this server can. Returns the user's rights.
    pub(super) async fn admit(&mut self, command: &Command, words: &[Bytes]) -> Result<Arc<Rights>, Refusal> {
        let rights = self.accepted.rights().map_err(|failure| self.unauthenticated(&failure))?;
        let map = self.map_for_keys();
        map.check_rights(&rights, command, words).map_err(|refusal| match map.database {
            // Roles name maps, and their `read` and `write` are only for database 0.
            database @ 1.. if refusal == NO_PERMISSION && !command.name.ends_with("publish") => {
                let name = map_of_database(database);
                Refusal(format!("{}: the user's roles need it in `maps.{name}`", refusal.0).into())
            }
            _ => refusal,
        })?;
        self.shared.limits.check_argument(command.largest_value(words))?;
        if command.needs_memory(words) {
            self.shared.server.check_memory()?;
        }
        if self.needs_ready_server(command, words) {
            self.shared.server.cluster.check_ready().await?;
            self.shared.mesh.joined().await;
        }
        Ok(rights)
    }

    /// Whether a command can run after a failed `SELECT`: `SELECT`, `QUIT`, `RESET`, `CLIENT REPLY`, and authentication
    /// if the client still needs it.
    fn is_allowed_without_database(&self, command: &Command, request: &Request) -> bool {
        match command.run {
            Run::Connection(Of::Select | Of::Quit | Of::Reset) => true,
            Run::Connection(Of::Client) => is(&request[1], "REPLY"),
            Run::Connection(Of::Auth | Of::Hello) => self.accepted.rights().is_err(),
            _ => false,
        }
    }

    /// Whether a command cannot run while this server is cut off. Queued commands run later.
    fn needs_ready_server(&self, command: &Command, words: &[Bytes]) -> bool {
        match command.run {
            _ if self.queued.is_some() || self.shared.server.is_sentinel() => false,
            Run::Draft(_) => true,
            Run::Connection(Of::Subscribe) => {
                !words.iter().all(|name| TopicKind::Channel.named(name.clone()).is_primary_channel())
            }
            Run::Connection(of) => of.needs_ready_server(),
        }
    }
}

/// The code for the audit log, if the error belongs there.
fn audit_code(refusal: &Refusal) -> Option<Code> {
    match refusal.0.split(' ').next() {
        Some("NOPERM") => Some(Code::Denied),
        Some("NOAUTH" | "WRONGPASS") => Some(Code::Unauthenticated),
        _ => None,
    }
}
