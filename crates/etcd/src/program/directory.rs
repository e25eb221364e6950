//! The data directory. Everything is below `member`, which tools copy, move and delete as a whole:
//!
//! | name | contents |
//! |---|---|
//! | `raftmap` | raftmap's data directory; `raftmap.new` and `raftmap.state` while it is made |
//! | `wal` | a text file with the name of a segment, with which etcd refuses to start |
//! | `snap.etcd`, `wal.etcd` | etcd's files, after a conversion |
//!
//! Renaming `snap` commits a conversion. Before that, etcd's files are untouched; after it, the next start completes it.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use raftmap_log::{Identity, Log, LogOptions, RealDisk};

use super::convert::{self, BY_SNAPSHOT};
use super::origin::Origin;

/// Where raftmap's data directory is in that of `raftmap etcd`.
pub const DATA_DIRECTORY: &str = "member/raftmap";
const OWN: &str = "raftmap";
const NEW: &str = "raftmap.new";
const NEW_STATE: &str = "raftmap.state";
const KEPT_SNAP: &str = "snap.etcd";
const KEPT_WAL: &str = "wal.etcd";
const DATABASE: &str = "snap/db";

const GUARD: &str = "wal/0000000000000000-0000000000000000.wal";
const GUARD_TEXT: &str = "This member is raftmap. This file keeps etcd from starting an empty cluster here.\n\
    To go back to etcd, restore a snapshot into a new directory.\n";

/// The folder `member`, locked until this is dropped.
pub(super) struct Directory {
    path: PathBuf,
    _lock: File,
}

impl Directory {
    pub(super) fn lock(data_dir: &Path) -> Result<Self, String> {
        let path = data_dir.join("member");
        let opened =
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&path).and_then(|()| File::open(&path));
        let lock = opened.map_err(|error| format!("cannot open {}: {error}", path.display()))?;
        lock.try_lock().map_err(|error| {
            format!("cannot lock {}, which another server may be using: {error}", path.display())
        })?;
        Ok(Self { path, _lock: lock })
    }

    pub(super) fn own(&self) -> PathBuf {
        self.path.join(OWN)
    }

    /// Makes the directory ready for a start, if it has data of raftmap or of etcd. Returns whether it has.
    pub(super) fn prepare(&self) -> Result<bool, String> {
        let prepare = || {
            let (has, segments) = (|name| self.path.join(name).try_exists(), self.segments()?);
            let refuse = |reason: String| Err(io::Error::other(reason));
            if has(OWN)? {
                if !segments.is_empty() {
                    return refuse(format!(
                        "it has data of both raftmap and etcd: move `{OWN}` or `wal` away"
                    ));
                }
                self.guard()?;
            } else if has(KEPT_SNAP)? {
                if !has(NEW)? || (has(DATABASE)? && !segments.is_empty()) {
                    return refuse(format!(
                        "`{KEPT_SNAP}` is from an earlier conversion, whose result is gone: use a new directory"
                    ));
                }
                self.complete()?;
            } else if !segments.is_empty() {
                self.convert(&segments)?;
            } else if has(GUARD)? && has(NEW)? {
                self.complete()?;
            } else if has(GUARD)? {
                return refuse(format!(
                    "its folder `{OWN}` is gone: put it back, or delete everything here to start without data"
                ));
            } else if has(DATABASE)? {
                return refuse(format!("it has a database of etcd, but not its log; {BY_SNAPSHOT}"));
            } else {
                return Ok(false);
            }
            Ok(true)
        };
        prepare().map_err(|error| self.failed(&error))
    }

    /// Creates the data of a server that has none.
    pub(super) fn create(&self, identity: &Identity) -> Result<(), String> {
        let create = || {
            self.remove_unfinished()?;
            Log::init(&RealDisk, &self.path.join(NEW), identity, &LogOptions::default())
                .map_err(io::Error::other)?;
            self.complete()
        };
        create().map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &io::Error) -> String {
        format!("cannot start on {}: {error}", self.path.display())
    }

    /// The segments of etcd's log, in order.
    fn segments(&self) -> io::Result<Vec<PathBuf>> {
        let mut segments = match fs::read_dir(self.path.join("wal")) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            entries => entries?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?,
        };
        segments.retain(|path| path.extension().is_some_and(|it| it == "wal") && !is_guard(path));
        segments.sort();
        Ok(segments)
    }

    fn convert(&self, segments: &[PathBuf]) -> io::Result<()> {
        let database = File::open(self.path.join(DATABASE))
            .map_err(|error| io::Error::other(format!("{DATABASE}: {error}")))?;
        // A running etcd holds this lock.
        database.try_lock().map_err(|_| io::Error::other("etcd is running on it"))?;
        self.remove_unfinished()?;
        if let Err(error) =
            convert::run(&database, segments, &self.path.join(NEW_STATE), &self.path.join(NEW))
        {
            self.remove_unfinished()?;
            return Err(error);
        }
        self.rename("snap", KEPT_SNAP)?;
        self.complete()?;
        tracing::info!(
            "etcd's files are no longer needed: delete {KEPT_SNAP} and {KEPT_WAL} in {}",
            self.path.display()
        );
        Ok(())
    }

    /// The steps after the commit. Each may have been done already.
    fn complete(&self) -> io::Result<()> {
        if !self.segments()?.is_empty() {
            self.rename("wal", KEPT_WAL)?;
        }
        self.guard()?;
        Origin::forget(&self.own())?;
        self.rename(NEW, OWN)
    }

    fn guard(&self) -> io::Result<()> {
        if is_guard(&self.path.join(GUARD)) {
            return Ok(());
        }
        fs::create_dir_all(self.path.join("wal"))?;
        let mut file = File::create(self.path.join("guard.new"))?;
        file.write_all(GUARD_TEXT.as_bytes()).and_then(|()| file.sync_all())?;
        self.rename("guard.new", GUARD)?;
        File::open(self.path.join("wal"))?.sync_all()
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))?;
        File::open(&self.path)?.sync_all()
    }

    fn remove_unfinished(&self) -> io::Result<()> {
        [NEW, NEW_STATE].into_iter().try_for_each(|name| match fs::remove_dir_all(self.path.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        })
    }
}

/// etcd takes the text for a torn write, and cuts it off before it gives up. None of its own segments is empty.
fn is_guard(path: &Path) -> bool {
    let is_small = fs::metadata(path).is_ok_and(|found| found.len() <= GUARD_TEXT.len() as u64);
    is_small && fs::read(path).is_ok_and(|text| text.is_empty() || text == GUARD_TEXT.as_bytes())
}
