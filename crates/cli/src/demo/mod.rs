//! `raftmap demo`.

mod folder;
mod input;
mod live;
mod load;
mod ports;
mod redis;
mod tally;

use std::cell::Cell;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use futures::stream::{self, StreamExt};
use raftmap_client::Client;
use raftmap_local_cluster::{CLIENT, LocalCluster, LocalPlan};
use raftmap_node::survey;
use raftmap_raft::NodeId;

use self::input::Line;
#[cfg(test)]
pub(crate) use self::live::KEYS;
use self::load::TIMEOUT;
use self::ports::Ports;
use self::tally::Tally;
use super::exit::{self, Failure};
use crate::client::connect::block_on_all_cores;
use crate::io::interrupts::Interrupts;
use crate::io::output;
use crate::monitor::live::terminal::Terminal;

const EXAMPLES: &str = "\
Examples:
    raftmap demo
  Without interaction: write 10,000 lines, kill the leader halfway, and read everything back:
    raftmap demo --plain
  The same with the lines of a file:
    raftmap demo --plain --input /usr/share/dict/words";

/// Run three local servers, and make them fail while they store data
///
/// Creates certificates and data in a folder of the current directory, and starts three servers on free ports of the loopback interface.
///
/// On a terminal, it writes continuously, reads everything back, and shows the servers. Press a key to kill, pause, stall, isolate or
/// revive a server, or to add one.
///
/// Without a terminal or with --plain, it writes each line of the input once, kills the leader halfway with SIGKILL, restarts it later, and
/// reads everything back.
///
/// Exits with code 1 if an acknowledged write is lost or wrong.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Demo {
    /// File with the lines to write [default: 10,000 built-in lines]
    #[arg(long, value_name = "FILE")]
    input: Option<PathBuf>,

    /// Run without interaction, even on a terminal
    #[arg(long)]
    plain: bool,

    /// Print the result as JSON, and the progress on standard error
    #[arg(long)]
    json: bool,

    /// Writes per second, on a terminal
    #[arg(long, value_name = "PER_SECOND", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rate: u32,

    /// Folder for certificates, data and logs; that of an earlier demo is replaced
    #[arg(long, value_name = "DIR", default_value = "raftmap-demo")]
    folder: PathBuf,

    /// Keep the folder; without this, it is deleted at the end, unless the demo failed
    #[arg(long)]
    keep: bool,

    /// Maximum number of concurrent writes
    #[arg(long, value_name = "COUNT", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1024))]
    writers: u16,
}

/// The maximum number of keys in one read.
const READ_KEYS: usize = 256;
/// The maximum size of the values in one read. A single value may be larger.
const READ_BYTES: usize = 1 << 20;

const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);

/// The minimum interval between progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Demo {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let lines = match &self.input {
            Some(path) => input::from_file(path)?,
            None => input::from_word_lists(),
        };
        let folder = folder::DemoFolder::create(&self.folder)?;
        let result = self.show(&lines);
        // After a failure, the folder is kept, because its logs show the reason.
        if !self.keep && matches!(result, Ok(()) | Err(Failure::Interrupted)) {
            folder.remove()?;
        }
        result
    }

    fn show(&self, lines: &[Line]) -> Result<(), Failure> {
        block_on_all_cores(async {
            let result = async {
                match !self.plain && !self.json && Terminal::is_available() {
                    true => live::run(self.writers, self.rate, self.plan()?, lines.to_vec()).await,
                    false => self.run_scenario(lines).await,
                }
            };
            // A signal drops the demo's future, which stops all servers and restores the terminal.
            Interrupts::all()?.end(result).await
        })
    }

    async fn run_scenario(&self, lines: &[Line]) -> Result<(), Failure> {
        let log = EventLog::new(self.json);
        let mut cluster = self.plan()?.create()?;
        let folder = self.folder.display();
        log.line(&format!("created certificates and three data directories in {folder}"))?;
        let ports = Ports::new(&cluster.ids())?;
        ports.start_all(&mut cluster).await?;
        log.line(&describe_servers(&mut cluster)?)?;
        let leader = cluster.leader().await?;
        log.line(&format!("server {leader} was elected leader"))?;

        let client =
            Client::builder(cluster.endpoints(), cluster.tls(CLIENT)?).timeout(TIMEOUT).connect().await?;
        let counter = ports.count();
        let (tally, killed) = self.write(&log, &mut cluster, &ports, &client, lines).await?;
        log.line(&counter.finish().await?)?;
        cluster.wait_ready(killed).await?;
        log.line(&wait_until_caught_up(&cluster, killed).await?)?;
        let tally = read_back(&client, lines, tally).await?;
        log.line(&format!("read back all {} lines", lines.len()))?;
        cluster.stop_all().await?;
        let kept = if self.keep {
            format!("; their logs are in {folder}/server-*/server.log")
        } else {
            String::new()
        };
        log.line(&format!("stopped the servers{kept}"))?;
        print_summary(&tally, self.json)
    }

    /// Three servers in the demo's folder.
    fn plan(&self) -> Result<LocalPlan, Failure> {
        let program = std::env::current_exe()
            .map_err(|error| Failure::Failed(format!("cannot find the raftmap program: {error}")))?;
        let mut plan = LocalPlan::new(program, &self.folder, 3)
            .map_err(|error| Failure::Failed(format!("cannot find free ports: {error}")))?;
        plan.cluster = "demo".parse().map_err(|error| Failure::Failed(format!("{error}")))?;
        Ok(plan)
    }

    /// Writes all lines while the scenario runs. Returns the server that was killed and restarted.
    async fn write(
        &self,
        log: &EventLog,
        cluster: &mut LocalCluster,
        ports: &Ports,
        client: &Client,
        lines: &[Line],
    ) -> Result<(Tally, NodeId), Failure> {
        log.line(&format!("writing {} lines, {} at a time", lines.len(), self.writers))?;
        let mut scenario = Scenario::new(lines.len(), ports);
        let mut tally = Tally::new(lines.len());
        // Each write is a separate task, so that the times of acknowledgements are exact even while this loop waits.
        let writes = lines
            .iter()
            .enumerate()
            .map(|(index, line)| tokio::spawn(write(client.clone(), index, line.clone())));
        let mut writes = stream::iter(writes).buffer_unordered(usize::from(self.writers));
        while let Some(written) = writes.next().await {
            match written.map_err(|error| Failure::Failed(format!("a writer failed: {error}")))? {
                (index, Ok(at)) => tally.ack(index, at),
                (_, Err(reason)) => tally.failed.push(reason),
            }
            log.progress(|| format!("{} lines acknowledged", tally.acked()))?;
            scenario.advance(tally.acked(), log, cluster).await?;
        }
        log.line(&format!("{} of {} lines acknowledged", tally.acked(), lines.len()))?;
        match scenario {
            Scenario { killed: Some(server), revived: true, .. } => Ok((tally, server)),
            _ => Err(Failure::Failed(format!(
                "only {} lines were acknowledged: {}",
                tally.acked(),
                tally.failed.first().map_or("the reason is unknown", String::as_str)
            ))),
        }
    }
}

/// The faults that the demo injects: the leader is killed after half of the lines, and restarted after three quarters.
struct Scenario<'a> {
    ports: &'a Ports,
    half: usize,
    three_quarters: usize,
    killed: Option<NodeId>,
    revived: bool,
}

impl<'a> Scenario<'a> {
    fn new(lines: usize, ports: &'a Ports) -> Self {
        Self { ports, half: lines / 2, three_quarters: lines * 3 / 4, killed: None, revived: false }
    }

    async fn advance(
        &mut self,
        acked: usize,
        log: &EventLog,
        cluster: &mut LocalCluster,
    ) -> Result<(), Failure> {
        match self.killed {
            None if acked >= self.half => {
                let leader = cluster.leader().await?;
                cluster.kill(leader)?;
                self.killed = Some(leader);
                log.line(&format!("{acked} lines acknowledged: killed the leader, server {leader} (SIGKILL)"))
            }
            Some(server) if acked >= self.three_quarters && !self.revived => {
                self.ports.spawn(cluster, server)?;
                self.revived = true;
                log.line(&format!("{acked} lines acknowledged: restarted server {server}"))
            }
            _ => Ok(()),
        }
    }
}

/// Prints events with the time since the start.
struct EventLog {
    on_stderr: bool,
    began: Instant,
    last_line: Cell<Instant>,
}

impl EventLog {
    fn new(on_stderr: bool) -> Self {
        let now = Instant::now();
        Self { on_stderr, began: now, last_line: Cell::new(now) }
    }

    /// Prints a progress line, unless the last line was printed recently.
    fn progress(&self, text: impl FnOnce() -> String) -> Result<(), Failure> {
        if self.last_line.get().elapsed() < PROGRESS_INTERVAL { Ok(()) } else { self.line(&text()) }
    }

    fn line(&self, text: &str) -> Result<(), Failure> {
        self.last_line.set(Instant::now());
        let line = format!("[{:6.2} s] {text}", self.began.elapsed().as_secs_f64());
        if !self.on_stderr {
            return output::line(&line);
        }
        note!("{line}");
        Ok(())
    }
}

fn describe_servers(cluster: &mut LocalCluster) -> Result<String, Failure> {
    let mut servers = Vec::new();
    for (id, endpoint) in cluster.ids().into_iter().zip(cluster.endpoints()) {
        servers.push(format!("server {id} is process {} at {endpoint}", cluster.pid(id)?));
    }
    Ok(servers.join(", "))
}

/// Writes one line. Returns its index, and the time of the acknowledgement or the error.
async fn write(client: Client, index: usize, line: Line) -> (usize, Result<Instant, String>) {
    let written = client.put(line.key, line.value).await;
    (index, written.map(|_| Instant::now()).map_err(|error| error.to_string()))
}

/// Waits until all servers have applied the same entries, and compares their states.
async fn wait_until_caught_up(cluster: &LocalCluster, server: NodeId) -> Result<String, Failure> {
    let security = cluster.tls(CLIENT)?.into();
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        let view = survey::ask(&cluster.endpoints(), &security, SURVEY_TIMEOUT).await;
        let states: Vec<_> = view.members.iter().filter_map(|member| member.own.as_ref()).collect();
        let applied: Vec<u64> = states.iter().map(|state| state.applied_index).collect();
        if states.len() == cluster.ids().len() && applied.iter().all(|index| *index == applied[0]) {
            if states.iter().any(|state| state.running_digest != states[0].running_digest) {
                return Err(Failure::Failed(format!(
                    "the servers have different states at entry {}",
                    applied[0]
                )));
            }
            return Ok(format!(
                "server {server} has caught up: all three servers have applied the same {} entries, and have the same state",
                applied[0]
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(Failure::Failed(format!("server {server} has not caught up after {} s", TIMEOUT.as_secs())))
}

async fn read_back(client: &Client, lines: &[Line], mut tally: Tally) -> Result<Tally, Failure> {
    let mut index = 0;
    while index < lines.len() {
        let mut bytes = 0;
        let fits = |line: &&Line| {
            bytes += line.value.len();
            bytes <= READ_BYTES
        };
        let count = lines[index..].iter().take(READ_KEYS).take_while(fits).count().max(1);
        let batch = &lines[index..index + count];
        let values =
            client.get_many(batch.iter().map(|line| line.key.clone())).await.map_err(Failure::of_read)?;
        for (line, entry) in batch.iter().zip(values.entries) {
            tally.check(index, &line.value, entry.as_ref().map(|entry| &entry.value));
            index += 1;
        }
    }
    Ok(tally)
}

fn print_summary(tally: &Tally, as_json: bool) -> Result<(), Failure> {
    if as_json {
        output::json(&tally.json())?;
    } else {
        if tally.wrong > 0 {
            output::line(&format!("{} lines have a wrong value", tally.wrong))?;
        }
        if let Some(reason) = tally.failed.first() {
            let count = tally.failed.len();
            output::line(&format!("{count} lines were not acknowledged; the first error: {reason}"))?;
        }
        output::line(&tally.summary())?;
    }
    if tally.is_complete() {
        return Ok(());
    }
    Err(Failure::Failed("some lines were not acknowledged, or are lost or wrong".to_owned()))
}
