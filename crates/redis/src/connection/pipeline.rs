//! Handles the requests that have arrived together. Their commands on keys are collected, and run in one step.
//!
//! A connection has one batch in flight. A batch can run again after a conflict, move to the leader, or wait for a
//! large write. In each case, a later batch could take effect before it.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use raftmap_node::front::Io;
use raftmap_node::users::Rights;
use raftmap_redis_data::command::{self, Wait};
use raftmap_redis_data::reply::Reply;
use raftmap_redis_data::request::Request;
use raftmap_redis_data::topic::Audience;
use tracing::info;

use super::asked::Asked;
use super::copies::CopiesWanted;
use super::deliveries::Popper;
use super::gets::Gets;
use super::measured::Measured;
use super::muting::is_push;
use super::queued::KeylessCommands;
use super::{Connection, ConnectionEnd};
use crate::map::receipts::Receipt;
use crate::map::{Map, MapError, Snapshot};
use crate::pubsub::TopicKind;
use crate::run::{self, Origin};
use crate::unit::{self, Task, Unit, UnitResult};

/// The result of planning a request.
pub(super) enum Planned<'a> {
    Reply(Reply),
    /// A unit to run in a database; `None` if any will do.
    Unit(Option<&'a Map>, Unit, ReplyKind),
    /// A command that may have to wait.
    Blocking(Unit, Wait),
    Copies(CopiesWanted),
}

/// How the replies to the tasks of a unit become the reply to its request.
pub(super) enum ReplyKind {
    /// It has one command.
    Single,
    Script,
    /// The reply is the number of subscribers to this channel. A leader that ran the unit would not know them yet.
    Publish(Bytes),
    /// `EXEC`, with the commands of its transaction that do not use keys.
    Transaction(KeylessCommands, Arc<Rights>),
}

/// A request whose reply is not written yet.
enum Waiting {
    Reply(Result<Reply, MapError>),
    Unit(ReplyKind),
}

/// The requests whose replies are not written yet, in order.
#[derive(Default)]
struct Pending<'a> {
    requests: VecDeque<(Asked, Waiting)>,
    /// The units of these requests, and their database.
    units: Vec<Arc<Unit>>,
    map: Option<&'a Map>,
    /// A fresh snapshot for their first attempt, if they only read.
    snapshot: Option<Snapshot>,
}

impl<'a> Connection<'a> {
    /// Handles requests in order.
    pub(super) async fn handle_batch(
        &mut self,
        requests: Vec<Request>,
        io: &mut Io,
    ) -> Result<(), ConnectionEnd> {
        let mut measured = Measured::begin(&self.accepted);
        let mut pending = match self.answer_gets(&requests, &mut measured, io).await? {
            Gets::Answered => return Ok(()),
            Gets::NeedDraft(snapshot) => Pending { snapshot, ..Pending::default() },
        };
        let missing = self.missing_scripts(&requests);
        if !missing.is_empty() {
            // Boxed, so that the future of other requests is small.
            Box::pin(self.fetch_scripts(missing)).await;
        }
        self.subscribed_since = None;
        for request in requests {
            if self.is_closing {
                break;
            }
            let found = command::find(&request);
            let named = found.as_ref().ok().copied().or_else(|| command::named(&request[0]));
            let name = named.map_or("", |command| command.name);
            let mut runs_alone = found.as_ref().is_ok_and(|command| !self.may_plan_early(command));
            if runs_alone {
                self.flush(&mut pending, &mut measured, io).await?;
            }
            self.last_command = name;
            if !self.has_changed_subscriptions() {
                self.subscribed_since = None;
            }
            self.muting.next_request();
            let planned = self.plan(request, found).await;
            let mut asked = Asked { name, is_muted: self.muting.is_muted(), script: None };
            let waiting = match planned {
                Ok(Planned::Reply(reply)) => Waiting::Reply(Ok(reply)),
                Err(error) => Waiting::Reply(Err(error)),
                Ok(Planned::Copies(wanted)) => {
                    Waiting::Reply(Ok(Box::pin(self.wait_while_connected(wanted, io)).await?))
                }
                Ok(Planned::Blocking(unit, wait)) => {
                    self.flush(&mut pending, &mut measured, io).await?;
                    self.send(io).await?;
                    self.deliveries.note_asking_again();
                    self.deliveries.settle_arrived();
                    self.deliveries.end_batch();
                    // Boxed, so that the future of other requests is small.
                    let reply = Box::pin(self.block(unit, wait, io)).await?;
                    // The time of the wait is not that of a slow request.
                    measured.restart(&self.accepted, &self.shared.server.stats);
                    runs_alone = true;
                    Waiting::Reply(reply)
                }
                Ok(Planned::Unit(map, unit, finish)) => {
                    if map.zip(pending.map).is_some_and(|(map, other)| map.database != other.database) {
                        self.flush(&mut pending, &mut measured, io).await?;
                    }
                    // Commands such as `SELECT` in a transaction affect the requests after it.
                    runs_alone = matches!(&finish, ReplyKind::Transaction(others, _) if !others.is_empty());
                    pending.map = pending.map.or(map);
                    asked.script = unit.tasks.iter().find_map(|task| match task {
                        Task::Script(call, _) => Some(Arc::clone(&call.script)),
                        _ => None,
                    });
                    pending.units.push(Arc::new(unit.charged_to(&self.claim)));
                    Waiting::Unit(finish)
                }
            };
            pending.requests.push_back((asked, waiting));
            if runs_alone {
                self.flush(&mut pending, &mut measured, io).await?;
            }
        }
        self.flush(&mut pending, &mut measured, io).await
    }

    /// Runs the pending units, and writes all pending replies.
    async fn flush(
        &mut self,
        pending: &mut Pending<'a>,
        measured: &mut Measured,
        io: &mut Io,
    ) -> Result<(), ConnectionEnd> {
        let Pending { requests, units: all, map, mut snapshot } = std::mem::take(pending);
        if requests.is_empty() {
            return Ok(());
        }
        let map = map.unwrap_or(self.shared.databases.default_map());
        let (mut units, mut results) = (&all[..], Vec::<(UnitResult, Option<Receipt>)>::new().into_iter());
        let mut window = units.len();
        for (asked, waiting) in requests {
            let reply = match waiting {
                Waiting::Reply(reply) => reply,
                Waiting::Unit(finish) => loop {
                    if let Some((result, receipt)) = results.next() {
                        break match result {
                            Ok(replies) => {
                                self.follow_receipt(receipt, &asked, &finish);
                                self.finish(finish, replies).await
                            }
                            Err(error) => Err(error),
                        };
                    }
                    self.claim.release();
                    let next = &units[..window.min(units.len())];
                    let done =
                        run::run(&self.shared.runner, map, next, Origin::Client, snapshot.take()).await;
                    self.claim.keep_replies(|| unit::reply_bytes(&done));
                    // All receipts are held now, because the client may take long to read the first reply.
                    let hold = |(mut result, unit): (_, &Arc<Unit>)| {
                        let name = unit.take_receipt(&mut result);
                        (result, name.map(|name| self.shared.receipts.hold(map.database, name)))
                    };
                    results = Vec::from_iter(done.into_iter().zip(next).map(hold)).into_iter();
                    units = &units[results.len()..];
                    // Limit the next attempt. If only a few units complete each time, passing all remaining ones would
                    // take quadratic time.
                    window = 2 * results.len();
                },
            };
            self.answer(asked, reply, measured, io).await?;
        }
        measured.restart(&self.accepted, &self.shared.server.stats);
        self.claim.release();
        unit::free(all);
        Ok(())
    }

    /// Measures the outcome of a request, and adds it to the output.
    pub(super) async fn answer(
        &mut self,
        Asked { name, is_muted, script }: Asked,
        outcome: Result<Reply, MapError>,
        measured: &mut Measured,
        io: &mut Io,
    ) -> Result<(), ConnectionEnd> {
        if matches!(outcome, Err(MapError::Refused(_))) {
            // After a timeout, the draft may still grow on its thread. It keeps the old claim, which ends with it.
            self.claim = self.shared.server.claim(Some(&self.accepted));
        }
        let reply = match outcome {
            Ok(reply) => reply,
            Err(MapError::Refused(refusal) | MapError::Invalid(refusal)) => Reply::Error(refusal.0),
            Err(MapError::Unknown(error)) => {
                self.deliveries.is_broken = true;
                measured.add_unknown(name, &self.accepted, &self.shared.server.stats);
                info!(address = %self.address, %error, "closing a Redis connection: the outcome of a write is unknown");
                self.send(io).await?;
                return Err(ConnectionEnd::Unknown);
            }
        };
        measured.add(name, &reply, &self.accepted, &self.shared.server.stats);
        self.note_errors(name, script.as_deref(), &reply);
        if is_muted && !is_push(&reply) {
            return Ok(());
        }
        Ok(self.add_reply(reply, io).await?)
    }

    fn follow_receipt(&mut self, receipt: Option<Receipt>, asked: &Asked, kind: &ReplyKind) {
        let popper = if matches!(kind, ReplyKind::Script) {
            self.deliveries.note_asking_again();
            Popper::Script
        } else {
            Popper::Command
        };
        self.deliveries.add(receipt, popper, asked.is_muted);
    }

    async fn finish(&mut self, finish: ReplyKind, replies: Option<Vec<Reply>>) -> Result<Reply, MapError> {
        let Some(mut replies) = replies else { return Ok(Reply::NullArray) };
        Ok(match (finish, replies.last()) {
            (ReplyKind::Transaction(others, rights), _) => {
                Reply::Array(self.add_keyless_replies(replies, others, rights).await?)
            }
            (ReplyKind::Publish(channel), Some(Reply::Integer(_))) => {
                Reply::count(self.shared.server.broker.counts.receivers(&TopicKind::Channel.named(channel)))
            }
            (ReplyKind::Single | ReplyKind::Script | ReplyKind::Publish(_), _) => {
                replies.pop().unwrap_or(Reply::Null)
            }
        })
    }
}
