//! The calls of a node for the program that embeds it.

use std::future::Future;

use futures::StreamExt;
use raftmap_proto::v1;
use raftmap_state::{DeleteAnswer, GetAnswer, MapName, PutAnswer, SessionOpened, TxnAnswer, WriteRequest};
use tokio::sync::watch;

use super::backend::Backend;
use super::failure::Failure;
use super::requests::{
    Backup, Call, Checked, DeleteValueInput, GetValueInput, MembersChange, ProposeValueInput, ScanInput,
    ScanPages, TransactInput, WatchInput, WatchPages, WriteInput,
};

/// Access to a node's map and to the node's view of the cluster.
///
/// Methods can be called at any time, from any number of tasks. Each returns by the deadline of its [`Call`]; a late
/// request fails with [`Deadline`](super::Code::Deadline) and the outcome as far as it is known. Dropping a future does not cancel what
/// it has submitted. Like a timer, a call depends on the tokio runtime in which it starts: do not leave that idle.
pub trait ReadAndWrite: Backend {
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
        async move {
            let sizes = std::iter::repeat(input.page_bytes_max);
            let cursor = self.open_cursor(Checked::scan(MapName::default(), input, self.limits())?).await?;
            Ok(cursor.pages(sizes).boxed())
        }
    }

    /// The names of the maps that have keys.
    fn maps(&self, call: Call) -> impl Future<Output = Result<Vec<MapName>, Failure>> + Send;

    /// Starts a backup of the current state, which contains all writes that were acknowledged before. Its snapshot is
    /// released when the stream is dropped.
    fn backup(&self, call: Call) -> impl Future<Output = Result<Backup, Failure>> + Send;

    /// Opens a session for exactly-once writes.
    fn open_session(&self, call: Call) -> impl Future<Output = Result<SessionOpened, Failure>> + Send;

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
}
