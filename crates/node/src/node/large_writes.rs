//! Writes that are too large for one log entry: their parts are staged, and one entry commits them.

use std::time::{Duration, Instant};

use futures::{TryStreamExt, stream};
use raftmap_raft::LogIndex;
use raftmap_replica::RequestKind;
use raftmap_state::{Answer, Commit, MapName, PackedTxn, Part, StageId, Staging, WriteRequest};

use super::Node;
use super::own_writes::Retries;
use crate::api::{Call, Code, Failure, FailureOutcome, by_deadline, random_id};

/// More than a command needs for its time, trace, session and map.
pub(super) const COMMAND_HEAD_BYTES: usize = 512;
const PART_BYTES_MAX: usize = 1 << 20;
/// The parts of all writes of a server that are on their way. Other writes and heartbeats queue behind no more.
pub(super) const PARTS_IN_FLIGHT_MAX: usize = 4;
/// The parts of a server that has failed are removed after this time.
const KEEP_MS: u64 = 30_000;
/// The additional time for the entry that applies all parts. A timeout would leave its outcome unknown.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn call(timeout: Duration) -> Call {
    Call { request_id: String::new(), deadline: Instant::now() + timeout, trace: None }
}

#[doc(hidden)]
impl Node {
    /// Applies a transaction of any size, at most once. Returns its revision, or `None` if a condition has failed.
    /// `step_timeout` applies to each of its log entries.
    ///
    /// # Errors
    /// Fails as a put does.
    pub async fn commit(
        &self,
        map: &MapName,
        txn: PackedTxn,
        step_timeout: Duration,
    ) -> Result<Option<LogIndex>, Failure> {
        let txn = self.commit_packed(map, txn, None, step_timeout).await?.into_txn();
        Ok(txn.succeeded.then_some(txn.revision))
    }

    pub(super) async fn commit_packed(
        &self,
        map: &MapName,
        txn: PackedTxn,
        answer_bytes_max: Option<u32>,
        step_timeout: Duration,
    ) -> Result<Answer, Failure> {
        let is_large = !self.fits_one_entry(&txn);
        let (mut commit, mut timeout) =
            (Commit { answer_bytes_max, ..txn.into_commit(map.clone())? }, step_timeout);
        if is_large {
            commit = Box::pin(self.stage(commit, vec![map.clone()], || call(step_timeout))).await?;
            timeout += COMMIT_TIMEOUT;
        }
        self.commit_once(commit, timeout).await
    }

    async fn commit_once(&self, commit: Commit, timeout: Duration) -> Result<Answer, Failure> {
        let attempt =
            |tag| RequestKind::Commit(Box::new(Commit { session: Some(tag), ..commit.clone() }), None);
        let session = if commit.turn.is_some() { &self.shared.turn_session } else { &self.shared.session };
        match self.write_in_session(session, attempt, Retries::AlsoIfBusy, call(timeout)).await {
            Err(failure) if failure.is_outdated() => Err(Failure::not_applied(
                Code::Deadline,
                "the cluster was interrupted during a large write; retry",
            )),
            result => result,
        }
    }

    /// Whether a transaction needs no stage.
    pub fn fits_one_entry(&self, txn: &PackedTxn) -> bool {
        !txn.is_large() && txn.bytes() <= self.part_bytes_max()
    }

    /// Whether a write must be staged.
    #[inline]
    pub(super) fn needs_staging(&self, request: &WriteRequest) -> bool {
        request.size_bytes() > self.shared.entry_bytes_max
    }

    fn part_bytes_max(&self) -> usize {
        PART_BYTES_MAX.min(self.shared.entry_bytes_max / 2)
    }

    /// Stores the parts of a write to `maps` on a majority, and returns the command that applies them.
    pub(super) async fn stage(
        &self,
        write: impl Into<Commit> + Send + 'static,
        mut maps: Vec<MapName>,
        call: impl Fn() -> Call + Send + Sync,
    ) -> Result<Commit, Failure> {
        let stage = StageId(u128::from(random_id()?) << 64 | u128::from(random_id()?));
        let staging = Staging { stage, part_bytes_max: self.part_bytes_max(), keep_ms: KEEP_MS };
        let split = move || {
            let mut commit = write.into();
            (staging.split(&mut commit), commit)
        };
        let (parts, mut commit) = self.blocking(split).await?;
        // No turn has keys of these two, and their names cannot be decoded.
        maps.retain(|map| !map.is_versioned() && !map.is_records());
        commit.staged_maps = Some(maps);
        let parts = stream::iter(parts.into_iter().map(Ok));
        let staged =
            parts.try_for_each_concurrent(PARTS_IN_FLIGHT_MAX, |part| self.write_part(part, call())).await;
        // Parts change no key, whatever has become of them.
        staged.map(|()| commit).map_err(|failure| Failure { outcome: FailureOutcome::NotApplied, ..failure })
    }

    async fn write_part(&self, part: Part, call: Call) -> Result<(), Failure> {
        let call = Call { trace: None, ..call };
        let permit = async { Ok(self.shared.part_permits.acquire().await) };
        let _permit = by_deadline(call.deadline, FailureOutcome::NotApplied, permit).await?;
        loop {
            match self.write_entry(RequestKind::Part(Box::new(part.clone())), call.clone()).await {
                Err(failure) if self.may_retry(&failure, Retries::AlsoIfBusy, &call).await => {}
                result => return result.map(drop),
            }
        }
    }
}
