//! `raftmap lock`.
//!
//! The command gets the fencing token as `RAFTMAP_LOCK_TOKEN`, because `RAFTMAP_TOKEN` is the user's access token.

pub(crate) mod guard;
mod job;
mod processes;
mod signals;

use std::convert::Infallible;
use std::ffi::OsString;
use std::fs;
use std::io::{self, IsTerminal};
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use nix::sys::signal::SIGINT;
use raftmap_client::{Client, Code, Lock as HeldLock, LockRequest, Moment};
use rustix::process::Signal;

use self::guard::Guard;
use self::job::Job;
use self::signals::{Blocked, Signals};
use crate::client::connect::ConnectArgs;
use crate::exit::{self, Failure};
use crate::io::encoding::Encoding;

const EXAMPLES: &str = "\
Examples:
  Run a job on one machine at a time; others wait:
    raftmap lock lock/backup -- ./backup.sh
  Only if nobody else is running it (exit code 4 otherwise):
    raftmap lock lock/backup --wait-ms 0 -- ./backup.sh
  In the crontab of several machines: one of them runs the job, even if it is short and their clocks differ:
    0 3 * * * raftmap lock cron/report --wait-ms 0 --hold-ms 60000 -E 0 -- ./report.sh";

/// After the lock is lost, the command has `ttl / EXIT_FRACTION` to exit. Others can take the lock after `ttl / 3`.
const EXIT_FRACTION: u32 = 4;
/// The command is killed at least `ttl / KILL_MARGIN_FRACTION` before others can take the lock.
const KILL_MARGIN_FRACTION: u32 = 12;
/// How many times per TTL the guard's deadline is extended.
const GUARD_FRACTION: u32 = 12;
/// After waiting this long, `raftmap lock` prints the holder of the lock if it runs in a terminal.
const SILENT_WAIT_MAX: Duration = Duration::from_secs(1);

/// Run a command while holding a lock
///
/// The command finds the lock's token in RAFTMAP_LOCK_TOKEN: a number that rises with each holder. What the lock protects should refuse
/// an older token after a newer one. If the lock is lost, as when no server can be reached for two thirds of its time to live, the command
/// and all that it started get SIGTERM, and SIGKILL before others can have the lock. If this machine was suspended for longer, they are
/// killed as soon as it wakes up. The same happens if `raftmap lock` itself is killed or stopped.
///
/// Signals are passed on to the command, SIGTERM also to all that it started. The exit code is that of the command, or 128 plus the number
/// of the signal that ended it; after a lost lock, 0 becomes 1. To tell it from those of `raftmap lock`, set -E and --error-exit-code.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Lock {
    /// The key that is the lock
    #[arg(value_name = "KEY")]
    key: OsString,

    /// The command and its arguments
    #[arg(value_name = "COMMAND", last = true, required = true)]
    command: Vec<OsString>,

    /// How long to wait for the lock, in milliseconds [default: no limit]
    #[arg(long, value_name = "MS")]
    wait_ms: Option<u64>,

    /// After how long others can take the lock if this machine fails, such as 30s or 5m [default: 15s]
    #[arg(long, value_name = "TIME", value_parser = parse_ttl, conflicts_with = "ttl_ms")]
    ttl: Option<Duration>,

    /// The same, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 15_000, value_parser = clap::value_parser!(u64).range(1000..))]
    ttl_ms: u64,

    /// Keep the lock for at least this time, in milliseconds, even if the command ends earlier
    #[arg(long, value_name = "MS", default_value_t = 0)]
    hold_ms: u64,

    /// What the key holds meanwhile [default: the host name and process ID]
    #[arg(long, value_name = "VALUE")]
    value: Option<OsString>,

    /// Exit code if the lock is taken
    #[arg(short = 'E', long, value_name = "CODE", default_value_t = 4)]
    conflict_exit_code: u8,

    /// Exit code if the lock cannot be taken for another reason or is lost, or if the command cannot run [default: as below]
    #[arg(long, value_name = "CODE")]
    error_exit_code: Option<u8>,

    #[command(flatten)]
    encoding: Encoding,

    #[command(flatten)]
    connect: ConnectArgs,
}

/// How the command exited.
struct Outcome {
    status: ExitStatus,
    /// Whether the lock was lost while it ran.
    is_lost: bool,
}

fn parse_ttl(text: &str) -> Result<Duration, &'static str> {
    Some(raftmap_node::text::parse_ttl(text)?).filter(|ttl| ttl.as_secs() > 0).ok_or("it must be at least 1s")
}

impl Lock {
    fn ttl(&self) -> Duration {
        self.ttl.unwrap_or(Duration::from_millis(self.ttl_ms))
    }

    pub(crate) fn run(self) -> Result<(), Failure> {
        let outcome = signals::block().map_err(failed_to_start).and_then(|blocked| self.run_locked(blocked));
        let code = match &outcome {
            Ok(Outcome { status, is_lost: false }) if status.success() => return Ok(()),
            Ok(Outcome { status, is_lost: false }) => return Err(Failure::Reported(exit::code_of(*status))),
            Ok(Outcome { status, is_lost: true }) => {
                // A command that handles SIGTERM may exit with 0, although its work is not done.
                self.error_exit_code.unwrap_or_else(|| exit::code_of(*status).max(1))
            }
            // With `-E 0`, a conflict is not a failure. Print nothing, because cron would mail the output.
            Err(Failure::NotAsExpected(_)) if self.conflict_exit_code == 0 => 0,
            Err(failure @ Failure::NotAsExpected(_)) => {
                failure.print();
                self.conflict_exit_code
            }
            Err(failure) => {
                let code = failure.print();
                self.error_exit_code.unwrap_or(code)
            }
        };
        if code == 0 { Ok(()) } else { Err(Failure::Reported(code)) }
    }

    fn run_locked(&self, blocked: Blocked) -> Result<Outcome, Failure> {
        self.connect.block_on(async {
            let mut signals = Signals::new(blocked).map_err(failed_to_start)?;
            let mut lock = tokio::select! {
                lock = self.acquire() => lock?,
                error = signals.exit_on_signal() => return Err(failed_to_start(error)),
            };
            let acquired_at = Moment::now();
            let mut outcome = self.run_command(&lock, &mut signals).await;
            let hold = Duration::from_millis(self.hold_ms).saturating_sub(acquired_at.elapsed());
            // If no server can be reached, the lock expires. If the command could not run, the lock is released at
            // once, so that another machine can run it.
            let was_held = lock.end(Some(hold).filter(|hold| !hold.is_zero() && outcome.is_ok())).await;
            // The guard covers a lease that has run out. A key that is gone earlier was deleted or replaced.
            if let Ok(Outcome { is_lost: is_lost @ false, .. }) = &mut outcome
                && was_held == Ok(false)
                && !lock.expires().left().is_zero()
            {
                *is_lost = true;
                note!("raftmap: the lock was deleted or replaced while the command ran, so others may have held it, too");
            }
            // After Ctrl-C, a shell goes on with its script unless the signal has terminated its child.
            if outcome
                .as_ref()
                .is_ok_and(|outcome| !outcome.is_lost && outcome.status.signal() == Some(SIGINT as i32))
                && has_terminal()
            {
                blocked.deliver(SIGINT).map_err(failed_to_start)?;
            }
            outcome
        })
    }

    async fn acquire(&self) -> Result<HeldLock, Failure> {
        let client = self.connect.client().await?;
        let key = self.encoding.decode_key("KEY", &self.key)?;
        let value = match &self.value {
            Some(value) => self.encoding.decode("--value", value)?,
            None => default_lock_value().into(),
        };
        let request = client.lock(key.clone()).ttl(self.ttl()).value(value);
        let lock = tokio::select! {
            biased;
            lock = self.take(request) => lock?,
            never = self.report_holder(&client, &key) => match never {},
        };
        match lock {
            Some(lock) => Ok(lock),
            None => {
                let holder = self.holder(&client, &key).await;
                Err(Failure::NotAsExpected(format!("{} is locked{holder}", self.key.display())))
            }
        }
    }

    /// Takes the lock. Returns `None` if another program has it.
    async fn take(&self, request: LockRequest<'_>) -> Result<Option<HeldLock>, Failure> {
        match self.wait_ms {
            Some(0) => Ok(request.try_acquire().await?),
            Some(wait_ms) => match request.wait(Duration::from_millis(wait_ms)).acquire().await {
                // A deadline error with no attempts means that another program held the lock. With attempts, one of
                // them failed or no server could be reached.
                Err(error) if error.cause().code == Some(Code::DEADLINE) && error.cause().attempts == 0 => {
                    Ok(None)
                }
                done => Ok(Some(done?)),
            },
            None => Ok(Some(request.acquire().await?)),
        }
    }

    /// Prints the holder of the lock to a terminal if the wait takes long. Never returns.
    async fn report_holder(&self, client: &Client, key: &Bytes) -> Infallible {
        tokio::time::sleep(SILENT_WAIT_MAX).await;
        if io::stderr().is_terminal() {
            let holder = self.holder(client, key).await;
            note!("raftmap: waiting: {} is locked{holder}", self.key.display());
        }
        std::future::pending().await
    }

    /// Returns " by HOLDER" with the value of the lock's key, or an empty string if it cannot be read.
    async fn holder(&self, client: &Client, key: &Bytes) -> String {
        let entry = client.get(key.clone()).await.ok().flatten();
        entry.map_or_else(String::new, |entry| format!(" by {}", self.encoding.show(&entry.value)))
    }

    /// Runs the command until it exits. If the lock is lost, terminates the command and all processes that it started.
    async fn run_command(&self, lock: &HeldLock, signals: &mut Signals) -> Result<Outcome, Failure> {
        let failed =
            |error: io::Error| Failure::Failed(format!("cannot run {}: {error}", self.command[0].display()));
        let ttl = self.ttl();
        let kill_in = || lock.expires().left().saturating_sub(ttl / KILL_MARGIN_FRACTION);
        // Start the guard first, so that the command runs unguarded as briefly as possible.
        let mut guard = Guard::start().map_err(failed_to_start)?;
        let mut job = Job::start(&self.command, lock.token(), signals.inherited_mask()).map_err(failed)?;
        guard.watch(job.pid, kill_in()).await;
        let mut extend_guard_at = Moment::now() + ttl / GUARD_FRACTION;
        let (mut kill_at, mut has_warned) = (None, false);
        let status = loop {
            tokio::select! {
                status = job.ended() => break status,
                received = signals.next() => job.pass_on(received),
                () = extend_guard_at.wait(), if kill_at.is_none() => {
                    guard.extend(kill_in()).await;
                    extend_guard_at = Moment::now() + ttl / GUARD_FRACTION;
                }
                () = lock.lost(), if kill_at.is_none() => {
                    job.signal_all(Signal::TERM);
                    // After a suspension, others may already be able to take the lock.
                    let deadline = lock.expires() - ttl / KILL_MARGIN_FRACTION;
                    kill_at = Some(deadline.min(Moment::now() + ttl / EXIT_FRACTION));
                }
                () = kill_at.unwrap_or_else(Moment::now).wait(), if kill_at.is_some() => {
                    if let Some((pid, error)) = job.signal_all(Signal::KILL).filter(|_| !has_warned) {
                        note!("raftmap: the lock is lost, but process {pid} cannot be killed: {error}; end it yourself");
                        has_warned = true;
                    }
                    kill_at = Some(Moment::now() + Duration::from_secs(1));
                }
            }
        };
        guard.finish().await;
        let status = status
            .map_err(|error| Failure::Failed(format!("the command's exit code is unknown: {error}")))?;
        // The guard kills the command while this process is stopped.
        let was_killed = status.signal() == Some(Signal::KILL.as_raw());
        let is_lost = kill_at.is_some() || (was_killed && lock.is_lost());
        if is_lost && !has_warned {
            // This is printed only now, because a blocked standard error must not delay terminating the command.
            note!("raftmap: the command was ended because the lock is lost");
        }
        Ok(Outcome { status, is_lost })
    }
}

/// Whether this process has a controlling terminal, wherever its input and output go.
fn has_terminal() -> bool {
    fs::File::open("/dev/tty").is_ok()
}

fn failed_to_start(error: io::Error) -> Failure {
    Failure::Failed(format!("cannot start: {error}"))
}

/// Identifies this process to programs that wait for the lock.
fn default_lock_value() -> String {
    let host = raftmap_os::host::name();
    let host = if host.is_empty() { "a host without a name" } else { &host };
    format!("{host}, PID {}", std::process::id())
}
