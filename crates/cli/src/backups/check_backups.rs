//! `raftmap check`, for a backup and for a folder of them.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use indicatif::ProgressBar;
use raftmap_node::backup::{BackupSummary, is_backup};
use serde_json::{Value, json};

use super::backup_file::{self, BackupFile};
use super::cluster_label::{ClusterLabel, OnlyIdentity};
use crate::exit::Failure;
use crate::io::output::{self, counted};

/// An intact backup.
struct Checked<'a> {
    path: &'a Path,
    summary: BackupSummary,
    cluster: ClusterLabel,
}

impl<'a> Checked<'a> {
    fn of(path: &'a Path) -> Result<Self, Failure> {
        let mut identity = None;
        let (summary, _) = BackupFile::open(path)?.read(OnlyIdentity(&mut identity))?;
        Ok(Self { path, cluster: ClusterLabel::of_backup(&summary.header, identity), summary })
    }

    fn as_json(&self) -> Value {
        let (BackupSummary { header, keys, bytes, digest }, hex) =
            (&self.summary, |it: u128| format!("{it:032x}"));
        json!({
            "whole": true,
            "file": self.path.to_string_lossy(),
            "cluster": self.cluster.name,
            "cluster_id": self.cluster.id.map(hex),
            "cluster_identity": self.cluster.identity.map(hex),
            "revision": header.position.index.0,
            "keys": keys,
            "bytes": bytes,
            "xxh3": hex(*digest),
            "made_at_ms": header.made_at_ms,
        })
    }

    fn as_row(&self) -> [String; 5] {
        let BackupSummary { header, keys, .. } = &self.summary;
        let (time, revision) = (output::utc(header.made_at_ms), header.position.index.to_string());
        [self.cluster.to_string(), time, keys.to_string(), revision, self.path.display().to_string()]
    }
}

fn problem_as_json(path: &Path, failure: &Failure) -> Value {
    json!({ "whole": false, "file": path.to_string_lossy(), "problem": failure.to_string() })
}

pub(crate) fn one(path: &Path, as_json: bool) -> Result<(), Failure> {
    let checked = Checked::of(path);
    if let (Err(failure @ Failure::Damaged(_)), true) = (&checked, as_json) {
        output::json(&problem_as_json(path, failure))?;
    }
    if as_json {
        return output::json(&checked?.as_json());
    }
    let Checked { summary, cluster, .. } = checked?;
    output::line(&format!(
        "{}: ok: {}\nxxh3 {:032x}",
        path.display(),
        describe(&summary, &cluster),
        summary.digest
    ))
}

pub(crate) fn describe(BackupSummary { header, keys, .. }: &BackupSummary, cluster: &ClusterLabel) -> String {
    let (revision, keys) = (header.position.index, counted(*keys, "key"));
    format!("revision {revision}, {keys}, cluster {cluster}, {}", backup_file::describe(header))
}

/// The entries of a folder.
pub(crate) struct Folder {
    backups: Vec<PathBuf>,
    others: Vec<PathBuf>,
}

impl Folder {
    /// `None` if it has no backup.
    pub(crate) fn of(path: &Path) -> Option<Self> {
        let entries = fs::read_dir(path).ok()?.flatten().map(|entry| entry.path());
        let (backups, others): (Vec<_>, _) = entries.partition(|path| is_meant_as_backup(path));
        (!backups.is_empty()).then_some(Self { backups, others })
    }

    /// Verifies and lists the backups, with the newest last.
    pub(crate) fn check(&self, as_json: bool) -> Result<(), Failure> {
        let (mut intact, mut problems) = (Vec::new(), Vec::new());
        for path in &self.backups {
            match Checked::of(path) {
                Ok(checked) => intact.push(checked),
                // Its server has replaced it with a new one meanwhile.
                Err(_) if !path.exists() => {}
                Err(failure) => problems.push((path, failure)),
            }
        }
        intact.sort_by_key(|checked| (checked.summary.header.made_at_ms, checked.path));
        if as_json {
            let unusable: Vec<_> =
                problems.iter().map(|(path, failure)| problem_as_json(path, failure)).collect();
            let backups: Vec<_> = intact.iter().map(Checked::as_json).collect();
            output::json(&json!({ "whole": problems.is_empty(), "backups": backups, "unusable": unusable }))?;
        } else {
            let mut rows = vec![["CLUSTER", "TIME", "KEYS", "REVISION", "FILE"].map(str::to_owned)];
            rows.extend(intact.iter().map(Checked::as_row));
            output::bytes(output::aligned(&rows).as_bytes())?;
        }
        if let [first, more @ ..] = &self.others[..] {
            let more = if more.is_empty() { String::new() } else { format!(" and {} more", more.len()) };
            note!("raftmap: left out what is not a finished backup: {}{more}", first.display());
        }
        problems
            .iter()
            .map(|(_, failure)| failure.print())
            .max()
            .map_or(Ok(()), |code| Err(Failure::Reported(code)))
    }
}

/// The name counts, too: a backup whose first bytes are damaged or encrypted must not go unnoticed.
fn is_meant_as_backup(path: &Path) -> bool {
    let has_extension = |path: &Path, extension: &str| path.extension().is_some_and(|it| it == extension);
    if !path.is_file() || has_extension(path, "partial") {
        return false;
    }
    let mut head = [0; 8];
    let read = BackupFile::open(path)
        .ok()
        .and_then(|file| file.content(&ProgressBar::hidden()).ok()?.read_exact(&mut head).ok());
    // `shop.backup.age` is one, but `shop.backup.sha256` is not.
    is_backup(&head)
        || has_extension(path, "backup")
        || (read.is_none() && has_extension(&path.with_extension(""), "backup"))
}
