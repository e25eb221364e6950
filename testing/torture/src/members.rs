//! Changes the membership during a round with `raftmap member`, one change at a time. [`Operator`] derives the expected
//! members from the results of the commands, and checks that the servers agree.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::time::Duration;

use fastrand::Rng;
use raftmap_client::cluster::Role;
use raftmap_local_cluster::{LocalClusterError, OPERATOR};
use raftmap_raft::NodeId;
use tokio::process::Command;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::error::{Failure, machine_error};
use crate::nemesis::pick;
use crate::rig::Rig;

/// Cluster sizes to choose from. A change adds or removes a member to approach the chosen size, or replaces one if the
/// cluster has that size.
const SIZES: [usize; 8] = [1, 2, 3, 3, 4, 4, 5, 5];

/// The maximum number of servers that are removed in one round. With this limit, a server that is down meanwhile still
/// knows a current member, from which it learns of the changes.
const REMOVED_MAX: usize = 2;

/// The timeout for a request of a command, including retries.
const REQUEST_TIMEOUT_MS: &str = "5000";

/// The time in which the members must settle after the end of all faults.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The delay before a change of unknown outcome is requested again.
const RETRY_DELAY: Duration = Duration::from_millis(200);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Add(NodeId),
    Remove(NodeId),
    Replace { gone: NodeId, by: NodeId },
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Add(id) => write!(f, "add {id}"),
            Self::Remove(id) => write!(f, "remove {id}"),
            Self::Replace { gone, by } => write!(f, "replace {gone} by {by}"),
        }
    }
}

impl Change {
    fn added(self) -> Option<NodeId> {
        match self {
            Self::Add(id) | Self::Replace { by: id, .. } => Some(id),
            Self::Remove(_) => None,
        }
    }

    fn removed(self) -> Option<NodeId> {
        match self {
            Self::Remove(id) | Self::Replace { gone: id, .. } => Some(id),
            Self::Add(_) => None,
        }
    }

    fn past_tense(self) -> &'static str {
        match self {
            Self::Add(_) => "added",
            Self::Remove(_) => "removed",
            Self::Replace { .. } => "replaced",
        }
    }
}

/// The result of a change.
#[derive(Debug)]
pub(crate) enum ChangeResult {
    Done,
    /// The change was not made, for this reason.
    Rejected(String),
    /// The command failed in an unexpected way.
    Failed(String),
}

/// The current step of a change.
#[derive(Debug)]
enum Step {
    /// The command that creates the data directory is running.
    Init(JoinHandle<io::Result<Output>>),
    /// The command that changes the membership is running.
    Change(JoinHandle<io::Result<ChangeResult>>),
}

/// A change in progress.
#[derive(Debug)]
struct ActiveChange {
    change: Change,
    /// Whether the command waits until a new server is a voter, and not only a learner.
    wait: bool,
    step: Step,
}

/// The result of a step.
#[derive(Debug)]
pub(crate) enum StepResult {
    Init(io::Result<Output>),
    Change(io::Result<ChangeResult>),
}

/// Changes the members of a cluster.
#[derive(Debug)]
pub(crate) struct Operator {
    /// The `raftmap` binary.
    program: PathBuf,
    /// The expected members.
    members: BTreeSet<NodeId>,
    /// Servers that replaced another one in this round. They are not removed in the same round, because it would be
    /// unclear whether the replacement had taken effect.
    replacements: BTreeSet<NodeId>,
    /// Servers that were removed in this round.
    gone: BTreeSet<NodeId>,
    /// A random generator for each planned change. The change itself is chosen when it starts.
    planned: Vec<Rng>,
    active: Option<ActiveChange>,
    /// The number of changes by result.
    pub(crate) counts: BTreeMap<&'static str, u64>,
}

impl Operator {
    pub(crate) fn new(program: PathBuf, members: BTreeSet<NodeId>) -> Self {
        let (replacements, gone) = (BTreeSet::new(), BTreeSet::new());
        Self {
            program,
            members,
            replacements,
            gone,
            planned: Vec::new(),
            active: None,
            counts: BTreeMap::new(),
        }
    }

    /// Plans one to three random changes.
    pub(crate) fn plan_changes(&mut self, seed: u64) {
        let mut rng = Rng::with_seed(seed);
        for _ in 0..rng.u32(1..=3) {
            self.planned.push(rng.fork());
        }
    }

    /// Waits for the end of the current step. Cancel-safe.
    pub(crate) async fn wait_for_step(&mut self) -> StepResult {
        match self.active.as_mut().map(|active| &mut active.step) {
            Some(Step::Init(task)) => StepResult::Init(task.await.unwrap_or_else(|panic| Err(panic.into()))),
            Some(Step::Change(task)) => {
                StepResult::Change(task.await.unwrap_or_else(|panic| Err(panic.into())))
            }
            None => std::future::pending().await,
        }
    }

    /// Starts the next planned change, unless one is in progress. Returns whether a server is added.
    pub(crate) async fn start_next(&mut self, rig: &mut Rig) -> Result<bool, Failure> {
        if self.active.is_some() {
            return Ok(false);
        }
        let Some(mut rng) = self.planned.pop() else { return Ok(false) };
        let leader = if rng.bool() { rig.leader().await? } else { None };
        let Some(change) = self.draw(rig.cluster.next_id(), leader, &mut rng) else { return Ok(false) };
        let wait = rng.bool();
        if change.added().is_none() {
            self.request(rig, change, wait)?;
            return Ok(false);
        }
        let mut init = Command::from(rig.prepare_join()?);
        init.stdin(Stdio::null()).kill_on_drop(true);
        let step = Step::Init(tokio::spawn(async move { init.output().await }));
        self.active = Some(ActiveChange { change, wait, step });
        Ok(true)
    }

    /// Draws a change that is possible now. `next` is the ID of a new server.
    fn draw(&self, next: NodeId, leader: Option<NodeId>, rng: &mut Rng) -> Option<Change> {
        let removable = self.members.difference(&self.replacements).copied();
        let removable: Vec<NodeId> = removable.filter(|_| self.gone.len() < REMOVED_MAX).collect();
        let removed = leader.filter(|id| removable.contains(id)).or_else(|| rng.choice(&removable).copied());
        let size = pick(rng.u64(..), &SIZES);
        match (self.members.len().cmp(&size), removed) {
            (Ordering::Less, _) => Some(Change::Add(next)),
            (Ordering::Equal, Some(gone)) => Some(Change::Replace { gone, by: next }),
            (Ordering::Greater, Some(gone)) => Some(Change::Remove(gone)),
            (_, None) => None,
        }
    }

    /// Continues a change after the end of a step. Returns a line for the report.
    pub(crate) fn advance(
        &mut self,
        rig: &mut Rig,
        step_result: StepResult,
    ) -> Result<Option<String>, Failure> {
        let Some(ActiveChange { change, wait, .. }) = self.active.take() else { return Ok(None) };
        match step_result {
            StepResult::Init(output) => {
                let output = output.map_err(machine_error("create a data directory"))?;
                if output.status.success() {
                    change.added().map_or(Ok(()), |id| rig.start_new(id))?;
                    self.request(rig, change, wait)?;
                    return Ok(None);
                }
                self.finish_change(rig, change, ChangeResult::Rejected(error_message(&output))).map(Some)
            }
            StepResult::Change(result) => {
                let result = result.map_err(machine_error("run a command"))?;
                self.finish_change(rig, change, result).map(Some)
            }
        }
    }

    fn request(&mut self, rig: &mut Rig, change: Change, wait: bool) -> Result<(), Failure> {
        let arguments = arguments(rig, change, wait)?;
        rig.leaving.extend(change.removed());
        let step = Step::Change(tokio::spawn(request_change(self.program.clone(), arguments)));
        self.active = Some(ActiveChange { change, wait, step });
        Ok(())
    }

    /// Records the result of a change.
    fn finish_change(
        &mut self,
        rig: &mut Rig,
        change: Change,
        result: ChangeResult,
    ) -> Result<String, Failure> {
        match result {
            ChangeResult::Done => {
                self.record(change);
                *self.counts.entry(change.past_tense()).or_default() += 1;
                Ok(change.to_string())
            }
            ChangeResult::Rejected(reason) => {
                if let Some(removed) = change.removed() {
                    rig.leaving.remove(&removed);
                }
                change.added().map_or(Ok(()), |id| rig.discard(id))?;
                *self.counts.entry("refused").or_default() += 1;
                Ok(format!("{change} refused ({reason})"))
            }
            ChangeResult::Failed(output) => Err(Failure::Members(format!("{change}: {output}"))),
        }
    }

    /// Updates the expected members after this change.
    fn record(&mut self, change: Change) {
        self.members.extend(change.added());
        if let Some(removed) = change.removed() {
            self.members.remove(&removed);
            self.gone.insert(removed);
            self.replacements.extend(change.added());
        }
    }

    /// Cancels the planned changes, and waits for the one in progress. All servers must be running and connected.
    pub(crate) async fn finish(&mut self, rig: &mut Rig) -> Result<Vec<String>, Failure> {
        self.planned.clear();
        let mut lines = Vec::new();
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        while let Some(ActiveChange { change, .. }) = self.active {
            let left = deadline.saturating_duration_since(Instant::now());
            let step_result = timeout(left, self.wait_for_step()).await;
            let step_result = step_result.map_err(|_| {
                Failure::Members(format!(
                    "{change}: not finished after {} s without a fault",
                    SETTLE_TIMEOUT.as_secs()
                ))
            })?;
            lines.extend(self.advance(rig, step_result)?);
        }
        Ok(lines)
    }

    /// Waits until all servers report the expected members as voters, and until removed servers have exited.
    pub(crate) async fn settle(&mut self, rig: &mut Rig) -> Result<(), Failure> {
        let wanted: Vec<(NodeId, bool)> = self.members.iter().map(|id| (*id, true)).collect();
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        for id in &self.members {
            loop {
                let seen = voters_seen_by(rig, *id).await;
                if seen.as_ref().is_ok_and(|seen| *seen == wanted) {
                    break;
                }
                if Instant::now() >= deadline {
                    let text =
                        format!("the voters must be {:?}, but server {id} reports {seen:?}", self.members);
                    return Err(Failure::Members(text));
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        for id in std::mem::take(&mut self.gone) {
            rig.wait_removed(id).await?;
        }
        self.replacements.clear();
        Ok(())
    }
}

/// The members according to a server, and whether they vote.
async fn voters_seen_by(rig: &Rig, id: NodeId) -> Result<Vec<(NodeId, bool)>, String> {
    let client = rig.cluster.client_of(id).await.map_err(|error| error.to_string())?;
    let members = client.cluster_members().await.map_err(|error| error.to_string())?.members;
    Ok(members.iter().map(|member| (NodeId(member.id), member.role == Role::Voter)).collect())
}

/// The arguments of `raftmap member`.
fn arguments(rig: &Rig, change: Change, wait: bool) -> Result<Vec<String>, LocalClusterError> {
    let member_argument = |id: NodeId| {
        let addresses = rig.cluster.addresses(id)?;
        Ok::<_, LocalClusterError>(format!("{id}={},{}", addresses.peer_address, addresses.client_address))
    };
    let mut arguments = vec!["member".to_owned()];
    match change {
        Change::Add(id) => arguments.extend(["add".to_owned(), member_argument(id)?]),
        Change::Remove(id) => arguments.extend(["remove".to_owned(), id.to_string()]),
        Change::Replace { gone, by } => {
            arguments.extend(["replace".to_owned(), gone.to_string(), member_argument(by)?]);
        }
    }
    if change.added().is_some() && !wait {
        arguments.push("--no-wait".to_owned());
    }
    let certs = rig.cluster.certs_dir().display().to_string();
    let options = [
        ("--as", OPERATOR.to_owned()),
        ("--certs", certs),
        ("--endpoints", rig.cluster.endpoints().join(",")),
        ("--timeout-ms", REQUEST_TIMEOUT_MS.to_owned()),
    ];
    arguments.extend(options.into_iter().flat_map(|(name, value)| [name.to_owned(), value]));
    Ok(arguments)
}

/// Requests a change until its outcome is known, as an operator would. `raftmap member --help` lists the exit codes.
async fn request_change(program: PathBuf, arguments: Vec<String>) -> io::Result<ChangeResult> {
    let mut may_be_done = false;
    loop {
        let mut command = Command::new(&program);
        command.args(&arguments).stdin(Stdio::null()).kill_on_drop(true);
        let output = command.output().await?;
        match output.status.code() {
            Some(0) => return Ok(ChangeResult::Done),
            Some(1 | 2) if !may_be_done => return Ok(ChangeResult::Rejected(error_message(&output))),
            Some(1 | 2) => {}
            Some(3) => may_be_done = true,
            _ => return Ok(ChangeResult::Failed(format!("{}: {}", output.status, error_message(&output)))),
        }
        sleep(RETRY_DELAY).await;
    }
}

/// The error message of a command.
fn error_message(output: &Output) -> String {
    let output = String::from_utf8_lossy(&output.stderr);
    let reason = output.lines().find(|line| line.starts_with("raftmap: ")).or(output.lines().next_back());
    reason.unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates rounds in which every change succeeds.
    #[test]
    fn random_changes_keep_one_to_five_members_and_respect_the_removal_limits() {
        let mut rng = Rng::with_seed(7);
        let mut operator = Operator::new(PathBuf::new(), [1, 2, 3].map(NodeId).into());
        let (mut next, mut sizes, mut kinds) = (4, BTreeSet::new(), BTreeSet::new());
        for _ in 0..1_000 {
            let before = operator.members.clone();
            for _ in 0..3 {
                let leader = operator.members.first().copied().filter(|_| rng.bool());
                let Some(change) = operator.draw(NodeId(next), leader, &mut rng) else { continue };
                next += change.added().iter().len() as u64;
                if let Some(removed) = change.removed() {
                    assert!(
                        operator.members.contains(&removed) && !operator.replacements.contains(&removed),
                        "{change}"
                    );
                }
                operator.record(change);
                sizes.insert(operator.members.len());
                kinds.insert(change.past_tense());
            }
            let gone = before.difference(&operator.members).count();
            assert!(gone <= REMOVED_MAX, "{before:?} {:?}", operator.members);
            operator.replacements.clear();
            operator.gone.clear();
        }
        assert_eq!(sizes, (1..=5).collect());
        assert_eq!(kinds, ["added", "removed", "replaced"].into());
    }
}
