//! Reads a backup from a file or a pipe, which may be compressed.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use indicatif::ProgressBar;
use raftmap_node::backup::{BackupError, BackupHeader, BackupSummary, Origin, is_backup, read_from};
use raftmap_state::{Ingest, SnapshotInstall};

use crate::exit::Failure;
use crate::io::packing::{self, Unpacked};
use crate::io::{output, progress};

/// Files that may be meant as a backup: their signatures with their offsets, and what to do.
const OTHER_KINDS: [(usize, &[u8], &str); 1] =
    [(16, b"\xed\xda\x0c\xed", "a snapshot of etcd: restore it with `etcdutl snapshot restore`")];

pub(crate) struct BackupFile {
    pub(crate) path: PathBuf,
    file: File,
    /// `None` if it can only be read once.
    bytes: Option<u64>,
}

impl BackupFile {
    /// `-` is standard input.
    pub(crate) fn open(path: &Path) -> Result<Self, Failure> {
        let open = || {
            let is_input = path.as_os_str() == "-";
            let file =
                if is_input { io::stdin().as_fd().try_clone_to_owned()?.into() } else { File::open(path)? };
            let bytes =
                Some(file.metadata()?).filter(|found| found.is_file() && !is_input).map(|found| found.len());
            Ok(Self { path: path.to_owned(), file, bytes })
        };
        open().map_err(|error: io::Error| Failure::io("read", path, &error))
    }

    /// Copies a pipe to a nameless file in `folder`, so that it can be read more than once.
    pub(crate) fn rereadable(mut self, folder: &Path) -> Result<Self, Failure> {
        if self.bytes.is_some() {
            return Ok(self);
        }
        let bar = self.progress_bar(1);
        let mut copy = || {
            let mut file = tempfile::tempfile_in(folder)?;
            Ok((io::copy(&mut bar.wrap_read(&mut self.file), &mut file)?, file))
        };
        let copied = copy();
        bar.finish_and_clear();
        let (bytes, file) =
            copied.map_err(|error: io::Error| Failure::io("copy the backup to", folder, &error))?;
        Ok(Self { path: self.path, file, bytes: Some(bytes) })
    }

    /// A bar for reading the file this many times.
    pub(crate) fn progress_bar(&self, passes: u64) -> ProgressBar {
        progress::of_bytes(passes * self.bytes.unwrap_or(0), "read")
    }

    /// The bytes of the backup, from its start.
    pub(crate) fn content(&self, bar: &ProgressBar) -> io::Result<Box<dyn Read>> {
        let mut file = self.file.try_clone()?;
        if self.bytes.is_some() {
            file.rewind()?;
        }
        let Unpacked { head, content, .. } = Unpacked::of(bar.wrap_read(file))?;
        match packing::unreadable(&head).or_else(|| packing::by_signature(&OTHER_KINDS, &head)) {
            Some(what) if !is_backup(&head) => {
                Err(io::Error::new(ErrorKind::Unsupported, format!("it is {what}")))
            }
            _ => Ok(content),
        }
    }

    /// Verifies the whole backup, and passes its rows to `ingest`.
    pub(crate) fn read<I: Ingest>(&self, ingest: I) -> Result<(BackupSummary, SnapshotInstall<I>), Failure> {
        let bar = self.progress_bar(1);
        let read = self
            .content(&bar)
            .map_err(BackupError::Io)
            .and_then(|content| read_from(content, ingest, |_| {}));
        bar.finish_and_clear();
        read.map_err(|error| self.failure(&error))
    }

    pub(crate) fn failure(&self, error: &BackupError) -> Failure {
        let path = self.path.display();
        match error {
            // Errors without a number are not from the system.
            BackupError::Io(error) if error.raw_os_error().is_none() => match error.kind() {
                ErrorKind::Unsupported => Failure::Usage(format!("{path}: {error}")),
                _ if packing::lacks_memory(error) => Failure::Failed(format!(
                    "{path}: there is not enough memory for the window of `zstd --long`: decompress it on another machine"
                )),
                _ => Failure::Damaged(format!("{path}: it cannot be decompressed: {error}")),
            },
            BackupError::NotABackup => Failure::Damaged(format!(
                "{path}: {error}; if it is compressed or encrypted, pass its content as -"
            )),
            error if error.is_invalid_file() => Failure::Damaged(format!("{path}: {error}")),
            error => Failure::Failed(format!("{path}: {error}")),
        }
    }
}

/// Describes the origin of a backup.
pub(crate) fn describe(header: &BackupHeader) -> String {
    let (server, program) = (header.server, &header.program);
    let how = match header.origin {
        Origin::Cluster => format!("taken from server {server}"),
        Origin::Survivor => format!("recovered from the directory of server {server}"),
    };
    format!("{how} by raftmap {program} on {}", output::utc(header.made_at_ms))
}
