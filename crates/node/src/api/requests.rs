//! The requests to a node, and its streams of responses.

use std::pin::Pin;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::Stream;
use futures::future::BoxFuture;
use raftmap_raft::{LogIndex, NodeId};
use raftmap_state::internal::check_headers;
use raftmap_state::validate::{InvalidRequest, RequestLimits};
use raftmap_state::{
    Delete, Get, GetAnswer, MapName, MemberAddress, Put, Scan, SessionTag, TraceContext, Txn, Watch,
    WatchPage, WriteRequest,
};

use super::cursor::ScanPage;
use super::failure::{Code, Failure};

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

/// Sets keys: [`propose_value`](super::ReadAndWrite::propose_value).
#[derive(Clone, Debug)]
pub struct ProposeValueInput {
    /// The entries to set.
    pub put: Put,
    /// Session tag, which makes the write exactly-once.
    pub session: Option<SessionTag>,
    /// Request ID and deadline.
    pub call: Call,
}

/// Removes keys: [`delete_value`](super::ReadAndWrite::delete_value).
#[derive(Clone, Debug)]
pub struct DeleteValueInput {
    /// The keys to remove.
    pub delete: Delete,
    /// Session tag, which makes the write exactly-once.
    pub session: Option<SessionTag>,
    /// Request ID and deadline.
    pub call: Call,
}

/// Runs conditions and operations in one atomic step: [`transact`](super::ReadAndWrite::transact).
#[derive(Clone, Debug)]
pub struct TransactInput {
    /// The conditions and operations.
    pub txn: Txn,
    /// Session tag, which makes the write exactly-once.
    pub session: Option<SessionTag>,
    /// Request ID and deadline.
    pub call: Call,
}

/// Reads keys: [`get_value`](super::ReadAndWrite::get_value).
#[derive(Clone, Debug)]
pub struct GetValueInput {
    /// The keys to read.
    pub get: Get,
    /// Consistency and minimum revision.
    pub options: ReadOptions,
    /// Request ID and deadline.
    pub call: Call,
}

/// Reads a range: [`scan`](super::ReadAndWrite::scan).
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

/// Watches the map: [`watch`](super::ReadAndWrite::watch).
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

/// Any write to the map, for [`Backend::submit_write`](super::Backend::submit_write).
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

/// Reads keys of any map immediately, all at one revision. It keeps old data on disk, so drop it soon.
pub type MapsView = Box<dyn Fn(&MapName, &Get) -> Result<GetAnswer, Failure> + Send>;

/// A running backup.
pub struct Backup {
    /// The parts of the file. Each has the size of a snapshot chunk or of a single row. The stream ends after the last
    /// part or a failure.
    pub parts: Pin<Box<dyn Stream<Item = Result<Bytes, Failure>> + Send>>,
    /// Estimated size of the file.
    pub bytes_expected: u64,
}

/// A random number that nobody can guess, for the ID of a session, a turn or a stage.
pub(crate) fn random_id() -> Result<u64, Failure> {
    crate::random::random_u64().map_err(|error| {
        Failure::not_applied(Code::NodeUnfit, format!("this server cannot read random numbers: {error}"))
    })
}
