//! Commands of the shell: parses and runs one line.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use tokio::runtime::Runtime;

use crate::arguments::{check_name, error_text, options_last, with_negative_numbers};
use crate::client::connect::ConnectArgs;
use crate::client::request::{Connection, Request};
use crate::exit::Failure;
use crate::keys::add::Add;
use crate::keys::cas::Cas;
use crate::keys::count::Count;
use crate::keys::del::Del;
use crate::keys::extend::Extend;
use crate::keys::get::Get;
use crate::keys::put::Put;
use crate::keys::scan::Scan;
use crate::keys::watch::Watch;
use crate::monitor::status::Status;
use crate::setup::member::List;

/// Commands of this shell; see `help COMMAND` for one of them
#[derive(Parser)]
#[command(multicall = true, help_template = "{about}\n\n{subcommands}")]
struct Line {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Get(Get),
    Put(Put),
    Del(Del),
    Cas(Cas),
    Add(Add),
    Extend(Extend),
    Scan(Scan),
    Count(Count),
    Watch(Watch),
    Status(Status),
    Members(List),
    /// Exit the shell, like Ctrl-D
    #[command(visible_alias = "exit")]
    Quit,
}

/// What to do after a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    Line,
    End,
}

/// Runs lines over one connection.
pub(super) struct Commands {
    pub(super) connection: Connection,
    pub(super) runtime: Runtime,
}

impl Commands {
    pub(super) fn new(options: ConnectArgs) -> Result<Self, Failure> {
        // The runtime's worker thread keeps the connection alive while this thread waits for a line.
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(|error| Failure::Failed(format!("cannot start: {error}")))?;
        Ok(Self { connection: Connection::for_shell(options), runtime })
    }

    /// The definition of all shell commands.
    pub(super) fn definition() -> clap::Command {
        with_negative_numbers(Line::command())
    }

    /// Runs a line until it completes or is interrupted.
    pub(super) fn run(&self, line: &[u8], interrupted: impl Future<Output = ()>) -> Result<Next, Failure> {
        let Some(command) = parse(line)? else { return Ok(Next::Line) };
        self.runtime.block_on(async {
            match command {
                Command::Get(get) => self.send(get, interrupted).await,
                Command::Put(put) => self.send(put, interrupted).await,
                Command::Del(del) => self.send(del, interrupted).await,
                Command::Cas(cas) => self.send(cas, interrupted).await,
                Command::Add(add) => self.send(add, interrupted).await,
                Command::Extend(extend) => self.send(extend, interrupted).await,
                Command::Scan(scan) => self.send(scan, interrupted).await,
                Command::Count(count) => self.send(count, interrupted).await,
                Command::Watch(watch) => self.send(watch, interrupted).await,
                Command::Status(status) => self.send(status, interrupted).await,
                Command::Members(list) => self.send(list, interrupted).await,
                Command::Quit => Ok(Next::End),
            }
        })
    }

    async fn send<R: Request>(
        &self,
        request: R,
        interrupted: impl Future<Output = ()>,
    ) -> Result<Next, Failure> {
        let result = self.connection.options().with_explanation(request.send(&self.connection));
        tokio::select! {
            biased;
            () = interrupted => Err(interrupted_request::<R>()),
            result = result => result.map(|()| Next::Line),
        }
    }
}

fn interrupted_request<R: Request>() -> Failure {
    if !R::WRITES {
        return Failure::Interrupted;
    }
    let message =
        "interrupted: the write may have been applied, or may still be. Read the key before you retry.";
    Failure::OutcomeUnknown(message.to_owned())
}

/// Parses a line. Returns `None` if it is empty or asked for help, which is then printed.
fn parse(line: &[u8]) -> Result<Option<Command>, Failure> {
    let Some(words) = shlex::bytes::split(line) else {
        return Err(Failure::Usage("missing closing quote, or nothing after a backslash".to_owned()));
    };
    let words = words.into_iter().map(OsString::from_vec);
    // Accepts lines that start with `raftmap`, like the examples in the help texts.
    let words: Vec<OsString> = words.skip_while(|word| word == "raftmap").collect();
    if words.is_empty() {
        return Ok(None);
    }
    check_name(&words[0])?;
    let mut definition = Commands::definition();
    let parsed = definition
        .clone()
        .try_get_matches_from_mut(options_last(&definition, words))
        .and_then(|matches| Line::from_arg_matches(&matches).map_err(|error| error.format(&mut definition)));
    match parsed {
        Ok(line) => Ok(Some(line.command)),
        Err(error) => {
            if error.use_stderr() {
                note!("{}", error_text(&error).trim_end());
                return Err(Failure::Reported(2));
            }
            // If standard output is closed, there is nothing to do.
            let _is_closed = error.print();
            Ok(None)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_definitions_are_valid() {
        Commands::definition().debug_assert();
    }

    #[test]
    fn a_line_runs_the_command_of_that_name() {
        for line in ["get k", "  raftmap get k # the first", "get 'k'", "get -- k"] {
            assert!(matches!(parse(line.as_bytes()), Ok(Some(Command::Get(_)))), "{line}");
        }
        for (line, is_expected) in [
            ("put \"a b\" '' --ttl-ms 5", (|it| matches!(it, Command::Put(_))) as fn(&Command) -> bool),
            ("del a b --hex", |it| matches!(it, Command::Del(_))),
            ("cas k v --absent --json", |it| matches!(it, Command::Cas(_))),
            ("add k -3", |it| matches!(it, Command::Add(_))),
            ("extend k --ttl-ms 5", |it| matches!(it, Command::Extend(_))),
            ("scan user: --limit 3", |it| matches!(it, Command::Scan(_))),
            ("watch user: --new", |it| matches!(it, Command::Watch(_))),
            ("status --json", |it| matches!(it, Command::Status(_))),
            ("members", |it| matches!(it, Command::Members(_))),
            ("exit", |it| matches!(it, Command::Quit)),
        ] {
            assert!(parse(line.as_bytes()).unwrap().as_ref().is_some_and(is_expected), "{line}");
        }
        for line in ["", "   ", "# nothing", "help", "help put", "get --help"] {
            assert!(matches!(parse(line.as_bytes()), Ok(None)), "{line}");
        }
    }

    #[test]
    fn invalid_lines_are_rejected_like_invalid_arguments() {
        for line in ["gut k", "get", "get k --endpoints h:1", "put k", "put 'k v", "get k\\"] {
            let failure = parse(line.as_bytes()).err().unwrap();
            assert_eq!(failure.code(), 2, "{line}: {failure}");
        }
    }
}
