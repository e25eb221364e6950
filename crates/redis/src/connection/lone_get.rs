//! Handles a `GET` that arrives alone. Planning and running it as a unit would take several times as long as its read.

use std::sync::Arc;

use bytes::Bytes;
use raftmap::front::Io;
use raftmap_redis_data::command::{self, Command, is};
use raftmap_redis_data::reply::Reply;
use raftmap_redis_data::request::Request;

use super::measured::Measured;
use super::{Connection, ConnectionEnd};
use crate::map::MapError;
use crate::run;
use crate::unit::{Step, Task, Unit};

impl Connection<'_> {
    /// The request of a batch, if it is one `GET` outside of a transaction.
    pub(super) fn lone_get<'b>(&self, batch: &'b [Request]) -> Option<&'b Request> {
        let [request] = batch else { return None };
        (self.queued.is_none() && is(&request[0], "GET")).then_some(request)
    }

    /// Returns false if the request is not allowed. [`Self::handle_batch`] then refuses it like any other.
    pub(super) async fn handle_get(&mut self, request: &Request, io: &mut Io) -> Result<bool, ConnectionEnd> {
        let mut measured = Measured::begin(&self.accepted);
        let Ok(command) = self.check_mode(request, command::find(request)) else { return Ok(false) };
        if self.admit(command, &request[1..]).await.is_err() {
            return Ok(false);
        }
        self.last_command = command.name;
        let outcome = self.get(command, &request[1]).await;
        self.answer(command.name, outcome, &mut measured, io).await?;
        self.claim.release();
        measured.count(&self.accepted, &self.shared.stats);
        Ok(true)
    }

    async fn get(&self, command: &'static Command, key: &Bytes) -> Result<Reply, MapError> {
        let snapshot = self.map.snapshot(true).await?;
        if let Some(reply) = self.map.get(&snapshot, key.clone()).await? {
            return Ok(reply);
        }
        let unit =
            Arc::new(Unit::of(Task::Command(Step::new(command, vec![key.clone()]))).charged_to(&self.claim));
        // Boxed, so that the future of other gets is small.
        let replies = Box::pin(run::read_on(snapshot, self.shared, self.map, &unit)).await?;
        Ok(replies
            .and_then(|mut replies| replies.pop())
            .expect("only `WATCH` lets a unit end without a reply"))
    }
}
