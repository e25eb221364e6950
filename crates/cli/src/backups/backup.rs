//! `raftmap backup`.

use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Args;
use raftmap_client::{Client, Code, Error};
use raftmap_node::backup::{BackupReader, BackupSummary};
use raftmap_state::Discarded;
use serde_json::json;

use crate::client::connect::ConnectArgs;
use crate::exit::{self, Failure};
use crate::io::sink::Sink;
use crate::io::{output, progress};

const EXAMPLES: &str = "\
Examples:
    raftmap backup --as admin --out shop.backup
  Replace the last backup, once the new one is complete:
    raftmap backup --as admin --out shop.backup --force
  Compress it on the way, and keep it only if it is complete:
    set -o pipefail
    raftmap backup --as admin --out - | gzip > new.gz && mv new.gz shop.backup.gz";

/// Back up all maps to a file, while the cluster is running
///
/// The backup has everything that was acknowledged before the command started, at one revision, with expiry times and sessions. If the
/// server fails, the backup starts again with another one. The file is written as FILE.partial, and renamed when it is complete and
/// synced to disk. Checksums cover every byte: `raftmap restore` rejects a file that has changed. On standard output, a backup cannot
/// start again: it is complete only if the exit code is 0.
///
/// Requires an operator certificate or an admin role.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Backup {
    /// File to write, or - for standard output
    #[arg(long, value_name = "FILE")]
    out: PathBuf,

    /// Replace an existing file
    #[arg(long)]
    force: bool,

    /// Print the result as JSON; on standard error if the backup is on standard output
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    connect: ConnectArgs,
}

/// The maximum number of attempts. Each one may use another server.
pub(crate) const ATTEMPTS_MAX: u32 = 5;

impl Backup {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let began = Instant::now();
        let mut out = Sink::create(Some(&self.out), self.force)?;
        let summary = self.connect.block_on(async {
            let client = self.connect.cluster_client().await?;
            let mut attempt = 1;
            loop {
                match attempt_backup(&client, self.connect.insecure, &mut out).await {
                    Err(Stop::Retry(reason)) if attempt < ATTEMPTS_MAX && out.restart()? => {
                        attempt += 1;
                        note!("raftmap: {reason}; starting again");
                    }
                    Err(Stop::Retry(reason)) => return Err(out.interrupted("backup", attempt, &reason)),
                    Err(Stop::Failed(failure)) => return Err(failure),
                    Ok(summary) => return Ok(summary),
                }
            }
        })?;
        let is_file = out.is_file();
        out.finish()?;
        report(is_file, &summary_text(&self.out, &summary, began.elapsed().as_secs_f64(), self.json))
    }
}

/// Prints the summary of a backup or export: to standard error if the data was written to a stream, which may be
/// standard output.
pub(crate) fn report(is_file: bool, text: &str) -> Result<(), Failure> {
    if is_file {
        return output::line(text);
    }
    note!("{text}");
    Ok(())
}

pub(crate) fn summary_text(out: &Path, summary: &BackupSummary, seconds: f64, as_json: bool) -> String {
    let BackupSummary { header, keys, bytes, digest } = summary;
    let (revision, server) = (header.position.index, header.server);
    if as_json {
        return json!({
            "file": out,
            "revision": revision.0,
            "keys": keys,
            "bytes": bytes,
            "xxh3": format!("{digest:032x}"),
            "server": server.0,
            "seconds": seconds,
        })
        .to_string();
    }
    format!(
        "{}: revision {revision}, {}, {bytes} bytes, from server {server}, in {seconds:.2} s\nxxh3 {digest:032x}",
        out.display(),
        output::counted(*keys, "key"),
    )
}

/// Why an attempt ended.
pub(crate) enum Stop {
    /// Another attempt may succeed.
    Retry(String),
    Failed(Failure),
}

impl<E: Into<Failure>> From<E> for Stop {
    fn from(failure: E) -> Self {
        Self::Failed(failure.into())
    }
}

async fn attempt_backup(client: &Client, is_insecure: bool, out: &mut Sink) -> Result<BackupSummary, Stop> {
    // Until a server has started the backup, the client itself retries.
    let mut backup =
        client.backup().await.map_err(|error| Stop::Failed(backup_failed(error, is_insecure)))?;
    let bar = progress::of_bytes(backup.bytes_expected(), "received");
    let mut reader = BackupReader::new(Discarded);
    let interrupted =
        |reason: &dyn std::fmt::Display| Stop::Retry(format!("the backup was interrupted: {reason}"));
    loop {
        match backup.next_part().await {
            Ok(Some(part)) => {
                reader.feed(&part).map_err(|error| interrupted(&error))?;
                out.write(&part)?;
                bar.inc(part.len() as u64);
            }
            Ok(None) => {
                bar.finish_and_clear();
                return reader.finish().map(|(summary, _)| summary).map_err(|error| interrupted(&error));
            }
            Err(error) => return Err(interrupted(&error)),
        }
    }
}

fn backup_failed(error: Error, is_insecure: bool) -> Failure {
    let cause = error.cause();
    let message = format!("cannot back up: {cause}");
    match cause.code {
        Some(Code::DENIED) if is_insecure => {
            Failure::Failed(format!("{message}\nLet the servers write backups with --backup-dir."))
        }
        Some(Code::DENIED) => Failure::Failed(format!(
            "{message}\nUse an operator certificate, with --as or RAFTMAP_AS. Servers that request no certificates accept the \
             token of an admin from --users, and can write backups themselves with --backup-dir."
        )),
        _ if exit::is_unanswered(cause) => Failure::Unanswered { message, maybe_applied: false },
        _ => Failure::Failed(message),
    }
}
