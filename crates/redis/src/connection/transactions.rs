//! Transactions: the commands between `MULTI` and `EXEC`.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use raftmap::users::Rights;

use super::Connection;
use super::pipeline::{Planned, ReplyKind};
use super::queued::{KeylessCommands, Queued};
use crate::command::{Command, ConnectionCommand as Of, Outcome, Run};
use crate::map::{Map, MapError};
use crate::refusal::Refusal;
use crate::reply::{OK, Reply};
use crate::run::{self, Origin};
use crate::unit::{Step, Task, Unit};
use crate::script;
use crate::source::database_of;

/// The maximum number and size of the commands in a transaction. The map has lower limits for what they may change.
const QUEUED_MAX: usize = 10_000;
const QUEUED_BYTES_MAX: usize = 8 << 20;
/// The map does not accept more conditions in a transaction.
const WATCHED_MAX: usize = 5000;
const ONE_DATABASE: Refusal =
    Refusal::new("ERR a transaction can only use keys of one database, including those it watches");
const QUEUED: Reply = Reply::Status(Cow::Borrowed("QUEUED"));

impl<'a> Connection<'a> {
    /// Marks an open transaction as failed, because it must not run without the rejected command.
    pub(super) fn refuse(&mut self, refusal: Refusal) -> Refusal {
        if let Some(queued) = &mut self.queued {
            queued.is_failed = true;
        }
        refusal
    }

    /// The map whose keys a command uses, also if it is part of a transaction that selects another database.
    pub(super) fn map_for_keys(&self) -> &'a Map {
        match self.queued.as_ref().and_then(|queued| queued.database) {
            Some(database) => self.shared.databases.get(database),
            None => self.map,
        }
    }

    /// Selects the database of a transaction. All its keys must be in the same one.
    fn select_for_transaction(&mut self, word: &[u8]) -> Result<(), Refusal> {
        let (database, current) = (database_of(word)?, self.map_for_keys().database);
        let queued = self.queued.get_or_insert_default();
        if database != current && !queued.steps.is_empty() {
            return Err(ONE_DATABASE);
        }
        queued.database = Some(database);
        Ok(())
    }

    /// Adds a command to the open transaction.
    pub(super) fn queue(&mut self, command: &'static Command, words: Vec<Bytes>) -> Outcome {
        match command.run {
            Run::Connection(
                Of::DbSize | Of::FlushAll | Of::FlushDb | Of::Keys | Of::RandomKey | Of::Scan,
            ) => {
                let reason = format!("ERR {} is not supported in a transaction", command.name.to_uppercase());
                return Err(self.refuse(Refusal(reason.into())));
            }
            Run::Connection(of) if !of.is_script() => {
                if of == Of::Select {
                    self.select_for_transaction(&words[0]).map_err(|refusal| self.refuse(refusal))?;
                }
                let queued = self.reserve(&words)?;
                queued.others.push_back((queued.steps.len(), of, words));
            }
            _ => self.reserve(&words)?.steps.push((command, words)),
        }
        Ok(QUEUED)
    }

    fn reserve(&mut self, words: &[Bytes]) -> Result<&mut Queued, Refusal> {
        let queued = self.queued.get_or_insert_default();
        queued.bytes += words.iter().map(Bytes::len).sum::<usize>();
        if queued.len() < QUEUED_MAX && queued.bytes <= QUEUED_BYTES_MAX {
            return Ok(queued);
        }
        // The queued commands will not run, so release their memory.
        *queued = Queued { is_failed: true, ..Queued::default() };
        let reason =
            format!("ERR a transaction is limited to {QUEUED_MAX} commands and {QUEUED_BYTES_MAX} bytes");
        Err(Refusal(reason.into()))
    }

    /// `MULTI`, `EXEC`, `DISCARD` and `WATCH`.
    pub(super) async fn transact(
        &mut self,
        of: Of,
        words: Vec<Bytes>,
        rights: Arc<Rights>,
    ) -> Result<Result<Planned<'a>, Refusal>, MapError> {
        let refused = |reason| Ok(Err(Refusal::new(reason)));
        match (of, self.queued.is_some()) {
            (Of::Multi, false) => self.queued = Some(Queued::default()),
            (Of::Multi, true) => return refused("ERR MULTI calls can not be nested"),
            (Of::Discard, true) => (self.queued, self.watched) = (None, Vec::new()),
            (Of::Discard, false) => return refused("ERR DISCARD without MULTI"),
            (Of::Exec, true) => return Ok(self.exec(rights).await),
            (Of::Exec, false) => return refused("ERR EXEC without MULTI"),
            (Of::Watch, true) => return refused("ERR WATCH inside MULTI is not allowed"),
            _ => return Ok(self.watch(words).await?.map(Planned::Reply)),
        }
        Ok(Ok(Planned::Reply(OK)))
    }

    async fn watch(&mut self, mut keys: Vec<Bytes>) -> Result<Outcome, MapError> {
        keys.retain(|key| !self.watched.iter().any(|(watched, _)| watched == key));
        if self.watched.len() + keys.len() > WATCHED_MAX {
            return Ok(Err(Refusal(format!("ERR a client can watch up to {WATCHED_MAX} keys").into())));
        }
        if !self.watched.is_empty() && self.watched_database != self.map.database {
            return Ok(Err(ONE_DATABASE));
        }
        let (mut states, mut with_expired_fields) = self.map.key_states(keys.clone()).await?;
        if !with_expired_fields.is_empty() {
            // Reading them removes those fields.
            with_expired_fields.insert(0, "exists".into());
            let unit = Arc::new(Unit::of_request(with_expired_fields).map_err(MapError::Invalid)?);
            run::run_one(self.shared, self.map, &unit, Origin::Client).await?;
            (states, _) = self.map.key_states(keys).await?;
        }
        self.watched_database = self.map.database;
        self.watched.extend(states);
        Ok(Ok(OK))
    }

    /// Ends the open transaction, and returns it as a unit.
    async fn exec(&mut self, rights: Arc<Rights>) -> Result<Planned<'a>, Refusal> {
        let map = self.map_for_keys();
        let Queued { steps, others, is_failed, .. } = self.queued.take().unwrap_or_default();
        let watched = std::mem::take(&mut self.watched);
        if is_failed {
            return Err(Refusal::new("EXECABORT Transaction discarded because of previous errors."));
        }
        if !watched.is_empty() && self.watched_database != map.database {
            return Err(ONE_DATABASE);
        }
        // The rights may have changed since the commands were queued.
        steps.iter().try_for_each(|(command, words)| map.check_rights(&rights, command, words))?;
        if !steps.is_empty() {
            self.shared.cluster.check_ready().await?;
            self.shared.mesh.joined().await;
        }
        let task = |(command, words): (&'static Command, Vec<Bytes>)| match command.run {
            Run::Draft(_) => Task::Command(Step::new(command, words)),
            Run::Connection(of) => script::call_of(&self.shared.scripts, of, &words, Arc::clone(&rights))
                .map_or_else(Task::Refused, |call| Task::Script(Arc::new(call))),
        };
        let unit = Unit { tasks: steps.into_iter().map(task).collect(), watched, needs_receipt: false };
        Ok(Planned::Unit(Some(map), unit, ReplyKind::Transaction(others, rights)))
    }

    /// Merges the replies to all commands of a transaction in order.
    pub(super) async fn add_keyless_replies(
        &mut self,
        replies: Vec<Reply>,
        mut others: KeylessCommands,
        rights: Arc<Rights>,
    ) -> Result<Vec<Reply>, MapError> {
        let mut all = Vec::with_capacity(replies.len() + others.len());
        let mut replies = replies.into_iter();
        for index in 0..=replies.len() {
            while let Some((_, connection_command, mut words)) =
                others.pop_front_if(|(before, ..)| *before == index)
            {
                if matches!(connection_command, Of::Wait | Of::WaitAof)
                    && let Some(timeout_ms) = words.last_mut()
                {
                    // `WAIT` must not block in a transaction, and a timeout of 0 would mean no limit.
                    *timeout_ms = Bytes::from_static(b"1");
                }
                let outcome =
                    self.run_connection_command(connection_command, words, Arc::clone(&rights)).await?;
                all.push(outcome.unwrap_or_else(|refusal| Reply::Error(refusal.0)));
            }
            all.extend(replies.next());
        }
        Ok(all)
    }
}
