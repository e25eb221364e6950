//! `raftmap recover`.

use std::env;
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Args;
use raftmap_log::ServerAddresses;
use raftmap_node::backup::OutFile;
use raftmap_node::stopped::{RecoverError, Survivor, Survivors};
use raftmap_raft::{LogPosition, Membership, NodeId};
use serde_json::{Value, json};

use super::backup::{report, summary_text};
use super::check::data_directory;
use crate::exit::{self, Failure};
use crate::io::confirm::confirm;
use crate::io::{output, progress};

const EXAMPLES: &str = "\
Examples:
  After a majority of the servers is lost for good, show what the others have:
    raftmap recover data-2 data-3
  Save the data of the server with the most complete log; it can never be started again:
    raftmap recover data-2 --out shop.backup
  Then create a new cluster from the file, with a new name:
    raftmap restore shop.backup --cluster shop-2 ...";

/// Save the data of the remaining servers after a majority is lost
///
/// Without --out, this shows what each directory has, which one has the most complete log, and what may be lost. Nothing is changed.
///
/// With --out, this writes all data of one directory to a backup file, including its last log entries, which may never have been
/// committed. Then it fences the directory: no server can start on it. Create a new cluster from the file with `raftmap restore`.
/// The exit code is 7 if the file lacks damaged keys or log entries.
///
/// If a majority of the servers can still be started, start them instead.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Recover {
    /// Data directories of stopped servers of one cluster
    #[arg(value_name = "DIR", required_unless_present = "data")]
    dirs: Vec<PathBuf>,

    /// The same, as for other commands
    #[arg(long, value_name = "DIR")]
    data: Vec<PathBuf>,

    /// Write the data of the directory to this backup file, and fence the directory
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,

    /// Replace an existing file
    #[arg(long, requires = "out")]
    force: bool,

    /// Do not ask for confirmation
    #[arg(long, requires = "out")]
    yes: bool,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

impl Recover {
    pub(crate) fn run(mut self) -> Result<(), Failure> {
        self.dirs = self.dirs.iter().chain(&self.data).map(|dir| data_directory(dir)).collect();
        match self.out.clone() {
            None => self.show(),
            Some(out) => self.save(&out),
        }
    }

    fn show(&self) -> Result<(), Failure> {
        let scratch = env::temp_dir();
        let inspect = |dir: &PathBuf| Survivor::look(dir, &scratch).map_err(super::check::failure);
        let survivors = Survivors(self.dirs.iter().map(inspect).collect::<Result<_, _>>()?);
        check_survivors(&survivors.0)?;
        match self.json {
            true => output::json(&as_json(&survivors)),
            false => output::line(text(&survivors).trim_end()),
        }
    }

    fn save(&self, out: &Path) -> Result<(), Failure> {
        let [dir] = &self.dirs[..] else {
            let message = "with --out, name one directory: the one with the most complete log, as shown by `raftmap recover DIR...`";
            return Err(Failure::Usage(message.to_owned()));
        };
        let began = Instant::now();
        let file = OutFile::create(out, self.force)?;
        let is_file = file.is_whole();
        // The survivor's whole log is applied to a temporary copy of its state. The disk that has room for the backup
        // has room for that, too.
        let folder = out.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let scratch = if is_file { folder.to_owned() } else { env::temp_dir() };
        let survivor = Survivor::look(dir, &scratch).map_err(super::check::failure)?;
        if !self.yes {
            confirm_fence(&survivor, out)?;
        }
        let (options, entries) = (restore_options(&survivor), missing_entries(&survivor));
        let bar = progress::of_bytes(0, "written");
        let (summary, lost) =
            survivor.write_backup_of_the_rest(file, |bytes| bar.inc(bytes)).map_err(failure)?;
        bar.finish_and_clear();
        report(is_file, &summary_text(out, &summary, began.elapsed().as_secs_f64(), self.json))?;
        if !self.json {
            report(
                is_file,
                &format!(
                    "{} is fenced: no server can start on it\nnext: raftmap restore {} {options}",
                    dir.display(),
                    output::quoted(out)
                ),
            )?;
        }
        exit::unless_missing("backup", entries.into_iter().chain(lost))
    }
}

/// A sentence about the writes that a directory has had, and that cannot be saved.
pub(super) fn missing_entries(survivor: &Survivor) -> Option<String> {
    survivor.lacks_entries.then(|| {
        format!("writes after {} may be missing: {}", position(survivor.reaches), survivor.wrong.join("; "))
    })
}

pub(crate) fn failure(error: RecoverError) -> Failure {
    match error {
        RecoverError::Stopped(error) => super::check::failure(error),
        RecoverError::Nothing { .. } => Failure::Damaged(error.to_string()),
        error => Failure::Failed(error.to_string()),
    }
}

/// The directory that the server's command names.
fn named_dir(survivor: &Survivor) -> &Path {
    let dir = survivor.dir().components().as_path();
    let is_inside = survivor.has_etcd_trust() && dir.ends_with(raftmap_etcd::program::DATA_DIRECTORY);
    dir.ancestors().nth(2).filter(|_| is_inside).unwrap_or(dir)
}

/// The directories must belong to different servers of one cluster.
fn check_survivors(survivors: &[Survivor]) -> Result<(), Failure> {
    for (index, survivor) in survivors.iter().enumerate() {
        for other in &survivors[..index] {
            let (later_dir, earlier_dir) = (survivor.dir().display(), other.dir().display());
            if survivor.cluster() != other.cluster() {
                return Err(Failure::Usage(format!(
                    "{earlier_dir} and {later_dir} belong to different clusters"
                )));
            }
            if survivor.node() == other.node() {
                let id = survivor.node();
                return Err(Failure::Usage(format!(
                    "{earlier_dir} and {later_dir} both belong to server {id}"
                )));
            }
        }
    }
    Ok(())
}

fn confirm_fence(survivor: &Survivor, out: &Path) -> Result<(), Failure> {
    let last_entry = survivor.reaches.map_or_else(|| "nothing".to_owned(), |reaches| position(Some(reaches)));
    confirm(&format!(
        "Server {} has all data up to {last_entry}.\nWrite it to {}, and fence {}, so that no server can start on it again?",
        survivor.node(),
        out.display(),
        survivor.dir().display()
    ))
}

/// The options with which `raftmap restore` makes a cluster of one in the place of `survivor`.
fn restore_options(survivor: &Survivor) -> String {
    let (id, dir) = (survivor.node(), named_dir(survivor));
    let mut addresses = survivor.addresses().map(|it| format!("{},{}", it.peer_address, it.client_address));
    let mut kind = "";
    if survivor.has_etcd_trust() {
        // Such a member publishes its client address when it starts.
        let with_any_client_port = |it: &ServerAddresses| format!("{},localhost:1", it.peer_address);
        (addresses, kind) = (survivor.addresses().map(with_any_client_port), " --as-etcd");
    }
    let (mut new, name) = (dir.as_os_str().to_owned(), format!("restored-{:08x}", fastrand::u32(..)));
    new.push("-restored");
    let (new, addresses) = (output::quoted(Path::new(&new)), addresses.unwrap_or_default());
    format!("--cluster {name} --data {new} --id {id} --member {id}={addresses}{kind}")
}

fn position(position: Option<LogPosition>) -> String {
    position.map_or_else(|| "unknown".to_owned(), |at| format!("index {} (term {})", at.index, at.term))
}

fn ids(ids: impl IntoIterator<Item = NodeId>) -> String {
    let ids: Vec<String> = ids.into_iter().map(|id| id.to_string()).collect();
    ids.join(", ")
}

fn members(members: &Membership) -> String {
    let mut text = format!("voters {}", ids(members.voters.iter().copied()));
    if members.is_joint() {
        text.push_str(&format!(
            "; before the change in progress {}",
            ids(members.voters_outgoing.iter().copied())
        ));
    }
    if !members.learners.is_empty() {
        text.push_str(&format!("; learners {}", ids(members.learners.iter().copied())));
    }
    text
}

fn text(survivors: &Survivors) -> String {
    let mut text = String::new();
    for survivor in &survivors.0 {
        let term = survivor.term.map_or_else(
            || "unknown".to_owned(),
            |(term, vote)| {
                vote.map_or(format!("{term}, no vote"), |vote| format!("{term}, vote for server {vote}"))
            },
        );
        text.push_str(&format!(
            "{}: server {} of cluster {:032x}\n  term           {term}\n  log            {}\n  state machine  {}\n  can be saved   {}\n  members        {}\n",
            survivor.dir().display(),
            survivor.node(),
            survivor.cluster(),
            survivor.log.map_or_else(
                || "unreadable".to_owned(),
                |(first, last)| format!("from index {first} to {}", position(Some(last)))
            ),
            position(survivor.applied),
            survivor.reaches.map_or_else(|| "nothing".to_owned(), |reaches| format!("up to {}", position(Some(reaches)))),
            members(&survivor.members),
        ));
        let fenced = survivor.fenced().map(|reason| format!("fenced: {reason}"));
        for note in survivor.wrong.iter().cloned().chain(fenced) {
            text.push_str(&format!("  note           {note}\n"));
        }
    }
    text.push('\n');
    text.push_str(&verdict(survivors));
    text
}

/// What to do next, and which writes may be lost.
fn verdict(survivors: &Survivors) -> String {
    let missing = survivors.missing();
    if survivors.can_go_on() {
        return "A majority of the voters is available and intact. Start these servers: no acknowledged write is lost."
            .to_owned();
    }
    let Some(best) = survivors.best() else {
        return "None of these directories has a readable state machine: nothing can be saved.".to_owned();
    };
    let (node, dir) = (best.node(), output::quoted(named_dir(best)));
    let reaches = position(best.reaches);
    let lost = if survivors.may_have_lost() {
        format!(
            "What may be lost: servers {} are missing or damaged, and they are a majority. Writes after {reaches} that only they \
             acknowledged are lost. Their number is unknown: try to get those disks back first.",
            ids(missing)
        )
    } else {
        "No acknowledged write is lost: the missing servers are no majority, and could not acknowledge a write alone."
            .to_owned()
    };
    let next = match best.has_etcd_trust() {
        true => {
            format!("To continue with its data, start the member of {dir} once with --force-new-cluster.")
        }
        false => format!("To save its data: raftmap recover {dir} --out recovered.backup"),
    };
    format!(
        "Server {node} has the most complete log.\n{lost}\nThe last writes in its log may never have been acknowledged.\n\
         {next}"
    )
}

fn as_json(survivors: &Survivors) -> Value {
    let at =
        |position: Option<LogPosition>| position.map(|at| json!({ "index": at.index.0, "term": at.term.0 }));
    let all = |ids: &std::collections::BTreeSet<NodeId>| ids.iter().map(|id| id.0).collect::<Vec<_>>();
    let survivor = |survivor: &Survivor| {
        json!({
            "dir": survivor.dir(),
            "server": survivor.node().0,
            "cluster": format!("{:032x}", survivor.cluster()),
            "term": survivor.term.map(|(term, _)| term.0),
            "vote": survivor.term.and_then(|(_, vote)| vote).map(|vote| vote.0),
            "first_log_index": survivor.log.map(|(first, _)| first.0),
            "last_log": at(survivor.log.map(|(_, last)| last)),
            "applied": at(survivor.applied),
            "reaches": at(survivor.reaches),
            "voters": all(&survivor.members.voters),
            "voters_outgoing": all(&survivor.members.voters_outgoing),
            "learners": all(&survivor.members.learners),
            "fenced": survivor.fenced(),
            "wrong": survivor.wrong,
        })
    };
    json!({
        "survivors": survivors.0.iter().map(survivor).collect::<Vec<_>>(),
        "best": survivors.best().map(|best| best.node().0),
        "missing": survivors.missing().iter().map(|id| id.0).collect::<Vec<_>>(),
        "majority_is_here": survivors.can_go_on(),
        "may_have_lost": survivors.may_have_lost(),
    })
}
