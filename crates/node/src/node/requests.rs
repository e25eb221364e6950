//! Implements [`ReadAndWrite`]. Writes go to the replica. Reads are executed here, once the replica has confirmed that
//! the state is up to date.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmap_proto::v1;
use raftmap_raft::LogIndex;
use raftmap_replica::{Failure as ReplicaFailure, Reason, Request, RequestKind, Unready};
use raftmap_state::validate::RequestLimits;
use raftmap_state::versioned::{self, Import};
use raftmap_state::{
    Answer, GetAnswer, MapName, ReadError, SessionId, SessionOpened, StateError, TurnId, TxnAnswer, Watcher,
    Write, WriteRequest,
};
use raftmap_state_disk::IndexRoom;
use tokio::sync::{oneshot, watch};

use super::Node;
use crate::api::map_txns::{ClientTurn, MultiCommit, MultiGet, MultiGetAnswer, WantedTurn};
use crate::api::{
    Backend, Backup, Call, Checked, Code, Consistency, Cursor, Failure, FailureOutcome, GetValueInput,
    MapsView, MembersChange, ReadAndWrite, ReadOptions, ScanInput, WatchPages, WriteInput, random_id,
};
use crate::memory;
use crate::runtime::{Callback, NodeError, Reply, StateHandle};

/// The snapshots of slow scans may keep this part of the memory.
const VIEWS_MEMORY_DIVISOR: usize = 6;

/// How many long reads run at once. The others wait with their callers, which count their memory and can give up.
pub(super) const BLOCKING_MAX: usize = 256;

impl Backend for Node {
    fn limits(&self) -> &RequestLimits {
        &self.shared.limits
    }

    fn crowding_views(&self) -> Option<Instant> {
        self.snapshots_keeping(memory::limit_bytes() / VIEWS_MEMORY_DIVISOR)
    }

    async fn submit_write(&self, write: Checked<WriteInput>) -> Result<Answer, Failure> {
        let (write, call) = self.split_write(write);
        if self.needs_preparing(&write.request) {
            // Boxed, so that the future of other writes is small.
            return Box::pin(self.prepare_and_write(write, self.guard(), call)).await;
        }
        self.write_entry(self.checked_now(write), call).await
    }

    async fn submit_waiting(&self, write: Checked<WriteInput>, wait: Duration) -> Result<Answer, Failure> {
        self.write_when_conditions_hold(write, wait).await
    }

    fn submit_writes<F>(self: &Arc<Self>, mut writes: Vec<(Checked<WriteInput>, F)>)
    where
        F: FnOnce(Result<Answer, Failure>) + Send + 'static,
    {
        for (write, answer) in
            writes.extract_if(.., |(write, _)| self.needs_preparing(&write.input().request))
        {
            let ((write, call), node, guard) = (self.split_write(write), Arc::clone(self), self.guard());
            tokio::spawn(async move { answer(node.prepare_and_write(write, guard, call).await) });
        }
        let admitted = self.shared.inbox.admit(writes.len());
        let mut requests = Vec::with_capacity(admitted);
        for (write, answer) in writes {
            if requests.len() == admitted {
                answer(Err(self.overloaded()));
                continue;
            }
            let (write, call) = self.split_write(write);
            let node = Arc::clone(self);
            let callback = Callback::new(move |result| {
                let stopped = |node: &Self| Err(node.stopped_failure(FailureOutcome::Unknown));
                if matches!(result, Some(Ok(_))) {
                    node.shared.meters.count_write();
                }
                answer(result.map_or_else(|| stopped(&node), |result| result.map_err(|f| node.failure(f))));
            });
            requests.push((self.request(self.checked_now(write), call), Reply::Callback(callback)));
        }
        self.shared.inbox.submit(requests);
    }

    async fn submit_get(&self, get: Checked<GetValueInput>) -> Result<GetAnswer, Failure> {
        let (map, is_confirmed) = (get.map().clone(), get.is_confirmed());
        let GetValueInput { get, options, call } = get.into_inner();
        let deadline = call.deadline;
        // Since the confirmation, the state may have been found wrong.
        let state = match is_confirmed.then(|| self.state()).transpose()?.filter(|it| it.is_readable()) {
            Some(state) => state,
            None => self.await_readable(options, call).await.and_then(|()| self.state())?,
        };
        let (keys, answer_bytes_max) = (get.keys.len(), self.shared.limits.answer_bytes_max);
        let read = move || state.reader.open_view()?.get_in(&map, &get, answer_bytes_max);
        self.finish_read(self.read_keys(keys, deadline, read).await?)
    }

    async fn open_maps_view(&self, options: ReadOptions, call: Call) -> Result<Option<MapsView>, Failure> {
        // A view is read on the caller's task, which must not wait for the disk. Without one, each get is submitted
        // separately.
        if self.shared.reads.are_disk_bound() {
            return Ok(None);
        }
        self.await_readable(options, call).await?;
        let (node, state) = (self.clone(), self.state()?);
        let view = state.reader.open_view().map_err(|error| self.state_failed(error))?;
        Ok(Some(Box::new(move |map, get| {
            // Keeps the engine's files while the view is open, even if a snapshot replaces the state.
            let _held = &state;
            let read = || view.get_in(map, get, node.shared.limits.answer_bytes_max);
            node.finish_read(node.shared.reads.timed(read))
        })))
    }

    async fn confirm_gets(&self, options: ReadOptions, call: Call) -> Result<bool, Failure> {
        self.await_readable(options, call).await.map(|()| true)
    }

    async fn open_cursor(&self, scan: Checked<ScanInput>) -> Result<Box<dyn Cursor>, Failure> {
        let (map, has_elements) = (scan.map().clone(), scan.has_elements());
        let ScanInput { scan, options, call, .. } = scan.into_inner();
        self.await_readable(options, call).await?;
        let cursor = self.cursor(map, scan, has_elements).await?;
        self.shared.meters.count_read();
        Ok(Box::new(cursor))
    }

    async fn submit_multi_get(
        &self,
        get: MultiGet,
        turn: WantedTurn,
        call: Call,
    ) -> Result<MultiGetAnswer, Failure> {
        self.get_from_maps(get, turn, call).await
    }

    fn adopt_turn(&self, turn: TurnId) -> Option<ClientTurn> {
        Some(self.own_turn(turn).for_client())
    }

    async fn submit_multi_commit(&self, commit: MultiCommit, call: Call) -> Result<TxnAnswer, Failure> {
        self.commit_to_maps(commit, call).await
    }

    async fn import_etcd(&self, import: Import, call: Call) -> Result<(), Failure> {
        let answer = self.write_versioned(versioned::Request::Import(import), call).await?;
        answer.result.map(drop).map_err(|rejection| {
            // All rejections have the same code, so clients tell them apart by the field.
            let field = match rejection {
                versioned::Rejection::InUse => Some("part"),
                versioned::Rejection::LeaseNotFound => Some("entries.lease"),
                _ => None,
            };
            Failure { field, ..Failure::not_applied(Code::Invalid, rejection.to_string()) }
        })
    }

    async fn summary(&self) -> Result<v1::SummaryResponse, Failure> {
        Ok(self.summarize(self.replica_status().await?.raft.applied).await)
    }

    async fn change_etcd(
        &self,
        request: v1::ChangeEtcdRequest,
        call: Call,
    ) -> Result<v1::ChangeEtcdResponse, Failure> {
        self.change_versioned(request, call).await
    }

    async fn settings(
        &self,
        request: v1::SettingsRequest,
        call: Call,
    ) -> Result<v1::SettingsResponse, Failure> {
        self.redis_settings(request, call).await
    }

    async fn swap_etcd(&self, request: v1::SwapEtcdRequest, call: Call) -> Result<bool, Failure> {
        self.swap_versioned(request, call).await
    }

    async fn cluster_time_ms(&self, call: Call) -> Result<u64, Failure> {
        // A server that has not heard from a leader only knows its own clock.
        self.await_readable(ReadOptions::default(), call).await?;
        Ok(self.cluster_clock().now_ms())
    }

    async fn submit_commit(&self, txn: Checked<WriteInput>) -> Result<Option<LogIndex>, Failure> {
        self.commit_checked(txn).await
    }

    async fn submit_preview(
        &self,
        get: Checked<GetValueInput>,
        elements: Vec<v1::KeyRange>,
    ) -> Result<v1::PreviewResponse, Failure> {
        self.preview(get, elements).await
    }

    async fn submit_watch(&self, watcher: Watcher, call: Call) -> Result<WatchPages, Failure> {
        self.begin_watch(watcher, call).await
    }

    async fn open_session_as(&self, session_id: SessionId, call: Call) -> Result<SessionOpened, Failure> {
        match self.write_entry(RequestKind::OpenSession(session_id), call).await? {
            Answer::SessionOpened(opened) => Ok(opened),
            other => unreachable!("the result of opening a session is {other:?}"),
        }
    }

    fn members_index(&self) -> u64 {
        self.shared.addresses.index()
    }

    fn cluster_identity(&self) -> Option<u128> {
        self.records().cluster_identity().map(|identity| identity.id)
    }

    async fn confirm_read(&self, call: Call) -> Result<(), Failure> {
        self.await_readable(ReadOptions::default(), call).await
    }

    fn security_of_calls(&self) -> Option<raftmap_client::Security> {
        let Some(files) = &self.shared.tls else {
            return (!self.shared.identity.has_etcd_trust()).then_some(raftmap_client::Security::Insecure);
        };
        // Read each time, because the files may have been renewed.
        let [ca, certificate, key] = [&files.ca, &files.certificate, &files.key].map(std::fs::read);
        Some(raftmap_client::Tls::new(ca.ok()?, certificate.ok()?, key.ok()?).into())
    }
}

impl ReadAndWrite for Node {
    async fn maps(&self, call: Call) -> Result<Vec<MapName>, Failure> {
        self.read_maps(ReadOptions::default(), call).await
    }

    async fn backup(&self, call: Call) -> Result<Backup, Failure> {
        self.begin_backup(call).await
    }

    async fn open_session(&self, call: Call) -> Result<SessionOpened, Failure> {
        self.open_session_as(SessionId::random(random_id()?), call).await
    }

    async fn members(&self, _: Call) -> Result<v1::MembersResponse, Failure> {
        Ok(self.describe_members(&self.status_with_addresses().await?))
    }

    async fn change_members(&self, change: MembersChange, call: Call) -> Result<(), Failure> {
        let kind = match change {
            MembersChange::Add(member_address) => {
                self.check_address_is_free(&member_address).await?;
                RequestKind::AddMember(member_address)
            }
            MembersChange::Remove(id) => RequestKind::RemoveMember(id),
        };
        self.change_members_when_idle(kind, call).await?.map_err(|failure| self.failure(failure))
    }

    async fn status(&self, _: Call) -> Result<v1::StatusResponse, Failure> {
        Ok(self.describe_status(&self.status_with_addresses().await?))
    }

    fn readiness(&self) -> watch::Receiver<bool> {
        self.shared.ready.clone()
    }
}

impl Node {
    pub(super) fn state(&self) -> Result<Arc<StateHandle>, Failure> {
        self.shared.state.opened().ok_or_else(|| self.stopped_failure(FailureOutcome::NotApplied))
    }

    /// Whether a write of the client port cannot go to the replica at once.
    #[inline]
    fn needs_preparing(&self, request: &WriteRequest) -> bool {
        self.needs_staging(request)
            || (!request.long_keys().is_empty() && self.index_room() != IndexRoom::Free)
    }

    async fn prepare_and_write(
        &self,
        write: Write,
        guard: Option<LogIndex>,
        call: Call,
    ) -> Result<Answer, Failure> {
        self.admit_long_keys(&write.map, write.request.long_keys(), Some(call.deadline)).await?;
        let kind = match guard {
            _ if self.needs_staging(&write.request) => {
                let maps = vec![write.map.clone()];
                RequestKind::Commit(Box::new(self.stage(write, maps, || call.clone()).await?), guard)
            }
            Some(guard) => RequestKind::Guarded(write, guard),
            None => RequestKind::Write(write),
        };
        self.write_entry(kind, call).await
    }

    /// Writes one log entry.
    pub(super) async fn write_entry(&self, kind: RequestKind, call: Call) -> Result<Answer, Failure> {
        let (reply, answer) = oneshot::channel();
        self.submit(kind, call, Reply::Write(reply))?;
        self.await_write(answer).await
    }

    /// Waits for the replica's response to a write.
    pub(super) async fn await_write(
        &self,
        answer: oneshot::Receiver<Result<Answer, ReplicaFailure>>,
    ) -> Result<Answer, Failure> {
        let answer = answer.await.map_err(|_| self.stopped_failure(FailureOutcome::Unknown))?;
        if answer.is_ok() {
            self.shared.meters.count_write();
        }
        answer.map_err(|failure| self.failure(failure))
    }

    pub(super) fn finish_read<T>(&self, read: Result<T, ReadError>) -> Result<T, Failure> {
        if read.is_ok() {
            self.shared.meters.count_read();
        }
        read.map_err(|error| match error {
            ReadError::AnswerTooLarge { limit } => {
                Failure::not_applied(Code::TooLarge, error.to_string()).in_field("keys").over_limit(limit)
            }
            ReadError::State(error) => self.state_failed(error),
        })
    }

    /// Waits until the local state may be read for `options`.
    pub(super) async fn await_readable(&self, options: ReadOptions, call: Call) -> Result<(), Failure> {
        let linearizable = options.consistency == Consistency::Linearizable;
        let (reply, ready) = oneshot::channel();
        let kind = RequestKind::Read { linearizable, min_revision: options.min_revision };
        self.submit(kind, call, Reply::Read(reply))?;
        let ready = ready.await.map_err(|_| self.stopped_failure(FailureOutcome::NotApplied))?;
        ready.map_err(|failure| self.failure(failure))
    }

    pub(super) fn submit(&self, kind: RequestKind, call: Call, reply: Reply) -> Result<(), Failure> {
        if self.shared.inbox.admit(1) == 0 {
            return Err(self.overloaded());
        }
        self.shared.inbox.submit(vec![(self.request(kind, call), reply)]);
        Ok(())
    }

    #[inline]
    pub(super) fn request(&self, kind: RequestKind, call: Call) -> Request {
        tracing::trace!(request_id = call.request_id, "submitted");
        self.shared.inbox.request(kind, call.deadline, call.trace)
    }

    fn overloaded(&self) -> Failure {
        let limit = self.shared.inbox.requests_max();
        let reason = format!(
            "{limit} requests are waiting on this server, which is its limit (--requests-max); retry later"
        );
        Failure::not_applied(Code::Overloaded, reason).over_limit(limit as u64)
    }

    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let permit = Arc::clone(&self.shared.blocking_permits).acquire_owned().await;
        let read = move || {
            let _permit = permit;
            memory::for_reads().run(read)
        };
        let read = tokio::task::spawn_blocking(read).await;
        read.map(|(result, _reserved)| result).map_err(|_| self.stopped_failure(FailureOutcome::NotApplied))
    }

    /// Runs `read` on a thread that may block. If it fails, see [`Self::state_failed`].
    pub(super) async fn read_state<T: Send + 'static>(
        &self,
        state: &Arc<StateHandle>,
        read: impl FnOnce(&StateHandle) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, Failure> {
        let state = Arc::clone(state);
        self.blocking(move || read(&state)).await?.map_err(|error| self.state_failed(error))
    }

    /// Stops the node, because its engine cannot be read. A damaged value fails only the request that needs it, and
    /// a miss or a lack of descriptors only an attempt.
    pub(super) fn state_failed(&self, error: StateError) -> Failure {
        if error.lacks_descriptors() {
            let reason =
                "this server has reached its limit of open files; retry later, or raise it (ulimit -n)";
            return Failure::not_applied(Code::Overloaded, reason);
        }
        if error.is_bad_value() || matches!(&error, StateError::Engine(error) if error.is_miss()) {
            return Failure::not_applied(Code::NodeUnfit, raftmap_client::with_causes(&error));
        }
        let failure = Failure::not_applied(Code::NodeUnfit, error.to_string());
        self.shared.failstop.fail(NodeError::from(error));
        failure
    }

    pub(super) fn stopped_failure(&self, outcome: FailureOutcome) -> Failure {
        Failure {
            outcome,
            ..Failure::not_applied(Code::ShuttingDown, "this server has stopped; retry on another server")
        }
    }

    /// Converts a replica's failure to that for clients.
    pub(super) fn failure(&self, failure: ReplicaFailure) -> Failure {
        let leader = failure.leader.and_then(|leader| self.client_address(leader));
        // A refusal or a stall says why the server has no leader, or does not catch up.
        let is_unfit = failure.reason == Reason::StateLost;
        let is_vague = is_unfit || failure.reason == Reason::NoLeader;
        let is_index_full = failure.reason == Reason::IndexFull;
        let mut failure = Failure { leader, ..failure.into() };
        if is_vague && let Some(refusal) = &*self.shared.refusal.borrow() {
            failure.reason = refusal.to_string();
        }
        if matches!(failure.code, Code::NoQuorum | Code::NoLeader) {
            failure.reason.extend(self.missing_servers());
        }
        if is_index_full {
            failure.reason = self.index_refusal();
        }
        if is_unfit && let Some(stall) = *self.shared.stall.borrow() {
            failure.reason = Unready::Stalled(stall).to_string();
        }
        if failure.code == Code::DiskFull
            && let Some(advice) = self.history_advice()
        {
            failure.reason = format!("{}; {advice}", failure.reason);
        }
        failure
    }

    /// Splits a checked write into the write for the replica and its call.
    #[inline]
    pub(super) fn split_write(&self, write: Checked<WriteInput>) -> (Write, Call) {
        let map = write.map().clone();
        let WriteInput { request, session, call } = write.into_inner();
        let answer_bytes_max = self.shared.limits.answer_bytes_max;
        (Write { map, request, session, answer_bytes_max }, call)
    }
}
