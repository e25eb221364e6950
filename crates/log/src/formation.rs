//! The file `formation` of a group records whether the server belongs to a cluster yet.
//!
//! The first start creates it. When the cluster has formed, the file lists the data directories of the initial members.
//! A server that joins a cluster later removes the file.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use raftmap_raft::NodeId;

use crate::disk::Disk;
use crate::error::LogError;
use crate::text_file::{make_text, read_text};

const FORMATION: &str = "formation";
const FORMATION_NEW: &str = "formation.new";
const TITLE: &str = "# With which data directories this cluster formed, if it has. Written by the server; do not change it.\n";
const VERSION: u32 = 1;
/// A thousand members need 60 KiB.
const BYTES_MAX: u64 = 1 << 20;

/// How the server's cluster formed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Formation {
    /// The server does not belong to a cluster yet: none of its votes or acknowledgements have counted.
    Pending,
    /// The cluster formed with these initial members.
    Formed(FormationRecord),
}

/// The initial members of a cluster at the time when it formed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FormationRecord {
    /// The highest feature level that all their versions supported.
    pub level: u8,
    /// The incarnation of each member's data directory.
    pub incarnations: BTreeMap<NodeId, u128>,
}

/// Access to the stored formation. One thread at a time may use it.
pub struct FormationFile<D: Disk> {
    disk: D,
    folder: PathBuf,
    /// Keeps the data directory locked.
    _lock: Arc<D::Lock>,
}

impl<D: Disk> FormationFile<D> {
    pub(crate) fn new(disk: D, folder: PathBuf, lock: Arc<D::Lock>) -> Self {
        Self { disk, folder, _lock: lock }
    }

    /// Durably replaces the stored formation. `None`: the server joined its cluster in another way.
    ///
    /// # Errors
    /// If the disk fails. Either the old or the new formation is stored then.
    pub fn store(&self, formation: Option<&Formation>) -> Result<(), LogError> {
        let (path, new) = (self.folder.join(FORMATION), self.folder.join(FORMATION_NEW));
        match formation {
            Some(formation) => {
                make_text(&self.disk, &new, &formation.to_text())?;
                self.disk.rename(&new, &path).map_err(LogError::io("rename", &new))?;
            }
            None => match self.disk.remove(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(LogError::io("remove", &path)(error));
                }
                _ => {}
            },
        }
        self.disk.sync_dir(&self.folder).map_err(LogError::io("sync", &self.folder))
    }
}

/// Reads the stored formation. An unreadable file counts as missing: a server with an empty log is new in any case, and
/// any other one that has not joined its cluster is flagged as damaged.
pub(crate) fn read<D: Disk>(disk: &D, folder: &Path) -> Result<Option<Formation>, LogError> {
    let names = disk.list(folder).map_err(LogError::io("list", folder))?;
    if !names.iter().any(|name| name == FORMATION) {
        return Ok(None);
    }
    let text = read_text(disk, &folder.join(FORMATION), BYTES_MAX)?;
    Ok(text.as_deref().and_then(Formation::parse))
}

impl Formation {
    fn to_text(&self) -> String {
        let mut text = format!("{TITLE}version = {VERSION}\n");
        if let Self::Formed(FormationRecord { level, incarnations }) = self {
            text.push_str(&format!("level = {level}\n"));
            for (id, incarnation) in incarnations {
                writeln!(text, "incarnation = {id} {incarnation:032x}")
                    .expect("writing to a string cannot fail");
            }
        }
        let checksum = crc32c::crc32c(text.as_bytes());
        writeln!(text, "checksum = {checksum:08x}").expect("writing to a string cannot fail");
        text
    }

    /// Parses the output of [`Self::to_text`]; `None` for any other text.
    fn parse(text: &str) -> Option<Self> {
        let mut lines = text.strip_prefix(TITLE)?.lines().skip(1).peekable();
        let level = lines.next_if(|line| line.starts_with("level = "));
        let formation = match level {
            None => Self::Pending,
            Some(level) => {
                let mut founders = FormationRecord {
                    level: level["level = ".len()..].parse().ok()?,
                    ..FormationRecord::default()
                };
                while let Some(line) = lines.next_if(|line| line.starts_with("incarnation = ")) {
                    let (id, incarnation) = line["incarnation = ".len()..].split_once(' ')?;
                    let incarnation = u128::from_str_radix(incarnation, 16).ok()?;
                    founders.incarnations.insert(NodeId(id.parse().ok()?), incarnation);
                }
                Self::Formed(founders)
            }
        };
        (formation.to_text() == text).then_some(formation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn formed() -> Formation {
        let incarnations = [(NodeId(1), 0xBEEF), (NodeId(2), u128::MAX)].into();
        Formation::Formed(FormationRecord { level: 5, incarnations })
    }

    #[test]
    fn the_text_can_be_read_by_a_person() {
        let text = formed().to_text();
        let body = "version = 1\n\
                    level = 5\n\
                    incarnation = 1 0000000000000000000000000000beef\n\
                    incarnation = 2 ffffffffffffffffffffffffffffffff\n\
                    checksum = ";
        assert!(text.starts_with(&format!("{TITLE}{body}")), "{text}");
    }

    #[test]
    fn only_the_exact_text_is_accepted() {
        for formation in [Formation::Pending, formed()] {
            let text = formation.to_text();
            assert_eq!(Formation::parse(&text), Some(formation));
            for wrong in [
                text.replace("version = 1", "version = 2"),
                text.replace("beef", "bee0"),
                text[..60].to_owned(),
            ] {
                assert!(wrong == text || Formation::parse(&wrong).is_none(), "{wrong}");
            }
            assert_eq!(Formation::parse(&format!("{text}\n")), None);
        }
    }
}
