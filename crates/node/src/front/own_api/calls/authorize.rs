//! Restricts each caller to what its rights allow. All requests of the client port reach the node through this module.
//!
//! A request may wait for a minute, for a revision or a leader. Its rights are therefore checked twice: before it runs,
//! and before its response returns any values.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftmap_proto::v1;
use raftmap_raft::LogIndex;
use raftmap_state::validate::RequestLimits;
use raftmap_state::versioned::Import;
use raftmap_state::{
    Answer, Get, GetAnswer, MapName, MapRange, Operation, Refusal, SessionId, SessionOpened, SessionTag,
    TurnId, TxnAnswer, WriteRequest,
};
use tracing::debug;

use super::map_rights;
use crate::api::map_txns::{ClientTurn, MultiCommit, MultiGet, MultiGetAnswer, TurnRequest};
use crate::api::{
    Backup, Call, Checked, Code, Cursor, Failure, FailureOutcome, GetValueInput, MapsView, MembersChange,
    ReadAndWrite, ReadOptions, ScanInput, WatchInput, WatchPages, WriteInput, random_id,
};
use crate::front::port::callers::access::Caller;
use crate::front::port::client_text::loggable;
use crate::front::port::meters::Kind;
use crate::users::Rights;

const REDIS_DATABASES: usize = 16;

/// A node that is only accessible with the rights of a caller.
pub(crate) struct ProtectedNode<N> {
    node: Arc<N>,
}

/// The caller of a request, and its rights when the request arrived.
#[derive(Clone, Copy)]
pub(crate) struct CallerRights<'a> {
    pub(crate) caller: &'a Caller,
    pub(crate) rights: &'a Rights,
}

/// The node, restricted to the rights of one caller.
pub(crate) struct AuthorizedNode<'a, N> {
    node: &'a Arc<N>,
    caller_rights: CallerRights<'a>,
}

impl<N: ReadAndWrite> ProtectedNode<N> {
    pub(crate) fn new(node: Arc<N>) -> Self {
        Self { node }
    }

    pub(crate) fn authorize<'a>(&'a self, caller_rights: CallerRights<'a>) -> AuthorizedNode<'a, N> {
        AuthorizedNode { node: &self.node, caller_rights }
    }

    pub(crate) fn limits(&self) -> &RequestLimits {
        self.node.limits()
    }

    /// See [`Backend::crowding_views`](crate::api::Backend::crowding_views).
    pub(crate) fn crowding_views(&self) -> Option<Instant> {
        self.node.crowding_views()
    }

    /// See [`Backend::members_index`](crate::api::Backend::members_index).
    pub(crate) fn members_index(&self) -> impl Fn() -> u64 + Send + use<N> {
        let node = Arc::clone(&self.node);
        move || node.members_index()
    }

    /// Submits a transaction that passed [`AuthorizedNode::check_write`] and may wait until its conditions hold.
    pub(crate) async fn submit_waiting(
        &self,
        write: Checked<WriteInput>,
        wait: Duration,
    ) -> Result<Answer, Failure> {
        self.node.submit_waiting(write, wait).await
    }

    /// Submits writes that passed [`AuthorizedNode::check_write`].
    pub(crate) fn submit_writes<F>(&self, writes: Vec<(Checked<WriteInput>, F)>)
    where
        F: FnOnce(Result<Answer, Failure>) + Send + 'static,
    {
        self.node.submit_writes(writes);
    }
}

/// The keys whose values the response to a write returns. Its caller must still be allowed to read them then.
pub(crate) struct ReturnedKeys {
    map: MapName,
    keys: Get,
}

/// Returns the response only if the caller may still read the values in it.
pub(crate) fn filter_response(
    answer: Answer,
    caller: &Caller,
    returned: Option<&ReturnedKeys>,
) -> Result<Answer, Failure> {
    let Some(ReturnedKeys { map, keys }) = returned else { return Ok(answer) };
    caller.rights().and_then(|rights| rights.in_map(map).check_get(keys)).map_err(withheld)?;
    Ok(answer)
}

fn withheld(failure: Failure) -> Failure {
    let reason = format!("the write was applied, but its response is withheld: {}", failure.reason);
    Failure { outcome: FailureOutcome::Unknown, reason, ..failure }
}

/// The keys whose values the response to a write reveals.
fn returned_keys(request: &WriteRequest) -> Vec<Bytes> {
    match request {
        WriteRequest::Put(put) if put.return_previous => {
            put.entries.iter().map(|entry| entry.key.clone()).collect()
        }
        WriteRequest::Delete(delete) if delete.return_previous => delete.keys.clone(),
        WriteRequest::Put(_)
        | WriteRequest::Delete(_)
        | WriteRequest::DropMap
        | WriteRequest::Versioned(_) => Vec::new(),
        WriteRequest::Txn(txn) | WriteRequest::AwaitedTxn(txn) => {
            let conditions = txn.conditions.iter().map(|condition| &condition.key);
            let operations = txn.then.iter().chain(&txn.otherwise).map(Operation::key);
            conditions.chain(operations).cloned().collect()
        }
    }
}

/// Each key gets its own line, since a request may contain thousands.
fn log_change(caller: &Caller, call: &Call, map: &MapName, kind: Kind, key: &Bytes) {
    debug!(
        call = kind.name(),
        request_id = loggable(&call.request_id),
        %caller,
        %map,
        key = %key.escape_ascii(),
        "write requested"
    );
}

/// Logs which keys the caller wants to change.
fn log_changes(caller: &Caller, write: &Checked<WriteInput>) {
    let input = write.input();
    let log = |kind: Kind, key: &Bytes| log_change(caller, &input.call, write.map(), kind, key);
    match &input.request {
        WriteRequest::Put(put) => put.entries.iter().for_each(|entry| log(Kind::Put, &entry.key)),
        WriteRequest::Delete(delete) => delete.keys.iter().for_each(|key| log(Kind::Delete, key)),
        WriteRequest::DropMap => log(Kind::DropMap, &Bytes::new()),
        WriteRequest::Versioned(_) => log(Kind::EtcdWrite, &Bytes::new()),
        WriteRequest::Txn(txn) | WriteRequest::AwaitedTxn(txn) => {
            txn.then.iter().chain(&txn.otherwise).for_each(|operation| match operation {
                Operation::Get(_) => {}
                Operation::Rename(entry) => {
                    [&entry.key, &entry.to].into_iter().for_each(|key| log(Kind::Txn, key))
                }
                change => log(Kind::Txn, change.key()),
            });
        }
    }
}

impl<N: ReadAndWrite> AuthorizedNode<'_, N> {
    pub(crate) async fn get_value(&self, input: Checked<GetValueInput>) -> Result<GetAnswer, Failure> {
        let CallerRights { caller, rights } = self.caller_rights;
        let (map, get) = (input.map().clone(), input.input().get.clone());
        rights.in_map(&map).check_get(&get)?;
        let answer = self.node.submit_get(input).await?;
        caller.rights()?.in_map(&map).check_get(&get)?;
        Ok(answer)
    }

    /// See [`Backend::open_maps_view`](crate::api::Backend::open_maps_view). Read from the view only with [`Self::get_value_in`], which checks rights.
    pub(crate) async fn open_view(
        &self,
        options: ReadOptions,
        call: Call,
    ) -> Result<Option<MapsView>, Failure> {
        self.node.open_maps_view(options, call).await
    }

    /// See [`Backend::confirm_gets`](crate::api::Backend::confirm_gets). It reads nothing.
    pub(crate) async fn confirm_gets(&self, options: ReadOptions, call: Call) -> Result<bool, Failure> {
        self.node.confirm_gets(options, call).await
    }

    pub(crate) fn get_value_in(
        &self,
        view: &MapsView,
        input: &Checked<GetValueInput>,
    ) -> Result<GetAnswer, Failure> {
        let CallerRights { caller, rights } = self.caller_rights;
        let (map, get) = (input.map(), &input.input().get);
        rights.in_map(map).check_get(get)?;
        caller.rights()?.in_map(map).check_get(get)?;
        view(map, get)
    }

    /// The maps in which the caller may read any key.
    pub(crate) async fn maps(&self, call: Call) -> Result<Vec<MapName>, Failure> {
        let mut maps = self.node.maps(call).await?;
        let rights = self.caller_rights.caller.rights()?;
        maps.retain(|map| !rights.in_map(map).read().is_empty());
        Ok(maps)
    }

    /// Requires the right to write all keys of the versioned map, because an import discards its history.
    pub(crate) async fn import_etcd(&self, import: Import, call: Call) -> Result<(), Failure> {
        self.caller_rights.rights.in_etcd().check_drop()?;
        self.node.import_etcd(import, call).await
    }

    pub(crate) async fn change_etcd(
        &self,
        request: v1::ChangeEtcdRequest,
        call: Call,
    ) -> Result<v1::ChangeEtcdResponse, Failure> {
        self.caller_rights.rights.in_etcd().check_drop()?;
        self.node.change_etcd(request, call).await
    }

    /// A change requires the same rights as `CONFIG SET` at the Redis port.
    pub(crate) async fn settings(
        &self,
        mut request: v1::SettingsRequest,
        call: Call,
    ) -> Result<v1::SettingsResponse, Failure> {
        let CallerRights { caller, rights } = self.caller_rights;
        let default_map = rights.in_map(&MapName::default());
        if request.redis_events.is_some() || request.redis_maxmemory.is_some() {
            default_map.check_drop()?;
            for map in (1..REDIS_DATABASES).flat_map(|database| MapName::new(&format!("redis-{database}"))) {
                rights.in_map(&map).check_drop()?;
            }
        }
        let mut missing_users = std::mem::take(&mut request.users);
        if !missing_users.is_empty() {
            default_map.check_drop().or_else(|_| rights.in_etcd().check_drop())?;
        }
        let settings = self.node.settings(request, call).await?;
        missing_users.retain(|name| !caller.knows_user(name));
        Ok(v1::SettingsResponse { has_users_file: caller.has_users_file(), missing_users, ..settings })
    }

    pub(crate) async fn swap_etcd(&self, request: v1::SwapEtcdRequest, call: Call) -> Result<bool, Failure> {
        self.caller_rights.rights.in_etcd().check_drop()?;
        self.node.swap_etcd(request, call).await
    }

    pub(crate) async fn cluster_time_ms(&self, call: Call) -> Result<u64, Failure> {
        self.node.cluster_time_ms(call).await
    }

    pub(crate) async fn summary(&self) -> Result<v1::SummaryResponse, Failure> {
        let summary = self.node.summary().await?;
        let may_count = self.caller_rights.caller.rights()?.may_count_all();
        Ok(if may_count { summary } else { v1::SummaryResponse { keys: None, keys_age_ms: 0, ..summary } })
    }

    /// Only a user who may write all keys of the map may exceed the ordinary limits.
    pub(crate) async fn commit(
        &self,
        txn: Checked<WriteInput>,
        exceeds_limits: bool,
    ) -> Result<Option<LogIndex>, Failure> {
        if exceeds_limits {
            self.caller_rights.rights.in_map(txn.map()).check_drop().map_err(|failure| {
                let reason = format!("the write exceeds the ordinary limits, and {}", failure.reason);
                Failure { reason, ..failure }
            })?;
        }
        let (txn, _) = self.check_write(txn)?;
        self.node.submit_commit(txn).await
    }

    pub(crate) async fn preview(
        &self,
        input: Checked<GetValueInput>,
        elements: Vec<v1::KeyRange>,
    ) -> Result<v1::PreviewResponse, Failure> {
        let CallerRights { caller, rights } = self.caller_rights;
        let (map, get) = (input.map().clone(), input.input().get.clone());
        rights.in_map(&map).check_get(&get)?;
        if map.is_versioned() {
            return Err(Failure::not_applied(Code::Unsupported, "the map etcd has no previews: use Get"));
        }
        let preview = self.node.submit_preview(input, elements).await?;
        caller.rights()?.in_map(&map).check_get(&get)?;
        Ok(preview)
    }

    /// With a `turn`, the get first waits for that, for those keys that the caller may write.
    pub(crate) async fn get_from_maps(
        &self,
        get: MultiGet,
        turn: Option<TurnRequest>,
        call: Call,
    ) -> Result<MultiGetAnswer, Failure> {
        let CallerRights { caller, rights } = self.caller_rights;
        let MultiGet { gets, ranges } = get.clone();
        let check = |rights: &Rights| {
            map_rights::check_gets(rights, &gets).and_then(|()| map_rights::check_ranges(rights, &ranges))
        };
        check(rights)?;
        turn.iter().try_for_each(|turn| map_rights::check_ranges(rights, &turn.ranges))?;
        let may_write = |map: &MapName, key: &[u8]| rights.in_map(map).write().contains(key);
        let may_write_range =
            |it: &MapRange| rights.in_map(&it.map).write().cover(&it.range.start, &it.range.end);
        let turn = turn.map(|turn| turn.claim(&get, may_write, may_write_range)).unwrap_or_default();
        let answer = self.node.submit_multi_get(get, turn, call).await?;
        check(&*caller.rights()?)?;
        Ok(answer)
    }

    /// Takes over the turn of a commit. Its end is a log entry, so the caller needs a right to write.
    pub(crate) fn adopt_turn(&self, turn: TurnId) -> Option<ClientTurn> {
        self.caller_rights.rights.check_any_write().ok()?;
        self.caller_rights.caller.turns().disown(turn);
        self.node.adopt_turn(turn)
    }

    pub(crate) async fn commit_to_maps(
        &self,
        mut commit: MultiCommit,
        call: Call,
    ) -> Result<TxnAnswer, Failure> {
        let CallerRights { caller, rights } = self.caller_rights;
        let revealed = map_rights::check_changes(rights, &commit.parts)?;
        let ranges: Vec<_> = commit.ranges.iter().map(|condition| condition.of.clone()).collect();
        let check = |rights: &Rights| {
            map_rights::check_gets(rights, &revealed).and_then(|()| map_rights::check_ranges(rights, &ranges))
        };
        check(rights)?;
        for part in &commit.parts {
            let changes = part.then.iter().filter(|it| !matches!(it, Operation::Get(_)));
            changes.for_each(|it| log_change(caller, &call, &part.map, Kind::MultiCommit, it.key()));
        }
        commit.session = commit.session.map(|tag| self.own_session(tag)).transpose()?;
        let answer = self.node.submit_multi_commit(commit, call).await?;
        caller.rights().and_then(|rights| check(&rights)).map_err(withheld)?;
        Ok(answer)
    }

    /// Executes a write. A transaction may wait until its conditions hold.
    pub(crate) async fn write(&self, write: Checked<WriteInput>, wait: Duration) -> Result<Answer, Failure> {
        let (write, returned) = self.check_write(write)?;
        let answer = if wait.is_zero() {
            self.node.submit_write(write).await?
        } else {
            // Boxed, so that the future of other writes is small.
            Box::pin(self.node.submit_waiting(write, wait)).await?
        };
        filter_response(answer, self.caller_rights.caller, returned.as_deref())
    }

    /// Checks the rights of the caller. The session in the write becomes the caller's own. Pass the response to
    /// [`filter_response`].
    pub(crate) fn check_write(
        &self,
        write: Checked<WriteInput>,
    ) -> Result<(Checked<WriteInput>, Option<Box<ReturnedKeys>>), Failure> {
        let CallerRights { caller, rights } = self.caller_rights;
        let rights = rights.in_map(write.map());
        match &write.input().request {
            WriteRequest::Put(put) => rights.check_put(put)?,
            WriteRequest::Delete(delete) => rights.check_delete(delete)?,
            WriteRequest::Txn(txn) | WriteRequest::AwaitedTxn(txn) => rights.check_txn(txn)?,
            WriteRequest::DropMap => rights.check_drop()?,
            WriteRequest::Versioned(_) => self.caller_rights.rights.in_etcd().check_drop()?,
        }
        log_changes(caller, &write);
        let keys = returned_keys(&write.input().request);
        let returned = (!keys.is_empty())
            .then(|| Box::new(ReturnedKeys { map: write.map().clone(), keys: Get { keys } }));
        let session = write.input().session.map(|tag| self.own_session(tag)).transpose()?;
        Ok((write.with_session(session), returned))
    }

    /// Translates a session ID to the one that the cluster stores for this caller. Sessions without an owner would
    /// reveal what was written in them to anyone who guesses the ID. So users cannot use those that old data
    /// still has. A session has an owner if its ID is random, not a log index.
    fn own_session(&self, tag: SessionTag) -> Result<SessionTag, Failure> {
        let session_id = tag.session_id;
        let caller = self.caller_rights.caller;
        if !session_id.is_random() && caller.has_users_file() {
            return Err(Refusal::SessionUnknown { session_id }.into());
        }
        Ok(SessionTag { session_id: caller.stored_session(session_id), ..tag })
    }

    /// Check what it returns with [`Caller::check_scan`].
    pub(crate) async fn cursor(&self, input: Checked<ScanInput>) -> Result<Box<dyn Cursor>, Failure> {
        self.caller_rights.rights.in_map(input.map()).check_scan(&input.input().scan)?;
        self.node.open_cursor(input).await
    }

    /// Check each page with [`Caller::check_watch`] before it is sent.
    pub(crate) async fn watch(&self, map: MapName, input: WatchInput) -> Result<WatchPages, Failure> {
        self.caller_rights.rights.in_map(&map).check_watch(&input.watch.ranges)?;
        let watcher = self.node.limits().check_watch(input.watch)?.in_map(map);
        self.node.submit_watch(watcher, input.call).await
    }

    /// Opens a session that only this caller can use.
    pub(crate) async fn open_session(&self, call: Call) -> Result<SessionOpened, Failure> {
        let CallerRights { caller, rights } = self.caller_rights;
        rights.check_any_write()?;
        let public_id = SessionId::random(random_id()?);
        let opened = self.node.open_session_as(caller.stored_session(public_id), call).await?;
        Ok(SessionOpened { session_id: public_id, ..opened })
    }

    // `crate::front::port::callers::access::Caller::check` has already decided whether the caller may make the following calls.

    /// Check each part with [`Caller::check_admin`] before it is sent.
    pub(crate) async fn backup(&self, call: Call) -> Result<Backup, Failure> {
        self.node.backup(call).await
    }

    pub(crate) async fn members(&self, call: Call) -> Result<v1::MembersResponse, Failure> {
        let members = self.node.members(call).await?;
        self.caller_rights.caller.rights().map(|_| members)
    }

    pub(crate) async fn change_members(&self, change: MembersChange, call: Call) -> Result<(), Failure> {
        self.node.change_members(change, call).await
    }

    pub(crate) async fn status(&self, call: Call) -> Result<v1::StatusResponse, Failure> {
        let status = self.node.status(call).await?;
        self.caller_rights.caller.rights().map(|_| status)
    }
}
