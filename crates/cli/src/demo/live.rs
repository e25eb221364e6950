//! The interactive demo: a cluster under load, whose servers the user kills, pauses, isolates and revives from the
//! keyboard.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use raftmap_client::Client;
use raftmap_local_cluster::{CLIENT, LocalCluster, LocalClusterError, LocalPlan, Network, OPERATOR};
use raftmap_node::survey::Watch;
use raftmap_raft::NodeId;
use ratatui::Frame;
use ratatui::crossterm::event::KeyCode;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use super::super::exit::Failure;
use super::input::Line;
use super::load::{Load, Results, TIMEOUT};
use super::ports::Ports;
use crate::io::output;
use crate::monitor::live::format::grouped;
use crate::monitor::live::history::{History, Kind};
use crate::monitor::live::screen::{Latency, Overlay, Screen, WriteCounts};
use crate::monitor::live::terminal::{Input, Terminal};

/// How often the screen is redrawn.
const FRAME_INTERVAL: Duration = Duration::from_millis(100);
/// How often the servers are asked for their status.
const SURVEY_INTERVAL: Duration = Duration::from_millis(250);
/// A disruption is over when writes have been acknowledged again for this long. Then the longest gap is reported.
const RECOVERED_AFTER: Duration = Duration::from_secs(2);
/// The maximum number of servers in the demo.
const SERVERS_MAX: usize = 7;
/// How many lines of a log to show.
const LOG_LINES: usize = 500;

/// The state of a server that is disconnected from the others.
const ISOLATED: &str = "isolated";
/// The state of a server whose data directory is still being created.
const JOINING: &str = "joining";

pub(crate) const KEYS: [(&str, &str); 9] = [
    ("k", "kill"),
    ("p", "pause"),
    ("d", "stall disk"),
    ("x", "isolate"),
    ("r", "revive"),
    ("a", "add"),
    ("l", "log"),
    ("?", "help"),
    ("q", "quit"),
];

const SCROLL: &str = "↑↓: scroll · esc: close";

const HELP: &str = "\
Three servers on this machine store one map. The demo writes to it
continuously, and reads back every acknowledged write.

  ↑ ↓ 1-9  select a server; L selects the leader
  k        kill it (SIGKILL)
  p        pause it (SIGSTOP): it stops responding, and stays connected
  d        stall its disk: the thread that writes its log is stopped
  x        isolate it from the other servers; clients can still connect
  r        revive it: restart, resume or reconnect it
  a        add a server to the cluster, up to seven
  l        show its log; ↑ ↓ and the page keys scroll
  q        quit: read back all writes, then stop all servers

A majority must run and be connected: three servers tolerate one
failure. If two fail, writes wait until one is back, and no
acknowledged write is lost.";

type Fault = fn(&mut LocalCluster, NodeId) -> Result<(), LocalClusterError>;

/// The result of a background job.
enum JobResult {
    /// The data directory of a new server was created.
    Prepared(NodeId, Result<(), String>),
    /// A new server was added to the cluster.
    Added(NodeId, Result<(), String>),
}

/// An overlay that covers the screen.
enum OpenOverlay {
    Help { scrolled_up: Cell<usize> },
    Log { server: u64, lines: Vec<String>, scrolled_up: Cell<usize> },
}

struct Live {
    cluster: LocalCluster,
    ports: Ports,
    network: Network,
    load: Load,
    watch: Watch,
    history: History,
    selected: u64,
    /// The state of each server that is not running normally, such as "killed" or "joining".
    last_action: BTreeMap<u64, &'static str>,
    /// When a server was last disrupted. `None` once the resulting gap in writes has been reported.
    disrupted_at: Option<Instant>,
    jobs: JoinSet<JobResult>,
    open_overlay: Option<OpenOverlay>,
    next_second: Instant,
    /// Gaps between acknowledgements that are shorter than this are normal.
    usual_gap: Duration,
}

pub(super) async fn run(writers: u16, rate: u32, plan: LocalPlan, lines: Vec<Line>) -> Result<(), Failure> {
    let mut live = Live::start(writers, rate, plan, lines).await?;
    for line in live.usage_hints() {
        output::line(&line)?;
    }
    live.show().await?;
    live.finish_demo().await
}

impl Live {
    async fn start(writers: u16, rate: u32, mut plan: LocalPlan, lines: Vec<Line>) -> Result<Self, Failure> {
        output::line("starting three servers ...")?;
        let network = Network::between(&mut plan)
            .map_err(|error| Failure::Failed(format!("cannot find free ports: {error}")))?;
        let mut cluster = plan.create()?;
        let ports = Ports::new(&cluster.ids())?;
        ports.start_all(&mut cluster).await?;
        let selected = cluster.leader().await?.0;
        let client =
            Client::builder(cluster.endpoints(), cluster.tls(CLIENT)?).timeout(TIMEOUT).connect().await?;
        let load = Load::start(client, lines, writers, rate);
        let watch = Watch::start(&cluster.endpoints(), cluster.tls(CLIENT)?.into(), SURVEY_INTERVAL);
        let now = Instant::now();
        Ok(Self {
            cluster,
            ports,
            network,
            load,
            watch,
            history: History::new(now),
            selected,
            last_action: BTreeMap::new(),
            disrupted_at: None,
            jobs: JoinSet::new(),
            open_overlay: None,
            next_second: now,
            usual_gap: (FRAME_INTERVAL * 5).max(Duration::from_secs(3) / rate),
        })
    }

    async fn show(&mut self) -> Result<(), Failure> {
        let mut terminal = Terminal::take()?;
        let mut frames = tokio::time::interval(FRAME_INTERVAL);
        frames.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = frames.tick() => {}
                Some(job_result) = self.jobs.join_next() => {
                    let failed = |error| Failure::Failed(format!("adding a server failed: {error}"));
                    self.finish_job(job_result.map_err(failed)?);
                }
                input = terminal.next() => match input {
                    None => return Ok(()),
                    Some(Input::Interrupt) => return Err(Failure::Interrupted),
                    Some(Input::Resized) => {}
                    Some(Input::Key(key)) => if self.handle_key(key).is_break() { return Ok(()) },
                },
            }
            self.update();
            terminal.show(|frame| self.draw(frame))?;
        }
    }

    /// Updates the history and the state of the servers.
    fn update(&mut self) {
        let now = Instant::now();
        self.history.update(now, self.watch.view());
        if now >= self.next_second {
            self.load.results().finish_second();
            self.next_second = now + Duration::from_secs(1);
        }
        let Results { last_ack, gap, .. } = *self.load.results();
        let is_writing = last_ack.is_some_and(|at| now.saturating_duration_since(at) < self.usual_gap);
        if self.disrupted_at.is_some_and(|at| now >= at + RECOVERED_AFTER && is_writing) {
            self.disrupted_at = None;
            let text = format!("longest gap between acknowledged writes: {} ms", gap.as_millis());
            self.history.note(now, Kind::Good, text);
        }
        let ids: Vec<u64> = self.cluster.ids().into_iter().map(|id| id.0).collect();
        for id in &ids {
            // If a server has stopped on its own, its log contains the reason.
            if !self.cluster.is_running(NodeId(*id)) && !self.last_action.contains_key(id) {
                self.last_action.insert(*id, "stopped");
            }
        }
        if !ids.contains(&self.selected) {
            self.selected = ids.first().copied().unwrap_or_default();
        }
    }

    fn draw(&self, frame: &mut Frame) {
        let results = self.load.results();
        let write_counts = WriteCounts {
            acked: results.acked() as u64,
            verified: results.verified() as u64,
            lost: results.lost() as u64,
        };
        let latency = Latency {
            p50_us: results.p50_us,
            p99_us: results.p99_us,
            longest_gap: results.longest_gap,
            p99s: &results.p99s,
        };
        let overlay = self.open_overlay.as_ref().map(|open_overlay| match open_overlay {
            OpenOverlay::Help { scrolled_up } => Overlay {
                title: "help".to_owned(),
                lines: HELP.lines().map(str::to_owned).chain(self.usage_hints()).collect(),
                scrolled_up,
                hint: SCROLL,
            },
            OpenOverlay::Log { server, lines, scrolled_up } => Overlay {
                title: format!("log of server {server}"),
                lines: lines.clone(),
                scrolled_up,
                hint: SCROLL,
            },
        });
        let screen = Screen {
            summary: None,
            title: "raftmap demo",
            age: self.history.age(Instant::now()),
            history: &self.history,
            selected: Some(self.selected),
            last_action: &self.last_action,
            write_counts: Some(write_counts),
            latency: Some(latency),
            keys: &KEYS,
            overlay,
        };
        screen.draw(frame);
    }

    /// The commands to use the cluster from another terminal.
    fn usage_hints(&self) -> Vec<String> {
        let (endpoints, certs) = (self.cluster.endpoints().join(","), self.cluster.certs_dir());
        let certs = std::path::absolute(&certs).unwrap_or(certs);
        let raftmap = [
            String::new(),
            "To run raftmap top, status, put and get in another terminal:".to_owned(),
            format!("export RAFTMAP_CERTS={}", certs.display()),
            format!("export RAFTMAP_ENDPOINTS={endpoints}"),
            String::new(),
            "To count at any server, also after the leader was killed:".to_owned(),
        ];
        let etcd = [String::new(), "To use the servers as etcd:".to_owned(), self.ports.etcd_command()];
        raftmap.into_iter().chain(self.ports.redis_commands()).chain(etcd).collect()
    }

    /// The isolated servers.
    fn isolated(&self) -> Vec<NodeId> {
        let isolated = self.last_action.iter().filter(|(_, action)| **action == ISOLATED);
        isolated.map(|(id, _)| NodeId(*id)).collect()
    }

    fn handle_key(&mut self, key: KeyCode) -> ControlFlow<()> {
        if self.open_overlay.is_some() {
            self.handle_overlay_key(key);
            return ControlFlow::Continue(());
        }
        let (now, id) = (Instant::now(), NodeId(self.selected));
        let is_joining = self.last_action.get(&id.0) == Some(&JOINING);
        match key {
            KeyCode::Char('k' | 'p' | 'd' | 'x' | 'r') if is_joining => {
                self.history.note(now, Kind::Bad, format!("server {id} is still being created"));
            }
            KeyCode::Char('q') => return ControlFlow::Break(()),
            KeyCode::Char('?' | 'h') | KeyCode::F(1) => {
                // Start at the top.
                self.open_overlay = Some(OpenOverlay::Help { scrolled_up: Cell::new(usize::MAX) });
            }
            KeyCode::Char('l') => {
                let text = self.cluster.log_text(id);
                let lines: Vec<String> = text.lines().map(str::to_owned).collect();
                let lines = lines[lines.len().saturating_sub(LOG_LINES)..].to_vec();
                self.open_overlay = Some(OpenOverlay::Log { server: id.0, lines, scrolled_up: Cell::new(0) });
            }
            KeyCode::Up => self.move_selection(-1),
            KeyCode::Down => self.move_selection(1),
            KeyCode::Char('L') => {
                self.selected = self.history.view().leader.map_or(self.selected, |leader| leader.0)
            }
            KeyCode::Char(digit @ '1'..='9') => {
                let chosen = NodeId(u64::from(digit as u32 - '0' as u32));
                if self.cluster.ids().contains(&chosen) {
                    self.selected = chosen.0;
                }
            }
            KeyCode::Char('k') => self.disrupt(now, id, "killed", LocalCluster::kill),
            KeyCode::Char('p') => self.disrupt(now, id, "paused", LocalCluster::pause),
            KeyCode::Char('d') => self.disrupt(now, id, "stalled (disk)", LocalCluster::stall_disk),
            KeyCode::Char('x') => {
                self.network.isolate(id);
                self.disrupt(now, id, ISOLATED, |_, _| Ok(()));
            }
            KeyCode::Char('r') => self.revive(now, id),
            KeyCode::Char('a') => self.add(now),
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn handle_overlay_key(&mut self, key: KeyCode) {
        let Some(OpenOverlay::Help { scrolled_up } | OpenOverlay::Log { scrolled_up, .. }) =
            &self.open_overlay
        else {
            return;
        };
        scrolled_up.set(match key {
            KeyCode::Up => scrolled_up.get().saturating_add(1),
            KeyCode::PageUp => scrolled_up.get().saturating_add(10),
            KeyCode::Down => scrolled_up.get().saturating_sub(1),
            KeyCode::PageDown => scrolled_up.get().saturating_sub(10),
            KeyCode::Home => usize::MAX,
            KeyCode::End => 0,
            _ => return self.open_overlay = None,
        });
    }

    fn move_selection(&mut self, step: isize) {
        let ids = self.cluster.ids();
        let index = ids.iter().position(|id| id.0 == self.selected).unwrap_or_default();
        let next = index.saturating_add_signed(step).min(ids.len().saturating_sub(1));
        self.selected = ids.get(next).map_or(self.selected, |id| id.0);
    }

    /// Disrupts a server, and records that or why it failed.
    fn disrupt(&mut self, now: Instant, id: NodeId, action: &'static str, cause: Fault) {
        match cause(&mut self.cluster, id) {
            Ok(()) => {
                let leads = if self.history.view().leader == Some(id) { ", the leader," } else { "" };
                self.history.note(now, Kind::Done, format!("server {id}{leads} is {action}"));
                self.last_action.insert(id.0, action);
                self.load.results().gap = Duration::ZERO;
                self.disrupted_at = Some(now);
            }
            Err(error) => self.history.note(now, Kind::Bad, error.to_string()),
        }
    }

    fn revive(&mut self, now: Instant, id: NodeId) {
        if self.last_action.remove(&id.0).is_none() {
            self.history.note(now, Kind::Bad, format!("server {id} is running already"));
            return;
        }
        self.network.rejoin(id, &self.isolated());
        let revived = match self.cluster.is_running(id) {
            // This also resumes a server that was paused or whose disk was stalled.
            true => self.cluster.resume(id),
            false => self.ports.spawn(&mut self.cluster, id),
        };
        match revived {
            Ok(()) => self.history.note(now, Kind::Done, format!("server {id} is revived")),
            Err(error) => self.history.note(now, Kind::Bad, error.to_string()),
        }
    }

    fn add(&mut self, now: Instant) {
        if self.cluster.ids().len() >= SERVERS_MAX {
            self.history.note(now, Kind::Bad, format!("the demo runs at most {SERVERS_MAX} servers"));
            return;
        }
        let network = &mut self.network;
        match self.cluster.prepare_join(|member| network.add(member)) {
            Ok((id, init)) => {
                self.history.note(now, Kind::Done, format!("server {id} is being created"));
                self.last_action.insert(id.0, JOINING);
                // The new server's links to isolated servers are open, so isolate those again.
                self.isolated().into_iter().for_each(|id| self.network.isolate(id));
                let mut init = tokio::process::Command::from(init);
                self.jobs.spawn(async move {
                    let result = match init.output().await {
                        Ok(output) if output.status.success() => Ok(()),
                        Ok(output) => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
                        Err(error) => Err(error.to_string()),
                    };
                    JobResult::Prepared(id, result)
                });
            }
            Err(error) => self.history.note(now, Kind::Bad, error.to_string()),
        }
    }

    fn finish_job(&mut self, job_result: JobResult) {
        let now = Instant::now();
        match job_result {
            JobResult::Prepared(id, Ok(())) => {
                self.last_action.remove(&id.0);
                if let Err(error) = self.cluster.spawn(id, |_| {}).and_then(|()| self.add_member(id)) {
                    self.history.note(now, Kind::Bad, error.to_string());
                }
            }
            JobResult::Added(id, Ok(())) => {
                self.history.note(
                    now,
                    Kind::Good,
                    format!("server {id} is a learner, and becomes a voter when it has caught up"),
                );
            }
            JobResult::Prepared(id, Err(error)) => {
                self.history.note(now, Kind::Bad, format!("cannot create server {id}: {error}"));
                self.last_action.remove(&id.0);
                self.network.forget(id);
                // It has not been started, so this cannot fail.
                let _result = self.cluster.leave(id);
            }
            JobResult::Added(id, Err(error)) => {
                self.history.note(now, Kind::Bad, format!("cannot add server {id}: {error}"));
            }
        }
    }

    /// Adds a server to the cluster.
    fn add_member(&mut self, id: NodeId) -> Result<(), LocalClusterError> {
        let address = self.cluster.addresses(id)?;
        let operator =
            Client::builder(self.cluster.endpoints(), self.cluster.tls(OPERATOR)?).timeout(TIMEOUT);
        // `block_on` on a thread of its own, because this future is not `Send`.
        let runtime = tokio::runtime::Handle::current();
        self.jobs.spawn_blocking(move || {
            let added = runtime.block_on(async {
                let operator = operator.connect().await.map_err(|error| error.to_string())?;
                operator.add_member(address, None).await.map_err(|error| error.to_string())
            });
            JobResult::Added(id, added)
        });
        Ok(())
    }

    /// Runs after the screen has closed: starts all servers again, reads everything back, and stops them.
    async fn finish_demo(mut self) -> Result<(), Failure> {
        output::line("restarting all servers, and reading back all writes ...")?;
        self.network.heal();
        for id in self.cluster.ids() {
            match self.cluster.is_running(id) {
                true => self.cluster.resume(id)?,
                // A server without a data directory cannot start.
                false if self.last_action.get(&id.0) == Some(&JOINING) => {}
                false => self.cluster.start(id).await?,
            }
        }
        let results = self.load.finish().await;
        self.cluster.stop_all().await?;
        if let Some(reason) = &results.last_error {
            output::line(&format!(
                "{} writes were not acknowledged; the last error: {reason}",
                grouped(results.failed)
            ))?;
        }
        if let Some(reason) = &results.read_back_error {
            output::line(&format!("cannot read back all writes: {reason}"))?;
        }
        output::line(&results.summary())?;
        match results.is_complete() {
            true => Ok(()),
            false => Err(Failure::Failed("some acknowledged writes are lost or wrong".to_owned())),
        }
    }
}
