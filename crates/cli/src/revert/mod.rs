//! `raftmap revert`.
//!
//! The backup is loaded into a temporary state machine, which verifies all of it. `plan` compares that with the
//! cluster, and `write` makes the differences that were shown. So a repeat finds what an interruption has left.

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

use self::loaded::Loaded;
use self::plan::{Counts, Difference, Plan, Sample};
use crate::backup_file::BackupFile;
use crate::confirm::confirm;
use crate::connect::ConnectArgs;
use crate::encoding::Encoding;
use crate::exit::{self, Failure};
use crate::import::features::{Features, Limits};
use crate::output::{self, counted};
use crate::{map_notes, restore};

const EXAMPLES: &str = "\
Examples:
  Bring back a key, after a look at what would change:
    raftmap revert shop.backup orders/17
  All keys with a prefix, without a question:
    raftmap revert shop.backup --prefix orders/ --yes
  Make a map equal to that of the backup:
    raftmap revert shop.backup.gz --map 3 --all --remove-newer
  Everything, from a pipe:
    age --decrypt shop.backup.age | raftmap revert - --all-maps --remove-newer --yes";

/// Bring back keys from a backup, in the running cluster
///
/// Shows what would change, and asks before it writes. Keys get the values and expiry times that they have in the backup. These are
/// ordinary writes with new revisions, and not one atomic step. If the command is interrupted, run it again.
///
/// The whole backup is verified first, and needs its size in TMPDIR. It may be compressed with gzip or zstd.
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

impl Revert {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let (ranges, file) = (self.ranges()?, BackupFile::open(&self.file)?);
        // Loading can take minutes, so mistakes in these are reported first.
        self.connect.endpoints().and_then(|_| self.connect.security())?;
        let mut backup = Loaded::of(&file)?;
        self.connect.block_on(async {
            let client = if self.all_maps {
                self.connect.cluster_client().await
            } else {
                self.connect.client().await
            }?;
            let maps = self.maps(&client, &backup).await?;
            if let Some(ordinary) = maps.iter().find(|map| !map.is_versioned()) {
                backup.read_hashes_as(Limits::of(&client.map(ordinary.as_str())).await?.value_bytes_max);
            }
            let plan = Plan::of(&backup, &client, (&maps, &ranges), self.remove_newer).await?;
            self.show(&backup, &plan)?;
            let counts = plan.counts;
            if plan.writes > 0 {
                if !self.yes {
                    confirm(&format!("Change {}?", counted(plan.writes, "key")))?;
                }
                write::all(&backup, &client, Features::of(&client).await?, plan).await?;
            } else if counts.in_backup() == 0 {
                let with_keys: Vec<_> = backup.maps()?.iter().map(|map| map.as_str().to_owned()).collect();
                let note = map_notes::of_empty(&self.connect.map()?, &with_keys).filter(|_| !self.all_maps);
                let note = note.map_or_else(String::new, |note| format!(": in it, {note}"));
                return Err(Failure::NotAsExpected(format!("the backup has no such key{note}")));
            }
            self.report(counts).map_err(Failure::after_a_write)
        })
    }

    fn ranges(&self) -> Result<Vec<KeyRange>, Failure> {
        if let Some(prefix) = &self.prefix {
            let start = self.encoding.decode("PREFIX", prefix)?;
            let end = match start.iter().rposition(|byte| *byte < u8::MAX) {
                Some(last) => [&start[..last], &[start[last] + 1]].concat().into(),
                None => Bytes::new(),
            };
            return Ok(vec![KeyRange { start, end }]);
        }
        let keys: BTreeSet<_> =
            self.keys.iter().map(|key| self.encoding.decode("KEY", key)).collect::<Result<_, _>>()?;
        let only = |start: Bytes| KeyRange { end: [&start[..], &[0]].concat().into(), start };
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
        names
            .iter()
            .map(|name| MapName::new(name).map_err(|error| Failure::Usage(error.to_string())))
            .collect()
    }

    fn show(&self, backup: &Loaded, plan: &Plan) -> Result<(), Failure> {
        let (header, counts) = (&backup.summary.header, plan.counts);
        let mut lines = vec![format!(
            "{}: revision {}, {}",
            self.file.display(),
            header.position.index,
            restore::describe(header)
        )];
        for Sample { map, key, difference } in &plan.samples {
            let sign = match difference {
                Difference::Missing => '+',
                Difference::Changed => '~',
                Difference::Newer => '-',
            };
            let of_map = if self.all_maps && !map.is_default() {
                format!(" (map {})", map.as_str())
            } else {
                String::new()
            };
            lines.push(format!("  {sign} {}{of_map}", self.encoding.show(key)));
        }
        if let more @ 1.. = plan.writes - plan.samples.len() as u64 {
            lines.push(format!("  and {more} more"));
        }
        let newer =
            if self.remove_newer { "to delete" } else { "newer, and kept; --remove-newer deletes them" };
        let kinds = [
            (counts.missing, "to bring back"),
            (counts.changed, "to set back"),
            (counts.newer, newer),
            (counts.expired, "expired since the backup, and left out"),
            (counts.same, "unchanged"),
        ];
        lines.extend(
            kinds
                .iter()
                .filter(|(count, _)| *count > 0)
                .map(|(count, what)| format!("{}: {what}", counted(*count, "key"))),
        );
        crate::backup::report(!self.json, &lines.join("\n"))
    }

    fn report(&self, Counts { missing, changed, newer, expired, same }: Counts) -> Result<(), Failure> {
        let (deleted, kept) = if self.remove_newer { (newer, 0) } else { (0, newer) };
        if self.json {
            return output::json(&json!({
                "brought_back": missing,
                "set_back": changed,
                "deleted": deleted,
                "newer": kept,
                "expired": expired,
                "unchanged": same,
            }));
        }
        output::line(&format!("reverted {}", counted(missing + changed + deleted, "key")))
    }
}
