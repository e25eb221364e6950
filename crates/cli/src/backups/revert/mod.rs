//! `raftmap revert`.
//!
//! The backup is verified, and its selected keys are loaded into a temporary state machine. `compare` compares that with
//! the cluster, `plan` lists the keys to change, and `write` changes them. So a repeat finds what an interruption has
//! left.
//!
//! All this runs in the client, so it needs no new kind of log entry, and permissions and watches work as for any
//! write. Installing the backup as a snapshot would be atomic, but revisions would decrease, and it could not bring
//! back a single key. A backup of another cluster causes only a warning, because that is how a new cluster is filled.

mod compare;
mod keys;
mod loaded;
mod plan;
mod write;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;

use bytes::Bytes;
use clap::{ArgGroup, Args};
use raftmap_client::Client;
use raftmap_state::{KeyRange, MapName};
use serde_json::json;

use self::compare::{Comparison, Difference};
use self::loaded::{Loaded, only};
use self::plan::{Counts, Plan, Selection, Step};
use self::write::{Outcome, Writer};
use super::backup_file::BackupFile;
use super::check_backups;
use super::cluster_label::ClusterLabel;
use crate::client::cluster_time::ClusterTime;
use crate::client::connect::ConnectArgs;
use crate::client::limits::Limits;
use crate::client::map_notes;
use crate::exit::{self, Failure};
use crate::import::send::batches::BATCH_BYTES_MAX;
use crate::io::confirm::confirm;
use crate::io::encoding::Encoding;
use crate::io::output::{self, counted};

const EXAMPLES: &str = "\
Examples:
  Bring back a key, after a look at what would change:
    raftmap revert shop.backup orders/17
  All deleted keys with a prefix, without a question:
    raftmap revert shop.backup --prefix orders/ --only-missing --yes
  Make a map equal to that of the backup:
    raftmap revert shop.backup.gz --map 3 --all --remove-newer
  Everything, from a pipe:
    age --decrypt shop.backup.age | raftmap revert - --all-maps --remove-newer --yes";

/// Bring back keys from a backup, in the running cluster
///
/// Shows what would change, and asks before it writes. Keys get the values and expiry times that they have in the backup. A key stays
/// as it is if it only expires later, or if another client writes it in the meantime. These are ordinary writes with new revisions,
/// and not one atomic step. If the command is interrupted, run it again.
///
/// The whole backup is verified first, and the selected keys need their size in TMPDIR. The backup may be compressed with gzip or zstd.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES), group = ArgGroup::new("selection").required(true))]
pub(crate) struct Revert {
    /// Backup file, or - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,

    /// Keys to bring back
    #[arg(value_name = "KEY", group = "selection")]
    keys: Vec<OsString>,

    /// Bring back all keys that start with this
    #[arg(long, value_name = "PREFIX", group = "selection")]
    prefix: Option<OsString>,

    /// Bring back all keys of the map
    #[arg(long, group = "selection")]
    all: bool,

    /// Bring back all keys of all maps
    #[arg(long, group = "selection")]
    all_maps: bool,

    /// Only bring back keys that the cluster lacks, and change no others
    #[arg(long, conflicts_with = "remove_newer")]
    only_missing: bool,

    /// Also delete the selected keys that are not in the backup
    #[arg(long)]
    remove_newer: bool,

    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,

    #[command(flatten)]
    encoding: Encoding,

    /// Print the result as JSON, and what would change on standard error
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    connect: ConnectArgs,
}

fn map_name(name: &str) -> Result<MapName, Failure> {
    MapName::new(name).map_err(|error| Failure::Usage(error.to_string()))
}

impl Revert {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let (ranges, file) = (self.ranges()?, BackupFile::open(&self.file)?);
        // Loading can take minutes, so mistakes in these are reported first.
        self.connect.endpoints().and_then(|_| self.connect.security())?;
        let part = match self.all_maps {
            true => self.connect.refuse_map().map(|()| None)?,
            false => Some((map_name(&self.connect.map()?)?, ranges.clone())),
        };
        let mut backup = Loaded::of(&file, part)?;
        self.connect.block_on(async {
            // The plan holds only for the cluster that it was made for.
            let client = self.connect.bulk_client().await?;
            let maps = self.maps(&client, &backup).await?;
            if let Some(ordinary) = maps.iter().find(|map| !map.is_versioned()) {
                let limit = Limits::exceeded_by(&client.map(ordinary.as_str()), 1, BATCH_BYTES_MAX).await?;
                backup.join_hashes_up_to(limit.unwrap_or(BATCH_BYTES_MAX));
            }
            let (only_missing, removes_newer) = (self.only_missing, self.remove_newer);
            let selection =
                Selection { maps, ranges, is_named: !self.keys.is_empty(), only_missing, removes_newer };
            self.revert(&backup, &client, &selection).await
        })
    }

    async fn revert(&self, backup: &Loaded, client: &Client, selection: &Selection) -> Result<(), Failure> {
        let comparison = &Comparison::new(backup, client, ClusterTime::of(client).await?);
        let (plan, steps) = Plan::of(comparison, selection).await?;
        self.show(backup, &ClusterLabel::of_running(client).await?, &plan)?;
        let mut outcome = Outcome { counts: plan.counts, ..Outcome::default() };
        if plan.writes > 0 {
            if !self.yes {
                let question = format!("Change {}?", counted(plan.writes, "key"));
                // The connections must keep responding to the servers meanwhile.
                let answer = tokio::task::spawn_blocking(move || confirm(&question)).await;
                answer.map_err(|_| Failure::Interrupted)??;
            }
            outcome = Writer { comparison }.run(&plan, steps).await?;
        } else if plan.counts.in_backup() == 0 {
            let with_keys: Vec<_> = backup.maps()?.iter().map(|map| map.as_str().to_owned()).collect();
            let note = map_notes::of_empty(&self.connect.map()?, &with_keys).filter(|_| !self.all_maps);
            let note = note.map_or_else(String::new, |note| format!(": in it, {note}"));
            return Err(Failure::NotAsExpected(format!("the backup has no such key{note}")));
        }
        self.report(&outcome).map_err(Failure::after_a_write)?;
        self.check_is_complete(&plan, &outcome)
    }

    fn ranges(&self) -> Result<Vec<KeyRange>, Failure> {
        if let Some(prefix) = &self.prefix {
            return Ok(vec![self.encoding.decode_prefix("PREFIX", prefix)?]);
        }
        let keys: BTreeSet<_> =
            self.keys.iter().map(|key| self.encoding.decode_key("KEY", key)).collect::<Result<_, _>>()?;
        Ok(if keys.is_empty() { vec![KeyRange::default()] } else { keys.into_iter().map(only).collect() })
    }

    async fn maps(&self, client: &Client, backup: &Loaded) -> Result<Vec<MapName>, Failure> {
        let mut names = BTreeSet::new();
        if self.all_maps {
            names.extend(client.maps().await.map_err(Failure::of_read)?);
            names.extend(backup.maps()?.iter().map(|map| map.as_str().to_owned()));
        } else {
            names.insert(self.connect.map()?);
        }
        names.iter().map(|name| map_name(name)).collect()
    }

    fn show(&self, backup: &Loaded, running: &ClusterLabel, plan: &Plan) -> Result<(), Failure> {
        let (mut source, counts) = (backup.cluster(), plan.counts);
        source.learn_name(running);
        let mut lines =
            vec![format!("{}: {}", self.file.display(), check_backups::describe(&backup.summary, &source))];
        lines.extend(self.list(&plan.samples, plan.writes));
        lines.extend(plan.unknown.iter().map(|key| format!("  ? {}", self.encoding.show_key(key))));
        let newer = match (self.remove_newer, self.only_missing) {
            (true, _) => "to delete",
            (_, true) => "newer, and kept",
            _ => "newer, and kept; --remove-newer deletes them",
        };
        let kinds = [
            (counts.missing, "to bring back"),
            (counts.changed, if self.only_missing { "changed, and kept" } else { "to set back" }),
            (counts.newer, newer),
            (counts.expired, "expired since the backup, and left out"),
            (counts.released, "of released locks or elections, and left out unless named"),
            (plan.unknown.len() as u64, "not in the backup"),
            (counts.same, "unchanged"),
        ];
        let kinds = kinds.iter().filter(|(count, _)| *count > 0);
        lines.extend(kinds.map(|(count, what)| format!("{}: {what}", counted(*count, "key"))));
        if plan.expiring > 0 {
            lines.push(format!(
                "warning: this sets back {} with an expiry time, so a lock can return to its earlier holder; --only-missing avoids that",
                counted(plan.expiring, "key")
            ));
        }
        if plan.with_expiring_fields > 0 {
            lines.push(format!(
                "warning: this sets back {} with expiring fields as a whole, so renewed fields expire at their earlier times",
                counted(plan.with_expiring_fields, "key")
            ));
        }
        if source.differs_from(running) {
            lines.push(format!(
                "warning: the backup is from another cluster: from {source}, but this is {running}"
            ));
        }
        super::backup::report(!self.json, &lines.join("\n"))
    }

    /// The lines for the first ones of `count` keys.
    fn list(&self, samples: &[Step], count: u64) -> Vec<String> {
        let line = |Step { map, key, difference, .. }: &Step| {
            let sign = match difference {
                Difference::Missing => '+',
                Difference::Newer => '-',
                _ => '~',
            };
            let of_map = (self.all_maps && !map.is_default()).then(|| format!(" (map {})", map.as_str()));
            format!("  {sign} {}{}", self.encoding.show_key(key), of_map.unwrap_or_default())
        };
        let more = count - samples.len() as u64;
        samples.iter().map(line).chain((more > 0).then(|| format!("  and {more} more"))).collect()
    }

    fn report(&self, outcome: &Outcome) -> Result<(), Failure> {
        let Counts { missing, changed, newer, expired, released, same } = outcome.counts;
        let deleted = if self.remove_newer { newer } else { 0 };
        let set_back = if self.only_missing { 0 } else { changed };
        if !self.json {
            return output::line(&format!("reverted {}", counted(missing + set_back + deleted, "key")));
        }
        let mut report = json!({
            "brought_back": missing,
            "set_back": set_back,
            "deleted": deleted,
            "newer": newer - deleted,
            "expired": expired + released,
            "unchanged": same,
        });
        if let kept @ 1.. = changed - set_back + outcome.conflicts {
            report["changed"] = kept.into();
        }
        output::json(&report)
    }

    /// Reports the keys that the user expects to be reverted, but that are not.
    fn check_is_complete(&self, plan: &Plan, outcome: &Outcome) -> Result<(), Failure> {
        let mut problems = Vec::new();
        if let expired @ 1.. = outcome.counts.expired - plan.counts.expired {
            note!("raftmap: left out {} that expired in the meantime", counted(expired, "key"));
        }
        if outcome.conflicts > 0 {
            let (count, keys) =
                (counted(outcome.conflicts, "key"), self.list(&outcome.samples, outcome.conflicts));
            let kept = format!("left out {count} that changed in the meantime:\n{}", keys.join("\n"));
            if self.only_missing {
                note!("raftmap: {kept}");
            } else {
                problems.push(format!(
                    "{kept}\nTo revert such keys, stop their writers, and run the command again."
                ));
            }
        }
        let unknown = |key: &Bytes| format!("the backup has no such key: {}", self.encoding.show_key(key));
        problems.extend(plan.unknown.iter().map(unknown));
        if problems.is_empty() { Ok(()) } else { Err(Failure::NotAsExpected(problems.join("\n"))) }
    }
}
