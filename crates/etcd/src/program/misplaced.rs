//! Finds data that was put into the data directory, but not where a member starts from.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use raftmap_log::{IDENTITY_FILE, UNFINISHED_FILE};
use raftmap_node::backup::is_backup;

use crate::database::is_database;

/// The search must stay short, even if `--data-dir` names a large folder by mistake.
const ENTRIES_MAX: usize = 10_000;
const HEAD_BYTES: u64 = 32;
/// A snapshot is a database of whole pages, and a SHA-256 hash.
const PAGE_BYTES_MIN: u64 = 512;
const HASH_BYTES: u64 = 32;
const SEGMENT_NAME: &str = "0000000000000000-0000000000000000.wal";

/// What a file is. The files of a member come first, since they are probably newer than a copy beside them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    OfMember,
    Backup,
    Snapshot,
}

/// A file below `folder` that has data, with what to do about it.
pub(super) fn find(
    folder: &Path,
    skipped: &Path,
    is_segment: impl Fn(&Path) -> bool,
) -> Option<(PathBuf, &'static str)> {
    let files = files_below(folder, skipped).into_iter();
    let (kind, file) = files.filter_map(|file| Some((kind_of(&file, &is_segment)?, file))).min()?;
    let remedy = match kind {
        Kind::OfMember => "the data of a member, but not where it belongs: correct --data-dir",
        Kind::Backup => {
            "a backup: to start from it, run `raftmap restore` with --as-etcd and an empty directory"
        }
        Kind::Snapshot => "a snapshot: to start from it, run `etcdutl snapshot restore` with a new directory",
    };
    Some((file, remedy))
}

/// Hidden folders are left out: file systems show their own snapshots there, which nobody can move away.
fn files_below(folder: &Path, skipped: &Path) -> Vec<PathBuf> {
    let (mut found, mut nth) = (vec![folder.to_owned()], 0);
    while let Some(path) = found.get(nth) {
        let is_hidden = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        if nth == 0 || (!is_hidden && (path.parent() == Some(folder) || !path.is_symlink())) {
            let inside = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
            let room = ENTRIES_MAX.saturating_sub(found.len());
            found.extend(inside.filter(|path| path != skipped).take(room));
        }
        nth += 1;
    }
    found.retain(|path| path.is_file());
    found
}

/// Other programs have files named `identity` or `*.wal`, too, and use bbolt.
fn kind_of(file: &Path, is_segment: impl Fn(&Path) -> bool) -> Option<Kind> {
    let has_name_of_segment = file.file_name().is_some_and(|name| name.len() == SEGMENT_NAME.len());
    if [UNFINISHED_FILE, "snap/db", "snap.etcd/db"].iter().any(|name| file.ends_with(name))
        || (file.ends_with(IDENTITY_FILE) && file.with_file_name("group-1").is_dir())
        || (has_name_of_segment && is_segment(file))
    {
        return Some(Kind::OfMember);
    }
    let (opened, mut head) = (File::open(file).ok()?, Vec::new());
    let has_hash = opened.metadata().ok()?.len() % PAGE_BYTES_MIN == HASH_BYTES;
    opened.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
    let is_snapshot = is_database(&head) && (has_hash || file.ends_with("db"));
    is_backup(&head).then_some(Kind::Backup).or(is_snapshot.then_some(Kind::Snapshot))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_a_member_go_before_copies_and_those_of_other_programs_do_not_count() {
        let folder = tempfile::tempdir().unwrap();
        let add = |name: &str, content: &[u8]| {
            let path = folder.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(&path, content)).unwrap();
            find(folder.path(), &folder.path().join("member"), |_| true).map(|(file, _)| file == path)
        };
        let database = |bytes: usize| [&[0; 16][..], b"\xed\xda\x0c\xed", &vec![0; bytes - 20]].concat();
        for name in
            ["identity", "other/1.wal", "other/raft.db", ".snapshot/daily/member/snap/db", "member/snap/db"]
        {
            assert_eq!(add(name, &database(4096)), None, "{name}");
        }
        assert_eq!(add("saved", &database(4096 + 32)), Some(true));
        assert_eq!(add("shop.backup", b"raftmapB"), Some(true));
        assert_eq!(add("very/deep/member/snap/db", b""), Some(true));
    }
}
