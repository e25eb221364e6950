//! The interface between a node and its callers: the client port and the embedding program.
//!
//! Callers use the trait [`ReadAndWrite`]. A node implements the few methods that submit checked requests. The provided
//! methods check requests first, so that nothing unchecked reaches the log.

#[doc(hidden)]
pub mod collections;
mod cursor;
mod failure;
pub(crate) mod map_txns;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::Stream;
use futures::future::BoxFuture;
use raftmap_proto::v1;
use raftmap_raft::{LogIndex, NodeId};
use raftmap_state::internal::check_headers;
use raftmap_state::validate::{InvalidRequest, RequestLimits};
use raftmap_state::versioned::Import;
use raftmap_state::{
    Answer, Delete, DeleteAnswer, Get, GetAnswer, LEVEL, MapName, MemberAddress, Put, PutAnswer, Scan,
    SessionId, SessionOpened, SessionTag, TraceContext, TurnId, Txn, TxnAnswer, Watch, WatchPage, Watcher,
    WriteRequest,
};
use tokio::sync::watch;

use self::map_txns::{ClientTurn, MultiCommit, MultiGet, MultiGetAnswer, WantedTurn};

#[doc(hidden)]
pub use cursor::Cursor;
pub use cursor::ScanPage;
pub use failure::{Code, Failure, FailureOutcome, by_deadline};

/// The request ID, deadline and trace of a request.
#[derive(Clone, Debug)]
pub struct Call {
    /// Identifies the request in the logs of all servers that process it. May be empty.
    pub request_id: String,
    /// When the caller stops waiting. A request that is still queued at that time is dropped, and is certainly not
    /// applied.
    pub deadline: Instant,
    /// The trace context, if the request is traced. Servers add their spans below it. It is stored in the log with the
    /// change.
    pub trace: Option<TraceContext>,
}

/// The consistency of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// The read sees every write that was acknowledged before the read began.
    #[default]
    Linearizable,
    /// The read sees what this server has applied, which may lag.
    Stale,
}

/// Options of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadOptions {
    /// The consistency of the read.
    pub consistency: Consistency,
    /// The read waits until this server has applied this index. At the deadline, it fails with [`Code::Behind`].
    pub min_revision: LogIndex,
}

/// Sets keys: [`ReadAndWrite::propose_value`].
#[derive(Clone, Debug)]
pub struct ProposeValueInput {
    /// The entries to set.
    pub put: Put,
    /// Session tag, which makes the write exactly-once.
    pub session: Option<SessionTag>,
    /// Request ID and deadline.
    pub call: Call,
}

/// Removes keys: [`ReadAndWrite::delete_value`].
#[derive(Clone, Debug)]
pub struct DeleteValueInput {
    /// The keys to remove.
    pub delete: Delete,
    /// Session tag, which makes the write exactly-once.
    pub session: Option<SessionTag>,
    /// Request ID and deadline.
    pub call: Call,
}

/// Runs conditions and operations in one atomic step: [`ReadAndWrite::transact`].
#[derive(Clone, Debug)]
pub struct TransactInput {
    /// The conditions and operations.
    pub txn: Txn,
    /// Session tag, which makes the write exactly-once.
    pub session: Option<SessionTag>,
    /// Request ID and deadline.
    pub call: Call,
}

/// Reads keys: [`ReadAndWrite::get_value`].
#[derive(Clone, Debug)]
pub struct GetValueInput {
    /// The keys to read.
    pub get: Get,
    /// Consistency and minimum revision.
    pub options: ReadOptions,
    /// Request ID and deadline.
    pub call: Call,
}

/// Reads a range: [`ReadAndWrite::scan`].
#[derive(Clone, Debug)]
pub struct ScanInput {
    /// The range to read.
    pub scan: Scan,
    /// Maximum size of a page, as counted in [`raftmap_state::limits`]. A page contains at least one entry if any
    /// remain.
    pub page_bytes_max: u32,
    /// Consistency and minimum revision.
    pub options: ReadOptions,
    /// Request ID, and the deadline of the first page. Further pages have none.
    pub call: Call,
}

/// Watches the map: [`ReadAndWrite::watch`].
#[derive(Clone, Debug)]
pub struct WatchInput {
    /// The ranges to watch, and where to start.
    pub watch: Watch,
    /// Request ID, and the deadline for starting the watch.
    pub call: Call,
}

/// A running watch. It does not keep its node running.
pub trait Watching: Send {
    /// Returns the next changes, at most about `bytes_max` as counted in [`raftmap_state::limits`]. If nothing changes
    /// for `idle`, the page only confirms that this server is up to date. Dropping the future loses no changes.
    ///
    /// After a failure, the watch can continue on another server: [`raftmap_state::WatchFrom`].
    fn next(&mut self, bytes_max: u64, idle: Duration) -> BoxFuture<'_, Result<WatchPage, Failure>>;

    /// Undoes the last page, because the caller could not reserve memory for it. The next page starts at the same
    /// position.
    fn take_back(&mut self);
}

/// See [`Watching`].
pub type WatchPages = Box<dyn Watching>;

/// A membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembersChange {
    /// Adds a server, first as a learner and then automatically as a voter. For an existing member, it changes the
    /// addresses.
    Add(MemberAddress),
    /// Removes a member. Its ID cannot be used again.
    Remove(NodeId),
}

/// Any write to the map, for [`ReadAndWrite::submit_write`].
#[derive(Clone, Debug)]
pub struct WriteInput {
    /// The operation.
    pub request: WriteRequest,
    /// Session tag, which makes the write exactly-once.
    pub session: Option<SessionTag>,
    /// Request ID and deadline.
    pub call: Call,
}

/// An input that was checked against the node's [`RequestLimits`], and the map that it is for. Only this module can
/// create one.
#[derive(Clone, Debug)]
pub struct Checked<T> {
    map: MapName,
    /// Whether a scan includes the elements of keys.
    has_elements: bool,
    /// Whether this server has found its state recent enough for a get.
    is_confirmed: bool,
    input: T,
}

impl<T> Checked<T> {
    /// The input.
    pub fn into_inner(self) -> T {
        self.input
    }

    /// The map to read or change.
    pub fn map(&self) -> &MapName {
        &self.map
    }

    /// The input, which stays checked.
    pub fn input(&self) -> &T {
        &self.input
    }
}

/// Refuses the versioned map, for writes and watches: these have no place for its revisions and leases.
pub(crate) fn check_ordinary(map: &MapName) -> Result<(), InvalidRequest> {
    let reason = "the map etcd can only be read here: change and watch it with an etcd client (`raftmap serve` needs \
         --etcd-listen for that)";
    if map.is_versioned() { Err(InvalidRequest::Number { field: "map", reason }) } else { Ok(()) }
}

impl Checked<GetValueInput> {
    /// The same get, after this server has found its state recent enough for it.
    pub(crate) fn confirmed(mut self) -> Self {
        self.input.options.consistency = Consistency::Stale;
        Self { is_confirmed: true, ..self }
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }
}

impl Checked<WriteInput> {
    pub(crate) fn write(
        map: MapName,
        input: WriteInput,
        limits: &RequestLimits,
    ) -> Result<Self, InvalidRequest> {
        check_ordinary(&map)?;
        limits.check_write(&input.request, input.session.as_ref())?;
        check_headers(&input.request)?;
        Ok(Self { map, has_elements: false, is_confirmed: false, input })
    }

    /// Replaces the session ID by the one that the cluster stores for the client.
    pub(crate) fn with_session(self, session: Option<SessionTag>) -> Self {
        Self { input: WriteInput { session, ..self.input }, ..self }
    }
}

impl Checked<GetValueInput> {
    pub(crate) fn get(
        map: MapName,
        input: GetValueInput,
        limits: &RequestLimits,
    ) -> Result<Self, InvalidRequest> {
        limits.check_get(&input.get)?;
        Ok(Self { map, has_elements: false, is_confirmed: false, input })
    }
}

impl Checked<ScanInput> {
    pub(crate) fn scan(
        map: MapName,
        input: ScanInput,
        limits: &RequestLimits,
    ) -> Result<Self, InvalidRequest> {
        limits.check_scan(&input.scan)?;
        Ok(Self { map, has_elements: false, is_confirmed: false, input })
    }

    /// Includes the elements of keys; see [`raftmap_state::Reader::scan_with_elements`].
    pub(crate) fn with_elements(self) -> Result<Self, InvalidRequest> {
        if self.input.scan.limit > 0 || self.input.scan.keys_only {
            let reason = "cannot be combined with limit or keys_only";
            return Err(InvalidRequest::Number { field: "elements", reason });
        }
        Ok(Self { has_elements: true, ..self })
    }

    pub(crate) fn has_elements(&self) -> bool {
        self.has_elements
    }
}

/// The pages of a scan, all read at one revision. The stream ends after the last page or a failure.
pub type ScanPages = Pin<Box<dyn Stream<Item = Result<ScanPage, Failure>> + Send>>;

/// Reads keys immediately, all at one revision. It keeps old data on disk, so drop it soon.
pub type ReadView = Box<dyn Fn(&Get) -> Result<GetAnswer, Failure> + Send>;

/// Like [`ReadView`], for keys of any map.
pub type MapsView = Box<dyn Fn(&MapName, &Get) -> Result<GetAnswer, Failure> + Send>;

/// A running backup.
pub struct Backup {
    /// The parts of the file. Each has the size of a snapshot chunk or of a single row. The stream ends after the last
    /// part or a failure.
    pub parts: Pin<Box<dyn Stream<Item = Result<Bytes, Failure>> + Send>>,
    /// Estimated size of the file.
    pub bytes_expected: u64,
}

/// Generates a random ID for a new session, which nobody can guess.
pub(crate) fn random_session_id() -> Result<SessionId, Failure> {
    let random = crate::random::random_u64().map_err(|error| {
        Failure::not_applied(Code::NodeUnfit, format!("this server cannot read random numbers: {error}"))
    })?;
    Ok(SessionId::random(random))
}

/// Access to a node's map and to the node's view of the cluster.
///
/// Methods can be called at any time, from any number of tasks. Each returns by the deadline of its [`Call`]; a late
/// request fails with [`Code::Deadline`] and the outcome as far as it is known. Dropping a future does not cancel what
/// it has submitted. Like a timer, a call depends on the tokio runtime in which it starts: do not leave that idle.
pub trait ReadAndWrite: Send + Sync + 'static {
    /// The limits for requests.
    fn limits(&self) -> &RequestLimits;

    /// Proposes a write and waits until it is applied. A follower forwards it to the leader. Each request becomes one
    /// log entry. If the state machine refuses it, the failure has the code of the [`raftmap_state::Refusal`].
    fn submit_write(
        &self,
        write: Checked<WriteInput>,
    ) -> impl Future<Output = Result<Answer, Failure>> + Send;

    /// Like [`Self::submit_write`], for a transaction that runs once its conditions hold, or after `wait` in any case.
    /// Dropping the future while it waits cancels the transaction.
    fn submit_waiting(
        &self,
        write: Checked<WriteInput>,
        _wait: Duration,
    ) -> impl Future<Output = Result<Answer, Failure>> + Send {
        self.submit_write(write)
    }

    /// Proposes several writes together. They share a batch, which costs as much as a single write. Otherwise, each is
    /// handled as by [`Self::submit_write`]. Its callback is called exactly once, on any thread, and must not block.
    fn submit_writes<F>(self: &Arc<Self>, writes: Vec<(Checked<WriteInput>, F)>)
    where
        F: FnOnce(Result<Answer, Failure>) + Send + 'static;

    /// Reads keys, all at one revision. If the response exceeds the size limit, it fails with [`Code::TooLarge`].
    fn submit_get(
        &self,
        get: Checked<GetValueInput>,
    ) -> impl Future<Output = Result<GetAnswer, Failure>> + Send;

    /// Waits until the state can be read with these options, and returns a view for any number of gets from the default
    /// map. `None`: no view is available, so submit each get.
    fn open_view(
        &self,
        options: ReadOptions,
        call: Call,
    ) -> impl Future<Output = Result<Option<ReadView>, Failure>> + Send {
        async move {
            let view = self.open_maps_view(options, call).await?;
            Ok(view.map(|view| Box::new(move |get: &Get| view(&MapName::default(), get)) as ReadView))
        }
    }

    /// Like [`Self::open_view`], for gets from any map.
    fn open_maps_view(
        &self,
        _options: ReadOptions,
        _call: Call,
    ) -> impl Future<Output = Result<Option<MapsView>, Failure>> + Send {
        async { Ok(None) }
    }

    /// Waits until the state can be read with these options, for several gets that have no view. `false`: it has not
    /// waited, so each get must.
    #[doc(hidden)]
    fn confirm_gets(
        &self,
        _options: ReadOptions,
        _call: Call,
    ) -> impl Future<Output = Result<bool, Failure>> + Send {
        async { Ok(false) }
    }

    /// The names of the maps that have keys.
    fn maps(&self, _call: Call) -> impl Future<Output = Result<Vec<MapName>, Failure>> + Send {
        async { Err(Failure::not_applied(Code::Unsupported, "this server does not list maps")) }
    }

    /// Adds keys of an etcd cluster to the versioned map. It checks the limits itself, and is safe to repeat.
    fn import_etcd(&self, _import: Import, _call: Call) -> impl Future<Output = Result<(), Failure>> + Send {
        async { Err(Failure::not_applied(Code::Unsupported, "this server has no versioned map")) }
    }

    /// Commits a transaction without results, of any size. Returns its revision, or `None` if a condition did not hold.
    #[doc(hidden)]
    fn submit_commit(
        &self,
        _txn: Checked<WriteInput>,
    ) -> impl Future<Output = Result<Option<LogIndex>, Failure>> + Send {
        async { Err(Failure::not_applied(Code::Unsupported, "this server has no large transactions")) }
    }

    /// Reads the beginning of the only key of a get, and of its first elements in some ranges.
    #[doc(hidden)]
    fn submit_preview(
        &self,
        _get: Checked<GetValueInput>,
        _elements: Vec<v1::KeyRange>,
    ) -> impl Future<Output = Result<v1::PreviewResponse, Failure>> + Send {
        async { Err(Failure::not_applied(Code::Unsupported, "this server has no previews")) }
    }

    /// `Transactions/Get`, or with a turn, `Hold` and `Turns/Take`.
    #[doc(hidden)]
    fn submit_multi_get(
        &self,
        _get: MultiGet,
        _turn: WantedTurn,
        _call: Call,
    ) -> impl Future<Output = Result<MultiGetAnswer, Failure>> + Send {
        async {
            Err(Failure::not_applied(Code::Unsupported, "this server has no transactions over several maps"))
        }
    }

    /// Takes over a turn that any server may have begun.
    #[doc(hidden)]
    fn adopt_turn(&self, _turn: TurnId) -> Option<ClientTurn> {
        None
    }

    /// `Transactions/Commit`.
    #[doc(hidden)]
    fn submit_multi_commit(
        &self,
        _commit: MultiCommit,
        _call: Call,
    ) -> impl Future<Output = Result<TxnAnswer, Failure>> + Send {
        async {
            Err(Failure::not_applied(Code::Unsupported, "this server has no transactions over several maps"))
        }
    }

    /// Like [`Self::submit_scan`], but the caller chooses the size of each page.
    #[doc(hidden)]
    fn open_cursor(
        &self,
        _scan: Checked<ScanInput>,
    ) -> impl Future<Output = Result<Box<dyn Cursor>, Failure>> + Send {
        async { Err(Failure::not_applied(Code::Unsupported, "this server has no cursors")) }
    }

    /// `Contents/Summary`.
    #[doc(hidden)]
    fn summary(&self) -> impl Future<Output = Result<v1::SummaryResponse, Failure>> + Send {
        async { Err(Failure::not_applied(Code::Unsupported, "this server has no summary")) }
    }

    /// `Contents/ChangeEtcd`.
    #[doc(hidden)]
    fn change_etcd(
        &self,
        _request: v1::ChangeEtcdRequest,
        _call: Call,
    ) -> impl Future<Output = Result<v1::ChangeEtcdResponse, Failure>> + Send {
        async { Err(Failure::not_applied(Code::Unsupported, "this server has no versioned map")) }
    }

    /// `Contents/Settings`, without the users.
    #[doc(hidden)]
    fn settings(
        &self,
        _request: v1::SettingsRequest,
        _call: Call,
    ) -> impl Future<Output = Result<v1::SettingsResponse, Failure>> + Send {
        async { Err(Failure::not_applied(Code::Unsupported, "this server has no settings")) }
    }

    /// `Revert/SwapEtcd`.
    #[doc(hidden)]
    fn swap_etcd(
        &self,
        _request: v1::SwapEtcdRequest,
        _call: Call,
    ) -> impl Future<Output = Result<bool, Failure>> + Send {
        async { Err(Failure::not_applied(Code::Unsupported, "this server has no versioned map")) }
    }

    /// `Revert/Time`.
    #[doc(hidden)]
    fn cluster_time_ms(&self, _call: Call) -> impl Future<Output = Result<u64, Failure>> + Send {
        async { Err(Failure::not_applied(Code::Unsupported, "this server has no cluster time")) }
    }

    /// A snapshot keeps the rows in memory that were not on disk when it was opened. If all of them keep too much, this
    /// returns the time before which the excess was opened. Those scans should end before another one starts.
    #[doc(hidden)]
    fn crowding_views(&self) -> Option<Instant> {
        None
    }

    /// Starts a scan. Its pages are read from one snapshot, which is released when the stream is dropped.
    fn submit_scan(
        &self,
        scan: Checked<ScanInput>,
    ) -> impl Future<Output = Result<ScanPages, Failure>> + Send;

    /// Starts a watch once this server is up to date.
    fn submit_watch(
        &self,
        _watcher: Watcher,
        _call: Call,
    ) -> impl Future<Output = Result<WatchPages, Failure>> + Send {
        async { Err(Failure::not_applied(Code::Unsupported, "this server cannot be watched")) }
    }

    /// Starts a backup of the current state, which contains all writes that were acknowledged before. Its snapshot is
    /// released when the stream is dropped.
    fn backup(&self, call: Call) -> impl Future<Output = Result<Backup, Failure>> + Send;

    /// Opens a session for exactly-once writes.
    fn open_session(&self, call: Call) -> impl Future<Output = Result<SessionOpened, Failure>> + Send;

    /// The log index of the last change to members or their addresses that this server has applied; 0 if there was
    /// none.
    fn members_index(&self) -> u64;

    /// The members and their client addresses, as known to this server.
    fn members(&self, call: Call) -> impl Future<Output = Result<v1::MembersResponse, Failure>> + Send;

    /// Changes the members, if this server is the leader. Returns once a new server is a learner, or a removed one is
    /// no longer a member.
    fn change_members(
        &self,
        change: MembersChange,
        call: Call,
    ) -> impl Future<Output = Result<(), Failure>> + Send;

    /// The status of the members. This server reports its own; that of the others is known only to the leader.
    fn status(&self, call: Call) -> impl Future<Output = Result<v1::StatusResponse, Failure>> + Send;

    /// Whether this server can serve requests. That requires a readable state and a leader. A leader that was lost only
    /// recently still counts, because requests wait for the next one.
    fn readiness(&self) -> watch::Receiver<bool>;

    /// The cluster's feature level, as far as this server has applied it: [`raftmap_state::LEVEL`].
    fn feature_level(&self) -> u8 {
        LEVEL
    }

    /// The cluster's random identity, if this server has applied it.
    #[doc(hidden)]
    fn cluster_identity(&self) -> Option<u128> {
        None
    }

    /// Confirms that this server's state is up to date, as each linearizable read does.
    fn confirm_read(&self, _call: Call) -> impl Future<Output = Result<(), Failure>> + Send {
        async { Ok(()) }
    }

    /// The credentials for calls to the client ports of other servers. `None`: there are none.
    fn security_of_calls(&self) -> Option<raftmap_client::Security> {
        None
    }

    /// Opens a session with an ID from [`SessionId::random`]. Where that is not supported, the session gets another ID.
    fn open_session_as(
        &self,
        _session_id: SessionId,
        call: Call,
    ) -> impl Future<Output = Result<SessionOpened, Failure>> + Send {
        self.open_session(call)
    }

    /// Checks a write to the default map against the node's limits.
    ///
    /// # Errors
    /// Fails if the write exceeds a limit.
    fn check_write(&self, write: WriteInput) -> Result<Checked<WriteInput>, Failure> {
        Ok(Checked::write(MapName::default(), write, self.limits())?)
    }

    /// Sets keys in one atomic step.
    fn propose_value(
        &self,
        input: ProposeValueInput,
    ) -> impl Future<Output = Result<PutAnswer, Failure>> + Send {
        let ProposeValueInput { put, session, call } = input;
        let write = WriteInput { request: WriteRequest::Put(put), session, call };
        async move { Ok(self.submit_write(self.check_write(write)?).await?.into_put()) }
    }

    /// Removes keys in one atomic step.
    fn delete_value(
        &self,
        input: DeleteValueInput,
    ) -> impl Future<Output = Result<DeleteAnswer, Failure>> + Send {
        let DeleteValueInput { delete, session, call } = input;
        let write = WriteInput { request: WriteRequest::Delete(delete), session, call };
        async move { Ok(self.submit_write(self.check_write(write)?).await?.into_delete()) }
    }

    /// Runs conditions and operations in one atomic step.
    fn transact(&self, input: TransactInput) -> impl Future<Output = Result<TxnAnswer, Failure>> + Send {
        let TransactInput { txn, session, call } = input;
        let write = WriteInput { request: WriteRequest::Txn(txn), session, call };
        async move { Ok(self.submit_write(self.check_write(write)?).await?.into_txn()) }
    }

    /// Reads keys, all at one revision.
    fn get_value(&self, input: GetValueInput) -> impl Future<Output = Result<GetAnswer, Failure>> + Send {
        async move { self.submit_get(Checked::get(MapName::default(), input, self.limits())?).await }
    }

    /// Returns the entries of some ranges, then every change to them.
    fn watch(&self, input: WatchInput) -> impl Future<Output = Result<WatchPages, Failure>> + Send {
        async move {
            let watcher = self.limits().check_watch(input.watch)?;
            self.submit_watch(watcher, input.call).await
        }
    }

    /// Reads a range, page by page, all at one revision.
    fn scan(&self, input: ScanInput) -> impl Future<Output = Result<ScanPages, Failure>> + Send {
        async move { self.submit_scan(Checked::scan(MapName::default(), input, self.limits())?).await }
    }
}

/// Whether the leader knows the log of this member. To a new leader that has had no response, it looks empty.
pub(crate) fn has_responded(by_leader: &v1::MemberStatus) -> bool {
    by_leader.last_log_index > 0 || by_leader.reachable
}
