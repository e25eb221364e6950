//! The output of commands that may write the whole map.

use std::path::Path;

use raftmap_node::backup::{OutFile, OutFileError};

use crate::exit::Failure;

/// A file that appears only when it is complete, or a stream, from which output cannot be withdrawn.
pub(crate) struct Sink(OutFile);

impl Sink {
    /// Opens `path`, or standard output if there is none.
    pub(crate) fn create(path: Option<&Path>, force: bool) -> Result<Self, Failure> {
        Ok(Self(path.map_or_else(OutFile::stdout, |path| OutFile::create(path, force))?))
    }

    pub(crate) fn is_file(&self) -> bool {
        self.0.is_whole()
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let is_file = self.is_file();
        self.0.write(bytes).map_err(|error| write_failed(is_file, &error))
    }

    /// Discards what was written, to start again. Returns `false` if that is impossible.
    pub(crate) fn restart(&mut self) -> Result<bool, OutFileError> {
        self.0.restart()
    }

    /// The failure if the last attempt at `what` was interrupted.
    pub(crate) fn interrupted(&self, what: &str, attempts: u32, reason: &str) -> Failure {
        Failure::Failed(match self.is_file() {
            true => format!("the {what} failed after {attempts} attempts: {reason}"),
            false => format!("{reason}\nThe output is incomplete: run the {what} again."),
        })
    }

    pub(crate) fn finish(self) -> Result<(), Failure> {
        let is_file = self.is_file();
        self.0.commit().map_err(|error| write_failed(is_file, &error))
    }
}

/// A failed write. The reader needs the complete output, so closing the output early is an error here, unlike for other
/// commands.
fn write_failed(is_file: bool, error: &OutFileError) -> Failure {
    Failure::Failed(match is_file {
        true => error.to_string(),
        false => format!("{error}\nThe output is incomplete."),
    })
}
