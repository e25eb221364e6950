//! Reads the data directories of stopped servers without changing them.
//!
//! [`check`] verifies a directory. After the loss of a majority, [`Survivor`] shows which data a server still has, and
//! [`Survivor::write_backup_of_the_rest`] saves it.
//!
//! The state machine is read from a *shadow*: a temporary folder with links to the files that the engine never changes,
//! and copies of the others. Changes to the shadow do not affect the original.

mod check;
mod recover;

use std::io;
use std::path::{Path, PathBuf};

use raftmap_log::{Examination, LogOptions, OpenError, ReadOnlyDisk, examine};
use raftmap_raft::{LogPosition, StateId};
use raftmap_state::{EngineError, StateError, StateMachine};
use raftmap_state_disk::{DiskEngine, DiskOptions, Loss, shadow};
use tempfile::TempDir;

use crate::runtime::StateDirs;

pub use self::check::{CheckReport, Finding, Part, check};
pub use self::recover::{RecoverError, Survivor, Survivors};

/// An opened data directory. No server can start on it meanwhile.
struct Stopped {
    dir: PathBuf,
    examination: Examination<ReadOnlyDisk>,
    /// The folder for the shadow of its state machine.
    scratch: TempDir,
}

/// Why a state machine cannot be read.
#[derive(Debug, thiserror::Error)]
enum NoState {
    /// The directory does not exist.
    #[error("{0} does not exist")]
    Missing(PathBuf),
    #[error(transparent)]
    State(#[from] StateError),
    #[error("cannot create a temporary copy: {0}")]
    Scratch(#[source] io::Error),
    /// The log, which refers to the current state machine, cannot be read.
    #[error("the log is unreadable, and only the log says which state machine is current")]
    LogUnreadable,
}

impl From<EngineError> for NoState {
    fn from(error: EngineError) -> Self {
        Self::State(error.into())
    }
}

/// Why a data directory cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum StoppedError {
    /// It is not a data directory, a server is running on it, or its identity is unreadable.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The folder for the shadow cannot be created.
    #[error("cannot create a temporary folder in {}: {source}", folder.display())]
    Scratch {
        /// The parent folder.
        folder: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
}

impl Stopped {
    /// Opens `dir`. Shadows are created in a new folder in `scratch`, which is deleted at the end.
    fn open(dir: &Path, scratch: &Path) -> Result<Self, StoppedError> {
        let examination = examine(&ReadOnlyDisk, dir, &LogOptions::default())?;
        let folder = tempfile::Builder::new().prefix("raftmap-shadow-").tempdir_in(scratch);
        let scratch =
            folder.map_err(|source| StoppedError::Scratch { folder: scratch.to_owned(), source })?;
        Ok(Self { dir: dir.to_owned(), examination, scratch })
    }

    /// The number of the current state machine, from the log.
    fn state_id(&self) -> Option<StateId> {
        let log = self.examination.log.as_ref().ok()?;
        Some(log.base.as_ref().map_or(StateId(0), |base| base.state))
    }

    /// Opens the current state machine in a new shadow. Changes to it do not affect later shadows.
    fn state_and_engine(&self) -> Result<(StateMachine<DiskEngine>, DiskEngine), NoState> {
        let state = self.state_id().ok_or(NoState::LogUnreadable)?;
        let original = StateDirs::new(&self.dir).path(state);
        if !original.is_dir() {
            return Err(NoState::Missing(original));
        }
        let target = tempfile::Builder::new().prefix("state-").tempdir_in(self.scratch.path());
        let target = target.map_err(NoState::Scratch)?.keep().join("shadow");
        shadow(&original, &target)?;
        let engine = DiskEngine::open(&target, DiskOptions::default())?;
        engine.stop_cleaning();
        Ok((StateMachine::open(engine.clone(), LogOptions::default().group)?, engine))
    }

    /// Returns why a state machine that has applied `applied` does not match the log, if so.
    fn mismatch(&self, applied: LogPosition) -> Option<String> {
        let log = self.examination.log.as_ref().ok()?;
        if !log.is_state_complete(applied.index) {
            let base = log.base.as_ref()?;
            return Some(format!(
                "the state machine ends at index {}, but had index {} on disk when the log was compacted: it \
                 lost entries",
                applied.index,
                base.durable.max(base.position.index)
            ));
        }
        if applied.index > log.last.index {
            return Some(format!(
                "the state machine has applied index {}, but the log ends at index {}: the log lost entries",
                applied.index, log.last.index
            ));
        }
        let term = log.term_at(applied.index).unwrap_or_default();
        (term != applied.term).then(|| {
            format!(
                "the state machine has applied index {} in term {}, but the log has term {term} there: they \
                 do not belong together",
                applied.index, applied.term
            )
        })
    }
}

/// The keys whose values reads and checks of `engine` have found damaged.
fn losses(engine: &DiskEngine) -> Result<Vec<Loss>, StateError> {
    engine.losses(&engine.damaged_values(usize::MAX)?)
}

/// Verifies the files. Returns what is wrong: each damaged value, or another error.
fn verify_files(engine: &DiskEngine) -> Vec<String> {
    let Err(error) = engine.file_check().advance(u64::MAX) else { return Vec::new() };
    let losses = if error.is_bad_value() { losses(engine).unwrap_or_default() } else { Vec::new() };
    let named = losses.iter().map(|loss| format!("{loss} is damaged"));
    [raftmap_client::with_causes(&error)].into_iter().chain(named).collect()
}
