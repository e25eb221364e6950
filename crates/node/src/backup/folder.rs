//! The backups of one server in a folder.
//!
//! A server only ever deletes files with its own incarnation in their names. So servers can share a folder, and an
//! empty cluster that has taken the place of a lost one cannot rotate the lost one's backups away.
//!
//! Backups are ordered by their revisions, because the clock may have been set back. If the disks were rolled back,
//! revisions repeat, so the names of later backups also count these rollbacks.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use bytes::Bytes;
use raftmap_log::Identity;
use raftmap_raft::LogIndex;
use raftmap_state::Discarded;
use rustix::fs::statvfs;
use time::OffsetDateTime;

use super::header::{BackupHeader, FIXED_BYTES};
use super::reader::{BackupReader, BackupSummary, read_from};
use crate::out_file::OutFile;

/// After so many bytes, the file is synced and the free space is checked. One large sync would delay that of the log.
const STEP_BYTES: usize = 8 << 20;

const PARTIAL: &str = ".partial";

/// The place of a backup among those of its server.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    rollbacks: u64,
    revision: u64,
}

impl Place {
    /// Parses a name without its suffix.
    fn of(stem: &str) -> Option<Self> {
        let (start, revision) = stem.rsplit_once("-revision-")?;
        let rollbacks = start.rsplit_once("-rollback-").map_or(Ok(0), |(_, count)| count.parse());
        Some(Self { rollbacks: rollbacks.ok()?, revision: revision.parse().ok()? })
    }
}

#[derive(Clone)]
pub(crate) struct BackupFolder {
    path: PathBuf,
    /// How the names of this server's backups end.
    suffix: String,
}

impl BackupFolder {
    /// A server at a new `peer_address` may be a copy, and must not delete the backups of its original.
    pub(crate) fn new(path: PathBuf, identity: &Identity, peer_address: Option<&str>) -> Self {
        let moved_to =
            peer_address.filter(|given| identity.own().is_none_or(|own| own.peer_address != *given));
        let owner = identity.incarnation()
            ^ moved_to.map_or(0, |address| xxhash_rust::xxh3::xxh3_64(address.as_bytes()));
        Self { path, suffix: format!("-server-{}-{owner:016x}.backup", identity.node()) }
    }

    /// The files whose names end like this, in the order in which they were written.
    fn list(&self, suffix: &str) -> io::Result<Vec<(Place, PathBuf)>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let name = entry?.file_name();
            let place = name.to_str().and_then(|name| Place::of(name.strip_suffix(suffix)?));
            found.extend(place.map(|place| (place, self.path.join(&name))));
        }
        found.sort();
        Ok(found)
    }

    /// The backup in `folder` with the latest revision, among those of all servers with this cluster ID.
    pub(crate) fn furthest_in(folder: &Path, cluster: u128) -> Option<(LogIndex, PathBuf)> {
        let paths = fs::read_dir(folder).ok()?.flatten().map(|entry| entry.path());
        let backups =
            paths.filter(|path| path.extension().is_some_and(|it| it == "backup") && path.is_file());
        backups
            .filter_map(|path| {
                Some((header_of(&path).filter(|it| it.cluster == cluster)?.position.index, path))
            })
            .max()
    }

    /// When the last backup was written.
    pub(crate) fn last_time(&self) -> Option<SystemTime> {
        let times =
            self.list(&self.suffix).ok()?.into_iter().flat_map(|(_, path)| fs::metadata(path)?.modified());
        times.filter(|time| time.elapsed().is_ok()).max()
    }

    /// Creates the folder, if its parent exists.
    pub(crate) fn create(&self) -> io::Result<()> {
        match DirBuilder::new().mode(0o700).create(&self.path) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
            _ => Ok(()),
        }
    }

    /// Writes a backup, and names it once it has been read back. Gives up before the folder has less than
    /// `free_bytes_min`.
    pub(crate) fn write(
        &self,
        mut parts: impl Iterator<Item = io::Result<Bytes>>,
        free_bytes_min: u64,
    ) -> io::Result<(PathBuf, BackupSummary)> {
        self.create()?;
        self.list(&(self.suffix.clone() + PARTIAL))?
            .iter()
            .try_for_each(|(_, path)| fs::remove_file(path))?;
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
        let (last, _) = self.list(&self.suffix)?.pop().unwrap_or_default();
        let rollback = match last.rollbacks.saturating_add(u64::from(revision.0 < last.revision)) {
            0 => String::new(),
            count => format!("-rollback-{count}"),
        };
        let now = OffsetDateTime::now_utc();
        let (date, (hour, minute, second)) = (now.date(), now.to_hms());
        Ok(format!("{date}T{hour:02}{minute:02}{second:02}Z{rollback}-revision-{revision}{}", self.suffix))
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

    /// Deletes all but `kept` backups. The newest stays even if another has its revision and a later time.
    pub(crate) fn prune(&self, newest: &Path, kept: usize) -> io::Result<()> {
        let others =
            self.list(&self.suffix)?.into_iter().rev().map(|(_, path)| path).filter(|path| path != newest);
        others.skip(kept.saturating_sub(1)).try_for_each(fs::remove_file)
    }
}

fn header_of(path: &Path) -> Option<BackupHeader> {
    let (mut file, mut bytes) = (File::open(path).ok()?, vec![0; FIXED_BYTES]);
    file.read_exact(&mut bytes).ok()?;
    bytes.resize(BackupHeader::bytes_of(&bytes).ok()?, 0);
    file.read_exact(&mut bytes[FIXED_BYTES..]).ok()?;
    BackupHeader::decode(&bytes).ok()
}

/// Reads a synced file from the disk, rather than from the system's cache.
fn verify(path: &Path) -> io::Result<BackupSummary> {
    let file = File::open(path)?;
    let _unsupported = raftmap_os::files::drop_cache(&file);
    let read = read_from(&file, Discarded, |_| {});
    read.map(|(summary, _)| summary)
        .map_err(|error| io::Error::other(format!("after it was written, {error}")))
}
