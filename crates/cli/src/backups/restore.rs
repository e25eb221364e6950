//! `raftmap restore`.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use clap::Args;
use raftmap_log::ServerAddresses;
use raftmap_node::backup::{
    BackupSummary, GenerationError, OutFile, RestoreError, RestorePlan, Restored, generation_of, restore_from,
};
use raftmap_node::startup::{parse_id, parse_member};
use raftmap_node::stopped::Survivor;
use raftmap_node::tls::identity::ClusterName;
use raftmap_raft::{LogIndex, NodeId};
use serde_json::json;

use super::backup_file::{BackupFile, describe};
use super::{check, recover};
use crate::exit::{self, Failure};
use crate::io::output;
use crate::setup::init::hosts_of;

const EXAMPLES: &str = "\
Examples:
  On each machine of the new cluster, with its own --id and the same file and members:
    raftmap restore shop.backup --cluster shop-2 --data data --id 1 --member 1=host1:7001,host1:7000 \\
      --member 2=host2:7001,host2:7000 --member 3=host3:7001,host3:7000
  Then, with certificates for the new name (`raftmap certs --cluster shop-2 ...`):
    raftmap serve --data data --certs certs
  A separate cluster for staging, from the copied volume of a server:
    raftmap restore /mnt/copy/data --cluster staging --data data --id 1 --member 1=staging1";

/// Create the data directory of a server in a new cluster, from a backup or a copy
///
/// The new cluster needs a new name, so that servers of the old one cannot join it. Keys keep their revisions and expiry times, and
/// sessions continue. New revisions are higher than all that the old cluster has returned. Restore the same file with the same options on
/// all servers of the new cluster: servers with different backups reject each other. If the file is damaged, nothing is created. If the
/// command is interrupted, run it again. To bring back keys in a running cluster, use `raftmap revert`.
///
/// The exit code is 7 if the new directory lacks damaged keys or log entries of a copy, or the users of `raftmap etcd`.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Restore {
    /// Backup file, or - for standard input; it may be compressed with gzip or zstd. Or a data directory on which no server runs
    #[arg(value_name = "FILE")]
    file: PathBuf,

    /// Name of the new cluster, as in its certificates; it must differ from that of the old cluster
    #[arg(long, value_name = "NAME")]
    cluster: ClusterName,

    /// Data directory to create; an existing one must be empty
    #[arg(long, value_name = "DIR")]
    data: PathBuf,

    /// ID of this server
    #[arg(long, value_name = "ID", value_parser = parse_id)]
    id: NodeId,

    /// Member of the new cluster: its ID, and the HOST:PORT of its peer port and of its client port
    #[arg(long = "member", value_name = "ID=PEER_ADDRESS,CLIENT_ADDRESS", value_parser = parse_member, required = true)]
    members: Vec<ServerAddresses>,

    /// A recent revision of the lost cluster, if that cluster was itself restored after this backup was taken
    ///
    /// New revisions are then higher than all of that cluster, too. Pass the number that its restore printed, or the revision of any write
    /// since then. Use the same number on all servers.
    #[arg(long, value_name = "REVISION")]
    after: Option<u64>,

    /// Generation of the new cluster's revisions; --after works it out for you
    #[arg(long, value_name = "N", conflicts_with = "after")]
    generation: Option<u64>,

    /// Create a member for `raftmap etcd`, with --data as its --data-dir
    #[arg(long)]
    as_etcd: bool,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

impl Restore {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let Self { file, cluster, data, id, members, after, generation, as_etcd, json: as_json } = self;
        let count = output::counted(members.len() as u64, "member");
        // The disk that has room for the data has room for a copy of the backup, too.
        let near = data.ancestors().find(|folder| folder.is_dir()).unwrap_or(Path::new("."));
        let (file, mut missing) = if file.is_dir() {
            back_up_directory(&file, near)?
        } else {
            (BackupFile::open(&file)?.rereadable(near)?, Vec::new())
        };
        let next = next_steps(&data, &cluster, &members, as_etcd);
        let plan = RestorePlan { cluster: cluster.clone(), node: id, members };
        let directory = if as_etcd { data.join(raftmap_etcd::program::DATA_DIRECTORY) } else { data.clone() };
        if let Some(member) = directory.parent().filter(|_| as_etcd) {
            let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(member);
            created.map_err(|error| Failure::io("create", member, &error))?;
        }
        let bar = file.progress_bar(2);
        let restore = |generation| {
            restore_from(|| file.content(&bar), &directory, plan.clone(), generation, as_etcd, |_| {})
        };
        let lost_generation = after.map(LogIndex).map(generation_of);
        let restored = match restore(generation.or(lost_generation.map(|lost| lost + 1))) {
            // The backup is newer than that revision. Only its header has been read.
            Err(RestoreError::Generation(GenerationError::NotHigher { .. })) if after.is_some() => {
                restore(None)
            }
            restored => restored,
        };
        bar.finish_and_clear();
        let Restored { identity, summary, has_etcd_users } =
            restored.map_err(|error| failure(&file, error))?;
        if has_etcd_users && !as_etcd {
            missing.push(format!(
                "the backup has users of `raftmap etcd`, which `raftmap serve` ignores: define them in a users file \
                 (docs/access.md), or delete {} and restore again with --as-etcd",
                data.display()
            ));
        }
        if let Some(member) = directory.parent().filter(|_| as_etcd) {
            raftmap_etcd::program::mark_as_used(member)
                .map_err(|error| Failure::io("write", member, &error))?;
        }
        let BackupSummary { header, keys, digest, .. } = summary;
        let revision = header.position.index;
        let start_revision = identity.restored_from().map_or(revision, |from| from.position.index);
        let generation = generation_of(start_revision);
        if lost_generation.is_some_and(|lost| lost <= generation_of(revision)) {
            note!(
                "warning: --after changed nothing, since no restore lies between the backup and that revision. If the lost \
                 cluster was restored after this backup, delete {} and restore again with the revision of one of its last writes",
                data.display()
            );
        }
        if as_json {
            output::json(&json!({
                "data": data,
                "cluster": cluster.as_str(),
                "server": id.0,
                "revision": revision.0,
                "generation": generation,
                "keys": keys,
                "xxh3": format!("{digest:032x}"),
                "founding": format!("{:032x}", identity.founding_hash()),
            }))?;
            return exit::unless_missing("restore", missing);
        }
        let dir = data.display();
        output::line(&format!("{dir}: server {id} of cluster {cluster}, {count}"))?;
        let keys = output::counted(keys, "key");
        output::line(&format!("restored revision {revision} with {keys}, {}", describe(&header)))?;
        output::line(&format!("new revisions are higher than {start_revision} (generation {generation})"))?;
        output::line(&format!(
            "if you ever restore this backup again, or another one of the old cluster, add --after {start_revision}"
        ))?;
        output::line(&format!(
            "checksum of the initial members and the backup: {:032x} (must be the same on all servers)",
            identity.founding_hash()
        ))?;
        output::line(&next)?;
        exit::unless_missing("restore", missing)
    }
}

/// Writes a nameless backup of a data directory into `folder`. The directory stays as it is. Also returns a sentence
/// about each loss.
fn back_up_directory(named: &Path, folder: &Path) -> Result<(BackupFile, Vec<String>), Failure> {
    let scratch = tempfile::Builder::new().prefix("raftmap-restore-").tempdir_in(folder);
    let scratch = scratch.map_err(|error| Failure::io("create a folder in", folder, &error))?;
    let mut copy = Survivor::look(&check::data_directory(named), scratch.path()).map_err(check::failure)?;
    let path = scratch.path().join("backup");
    let lost = copy.write_copy(OutFile::create(&path, false)?).map_err(recover::failure)?;
    let entries = recover::missing_entries(&copy);
    if entries.is_none() {
        copy.wrong.iter().for_each(|sentence| note!("warning: {sentence}"));
    }
    let mut file = BackupFile::open(&path)?;
    named.clone_into(&mut file.path);
    Ok((file, entries.into_iter().chain(lost).collect()))
}

fn next_steps(data: &Path, cluster: &ClusterName, members: &[ServerAddresses], as_etcd: bool) -> String {
    let data = output::quoted(data);
    if as_etcd {
        return format!("next: start the member with its usual flags, and --data-dir {data}");
    }
    let server =
        |member: &ServerAddresses| format!(" --server {}={}", member.node, hosts_of(member).join(","));
    let servers: String = members.iter().map(server).collect();
    format!(
        "next, once for all servers: raftmap certs --cluster {cluster} --out certs-{cluster} --client app --operator admin{servers}\n\
         then: raftmap serve --data {data} --certs certs-{cluster}"
    )
}

fn failure(file: &BackupFile, error: RestoreError) -> Failure {
    match error {
        RestoreError::Backup(error) => match file.failure(&error) {
            Failure::Damaged(message) => Failure::Damaged(format!("{message}\nNothing was restored.")),
            failure => failure,
        },
        RestoreError::SameCluster(_) | RestoreError::Generation(_) => Failure::Usage(error.to_string()),
        RestoreError::Init(error) => error.into(),
        error => Failure::Failed(format!("{}: {error}", file.path.display())),
    }
}
