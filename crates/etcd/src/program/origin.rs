//! Notices that a data directory is a copy. kubeadm puts an earlier one back when an upgrade fails, and such a member
//! has forgotten votes and entries that it had promised to keep.
//!
//! A file beside the directory has its inode in the first line, and the peer addresses of the other voters in further
//! ones. A copy has another inode.

use std::fs::{self, File};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use futures::future::join_all;
use raftmap::peers::{Security, answer_before_start};
use tokio::net::TcpListener;
use tokio::task::spawn_blocking;

use super::directory::Directory;
use super::join::{self, Description};
use super::standing::{Standing, Verdict, verdict};

const ASK_EVERY: Duration = Duration::from_secs(1);
const LOG_EVERY: Duration = Duration::from_secs(30);

/// How a server starts on its directory.
#[derive(Clone, Copy)]
pub(super) enum Start {
    Original,
    /// On a copy that may be old, and that a leader will repair.
    Repaired,
    /// On a copy that fits the data of all other voters.
    Together(Standing),
}

struct Checked {
    /// `None`: it must wait.
    start: Option<Start>,
    advice: String,
}

#[derive(Clone, Debug)]
pub(super) struct Origin {
    file: PathBuf,
    /// The first line for the directory as it is.
    inode: String,
}

impl Origin {
    pub(super) fn of(directory: &Path) -> io::Result<Self> {
        let found = fs::metadata(directory)?;
        // Numbers of inodes are reused.
        let created = found.created().ok().and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
        let inode = format!("{} {}", found.ino(), created.unwrap_or_default().as_nanos());
        Ok(Self { file: directory.with_extension("origin"), inode })
    }

    /// If the directory is a copy: the addresses of the other voters.
    fn others_of_copy(&self) -> Option<Vec<String>> {
        let text = fs::read_to_string(&self.file).ok()?;
        let mut lines = text.lines();
        (lines.next()? != self.inode).then(|| lines.map(str::to_owned).collect())
    }

    /// Waits until the server may start. One that starts as an [old copy](Start::Repaired) does not vote until a leader
    /// has repaired it, and that cannot be undone. So this waits for a leader, for all voters, or for the operator's
    /// word that nothing is missing. `listen` and `own` are this server's peer addresses.
    pub(super) async fn wait(
        &self,
        directory: &Arc<Directory>,
        security: &Security,
        (listen, own): (&[SocketAddr], &str),
    ) -> Result<Start, String> {
        if let Some(start) = self.check(security, own, None).await.start {
            return Ok(start);
        }
        let directory = Arc::clone(directory);
        let standing =
            spawn_blocking(move || Standing::of_copy(&directory.look().ok()?)).await.ok().flatten();
        let mut answering = Vec::new();
        for address in listen {
            let listener = TcpListener::bind(address).await;
            let listener = listener.map_err(|error| format!("cannot listen at {address}: {error}"))?;
            answering.push(answer_before_start(security, listener, Description::of_copy(standing)));
        }
        let asking = async {
            let mut logged = (String::new(), Instant::now());
            loop {
                let Checked { start, advice } = self.check(security, own, standing).await;
                if let Some(start) = start {
                    return start;
                }
                if advice != logged.0 || logged.1.elapsed() >= LOG_EVERY {
                    tracing::warn!("the data directory is a copy, which may lack recent writes: {advice}");
                    logged = (advice, Instant::now());
                }
                tokio::time::sleep(ASK_EVERY).await;
            }
        };
        tokio::select! {
            start = asking => Ok(start),
            _ = join_all(answering) => Err("the peer port was closed".to_owned()),
        }
    }

    async fn check(&self, security: &Security, own: &str, standing: Option<Standing>) -> Checked {
        let starts = |start| Checked { start: Some(start), advice: String::new() };
        let Some(others) = self.others_of_copy() else { return starts(Start::Original) };
        let answers = join_all(others.iter().map(|other| join::ask(security, other, own))).await;
        if others.is_empty() || answers.iter().flatten().any(|answer| answer.has_leader) {
            return starts(Start::Repaired);
        }
        let theirs = answers.iter().map(|answer| answer.as_ref().ok()?.standing);
        let voters: Option<Vec<_>> = theirs.chain([standing]).collect();
        let advice = match voters.map(|voters| verdict(&voters)).zip(standing) {
            Some((Verdict::Start, standing)) => {
                tracing::info!("the data directory is a copy, and fits those of all other voters");
                return starts(Start::Together(standing));
            }
            Some((Verdict::Differ(best), _)) => format!(
                "the members' copies are from different times; start only the member at {} with --force-new-cluster, \
                 and add the others again with empty directories",
                others.get(best).map_or(own, String::as_str)
            ),
            _ => format!(
                "waiting until the other members have a leader, or all have started; if it was copied after this member \
                 had stopped for the last time, delete {}",
                self.file.display()
            ),
        };
        Checked { start: None, advice }
    }

    /// Records the directory as the original.
    pub(super) fn record(&self, other_voters: &[String]) -> io::Result<()> {
        let new = self.file.with_extension("origin.new");
        let mut file = File::create(&new)?;
        [&self.inode].into_iter().chain(other_voters).try_for_each(|line| writeln!(file, "{line}"))?;
        file.sync_all()?;
        fs::rename(new, &self.file)
    }
}
