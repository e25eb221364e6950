//! Recovers data after the loss of a majority.
//!
//! Zeros stand in for a damaged value, so a condition on it can have another result than it had in the cluster.

use std::convert::identity;
use std::path::Path;

use raftmap_client::with_causes;
use raftmap_log::{LogEnd, LogError, LogOptions, RealDisk, RestoredFrom, ServerAddresses, fence};
use raftmap_raft::{LogIndex, LogPosition, Membership, NodeId, Term};
use raftmap_state::{Discarded, MemberAddress, OfNewCluster, SnapshotError, StateError, StateMachine};
use raftmap_state_disk::{DiskEngine, DiskOptions, Loss};

use super::{NoState, Stopped, StoppedError, losses, verify_files};
use crate::backup::generation::{GenerationError, starting_revision};
use crate::backup::{BackupHeader, BackupParts, BackupReader, BackupSummary, Origin, OutFile, OutFileError};

/// Size of the log entries that are applied at a time.
const APPLIED_BYTES: usize = 1 << 20;

/// The data of a stopped server.
pub struct Survivor {
    stopped: Stopped,
    /// Term and vote, unless they are unreadable.
    pub term: Option<(Term, Option<NodeId>)>,
    /// The first index of the log, and its last readable entry; `None` if the log is unreadable.
    pub log: Option<(LogIndex, LogPosition)>,
    /// The last entry that the state machine on disk has applied; `None` if it is unreadable.
    pub applied: Option<LogPosition>,
    /// The last entry that can be saved, by applying the log to the state machine; `None` if nothing can be.
    pub reaches: Option<LogPosition>,
    /// The current members in its log.
    pub members: Membership,
    /// Descriptions of all problems.
    pub wrong: Vec<String>,
    /// Whether one of them keeps entries of its log from being saved.
    pub lacks_entries: bool,
    addresses: Option<ServerAddresses>,
}

/// Why saving the data failed.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The data directory cannot be opened.
    #[error(transparent)]
    Stopped(#[from] StoppedError),
    /// The server has no readable state machine.
    #[error("server {node} has no data that can be saved: {reason}")]
    Nothing {
        /// The server.
        node: NodeId,
        /// The cause.
        reason: String,
    },
    /// A log entry cannot be read.
    #[error("cannot read the log: {0}")]
    Log(#[from] LogError),
    /// A log entry cannot be applied.
    #[error("cannot apply the log to the state machine: {0}")]
    State(#[from] StateError),
    /// The state machine cannot be read.
    #[error("cannot read the state machine: {0}")]
    Snapshot(#[from] SnapshotError),
    /// The written file is invalid.
    #[error("the file was not written correctly: {0}")]
    Written(#[from] crate::backup::BackupError),
    /// The file cannot be written.
    #[error(transparent)]
    Out(#[from] OutFileError),
}

impl Survivor {
    /// Opens the data directory `dir` without changing it. The shadow of its state machine is created in `scratch`.
    ///
    /// # Errors
    /// Fails if `dir` is not a data directory, if a server is running on it, or if the shadow cannot be created.
    pub fn look(dir: &Path, scratch: &Path) -> Result<Self, StoppedError> {
        let stopped = Stopped::open(dir, scratch)?;
        let examination = &stopped.examination;
        let mut wrong = Vec::new();
        let term = match &examination.hard_state {
            Ok(examined) => {
                if examined.hard_state.damaged {
                    wrong.push("its log lost entries, and no leader has sent them again yet".to_owned());
                }
                Some((examined.hard_state.term, examined.hard_state.vote))
            }
            Err(error) => {
                wrong.push(error.to_string());
                None
            }
        };
        let initial_members = examination.identity.founding_members().iter().map(|member| member.node);
        let mut members = Membership::of_voters(initial_members);
        let log = match &examination.log {
            Ok(log) => {
                if let LogEnd::Damaged(damage) = &log.end {
                    wrong.push(damage.to_string());
                }
                let base = log.base.as_ref().map(|base| &base.membership);
                let newest = log.memberships.last().map(|(_, newest)| newest).or(base);
                members = newest.cloned().unwrap_or(members);
                Some((log.base.as_ref().map_or(LogIndex(0), |base| base.position.index).next(), log.last))
            }
            Err(error) => {
                wrong.push(with_causes(error));
                None
            }
        };
        let (node, mut addresses) = (examination.identity.node(), examination.identity.own().cloned());
        let applied = match stopped.state_and_engine() {
            Ok((machine, engine)) => {
                // A damaged file is only reported, because the rows may still be readable.
                wrong.extend(verify_files(&engine));
                let (_, published) = machine.reader().member_addresses().unwrap_or_default();
                let own = published.into_iter().find(|member| member.node_id == node);
                if let Some(MemberAddress { peer_address, client_address, .. }) = own {
                    addresses = Some(ServerAddresses { node, peer_address, client_address });
                }
                Some(machine.applied())
            }
            // No state machine exists yet, because all entries are still in the log.
            Err(NoState::Missing(_)) if log.is_some_and(|(first, _)| first == LogIndex(1)) => {
                Some(LogPosition::default())
            }
            Err(error) => {
                wrong.push(with_causes(&error));
                None
            }
        };
        let lacks_entries = examination.hard_state.as_ref().is_ok_and(|examined| examined.hard_state.damaged)
            || !examination.log.as_ref().is_ok_and(|log| !matches!(log.end, LogEnd::Damaged(_)));
        let mut survivor =
            Self { stopped, term, log, applied, reaches: None, members, wrong, lacks_entries, addresses };
        survivor.reaches = survivor.last_recoverable();
        Ok(survivor)
    }

    /// Determines up to which entry the log can be applied to the state machine.
    fn last_recoverable(&mut self) -> Option<LogPosition> {
        let applied = self.applied?;
        if let Some(mismatch) = self.stopped.mismatch(applied) {
            self.wrong.push(mismatch);
            self.lacks_entries = true;
            return Some(applied).filter(|applied| applied.index > LogIndex(0));
        }
        Some(self.log.map_or(applied, |(_, last)| last)).filter(|reaches| reaches.index > LogIndex(0))
    }

    /// Opens the state machine on disk, or an empty one if all entries are in the log.
    fn machine(&self) -> Result<(StateMachine<DiskEngine>, DiskEngine), NoState> {
        match self.stopped.state_and_engine() {
            Err(NoState::Missing(_)) if self.applied == Some(LogPosition::default()) => {
                let empty = self.stopped.scratch.path().join("empty");
                let engine = DiskEngine::open(&empty, DiskOptions::default())?;
                Ok((StateMachine::open(engine.clone(), LogOptions::default().group)?, engine))
            }
            state => state,
        }
    }

    /// The data directory.
    pub fn dir(&self) -> &Path {
        &self.stopped.dir
    }

    /// The server ID.
    pub fn node(&self) -> NodeId {
        self.stopped.examination.identity.node()
    }

    /// The cluster ID.
    pub fn cluster(&self) -> u128 {
        self.stopped.examination.identity.cluster()
    }

    /// Whether the server ran in place of etcd.
    pub fn has_etcd_trust(&self) -> bool {
        self.stopped.examination.identity.has_etcd_trust()
    }

    /// The last known addresses of the server.
    pub fn addresses(&self) -> Option<&ServerAddresses> {
        self.addresses.as_ref()
    }

    /// Why no server can start on this directory any more, if it is fenced.
    pub fn fenced(&self) -> Option<&str> {
        self.stopped.examination.fenced.as_deref()
    }

    /// Writes all data of this server to a backup file: the state machine with the whole log applied. This includes
    /// uncommitted entries, since they may have been acknowledged. It then fences the directory, so that the server
    /// cannot rejoin the old cluster, and only then gives the file its final name. Thus, if an interruption leaves a
    /// file, it is complete and its directory is fenced. The operation can be repeated. `written` is called with the
    /// number of bytes after each write.
    ///
    /// A damaged value is no error: its key is left out, and an element of a collection is filled with zeros. The result
    /// has a sentence about each such key.
    ///
    /// # Errors
    /// Fails if data cannot be read or written. The directory may be fenced by then, but is not changed otherwise.
    pub fn write_backup_of_the_rest(
        mut self,
        mut out: OutFile,
        mut written: impl FnMut(u64),
    ) -> Result<(BackupSummary, Vec<String>), RecoverError> {
        // The data is verified while it is written, so that errors are found now, not during a restore.
        let mut reader = BackupReader::new(Discarded);
        let mut lost = Vec::new();
        self.read_all(&mut lost, identity, |part| {
            reader.feed(part)?;
            out.write(part)?;
            written(part.len() as u64);
            Ok(())
        })?;
        let (summary, _) = reader.finish()?;
        out.sync()?;
        let reason = format!(
            "`raftmap recover` saved the data of server {} (revision {}, xxh3 {:032x}); use the cluster \
             that was restored from that file",
            self.node(),
            summary.header.position.index,
            summary.digest
        );
        fence(&RealDisk, self.dir(), &reason)?;
        out.commit()?;
        Ok((summary, lost))
    }

    /// Writes a backup for a separate cluster, and leaves the directory as it is. Equal directories give equal files,
    /// so that servers which are restored from them accept each other. Returns a sentence about each damaged key.
    ///
    /// # Errors
    /// Fails if data cannot be read or written.
    pub fn write_copy(&mut self, mut out: OutFile) -> Result<Vec<String>, RecoverError> {
        let mut lost = Vec::new();
        let without_clock = |header: BackupHeader| BackupHeader { made_at_ms: header.log_time_ms, ..header };
        self.read_all(&mut lost, without_clock, |part| Ok(out.write(part)?))?;
        out.commit()?;
        Ok(lost)
    }

    /// Creates the state machine of a new cluster in the new directory `state`, as a restore of this server's backup
    /// would. Also returns a sentence about each damaged key.
    ///
    /// # Errors
    /// Fails if data cannot be read or written. The data directory is unchanged.
    pub fn write_state(&mut self, state: &Path) -> Result<(RestoredFrom, Vec<String>), RecoverError> {
        let last = self.reaches.unwrap_or_default();
        let nothing =
            |error: GenerationError| RecoverError::Nothing { node: self.node(), reason: error.to_string() };
        let position = LogPosition { index: starting_revision(last.index, None).map_err(nothing)?, ..last };
        let fresh = DiskEngine::fresh(state, DiskOptions::default()).map_err(StateError::from)?;
        let ingest = fresh.ingest();
        let mut reader =
            BackupReader::new(OfNewCluster::new(ingest.map_err(StateError::from)?, position.index));
        let mut lost = Vec::new();
        self.read_all(&mut lost, identity, |part| Ok(reader.feed(part)?))?;
        let (summary, install) = reader.finish()?;
        drop(install.finish()?);
        Ok((RestoredFrom { position, digest: summary.digest }, lost))
    }

    /// Applies the whole log, and passes the parts of a backup to `take`.
    fn read_all(
        &mut self,
        lost: &mut Vec<String>,
        change_header: fn(BackupHeader) -> BackupHeader,
        mut take: impl FnMut(&[u8]) -> Result<(), RecoverError>,
    ) -> Result<(), RecoverError> {
        let node = self.node();
        let nothing = |reason: String| RecoverError::Nothing { node, reason };
        let Some(reaches) = self.reaches else { return Err(nothing(self.wrong.join("; "))) };
        let (mut machine, engine) = self.machine().map_err(|error| nothing(with_causes(&error)))?;
        let mut lost = (!self.wrong.is_empty()).then_some(lost);
        if lost.is_some() {
            engine.substitute_damaged_values();
        }
        while machine.applied().index < reaches.index
            && let Ok(log) = &mut self.stopped.examination.log
        {
            let next = machine.applied().index.next();
            machine.apply(&log.reader.entries(next, reaches.index, APPLIED_BYTES)?)?;
        }
        if let Some(lost) = &mut lost {
            lost.extend(delete_damaged(&mut machine, &engine)?);
        }
        let snapshot = machine.reader().snapshot()?;
        let header = BackupHeader::of(snapshot.header(), Origin::Survivor, self.cluster(), node);
        BackupParts::new(&change_header(header), &snapshot).try_for_each(|part| take(&part?))?;
        if let Some(lost) = lost {
            // A restore discards the history.
            let kept =
                losses(&engine)?.into_iter().filter(|loss| matches!(loss, Loss::Key(..) | Loss::Element(..)));
            lost.extend(kept.map(|loss| format!("{loss} is damaged, and is saved as zeros: set it again")));
        }
        Ok(())
    }
}

/// Deletes the keys whose values cannot be read. Returns a sentence about each.
fn delete_damaged(
    machine: &mut StateMachine<DiskEngine>,
    engine: &DiskEngine,
) -> Result<Vec<String>, StateError> {
    // Reading all values notes the damaged ones.
    machine.reader().content_digest()?.advance(u64::MAX)?;
    let mut deleted = Vec::new();
    for loss in losses(engine)? {
        if let Loss::Key(map, key) = loss.clone()
            && machine.delete_lost(map, key)?
        {
            deleted.push(format!("{loss} is damaged, and is left out"));
        }
    }
    Ok(deleted)
}

/// The known survivors of a cluster.
pub struct Survivors(pub Vec<Survivor>);

impl Survivors {
    /// The survivor with the most complete log: the one with the latest term, then the longest. It has all committed
    /// entries that any of these servers has: a leader sent the entries of a later term, and had all entries committed
    /// before (Raft paper, section 5.4). Within a term, the longer log contains the shorter one.
    pub fn best(&self) -> Option<&Survivor> {
        let reaches = |survivor: &&Survivor| {
            survivor.reaches.map(|reaches| (reaches.term, reaches.index, std::cmp::Reverse(survivor.node())))
        };
        self.0.iter().filter(|survivor| survivor.reaches.is_some()).max_by_key(reaches)
    }

    /// The current members in the most complete log.
    pub fn members(&self) -> Membership {
        self.best().or(self.0.first()).map(|best| best.members.clone()).unwrap_or_default()
    }

    /// The voters that are missing or damaged.
    pub fn missing(&self) -> Vec<NodeId> {
        let members = self.members();
        let is_intact =
            |id: NodeId| self.0.iter().any(|survivor| survivor.node() == id && survivor.wrong.is_empty());
        members.all().into_iter().filter(|id| members.is_voter(*id) && !is_intact(*id)).collect()
    }

    /// Whether a majority is intact, so that it can simply be started.
    pub fn can_go_on(&self) -> bool {
        let missing = self.missing();
        self.members().is_quorum(|id| !missing.contains(&id))
    }

    /// Whether acknowledged entries may be lost: the missing servers could have committed entries without the others.
    pub fn may_have_lost(&self) -> bool {
        let missing = self.missing();
        self.members().is_quorum(|id| missing.contains(&id))
    }
}
