//! Transactions: the commands between `MULTI` and `EXEC`.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use raftmap_node::users::Rights;
use raftmap_redis_data::command::{Command, ConnectionCommand as Of, Outcome, Run};
use raftmap_redis_data::draft::can_exist;
use raftmap_redis_data::limits::WORD_BYTES;
use raftmap_redis_data::refusal::Refusal;
use raftmap_redis_data::reply::{OK, Reply};
use raftmap_redis_data::source::database_of;
use raftmap_redis_lua::ScriptCall;

use super::Connection;
use super::pipeline::{Planned, ReplyKind};
use super::queued::{Keyless, KeylessCommands, Queued};
use crate::map::{Map, MapError};
use crate::run::{self, Origin};
use crate::unit::{Step, Task, Unit};

/// Other clients are served after so many commands of a transaction have been prepared.
const STEP_COMMANDS: usize = 4096;
const ABORTED: Refusal = Refusal::new("EXECABORT Transaction discarded because of previous errors.");
const ONE_DATABASE: Refusal =
    Refusal::new("ERR a transaction can only use keys of one database, including those it watches");
const QUEUED: Reply = Reply::Status(Cow::Borrowed("QUEUED"));

fn aborted(cause: Refusal) -> Refusal {
    Refusal(format!("EXECABORT Transaction discarded because of: {}", cause.0).into())
}

impl<'a> Connection<'a> {
    /// Marks an open transaction as failed, because it must not run without the rejected command.
    pub(super) fn refuse(&mut self, refusal: Refusal) -> Refusal {
        if let Some(queued) = &mut self.queued {
            queued.fail(ABORTED);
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

    /// Notes that the open transaction uses keys of the selected database. All its keys must be in the same one.
    fn use_selected_database(&mut self) -> Result<(), Refusal> {
        let selected = self.map_for_keys().database;
        let used = *self.queued.get_or_insert_default().database_of_keys.get_or_insert(selected);
        if used == selected { Ok(()) } else { Err(ONE_DATABASE) }
    }

    /// Adds a command to the open transaction.
    pub(super) fn queue(&mut self, command: &'static Command, words: Vec<Bytes>) -> Outcome {
        match command.run {
            Run::Connection(Of::FlushAll | Of::FlushDb) => {
                let reason = format!("ERR {} is not supported in a transaction", command.name.to_uppercase());
                return Err(self.refuse(Refusal(reason.into())));
            }
            Run::Connection(of) if !of.is_script() && !of.is_listing() => {
                if of == Of::Select {
                    let database = database_of(&words[0]).map_err(|refusal| self.refuse(refusal))?;
                    self.queued.get_or_insert_default().database = Some(database);
                }
                if let Some(queued) = self.reserve(&words)? {
                    queued.others.push_back((queued.steps.len(), Keyless::Command(of, words)));
                }
            }
            _ => {
                if !command.publishes() {
                    self.use_selected_database().map_err(|refusal| self.refuse(refusal))?;
                }
                if let Some(queued) = self.reserve(&words)? {
                    queued.steps.push((command, words));
                }
            }
        }
        Ok(QUEUED)
    }

    /// Counts a command. Returns the transaction, unless that has failed and keeps no commands.
    fn reserve(&mut self, words: &[Bytes]) -> Result<Option<&mut Queued>, Refusal> {
        let (queued, limits) = (self.queued.get_or_insert_default(), &self.shared.limits);
        if queued.failure.is_some() {
            return Ok(None);
        }
        queued.bytes += WORD_BYTES + words.iter().map(|word| WORD_BYTES + word.len()).sum::<usize>();
        if queued.bytes <= limits.request_bytes_max() {
            return Ok(Some(queued));
        }
        queued.fail(ABORTED);
        Err(limits.request_too_large())
    }

    /// `MULTI`, `EXEC`, `DISCARD` and `WATCH`.
    pub(super) async fn transact(
        &mut self,
        of: Of,
        words: Vec<Bytes>,
        rights: Arc<Rights>,
    ) -> Result<Planned<'a>, MapError> {
        let refused = |reason| Err(Refusal::new(reason).into());
        match (of, self.queued.is_some()) {
            (Of::Multi, false) => self.queued = Some(Queued::default()),
            (Of::Multi, true) => return refused("ERR MULTI calls can not be nested"),
            (Of::Discard, true) => (self.queued, self.watched) = Default::default(),
            (Of::Discard, false) => return refused("ERR DISCARD without MULTI"),
            (Of::Exec, true) => return Ok(self.exec(rights).await?),
            (Of::Exec, false) => return refused("ERR EXEC without MULTI"),
            (Of::Watch, true) => return refused("ERR WATCH inside MULTI is not allowed"),
            _ => self.watch(words).await?,
        }
        Ok(Planned::Reply(OK))
    }

    async fn watch(&mut self, mut keys: Vec<Bytes>) -> Result<(), MapError> {
        keys.retain(|key| can_exist(key) && !self.watched.contains(key));
        self.shared.limits.check_keys(self.watched.len() + keys.len())?;
        if self.watched.len() > 0 && self.watched_database != self.map.database {
            return Err(ONE_DATABASE.into());
        }
        let mut watch = self.map.watch(keys.clone()).await?;
        if !watch.with_expired_fields.is_empty() {
            // Reading them removes those fields.
            let request = [vec!["exists".into()], watch.with_expired_fields].concat();
            let unit = Arc::new(Unit::of_request(request)?);
            run::run_one(&self.shared.runner, self.map, &unit, Origin::Client).await?;
            watch = self.map.watch(keys).await?;
        }
        self.watched_database = self.map.database;
        self.watched.add(watch.states, watch.tracked);
        Ok(())
    }

    /// Ends the open transaction, and returns it as a unit.
    async fn exec(&mut self, rights: Arc<Rights>) -> Result<Planned<'a>, Refusal> {
        let Queued { steps, mut others, failure, database_of_keys, .. } =
            self.queued.take().unwrap_or_default();
        let database = database_of_keys.or((self.watched.len() > 0).then_some(self.watched_database));
        let map = database.map_or(self.map, |database| self.shared.databases.get(database));
        let (watched, witness) = self.watched.take();
        failure.map_or(Ok(()), Err)?;
        if !watched.is_empty() && self.watched_database != map.database {
            return Err(ONE_DATABASE);
        }
        if !steps.is_empty() {
            self.shared.server.cluster.check_ready().await?;
            self.shared.mesh.joined().await;
        }
        if steps.iter().any(|(command, words)| command.needs_memory(words)) {
            self.shared.server.check_memory().map_err(aborted)?;
        }
        let calls = self.script_calls(&steps, &mut others, &rights).await;
        if calls.iter().flatten().any(ScriptCall::needs_memory) {
            self.shared.server.check_memory().map_err(aborted)?;
        }
        let mut calls = calls.into_iter();
        let mut task = |(command, words): (&'static Command, Vec<Bytes>)| match command.run {
            Run::Draft(_) => Task::Command(Step::of_user(command, words, &rights)),
            Run::Connection(_) => calls
                .next()
                .expect("each script has a call")
                .map_or_else(Task::Refused, |call| Task::Script(Arc::new(call), Arc::clone(&rights))),
        };
        let mut tasks = Vec::with_capacity(steps.len());
        for (command, words) in steps {
            // The rights may have changed since the commands were queued.
            map.check_rights(&rights, command, &words)?;
            tasks.push(Task::listing(command, &words, &rights).unwrap_or_else(|| task((command, words))));
            if tasks.len().is_multiple_of(STEP_COMMANDS) {
                tokio::task::yield_now().await;
            }
        }
        let unit = Unit { tasks, watched, witness, needs_receipt: false, claim: OnceLock::new() };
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
            while let Some((_, other)) = others.pop_front_if(|(before, _)| *before == index) {
                let (connection_command, mut words) = match other {
                    Keyless::Command(of, words) => (of, words),
                    Keyless::Done(outcome) => {
                        all.push(outcome.unwrap_or_else(|refusal| Reply::Error(refusal.0)));
                        continue;
                    }
                };
                if matches!(connection_command, Of::Wait | Of::WaitAof)
                    && let Some(timeout_ms) = words.last_mut()
                {
                    // `WAIT` must not block in a transaction, and a timeout of 0 would mean no limit.
                    *timeout_ms = Bytes::from_static(b"1");
                }
                let outcome =
                    match self.run_connection_command(connection_command, words, Arc::clone(&rights)).await {
                        // The transaction has committed, so its client must not be told that nothing was applied.
                        Err(MapError::Refused(refusal) | MapError::Invalid(refusal)) => Err(refusal),
                        result => Ok(result?),
                    };
                all.push(outcome.unwrap_or_else(|refusal| Reply::Error(refusal.0)));
            }
            all.extend(replies.next());
        }
        Ok(all)
    }
}
