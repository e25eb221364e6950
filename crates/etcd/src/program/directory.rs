//! The data directory. Everything is below `member`, which tools copy, move and delete as a whole:
//!
//! | name | contents |
//! |---|---|
//! | `raftmap` | raftmap's data directory; `raftmap.new` and `raftmap.state` while it is made |
//! | `raftmap.before-N` | the data before `--force-new-cluster`, fenced |
//! | `raftmap.origin` | by which a copy is recognized |
//! | `snap` | an empty folder, by which start scripts know that the member has data |
//! | `wal` | a text file with the name of a segment, with which etcd refuses to start |
//! | `snap.etcd`, `wal.etcd` | etcd's files, after a conversion |
//!
//! Renaming `snap` commits a conversion. Before that, etcd's files are untouched; after it, the next start completes it.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use raftmap_log::{IDENTITY_FILE, Identity, Log, LogOptions, RealDisk, UNFINISHED_FILE, fence};
use raftmap_node::node::discard_if_unused;
use raftmap_node::stopped::Survivor;

use super::convert::{self, BY_SNAPSHOT};
use super::settings::Settings;
use super::{force, misplaced};

/// Where raftmap's data directory is in that of `raftmap etcd`.
pub const DATA_DIRECTORY: &str = "member/raftmap";
const OWN: &str = "raftmap";
const NEW: &str = "raftmap.new";
const NEW_STATE: &str = "raftmap.state";
const ORIGIN: &str = "raftmap.origin";
const SCRATCH: &str = "raftmap.scratch";
const KEPT_SNAP: &str = "snap.etcd";
const KEPT_WAL: &str = "wal.etcd";
const DATABASE: &str = "snap/db";

const GUARD: &str = "wal/0000000000000000-0000000000000000.wal";
const GUARD_NAME: &str = "0000000000000000-0000000000000000.wal";
const GUARD_TEXT: &str = "This member is raftmap. This file keeps etcd from starting an empty cluster here.\n\
    To go back to etcd, restore a snapshot into a new directory.\n";

/// What can be in `member` although it has no data.
const LEFTOVERS: [&str; 7] = [NEW, NEW_STATE, SCRATCH, "guard.new", ORIGIN, "wal.tmp", "lost+found"];

/// Files that show data in the wrong place, by their paths from `--data-dir`.
const MISPLACED: [(&[&str], &str); 2] = [
    (
        &[IDENTITY_FILE, UNFINISHED_FILE],
        "it is a data directory of `raftmap serve`, or the folder `member/raftmap` itself; to restore a backup for \
         this program, run `raftmap restore` with --as-etcd and an empty directory",
    ),
    (
        &["raftmap/identity", DATABASE],
        "it is a folder `member`: set --data-dir to the folder that contains it",
    ),
];

/// The folder `member`, locked until this is dropped.
pub(super) struct Directory {
    path: PathBuf,
    wal_dir: Option<PathBuf>,
    is_forced: bool,
    _lock: File,
}

impl Settings {
    /// For a member that its cluster has rejected, after its server has stopped. If it never got any data, removes its
    /// identity, so that it can be added again. Returns whether it is without data now.
    pub fn is_without_data(&self) -> bool {
        Directory::lock(self).is_ok_and(|directory| directory.is_without_data())
    }
}

impl Directory {
    pub(super) fn lock(
        Settings { data_dir, wal_dir, forces_new_cluster, .. }: &Settings,
    ) -> Result<Self, String> {
        let path = data_dir.join("member");
        let misplaced =
            MISPLACED.iter().find(|(names, _)| names.iter().any(|name| data_dir.join(name).exists()));
        if let Some((_, reason)) = misplaced.filter(|_| !path.join(OWN).exists()) {
            return Err(format!("cannot start on {}: {reason}", data_dir.display()));
        }
        let opened =
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&path).and_then(|()| File::open(&path));
        let lock = opened.map_err(|error| format!("cannot open {}: {error}", path.display()))?;
        lock.try_lock().map_err(|error| {
            format!("cannot lock {}, which another server may be using: {error}", path.display())
        })?;
        Ok(Self { path, wal_dir: wal_dir.clone(), is_forced: *forces_new_cluster, _lock: lock })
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
                if !segments.is_empty() || !self.separate_segments()?.is_empty() {
                    return refuse(format!(
                        "it has data of both raftmap and etcd: move `{OWN}` away, or etcd's log in `wal` or --wal-dir"
                    ));
                }
                self.remove_unfinished()?;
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
            } else if let separate @ [_, ..] = &self.separate_segments()?[..] {
                if !has(DATABASE)? {
                    return refuse("--wal-dir has a log of etcd, but its database is not here".to_owned());
                }
                self.convert(separate)?;
            } else if has(DATABASE)? {
                return refuse(format!("it has a database of etcd, but not its log; {BY_SNAPSHOT}"));
            } else if let Some(found) = self.unknown_content()? {
                return refuse(format!(
                    "it has `{found}`, but no data that a member can start on: move everything away to start without data"
                ));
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

    /// Opens the data without changing it.
    fn look(&self) -> io::Result<Survivor> {
        fs::create_dir_all(self.path.join(SCRATCH))?;
        Survivor::look(&self.own(), &self.path.join(SCRATCH)).map_err(io::Error::other)
    }

    /// Makes this member the only one of a new cluster. Renaming its old data commits that.
    pub(super) fn force_new_cluster(&self, peer_address: &str) -> Result<(), String> {
        let force = || {
            let (state, new) = (self.path.join(NEW_STATE), self.path.join(NEW));
            let is_copy = raftmap_node::node::is_etcd_copy(&self.own())?;
            if let Some(start) = force::run(self.look()?, is_copy, peer_address, &state, &new)? {
                let kept = format!("{OWN}.before-{start}");
                self.rename(OWN, &kept)?;
                let kept = self.path.join(kept);
                fence(&RealDisk, &kept, "--force-new-cluster has made a new cluster of it")
                    .map_err(io::Error::other)?;
                self.complete()?;
                tracing::info!("the data of the old cluster is no longer needed: delete {}", kept.display());
            }
            self.remove_unfinished()
        };
        force().map_err(|error| self.failed(&error))
    }

    /// See [`Settings::is_without_data`].
    pub(super) fn is_without_data(&self) -> bool {
        let check = || {
            if discard_if_unused(&self.own())? {
                fs::remove_file(self.path.join(GUARD))?;
                self.forget_origin()?;
                [OWN, "wal", "snap"].into_iter().try_for_each(|name| fs::remove_dir(self.path.join(name)))?;
            }
            let is_empty = self.unknown_content()?.is_none() && self.separate_segments()?.is_empty();
            Ok::<_, io::Error>(is_empty && self.data_beside().is_none())
        };
        check().unwrap_or(false)
    }

    /// A file beside `member` that has data, as after a copy into the wrong place, and what to do about it.
    pub(super) fn data_beside(&self) -> Option<(PathBuf, &'static str)> {
        misplaced::find(self.path.parent()?, &self.path, is_segment)
    }

    /// The name of a file, or of a folder with content, that may be data.
    fn unknown_content(&self) -> io::Result<Option<String>> {
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_empty = fs::read_dir(entry.path()).is_ok_and(|mut inside| inside.next().is_none());
            if !is_empty && !LEFTOVERS.contains(&&*name) {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    fn failed(&self, error: &io::Error) -> String {
        format!("cannot start on {}: {error}", self.path.display())
    }

    fn segments(&self) -> io::Result<Vec<PathBuf>> {
        segments_in(&self.path.join("wal"))
    }

    fn separate_segments(&self) -> io::Result<Vec<PathBuf>> {
        self.wal_dir.as_deref().map_or(Ok(Vec::new()), segments_in)
    }

    fn convert(&self, segments: &[PathBuf]) -> io::Result<()> {
        let database = File::open(self.path.join(DATABASE))
            .map_err(|error| io::Error::other(format!("{DATABASE}: {error}")))?;
        // A running etcd holds this lock.
        database.try_lock().map_err(|_| io::Error::other("etcd is running on it"))?;
        self.remove_unfinished()?;
        if let Err(error) = convert::run(
            &database,
            segments,
            self.is_forced,
            &self.path.join(NEW_STATE),
            &self.path.join(NEW),
        ) {
            self.remove_unfinished()?;
            return Err(error);
        }
        self.rename("snap", KEPT_SNAP)?;
        self.complete()?;
        let and_log =
            self.wal_dir.as_ref().map_or_else(String::new, |it| format!(" and in {}", it.display()));
        tracing::info!(
            "etcd's files are no longer needed: delete *.etcd in {}{and_log}",
            self.path.display()
        );
        Ok(())
    }

    /// The steps after the commit. Each may have been done already.
    fn complete(&self) -> io::Result<()> {
        if !self.segments()?.is_empty() {
            self.rename("wal", KEPT_WAL)?;
        }
        for segment in self.separate_segments()? {
            fs::rename(&segment, segment.with_extension("etcd"))?;
        }
        self.guard()?;
        self.forget_origin()?;
        self.rename(NEW, OWN)
    }

    /// Removes what is known of an earlier directory with this path.
    fn forget_origin(&self) -> io::Result<()> {
        match fs::remove_file(self.path.join(ORIGIN)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn guard(&self) -> io::Result<()> {
        mark_as_used(&self.path)?;
        self.wal_dir.as_deref().map_or(Ok(()), guard_log)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))?;
        File::open(&self.path)?.sync_all()
    }

    fn remove_unfinished(&self) -> io::Result<()> {
        [NEW, NEW_STATE, SCRATCH].into_iter().try_for_each(|name| {
            match fs::remove_dir_all(self.path.join(name)) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                removed => removed,
            }
        })
    }
}

/// Shows start scripts that `member` has data, and keeps etcd from starting on it.
///
/// # Errors
/// Fails if the disk fails.
pub fn mark_as_used(member: &Path) -> io::Result<()> {
    fs::create_dir_all(member.join("snap"))?;
    guard_log(&member.join("wal"))?;
    File::open(member)?.sync_all()
}

/// An interruption leaves an empty file, which is a guard, too.
fn guard_log(folder: &Path) -> io::Result<()> {
    if is_guard(&folder.join(GUARD_NAME)) {
        return Ok(());
    }
    fs::create_dir_all(folder)?;
    File::create_new(folder.join(GUARD_NAME))?.sync_all()?;
    fs::write(folder.join(GUARD_NAME), GUARD_TEXT)?;
    File::open(folder)?.sync_all()
}

/// The segments of etcd's log, in order.
fn segments_in(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut segments = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        entries => entries?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?,
    };
    segments.retain(|path| is_segment(path));
    segments.sort();
    Ok(segments)
}

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "wal") && !is_guard(path)
}

/// etcd takes the text for a torn write, and cuts it off before it gives up. None of its own segments is empty.
fn is_guard(path: &Path) -> bool {
    let is_small = fs::metadata(path).is_ok_and(|found| found.len() <= GUARD_TEXT.len() as u64);
    is_small && fs::read(path).is_ok_and(|text| text.is_empty() || text == GUARD_TEXT.as_bytes())
}
