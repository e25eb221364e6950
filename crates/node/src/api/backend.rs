//! The calls of a node for its ports.

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmap_proto::v1;
use raftmap_raft::LogIndex;
use raftmap_state::validate::RequestLimits;
use raftmap_state::versioned::Import;
use raftmap_state::{Answer, GetAnswer, MapName, SessionId, SessionOpened, TurnId, TxnAnswer, Watcher};

use super::cursor::Cursor;
use super::failure::Failure;
use super::map_txns::{ClientTurn, MultiCommit, MultiGet, MultiGetAnswer, WantedTurn};
use super::requests::{
    Call, Checked, GetValueInput, MapsView, ReadOptions, ScanInput, WatchPages, WriteInput,
};

/// What the ports need from a node. The node uses the client port, so the port knows it only by this trait.
///
/// Requests are [`Checked`], so that nothing unchecked reaches the log.
pub trait Backend: Send + Sync + 'static {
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
        wait: Duration,
    ) -> impl Future<Output = Result<Answer, Failure>> + Send;

    /// Proposes several writes together. They share a batch, which costs as much as a single write. Otherwise, each is
    /// handled as by [`Self::submit_write`]. Its callback is called exactly once, on any thread, and must not block.
    fn submit_writes<F>(self: &Arc<Self>, writes: Vec<(Checked<WriteInput>, F)>)
    where
        F: FnOnce(Result<Answer, Failure>) + Send + 'static;

    /// Reads keys, all at one revision. If the response exceeds the size limit, it fails with [`TooLarge`](super::Code::TooLarge).
    fn submit_get(
        &self,
        get: Checked<GetValueInput>,
    ) -> impl Future<Output = Result<GetAnswer, Failure>> + Send;

    /// Waits until the state can be read with these options, and returns a view for any number of gets. `None`: no view is
    /// available, so submit each get.
    fn open_maps_view(
        &self,
        options: ReadOptions,
        call: Call,
    ) -> impl Future<Output = Result<Option<MapsView>, Failure>> + Send;

    /// Waits until the state can be read with these options, for several gets that have no view. `false`: it has not
    /// waited, so each get must.
    fn confirm_gets(
        &self,
        options: ReadOptions,
        call: Call,
    ) -> impl Future<Output = Result<bool, Failure>> + Send;

    /// Adds keys of an etcd cluster to the versioned map. It checks the limits itself, and is safe to repeat.
    fn import_etcd(&self, import: Import, call: Call) -> impl Future<Output = Result<(), Failure>> + Send;

    /// Commits a transaction without results, of any size. Returns its revision, or `None` if a condition did not hold.
    fn submit_commit(
        &self,
        txn: Checked<WriteInput>,
    ) -> impl Future<Output = Result<Option<LogIndex>, Failure>> + Send;

    /// Reads the beginning of the only key of a get, and of its first elements in some ranges.
    fn submit_preview(
        &self,
        get: Checked<GetValueInput>,
        elements: Vec<v1::KeyRange>,
    ) -> impl Future<Output = Result<v1::PreviewResponse, Failure>> + Send;

    /// `Transactions/Get`, or with a turn, `Hold` and `Turns/Take`.
    fn submit_multi_get(
        &self,
        get: MultiGet,
        turn: WantedTurn,
        call: Call,
    ) -> impl Future<Output = Result<MultiGetAnswer, Failure>> + Send;

    /// Takes over a turn that any server may have begun.
    fn adopt_turn(&self, turn: TurnId) -> Option<ClientTurn>;

    /// `Transactions/Commit`.
    fn submit_multi_commit(
        &self,
        commit: MultiCommit,
        call: Call,
    ) -> impl Future<Output = Result<TxnAnswer, Failure>> + Send;

    /// Starts a scan. Its pages are read from one snapshot, and the caller chooses the size of each.
    fn open_cursor(
        &self,
        scan: Checked<ScanInput>,
    ) -> impl Future<Output = Result<Box<dyn Cursor>, Failure>> + Send;

    /// `Contents/Summary`.
    fn summary(&self) -> impl Future<Output = Result<v1::SummaryResponse, Failure>> + Send;

    /// `Contents/ChangeEtcd`.
    fn change_etcd(
        &self,
        request: v1::ChangeEtcdRequest,
        call: Call,
    ) -> impl Future<Output = Result<v1::ChangeEtcdResponse, Failure>> + Send;

    /// `Contents/Settings`, without the users.
    fn settings(
        &self,
        request: v1::SettingsRequest,
        call: Call,
    ) -> impl Future<Output = Result<v1::SettingsResponse, Failure>> + Send;

    /// `Revert/SwapEtcd`.
    fn swap_etcd(
        &self,
        request: v1::SwapEtcdRequest,
        call: Call,
    ) -> impl Future<Output = Result<bool, Failure>> + Send;

    /// `Revert/Time`.
    fn cluster_time_ms(&self, call: Call) -> impl Future<Output = Result<u64, Failure>> + Send;

    /// A snapshot keeps the rows in memory that were not on disk when it was opened. If all of them keep too much, this
    /// returns the time before which the excess was opened. Those scans should end before another one starts.
    fn crowding_views(&self) -> Option<Instant>;

    /// Starts a watch once this server is up to date.
    fn submit_watch(
        &self,
        watcher: Watcher,
        call: Call,
    ) -> impl Future<Output = Result<WatchPages, Failure>> + Send;

    /// The log index of the last change to members or their addresses that this server has applied; 0 if there was
    /// none.
    fn members_index(&self) -> u64;

    /// The cluster's random identity, if this server has applied it.
    fn cluster_identity(&self) -> Option<u128>;

    /// Confirms that this server's state is up to date, as each linearizable read does.
    fn confirm_read(&self, call: Call) -> impl Future<Output = Result<(), Failure>> + Send;

    /// The credentials for calls to the client ports of other servers. `None`: there are none.
    fn security_of_calls(&self) -> Option<raftmap_client::Security>;

    /// Opens a session with an ID from [`SessionId::random`].
    fn open_session_as(
        &self,
        session_id: SessionId,
        call: Call,
    ) -> impl Future<Output = Result<SessionOpened, Failure>> + Send;

    /// Checks a write to the default map against the node's limits.
    ///
    /// # Errors
    /// Fails if the write exceeds a limit.
    fn check_write(&self, write: WriteInput) -> Result<Checked<WriteInput>, Failure> {
        Ok(Checked::write(MapName::default(), write, self.limits())?)
    }
}
