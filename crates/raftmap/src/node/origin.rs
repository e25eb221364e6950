//! Notices that a data directory is a copy: a file records the inode of a folder with the log, and a copy has another.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use raftmap_log::group_path;
use raftmap_raft::GroupId;

/// Whether the data directory of a member in place of etcd is known to be a copy.
///
/// # Errors
/// Fails if the directory cannot be read.
pub fn is_etcd_copy(data_dir: &Path) -> io::Result<bool> {
    Ok(Origin::of(data_dir, GroupId::DEFAULT, true)?.is_copy() == Some(true))
}

/// The record of which directory is the original.
#[derive(Clone, Debug)]
pub(super) struct Origin {
    pub(super) file: PathBuf,
    /// The first line of the file, if the directory is the original.
    inode: String,
}

impl Origin {
    pub(super) fn of(data_dir: &Path, group: GroupId, is_etcd: bool) -> io::Result<Self> {
        // The directory that the operator names can be a mount point, which stays if its content is replaced. So the
        // folder is one below it. In place of etcd, the data directory is such a folder.
        let (folder, file) = match is_etcd {
            true => (data_dir.to_owned(), data_dir.with_extension("origin")),
            false => (group_path(data_dir, group), data_dir.join("origin")),
        };
        let found = fs::metadata(folder)?;
        // Numbers of inodes are reused.
        let created = found.created().ok().and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
        Ok(Self { file, inode: format!("{} {}", found.ino(), created.unwrap_or_default().as_nanos()) })
    }

    /// Whether the directory is a copy; `None` without a record. One that cannot be read proves no original.
    pub(super) fn is_copy(&self) -> Option<bool> {
        match fs::read_to_string(&self.file) {
            Ok(text) => Some(text.lines().next() != Some(&self.inode)),
            Err(error) => (error.kind() != io::ErrorKind::NotFound).then_some(true),
        }
    }

    pub(super) fn record_original(&self) -> io::Result<()> {
        self.record(&self.inode)
    }

    /// For a snapshot of a volume, which has the inodes of the original.
    pub(super) fn record_copy(&self) -> io::Result<()> {
        self.record("copy")
    }

    fn record(&self, line: &str) -> io::Result<()> {
        let new = self.file.with_added_extension("new");
        let mut file = File::create(&new)?;
        writeln!(file, "{line}")?;
        file.sync_all()?;
        fs::rename(new, &self.file)?;
        File::open(self.file.with_file_name("."))?.sync_all()
    }
}
