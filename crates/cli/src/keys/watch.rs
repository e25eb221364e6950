//! `raftmap watch`.

use std::convert::Infallible;
use std::ffi::OsString;
use std::io;
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use raftmap_client::{CLUSTER_HEADER, Change, ChangeKind, Changes, Client, Error};
use serde_json::{Map, Value, json};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::scan::{Range, RangeArgs};
use crate::client::request::{Connection, Request};
use crate::exit::{self, Failure};
use crate::io::encoding::Encoding;
use crate::io::output;

const EXAMPLES: &str = "\
Examples:
  The entries whose keys start with config/, then every change to them, until Ctrl-C:
    raftmap watch config/
  Only what changes from now on, as JSON with revisions:
    raftmap watch config/ --new --json
  Reload the configuration after each change:
    raftmap watch config/ --new -- systemctl reload shop
  Wait until a job is done:
    raftmap watch job/7 --exact | grep -m1 done";

/// How often to check that the cluster responds.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Print the entries of a key range, then every change to them
///
/// Each line has what happened (put, extended, deleted, expired or published), the key and its value, with tabs between them. The watch
/// continues on another server when one fails. After a longer break it may print `reset`, and all entries again.
///
/// A command after -- runs once for each line, with the line on its standard input. Changes that happen meanwhile follow one by one.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Watch {
    #[command(flatten)]
    range: RangeArgs,

    /// Watch only the key PREFIX itself, and not those that start with it
    #[arg(long, requires = "any_prefix")]
    exact: bool,

    /// Leave out the entries that are there already
    #[arg(long)]
    new: bool,

    /// Leave out all changes up to this revision, which an earlier watch printed
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..), conflicts_with = "new")]
    after: Option<u64>,

    /// Exit after this many lines
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,

    /// Print only the keys
    #[arg(long)]
    keys_only: bool,

    /// Also print what is published to these keys by transactions
    #[arg(long)]
    messages: bool,

    #[command(flatten)]
    encoding: Encoding,

    /// Print each change as a line of JSON, with its revision and expiry time
    #[arg(long)]
    json: bool,

    /// Command to run for each line, instead of printing it
    #[arg(value_name = "COMMAND", last = true)]
    command: Vec<OsString>,
}

impl Request for Watch {
    const WRITES: bool = false;
    const PRINTS_WHILE_RUNNING: bool = true;

    async fn send(self, to: &Connection) -> Result<(), Failure> {
        let range = if self.exact {
            self.range.first_key_only(self.encoding)
        } else {
            self.range.range(self.encoding)
        }?;
        let client = to.client().await?;
        let after = self.start(client, &range).await?;
        let mut watch = range.watch(client).after(after);
        if self.keys_only {
            watch = watch.keys_only();
        }
        if self.messages {
            watch = watch.messages();
        }
        let mut watching = watch.await.map_err(Failure::of_read)?;
        to.note_if_named_map_is_empty().await?;
        let (mut lines_left, mut is_start) = (self.limit.unwrap_or(u64::MAX), after == 0);
        let mut last_failure = None;
        let mut closed = pin!(output::closed());
        let mut outages = pin!(report_outages(client, range.first_key()));
        while lines_left > 0 {
            let changes = tokio::select! {
                biased;
                changes = watching.next_changes() => changes.map_err(|error| watch_failed(error, watching.revision()))?,
                () = &mut closed, if self.command.is_empty() => return Err(Failure::OutputClosed),
                never = &mut outages => match never {},
            };
            let Some(changes) = changes else { break };
            let lines = self.lines(&changes, std::mem::take(&mut is_start), &mut lines_left);
            if self.command.is_empty() {
                output::bytes(&lines.concat())?;
                continue;
            }
            for line in lines {
                last_failure = self.run_command(&line).await?.or(last_failure);
            }
        }
        last_failure.map_or(Ok(()), |code| Err(Failure::Reported(code)))
    }
}

/// The failure of a watch that cannot resume on any server, with a hint on how to continue it.
fn watch_failed(error: Error, revision: u64) -> Failure {
    let hint = format!("To continue after the last change, use --after {revision}.");
    match Failure::of_read(error) {
        Failure::Unanswered { message, maybe_applied } => {
            Failure::Unanswered { message: format!("{message}\n{hint}"), maybe_applied }
        }
        Failure::Failed(message) => Failure::Failed(format!("{message}\n{hint}")),
        failure => failure,
    }
}

/// Reports when the cluster stops responding, and when it responds again. Otherwise an outage would look like a period
/// without changes.
async fn report_outages(client: &Client, key: Bytes) -> Infallible {
    // While the watch is cut off: whether another cluster responds.
    let mut reported = None;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        match client.get_many([key.clone()]).timeout(CHECK_INTERVAL).await {
            Err(error) => {
                let (cause, is_foreign) = (error.cause(), error.cause().field == CLUSTER_HEADER);
                if (is_foreign || exit::is_unanswered(cause))
                    && reported.replace(is_foreign) != Some(is_foreign)
                {
                    note!("raftmap: the watch is cut off, and continues once the cluster responds: {cause}");
                }
            }
            Ok(_) if reported.take().is_some() => note!("raftmap: the cluster responds again"),
            Ok(_) => {}
        }
    }
}

impl Watch {
    /// The revision after which the watch starts; 0 for all entries.
    async fn start(&self, client: &Client, range: &Range) -> Result<u64, Failure> {
        if !self.new && self.after.is_none() {
            return Ok(0);
        }
        // A read of any key returns the current revision.
        let latest = client.get_many([range.first_key()]).await.map_err(Failure::of_read)?.revision;
        match self.after {
            Some(after) if after > latest => Err(Failure::Usage(format!(
                "revision {after} does not exist yet: the latest is {latest}. Is this the same cluster?"
            ))),
            after => Ok(after.unwrap_or(latest)),
        }
    }

    /// The lines to print, up to the limit.
    fn lines(&self, changes: &Changes, is_first: bool, lines_left: &mut u64) -> Vec<Vec<u8>> {
        let mut lines = Vec::new();
        if changes.reset && !is_first {
            lines.push(if self.json { "{\"change\":\"reset\"}\n" } else { "reset\n" }.into());
        }
        for change in changes.changes.iter().take(usize::try_from(*lines_left).unwrap_or(usize::MAX)) {
            *lines_left -= 1;
            let line = if self.json { self.to_json(change).to_string() } else { self.to_line(change) };
            lines.push(format!("{line}\n").into());
        }
        lines
    }

    /// Runs the command with a line on its standard input. Returns its exit code if it failed.
    async fn run_command(&self, line: &[u8]) -> Result<Option<u8>, Failure> {
        let name = self.command[0].display();
        let failed = |error: io::Error| Failure::Failed(format!("cannot run {name}: {error}"));
        let mut command = Command::new(&self.command[0]);
        command.args(&self.command[1..]).stdin(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().map_err(failed)?;
        let mut input = child.stdin.take();
        let write = async {
            if let Some(input) = &mut input {
                // The command need not read it.
                let _is_closed = input.write_all(line).await;
            }
            drop(input);
        };
        let ((), status) = tokio::join!(write, child.wait());
        let status = status.map_err(failed)?;
        if status.success() {
            return Ok(None);
        }
        note!("raftmap: {name} failed ({status}) for: {}", String::from_utf8_lossy(line).trim_end());
        Ok(Some(exit::code_of(status)))
    }

    fn to_json(&self, change: &Change) -> Value {
        let mut object = Map::new();
        object.insert("change".to_owned(), json!(kind_name(change.kind)));
        match &change.entry {
            Some(entry) => {
                let Value::Object(entry) = self.encoding.entry(entry, !self.keys_only) else {
                    unreachable!("an entry is an object")
                };
                object.extend(entry);
            }
            None => self.encoding.add_key(&mut object, &change.key),
        }
        // `at` is the revision of the change. It differs from the entry's revision if only the expiry changed.
        object.insert("at".to_owned(), json!(change.revision));
        Value::Object(object)
    }

    fn to_line(&self, change: &Change) -> String {
        let line = format!("{}\t{}", kind_name(change.kind), self.encoding.show_key(&change.key));
        match &change.entry {
            Some(entry) if !self.keys_only => format!("{line}\t{}", self.encoding.show(&entry.value)),
            _ => line,
        }
    }
}

fn kind_name(kind: ChangeKind) -> &'static str {
    match kind {
        ChangeKind::Put => "put",
        ChangeKind::Extended => "extended",
        ChangeKind::Deleted => "deleted",
        ChangeKind::Expired => "expired",
        ChangeKind::Published => "published",
    }
}
