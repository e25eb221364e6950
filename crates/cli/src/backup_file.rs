//! Reads a backup from a file or a pipe, which may be compressed.

use std::fs::File;
use std::io::{self, Cursor, ErrorKind, Read, Seek};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use flate2::read::MultiGzDecoder;
use indicatif::ProgressBar;
use raftmap::backup::{BackupError, BackupSummary, read_from};
use raftmap::state::{Ingest, SnapshotInstall};

use crate::backup::progress_bar;
use crate::exit::Failure;

/// Enough for each signature.
const HEAD_BYTES: u64 = 32;

/// Files that may contain a backup, or be meant as one: their signatures with their offsets, and what to do.
const OTHER_KINDS: [(usize, &[u8], &str); 6] = [
    (0, b"\xfd7zXZ\0", "it is compressed with xz: pass the output of `xzcat` as -"),
    (0, b"BZh", "it is compressed with bzip2: pass the output of `bzcat` as -"),
    (0, b"age-encryption.org", "it is encrypted: pass the output of `age --decrypt` as -"),
    (0, b"-----BEGIN ", "it is encrypted: pass the decrypted backup as -"),
    (0, b"Salted__", "it is encrypted: pass the output of `openssl enc -d` as -"),
    (16, b"\xed\xda\x0c\xed", "it is a snapshot of etcd: restore it with `etcdutl snapshot restore`"),
];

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
        let mut copy = || {
            let mut file = tempfile::tempfile_in(folder)?;
            Ok((io::copy(&mut self.file, &mut file)?, file))
        };
        let (bytes, file) =
            copy().map_err(|error: io::Error| Failure::io("copy the backup to", folder, &error))?;
        Ok(Self { path: self.path, file, bytes: Some(bytes) })
    }

    /// A bar for reading the file this many times.
    pub(crate) fn progress_bar(&self, passes: u64) -> ProgressBar {
        progress_bar(passes * self.bytes.unwrap_or(0), "read")
    }

    /// The bytes of the backup, from its start.
    pub(crate) fn content(&self, bar: &ProgressBar) -> io::Result<Box<dyn Read>> {
        let mut file = self.file.try_clone()?;
        if self.bytes.is_some() {
            file.rewind()?;
        }
        let (head, whole) = with_head(bar.wrap_read(file))?;
        let (head, whole) = match head[..] {
            [0x1f, 0x8b, ..] => with_head(MultiGzDecoder::new(whole))?,
            // The second is a frame that decoders skip. pzstd begins with one.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
                with_head(zstd::Decoder::new(whole)?)?
            }
            _ => (head, whole),
        };
        let is_such = |(at, signature, _): &&(usize, &[u8], _)| {
            head.get(*at..).is_some_and(|it| it.starts_with(signature))
        };
        match OTHER_KINDS.iter().find(is_such) {
            Some((_, _, advice)) => Err(io::Error::new(ErrorKind::Unsupported, *advice)),
            None => Ok(whole),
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
                _ => Failure::Damaged(format!("{path}: it cannot be decompressed: {error}")),
            },
            error if error.is_invalid_file() => Failure::Damaged(format!("{path}: {error}")),
            error => Failure::Failed(format!("{path}: {error}")),
        }
    }
}

/// Returns the first bytes, and a reader of all.
fn with_head(mut reader: impl Read + 'static) -> io::Result<(Vec<u8>, Box<dyn Read>)> {
    let mut head = Vec::new();
    reader.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok((head.clone(), Box::new(Cursor::new(head).chain(reader))))
}
