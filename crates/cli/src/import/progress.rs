//! The progress file of an import, from which an interrupted import continues.
//!
//! The first line identifies the content that is imported and the cluster. Each further line is a mark: all lines up to
//! that number are acknowledged. A mark is written only after that is true. After a power failure, the last mark may be
//! torn, and is then ignored.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use data_encoding::HEXLOWER;
use raftmap_client::Client;
use raftmap_client::cluster::Members;
use raftmap_log::LockedFile;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::lines::Format;
use crate::exit::Failure;

/// The minimum time between two marks.
const MARK_INTERVAL: Duration = Duration::from_millis(200);

/// More than the longest possible line: the longest key takes 64 KiB in hexadecimal.
const LINE_BYTES_MAX: u64 = 256 << 10;

/// Identifies what is imported, and into which cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ImportIdentity {
    /// The version of the file format.
    raftmap_import: u32,
    /// The hash of the imported content.
    xxh3: String,
    format: Format,
    cluster: String,
}

impl ImportIdentity {
    pub(super) fn new(content: u128, format: Format, members: &Members) -> Self {
        let xxh3 = HEXLOWER.encode(&content.to_be_bytes());
        Self { raftmap_import: 1, xxh3, format, cluster: cluster(members) }
    }
}

/// A hash of the cluster's ID, its initial members and the backup that it was restored from. The current members are
/// not included, because they can change.
fn cluster(members: &Members) -> String {
    let mut text = HEXLOWER.encode(&members.cluster_id);
    for member in &members.initial_members {
        text.push_str(&format!("\n{} {} {}", member.id, member.peer_address, member.client_address));
    }
    if let Some(from) = &members.restored_from {
        text.push_str(&format!("\n{} {} {}", from.revision, from.term, HEXLOWER.encode(&from.digest)));
    }
    HEXLOWER.encode(&xxh3_128(text.as_bytes()).to_be_bytes())
}

/// A checkpoint of the import.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Mark {
    /// Everything up to this line number is written.
    pub(super) through: u64,
    /// A written key, to check that this is still the same map. The cluster ID is not enough: it stays the same if a
    /// cluster has lost all data and was created again.
    pub(super) witness: Option<Witness>,
}

/// A key and the revision at which it was written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Witness {
    pub(super) key_hex: String,
    pub(super) revision: u64,
}

impl Witness {
    pub(super) fn new(key: &[u8], revision: u64) -> Self {
        Self { key_hex: HEXLOWER.encode(key), revision }
    }
}

/// Why an import cannot continue.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProgressError {
    /// An operation on the file failed.
    #[error("cannot {0} {path}: {2}", path = .1.display())]
    Io(&'static str, PathBuf, #[source] io::Error),
    /// Another import uses the file.
    #[error("{} is in use: another import of the file is running", .0.display())]
    InUse(PathBuf),
    /// The file is not a progress file.
    #[error(
        "{} exists, but is not a progress file of this raftmap version: remove it, or set another file with --progress",
        .0.display()
    )]
    Foreign(PathBuf),
    /// The content of the imported file has changed.
    #[error(
        "the file has changed since an import of it was interrupted ({}): to import it as it is now, use --restart",
        .0.display()
    )]
    OtherContent(PathBuf),
    /// The lines were read in another format.
    #[error(
        "an import of the file with another --format was interrupted ({}): to start over, use --restart",
        .0.display()
    )]
    OtherFormat(PathBuf),
    /// The cluster is a different one.
    #[error(
        "an import of the file into another cluster was interrupted ({}): if this is the right cluster, use --restart",
        .0.display()
    )]
    OtherCluster(PathBuf),
    /// The map does not contain what the earlier import wrote.
    #[error(
        "an import of the file was interrupted ({}), and the last key that it wrote has changed since, or the map was lost: to \
         start over, use --restart",
        .0.display()
    )]
    OtherMap(PathBuf),
}

impl From<ProgressError> for Failure {
    fn from(error: ProgressError) -> Self {
        let message = format!("{error}\nNothing was written.");
        match error {
            ProgressError::Io(..) | ProgressError::InUse(_) => Self::Failed(message),
            _ => Self::Usage(message),
        }
    }
}

/// The progress of a running import.
pub(super) struct Progress {
    path: PathBuf,
    file: LockedFile,
    mark: Mark,
    marked_at: Instant,
    /// Whether the last mark has been written.
    is_marked: bool,
    /// The next request, in the order of the file, that is not acknowledged yet, and the later ones that already are.
    next: u64,
    waiting: BTreeMap<u64, (u64, Option<Witness>)>,
}

impl Progress {
    /// Opens or creates the file, and locks it. Continues from its last mark if the content and the cluster are the
    /// same, unless `restart` is set.
    ///
    /// # Errors
    /// If the file cannot be read or written, belongs to something else, or is used by another import.
    pub(super) fn open(path: &Path, identity: &ImportIdentity, restart: bool) -> Result<Self, ProgressError> {
        let failed = |operation| move |error| ProgressError::Io(operation, path.to_owned(), error);
        // Only the owner may read the file, because it contains keys.
        let opened =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path);
        let mut file = match LockedFile::new(opened.map_err(failed("open"))?) {
            Ok(file) => file,
            Err(TryLockError::WouldBlock) => return Err(ProgressError::InUse(path.to_owned())),
            Err(TryLockError::Error(error)) => return Err(failed("lock")(error)),
        };
        let (mark, valid) = match read(&file, identity, path)? {
            Some((earlier, mark, valid)) if !restart => {
                check(&earlier, identity, path)?;
                (mark, valid)
            }
            _ => (Mark::default(), 0),
        };
        file.set_len(valid).map_err(failed("write"))?;
        file.seek(SeekFrom::Start(valid)).map_err(failed("write"))?;
        if valid == 0 {
            append(&mut file, identity).and_then(|()| file.sync_data()).map_err(failed("write"))?;
        }
        let path = path.to_owned();
        let (marked_at, waiting) = (Instant::now(), BTreeMap::new());
        Ok(Self { path, file, mark, marked_at, is_marked: true, next: 0, waiting })
    }

    /// Checks that the map contains the latest key that the earlier import wrote.
    ///
    /// # Errors
    /// If it does not, or the read fails.
    pub(super) async fn check_map(&self, client: &Client) -> Result<(), Failure> {
        let Some(Witness { key_hex, revision }) = &self.mark.witness else { return Ok(()) };
        let foreign = |_| ProgressError::Foreign(self.path.clone());
        let key = HEXLOWER.decode(key_hex.as_bytes()).map_err(foreign)?;
        let entry = client.get(key).await.map_err(Failure::of_read)?;
        match entry {
            Some(entry) if entry.revision == *revision => Ok(()),
            _ => Err(ProgressError::OtherMap(self.path.clone()).into()),
        }
    }

    /// The last line that an earlier import completed. Without a witness, this is 0, because nothing shows that the map
    /// still has those lines.
    pub(super) fn through(&self) -> u64 {
        self.mark.witness.as_ref().map_or(0, |_| self.mark.through)
    }

    /// Records an acknowledged request. Requests are numbered from 0, in the order of the file.
    pub(super) fn acknowledge(&mut self, written: &Written) -> io::Result<()> {
        self.waiting.insert(written.request, (written.through, written.witness.clone()));
        while let Some((through, witness)) = self.waiting.remove(&self.next) {
            self.next += 1;
            self.is_marked = false;
            self.mark.through = through;
            // Keep the witness with the highest revision. If the map has lost any write, it has lost this one, too.
            let known = self.mark.witness.as_ref().map_or(0, |known| known.revision);
            if let Some(witness) = witness.filter(|witness| witness.revision > known) {
                self.mark.witness = Some(witness);
            }
        }
        if self.marked_at.elapsed() < MARK_INTERVAL { Ok(()) } else { self.write() }
    }

    /// Writes a mark if there is progress since the last one.
    pub(super) fn write(&mut self) -> io::Result<()> {
        if !self.is_marked {
            append(&mut self.file, &self.mark)?;
            (self.is_marked, self.marked_at) = (true, Instant::now());
        }
        Ok(())
    }

    /// Removes the file when there is nothing to continue from.
    pub(super) fn remove(self) -> Result<(), Failure> {
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(Failure::io("remove", &self.path, &error))
            }
            _ => Ok(()),
        }
    }
}

fn append(file: &mut File, line: &impl Serialize) -> io::Result<()> {
    let mut text = serde_json::to_vec(line)?;
    text.push(b'\n');
    // A single write ensures that a killed process has written either the whole line or nothing.
    file.write_all(&text)
}

/// Reads the identity, the last mark, and the length of the valid lines in bytes. Returns `None` if the file is empty,
/// or contains only the incomplete first line of the same import. Reads line by line, because a long import writes many
/// marks.
fn read(
    file: &File,
    identity: &ImportIdentity,
    path: &Path,
) -> Result<Option<(ImportIdentity, Mark, u64)>, ProgressError> {
    let foreign = || ProgressError::Foreign(path.to_owned());
    let mut reader = BufReader::new(file);
    let mut next = |line: &mut Vec<u8>| -> Result<bool, ProgressError> {
        line.clear();
        let read = reader.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', line);
        read.map_err(|error| ProgressError::Io("read", path.to_owned(), error))?;
        Ok(line.ends_with(b"\n"))
    };
    let mut line = Vec::new();
    if !next(&mut line)? {
        let is_partial = serde_json::to_vec(identity).is_ok_and(|first| first.starts_with(&line));
        return if is_partial { Ok(None) } else { Err(foreign()) };
    }
    let earlier: ImportIdentity = serde_json::from_slice(&line).map_err(|_| foreign())?;
    let (mut mark, mut valid) = (Mark::default(), line.len() as u64);
    while next(&mut line)? {
        let Ok(later) = serde_json::from_slice(&line) else { break };
        mark = later;
        valid += line.len() as u64;
    }
    Ok(Some((earlier, mark, valid)))
}

fn check(earlier: &ImportIdentity, now: &ImportIdentity, path: &Path) -> Result<(), ProgressError> {
    let path = || path.to_owned();
    match () {
        () if earlier.raftmap_import != now.raftmap_import => Err(ProgressError::Foreign(path())),
        () if earlier.cluster != now.cluster => Err(ProgressError::OtherCluster(path())),
        () if earlier.xxh3 != now.xxh3 => Err(ProgressError::OtherContent(path())),
        () if earlier.format != now.format => Err(ProgressError::OtherFormat(path())),
        () => Ok(()),
    }
}

/// An acknowledged request.
pub(super) struct Written {
    /// The position of the request in the order of the file, from 0.
    pub(super) request: u64,
    pub(super) lines: u64,
    /// How many of these lines were skipped because they have expired.
    pub(super) expired: u64,
    /// The number of its last line.
    pub(super) through: u64,
    /// One of its keys that does not expire.
    pub(super) witness: Option<Witness>,
}

#[cfg(test)]
mod tests {
    use raftmap_client::cluster::MemberAddresses;

    use super::*;

    fn identity(content: u128, cluster: &'static [u8]) -> ImportIdentity {
        let member = MemberAddresses { id: 1, ..MemberAddresses::default() };
        let mut members = Members::default();
        (members.cluster_id, members.initial_members) = (cluster.into(), vec![member]);
        ImportIdentity::new(content, Format::Tsv, &members)
    }

    fn written(request: u64, through: u64, witness: Option<u64>) -> Written {
        let witness = witness.map(|revision| Witness::new(b"k", revision));
        Written { request, lines: 1, expired: 0, through, witness }
    }

    #[test]
    fn a_mark_covers_only_acknowledged_lines() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("p");
        let identity = identity(1, b"c");
        let mut progress = Progress::open(&path, &identity, false).unwrap();
        for (request, through, witness) in [(2, 30, Some(9)), (1, 20, None)] {
            progress.acknowledge(&written(request, through, witness)).unwrap();
        }
        assert_eq!(progress.mark.through, 0, "the first request may not be written");
        progress.acknowledge(&written(0, 10, Some(7))).unwrap();
        progress.acknowledge(&written(3, 40, None)).unwrap();
        progress.acknowledge(&written(5, 60, Some(12))).unwrap();
        progress.write().unwrap();
        drop(progress);
        let progress = Progress::open(&path, &identity, false).unwrap();
        let expected = Mark { through: 40, witness: Some(Witness::new(b"k", 9)) };
        assert_eq!((&progress.mark, progress.through()), (&expected, 40));
        progress.remove().unwrap();
        assert!(!path.exists());
    }

    #[test]
    fn progress_applies_to_one_content_and_one_cluster() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("p");
        let mut first = Progress::open(&path, &identity(1, b"c"), false).unwrap();
        first.acknowledge(&written(0, 10, Some(7))).unwrap();
        first.write().unwrap();
        let refused = |identity: &ImportIdentity| Progress::open(&path, identity, false).err().unwrap();
        assert!(matches!(refused(&identity(1, b"c")), ProgressError::InUse(_)));
        drop(first);
        assert!(matches!(refused(&identity(2, b"c")), ProgressError::OtherContent(_)));
        assert!(matches!(refused(&identity(1, b"d")), ProgressError::OtherCluster(_)));
        let other_format = ImportIdentity { format: Format::Jsonl, ..identity(1, b"c") };
        assert!(matches!(refused(&other_format), ProgressError::OtherFormat(_)));
        assert_eq!(Progress::open(&path, &identity(1, b"c"), false).unwrap().through(), 10);
        assert_eq!(Progress::open(&path, &identity(2, b"d"), true).unwrap().through(), 0);
        assert_eq!(
            Progress::open(&path, &identity(2, b"d"), false).unwrap().through(),
            0,
            "the old marks are gone"
        );
    }

    #[test]
    fn a_torn_mark_is_ignored_and_other_files_are_not_changed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("p");
        let identity = identity(1, b"c");
        let mut progress = Progress::open(&path, &identity, false).unwrap();
        progress.acknowledge(&written(0, 10, Some(7))).unwrap();
        progress.write().unwrap();
        let whole = fs::read(&path).unwrap();
        drop(progress);
        for torn in [&b"{\"through\":99"[..], b"\0\0\0\0\n", b"\n"] {
            fs::write(&path, [&whole, torn].concat()).unwrap();
            assert_eq!(Progress::open(&path, &identity, false).unwrap().through(), 10);
            assert_eq!(fs::read(&path).unwrap(), whole, "the torn mark is truncated");
        }
        let first = serde_json::to_vec(&identity).unwrap();
        for end in 0..=first.len() {
            fs::write(&path, &first[..end]).unwrap();
            assert_eq!(Progress::open(&path, &identity, false).unwrap().through(), 0, "cut off at {end}");
        }
        for foreign in ["apple\t3\n", "{}\n", "{\"raft\""] {
            fs::write(&path, foreign).unwrap();
            for restart in [false, true] {
                let refused = Progress::open(&path, &identity, restart);
                assert!(matches!(refused, Err(ProgressError::Foreign(_))), "{foreign}");
            }
            assert_eq!(fs::read_to_string(&path).unwrap(), foreign);
        }
        // The file is sparse and larger than memory: it must not be read as a whole.
        File::create(&path).unwrap().set_len(1 << 36).unwrap();
        assert!(matches!(Progress::open(&path, &identity, true), Err(ProgressError::Foreign(_))));
    }
}
