//! Notices that a data directory is a copy. kubeadm puts an earlier one back when an upgrade fails, and such a member
//! has forgotten votes and entries that it had promised to keep.
//!
//! A file beside the directory has its inode in the first line, and the peer addresses of the other voters in further
//! ones. A copy has another inode.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use raftmap::peers::Security;

use super::join;

const ASK_EVERY: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub(super) struct Origin {
    file: PathBuf,
    /// The first line for the directory as it is.
    inode: String,
}

impl Origin {
    pub(super) fn of(directory: &Path) -> io::Result<Self> {
        let found = fs::metadata(directory)?;
        // Numbers of inodes are reused.
        let created = found.created().ok().and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
        let inode = format!("{} {}", found.ino(), created.unwrap_or_default().as_nanos());
        Ok(Self { file: directory.with_extension("origin"), inode })
    }

    /// Removes what is known of an earlier directory with this path.
    pub(super) fn forget(directory: &Path) -> io::Result<()> {
        match fs::remove_file(directory.with_extension("origin")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    /// If the directory is a copy: the addresses of the other voters.
    fn others_of_copy(&self) -> Option<Vec<String>> {
        let text = fs::read_to_string(&self.file).ok()?;
        let mut lines = text.lines();
        (lines.next()? != self.inode).then(|| lines.map(str::to_owned).collect())
    }

    /// Returns whether the directory may be an earlier copy. Its server must not vote until a leader has repaired it,
    /// and that cannot be undone. So this waits for a leader, or for the operator's word that nothing is missing.
    pub(super) async fn may_be_old_copy(&self, security: &Security, own_address: &str) -> bool {
        for attempt in 0_u64.. {
            let Some(others) = self.others_of_copy() else { break };
            let answers = others.iter().map(|other| join::ask(security, other, own_address));
            if others.is_empty()
                || futures::future::join_all(answers)
                    .await
                    .into_iter()
                    .flatten()
                    .any(|answer| answer.has_leader)
            {
                return true;
            }
            if attempt % 30 == 0 {
                tracing::warn!(
                    "the data directory is a copy, which may lack recent writes: waiting until the other members have a leader; \
                     if it was copied after this member had stopped for the last time, delete {}",
                    self.file.display()
                );
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
        false
    }

    /// Records the directory as the original.
    pub(super) fn record(&self, other_voters: &[String]) -> io::Result<()> {
        let new = self.file.with_extension("origin.new");
        let mut file = File::create(&new)?;
        [&self.inode].into_iter().chain(other_voters).try_for_each(|line| writeln!(file, "{line}"))?;
        file.sync_all()?;
        fs::rename(new, &self.file)
    }
}
