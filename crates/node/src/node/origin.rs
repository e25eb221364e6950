//! Notices that a data directory is a copy. A file records where the original was:
//!
//! ```text
//! 1835021 1767225600000000000     the inode of a folder with the log, and when it was created; or `copy`
//! host2:7001                      the peer address that the server was given, if any
//! ```
//!
//! Copied files have another inode. The snapshot of a volume has the same, and shows only by another address.
//! A file of version 0.4.0 has only the first line.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use raftmap_log::group_path;
use raftmap_os::descriptors::{is_lack, retry};
use raftmap_raft::GroupId;

/// Whether the data directory of a member in place of etcd is known to be a copy.
///
/// # Errors
/// Fails if the directory cannot be read.
pub fn is_etcd_copy(data_dir: &Path) -> io::Result<bool> {
    Ok(Origin::of(data_dir, GroupId::DEFAULT, true, None)?.is_copy() == Some(true))
}

/// The record of which directory is the original.
#[derive(Clone, Debug)]
pub(super) struct Origin {
    pub(super) file: PathBuf,
    /// The first line of the file, if the directory is the original.
    inode: String,
    /// The peer address that the operator has given to this process.
    pub(super) address: Option<String>,
}

impl Origin {
    pub(super) fn of(
        data_dir: &Path,
        group: GroupId,
        is_etcd: bool,
        address: Option<&str>,
    ) -> io::Result<Self> {
        // The directory that the operator names can be a mount point, which stays if its content is replaced. So the
        // folder is one below it. In place of etcd, the data directory is such a folder.
        let (folder, file) = match is_etcd {
            true => (data_dir.to_owned(), data_dir.with_extension("origin")),
            false => (group_path(data_dir, group), data_dir.join("origin")),
        };
        let found = fs::metadata(folder)?;
        // Numbers of inodes are reused.
        let created = found.created().ok().and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
        let inode = format!("{} {}", found.ino(), created.unwrap_or_default().as_nanos());
        Ok(Self { file, inode, address: address.map(str::to_owned) })
    }

    /// Records the directory as a copy if the server has another address than at its last run, and returns that one.
    /// The cluster's address for it, `logged`, stands in if the record has none.
    ///
    /// Without a record, nothing has moved: the operator has deleted it, or the other servers are too old to answer a copy.
    pub(super) fn notice_move(&self, logged: Option<&str>) -> io::Result<Option<String>> {
        let text = match self.read() {
            Err(error) if is_lack(&error) => return Err(error),
            read => read.unwrap_or_default(),
        };
        let mut lines = text.lines();
        if lines.next() != Some(&self.inode) {
            return Ok(None);
        }
        match (lines.next().or(logged), &self.address) {
            (Some(last), Some(given)) if !last.eq_ignore_ascii_case(given) => {
                self.record_copy().map(|()| Some(last.to_owned()))
            }
            _ => Ok(None),
        }
    }

    /// Whether the record is that of this directory at this address.
    pub(super) fn is_current(&self) -> bool {
        self.read().is_ok_and(|text| text.trim_end() == self.original())
    }

    fn read(&self) -> io::Result<String> {
        retry(|| fs::read_to_string(&self.file))
    }

    fn original(&self) -> String {
        match &self.address {
            Some(address) => format!("{}\n{address}", self.inode),
            None => self.inode.clone(),
        }
    }

    /// Whether the directory is a copy; `None` without a record. One that cannot be read proves no original.
    pub(super) fn is_copy(&self) -> Option<bool> {
        match self.read() {
            Ok(text) => Some(text.lines().next() != Some(&self.inode)),
            Err(error) => (error.kind() != io::ErrorKind::NotFound).then_some(true),
        }
    }

    pub(super) fn record_original(&self) -> io::Result<()> {
        self.record(&self.original())
    }

    /// For a snapshot of a volume, which has the inodes of the original.
    pub(super) fn record_copy(&self) -> io::Result<()> {
        self.record("copy")
    }

    fn record(&self, lines: &str) -> io::Result<()> {
        let new = self.file.with_added_extension("new");
        let mut file = retry(|| File::create(&new))?;
        writeln!(file, "{lines}")?;
        file.sync_all()?;
        fs::rename(new, &self.file)?;
        retry(|| File::open(self.file.with_file_name(".")))?.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_address_than_at_the_last_run_makes_a_copy_for_good() {
        let data = tempfile::tempdir().unwrap();
        fs::create_dir_all(group_path(data.path(), GroupId::DEFAULT)).unwrap();
        let at = |address| Origin::of(data.path(), GroupId::DEFAULT, false, address).unwrap();
        for (case, recorded, logged, given, is_copy) in [
            ("a restart", Some("a:1"), "a:1", Some("A:1"), false),
            ("a move", Some("a:1"), "a:1", Some("b:1"), true),
            ("a move that the cluster expects", Some("a:1"), "b:1", Some("b:1"), true),
            ("a restart before the address is published", Some("b:1"), "a:1", Some("b:1"), false),
            ("a restart after 0.4.0", None, "a:1", Some("a:1"), false),
            ("a move after 0.4.0", None, "a:1", Some("b:1"), true),
            ("a start without the list", Some("a:1"), "b:1", None, false),
        ] {
            at(recorded).record_original().unwrap();
            assert_eq!(at(given).notice_move(Some(logged)).unwrap().is_some(), is_copy, "{case}");
            assert_eq!(at(recorded).is_copy(), Some(is_copy), "{case}");
        }
        fs::remove_file(at(None).file).unwrap();
        assert_eq!(at(Some("b:1")).notice_move(Some("a:1")).unwrap(), None);
    }
}
