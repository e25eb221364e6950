//! Errors of engines, and which of them mean that data is damaged.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::io::Errno;

/// The engine failed or its data is corrupted. Nothing is retried; the node must stop.
#[derive(Debug, thiserror::Error)]
#[error("the storage engine failed to {doing}")]
pub struct EngineError {
    /// The operation that failed.
    pub doing: &'static str,
    /// The cause.
    #[source]
    pub source: Box<dyn Error + Send + Sync>,
}

impl EngineError {
    pub(crate) fn new(doing: &'static str, source: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self { doing, source: source.into() }
    }

    /// Whether the data on disk is damaged: unreadable or corrupted. Other failures, such as a lack of memory or file
    /// descriptors, say nothing about the data.
    pub fn is_damage(&self) -> bool {
        self.source.downcast_ref().is_some_and(is_table_damage)
            || self.source.downcast_ref().is_some_and(FileError::is_damage)
            || self.source.downcast_ref::<Arc<Self>>().is_some_and(|earlier| earlier.is_damage())
    }

    /// Whether the disk or a quota is full.
    #[doc(hidden)]
    pub fn is_out_of_space(&self) -> bool {
        let is_full = |error: &io::Error| {
            matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
        };
        let mut causes = std::iter::successors(Some(&*self.source as &dyn Error), |&cause| cause.source());
        causes.any(|cause| match cause.downcast_ref() {
            Some(FileError { cause: Cause::Disk(error), .. }) => is_full(error),
            _ => cause.downcast_ref().is_some_and(is_full),
        })
    }
}

/// See [`EngineError::is_damage`].
fn is_table_damage(error: &lsm_tree::Error) -> bool {
    match error {
        // A different program version wrote it.
        lsm_tree::Error::InvalidVersion(_) => false,
        // lsm-tree reports corrupted tables as errors without a source. Otherwise, the file system's error decides.
        error => match error.source() {
            None => true,
            Some(cause) => cause.downcast_ref().is_some_and(is_unreadable),
        },
    }
}

/// What is wrong with a file.
#[derive(Debug, thiserror::Error)]
#[error("{}: {cause}", path.display())]
pub(super) struct FileError {
    path: PathBuf,
    cause: Cause,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Cause {
    #[error("the file is corrupted: its checksum is wrong")]
    Corrupted,
    #[error(transparent)]
    Disk(io::Error),
}

impl FileError {
    pub(super) fn of(path: &Path, cause: Cause) -> EngineError {
        Self::while_doing("verify its files", path, cause)
    }

    pub(super) fn while_doing(doing: &'static str, path: &Path, cause: Cause) -> EngineError {
        EngineError::new(doing, Self { path: path.to_owned(), cause })
    }

    /// See [`EngineError::is_damage`].
    fn is_damage(&self) -> bool {
        match &self.cause {
            Cause::Corrupted => true,
            Cause::Disk(error) => is_unreadable(error),
        }
    }
}

/// Whether the disk has lost data that it should have: a file that the engine did not remove, or part of one.
fn is_unreadable(error: &io::Error) -> bool {
    let kinds = [io::ErrorKind::NotFound, io::ErrorKind::UnexpectedEof];
    error.raw_os_error() == Some(Errno::IO.raw_os_error()) || kinds.contains(&error.kind())
}
