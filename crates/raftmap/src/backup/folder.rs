//! The backups of one server in a folder.
//!
//! A server only ever deletes files with its own incarnation in their names. So servers can share a folder, and an
//! empty cluster that has taken the place of a lost one cannot rotate the lost one's backups away.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use bytes::Bytes;
use raftmap_log::Identity;
use raftmap_state::Discarded;
use rustix::fs::{Advice, fadvise, statvfs};
use time::OffsetDateTime;

use super::reader::{BackupReader, BackupSummary, read_from};
use crate::out_file::OutFile;

/// After so many bytes, the file is synced and the free space is checked. One large sync would delay that of the log.
const STEP_BYTES: usize = 8 << 20;

const PARTIAL: &str = ".partial";

#[derive(Clone)]
pub(crate) struct BackupFolder {
    path: PathBuf,
    /// How the names of this server's backups end.
    suffix: String,
}

impl BackupFolder {
    pub(crate) fn new(path: PathBuf, identity: &Identity) -> Self {
        Self { path, suffix: format!("-server-{}-{:016x}.backup", identity.node(), identity.incarnation()) }
    }

    /// The files whose names end like this, with the latest revision last. The clock may have been set back.
    fn list(&self, suffix: &str) -> io::Result<Vec<PathBuf>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let name = entry?.file_name();
            let stem = name.to_str().and_then(|name| name.strip_suffix(suffix));
            let revision = stem.and_then(|stem| stem.rsplit_once("-revision-")?.1.parse::<u64>().ok());
            found.extend(revision.map(|revision| (revision, self.path.join(&name))));
        }
        found.sort();
        Ok(found.into_iter().map(|(_, path)| path).collect())
    }

    /// When the last backup was written.
    pub(crate) fn last_time(&self) -> Option<SystemTime> {
        let times = self.list(&self.suffix).ok()?.into_iter().flat_map(|path| fs::metadata(path)?.modified());
        times.filter(|time| time.elapsed().is_ok()).max()
    }

    /// Writes a backup, and names it once it has been read back. Gives up before the folder has less than
    /// `free_bytes_min`.
    pub(crate) fn write(
        &self,
        mut parts: impl Iterator<Item = io::Result<Bytes>>,
        free_bytes_min: u64,
    ) -> io::Result<(PathBuf, BackupSummary)> {
        match DirBuilder::new().mode(0o700).create(&self.path) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        self.list(&(self.suffix.clone() + PARTIAL))?.iter().try_for_each(fs::remove_file)?;
        let header = parts.next().transpose()?.unwrap_or_default();
        let name = self.name_for(&header)?;
        let path = self.path.join(&name);
        let mut out = OutFile::create(&path, true).map_err(io::Error::other)?;
        let mut unsynced_bytes = STEP_BYTES;
        for part in std::iter::once(Ok(header)).chain(parts) {
            let part = part?;
            unsynced_bytes += part.len();
            if unsynced_bytes > STEP_BYTES {
                out.sync().map_err(io::Error::other)?;
                self.check_space(free_bytes_min + part.len().max(STEP_BYTES) as u64)?;
                unsynced_bytes = part.len();
            }
            out.write(&part).map_err(io::Error::other)?;
        }
        out.sync().map_err(io::Error::other)?;
        let summary = verify(&self.path.join(name + PARTIAL))?;
        out.commit().map_err(io::Error::other)?;
        Ok((path, summary))
    }

    fn name_for(&self, header: &[u8]) -> io::Result<String> {
        let mut reader = BackupReader::new(Discarded);
        reader.feed(header).map_err(io::Error::other)?;
        let revision =
            reader.header().ok_or_else(|| io::Error::other("the backup has no header"))?.position.index;
        let now = OffsetDateTime::now_utc();
        let (date, (hour, minute, second)) = (now.date(), now.to_hms());
        Ok(format!("{date}T{hour:02}{minute:02}{second:02}Z-revision-{revision}{}", self.suffix))
    }

    fn check_space(&self, needed_bytes: u64) -> io::Result<()> {
        let disk = statvfs(&self.path)?;
        let (free, needed) = (disk.f_bavail.saturating_mul(disk.f_frsize) >> 20, needed_bytes >> 20);
        if free >= needed {
            return Ok(());
        }
        let reason = format!("the disk of the folder has {free} MiB free, and {needed} MiB must stay free");
        Err(io::Error::new(ErrorKind::StorageFull, reason))
    }

    /// Deletes all but `kept` backups. The newest stays even if others have later revisions, as after a rollback of the disk.
    pub(crate) fn prune(&self, newest: &Path, kept: usize) -> io::Result<()> {
        let others = self.list(&self.suffix)?.into_iter().rev().filter(|path| path != newest);
        others.skip(kept.saturating_sub(1)).try_for_each(fs::remove_file)
    }
}

/// Reads a synced file from the disk, rather than from the system's cache.
fn verify(path: &Path) -> io::Result<BackupSummary> {
    let file = File::open(path)?;
    let _unsupported = fadvise(&file, 0, None, Advice::DontNeed);
    let read = read_from(&file, Discarded, |_| {});
    read.map(|(summary, _)| summary)
        .map_err(|error| io::Error::other(format!("after it was written, {error}")))
}
