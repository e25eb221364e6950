//! `raftmap check`.

use std::env;
use std::path::{Path, PathBuf};

use clap::Args;
use raftmap_log::{IDENTITY_FILE, OpenError};
use raftmap_node::stopped::{CheckReport, Finding, StoppedError, check};
use serde_json::json;

use super::check_backups::{self, Folder};
use crate::exit::{self, Failure};
use crate::io::output;

const EXAMPLES: &str = "\
Examples:
    raftmap check data
  A backup, which may be compressed with gzip or zstd:
    raftmap check shop.backup.gz
  All backups in a folder, each with its cluster, time and number of keys:
    raftmap check /mnt/backups
  As JSON:
    raftmap check data --json";

/// Check a backup, a folder of backups, or the data directory of a stopped server
///
/// Reads every block of the log and every row of the state machine, and changes nothing. Damage that the next
/// start repairs without a loss, such as a half-written batch after a crash, is reported as repairable. Exits
/// with code 6 if something is damaged, and with code 1 if a server is using the directory. Creates temporary
/// links to the files of the state machine in TMPDIR.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Check {
    /// Data directory, backup file, folder of backups, or - for a backup on standard input
    #[arg(value_name = "DIR", required_unless_present = "data")]
    dir: Option<PathBuf>,

    /// The same, as for other commands
    #[arg(long, value_name = "DIR", conflicts_with = "dir")]
    data: Option<PathBuf>,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

impl Check {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let dir = self.dir.or(self.data).unwrap_or_default();
        if dir.as_os_str() == "-" || dir.metadata().is_ok_and(|found| !found.is_dir()) {
            return check_backups::one(&dir, self.json);
        }
        let data = data_directory(&dir);
        if !data.join(IDENTITY_FILE).exists()
            && let Some(folder) = Folder::of(&data)
        {
            return folder.check(self.json);
        }
        let report = check(&data, &env::temp_dir()).map_err(failure)?;
        if self.json {
            output::json(&as_json(&report))?;
        } else {
            for part in &report.parts {
                output::line(&format!("{:<13}  {:<10}  {}", part.name, text_label(part.finding), part.text))?;
            }
        }
        match report.is_whole() {
            true => Ok(()),
            false => Err(Failure::Damaged(format!("{}: damaged", dir.display()))),
        }
    }
}

/// The data directory that a user means, who may name the `--data-dir` of `raftmap etcd`.
pub(crate) fn data_directory(named: &Path) -> PathBuf {
    Some(named.join(raftmap_etcd::program::DATA_DIRECTORY))
        .filter(|inner| inner.is_dir())
        .unwrap_or(named.to_owned())
}

pub(crate) fn failure(error: StoppedError) -> Failure {
    let hint = match &error {
        StoppedError::Open(OpenError::Locked(_)) => ": stop its server first",
        _ => "",
    };
    Failure::Failed(format!("{error}{hint}"))
}

fn text_label(finding: Finding) -> &'static str {
    match finding {
        Finding::Whole => "ok",
        Finding::Repairable => "repairable",
        Finding::Damaged => "DAMAGED",
    }
}

/// Scripts compare these labels, so they must not change.
fn json_label(finding: Finding) -> &'static str {
    match finding {
        Finding::Whole => "whole",
        Finding::Repairable => "repairable",
        Finding::Damaged => "damaged",
    }
}

fn as_json(report: &CheckReport) -> serde_json::Value {
    let parts = report
        .parts
        .iter()
        .map(|part| json!({ "part": part.name, "finding": json_label(part.finding), "text": part.text }));
    json!({
        "whole": report.is_whole(),
        "applied_index": report.content.map(|(index, _)| index.0),
        "content_digest": report.content.map(|(_, digest)| digest.to_string()),
        "parts": parts.collect::<Vec<_>>(),
    })
}
