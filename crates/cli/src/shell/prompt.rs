//! Lines from a terminal.

use std::env;
use std::fs::{self, DirBuilder, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::PathBuf;
use std::pin::pin;

use futures::FutureExt;
use raftmap_client::Security;
use raftmap_node::tls::identity::Identity;
use rustix::stdio::stdin;
use rustix::termios::{OptionalActions, tcgetattr, tcsetattr};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustyline::config::Configurer;
use rustyline::error::ReadlineError;
use rustyline::history::FileHistory;
use rustyline::{CompletionType, Config, Editor};
use tokio::signal::unix::{Signal, SignalKind};

use super::commands::{Commands, Next};
use super::complete::Completion;
use crate::client::connect::ConnectArgs;
use crate::exit::Failure;
use crate::io::interrupts::{Interrupts, catch};
use crate::io::output;

/// The maximum number of lines in the history.
const HISTORY_LINES_MAX: usize = 1000;

/// Reads and runs lines until the end of the input.
pub(super) fn run(commands: &Commands, no_history: bool) -> Result<(), Failure> {
    let cluster = cluster_name(commands.connection.options())?;
    commands.runtime.block_on(commands.connection.options().with_explanation(greet(commands, &cluster)))?;
    let mut interrupts = {
        let _runtime = commands.runtime.enter();
        catch(SignalKind::interrupt())?
    };
    exit_on_signals(commands)?;

    let mut editor = editor(commands).map_err(|error| terminal_closed(&error))?;
    let history = if no_history { None } else { open_history(&mut editor) };
    let prompt = format!("{cluster}> ");
    loop {
        let line = match editor.readline(&prompt) {
            Ok(line) => line,
            Err(ReadlineError::Interrupted) => continue,
            Err(ReadlineError::Eof) => return Ok(()),
            Err(error) => return Err(terminal_closed(&error)),
        };
        let is_kept = editor.add_history_entry(line.as_str()).unwrap_or(false);
        if let Some(path) = history.as_ref().filter(|_| is_kept) {
            // If this fails, only the history of later shells lacks the line.
            let _failed = editor.append_history(path);
        }
        discard_signals(&mut interrupts);
        let interrupted = async {
            interrupts.recv().await;
        };
        let mut interrupted = pin!(interrupted);
        for line in split_pasted(&line) {
            match commands.run(line.as_bytes(), interrupted.as_mut()) {
                Ok(Next::Line) => {}
                Ok(Next::End) => return Ok(()),
                Err(failure) => {
                    failure.print();
                    break;
                }
            }
        }
    }
}

/// Splits pasted text into lines. A line break within quotes belongs to the quoted text.
fn split_pasted(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for line in text.split('\n') {
        match lines.last_mut() {
            Some(unclosed) if shlex::split(unclosed).is_none() => {
                unclosed.push('\n');
                unclosed.push_str(line);
            }
            _ => lines.push(line.to_owned()),
        }
    }
    lines
}

/// Discards signals that arrived while no command was running.
fn discard_signals(interrupts: &mut Signal) {
    while interrupts.recv().now_or_never().is_some() {}
}

fn terminal_closed(error: &ReadlineError) -> Failure {
    Failure::Failed(format!("the terminal was closed: {error}"))
}

/// The name of the cluster in the prompt: the name in the client certificate, or else the first endpoint.
fn cluster_name(options: &ConnectArgs) -> Result<String, Failure> {
    if let Security::Tls(tls) = options.security()?
        && let Some(own) = tls.identity
        && let Ok(certificate) = CertificateDer::from_pem_slice(&own.certificate)
        && let Ok(identity) = Identity::of_certificate(&certificate)
    {
        return Ok(identity.cluster.to_string());
    }
    Ok(options.endpoints()?[0].clone())
}

async fn greet(commands: &Commands, cluster: &str) -> Result<(), Failure> {
    let members = commands.connection.client().await?.cluster_members().await.map_err(Failure::of_read)?;
    let leader = members.members.iter().find(|member| member.is_leader);
    let leads = leader.map_or_else(|| "no leader".to_owned(), |leader| format!("server {} leads", leader.id));
    let servers = output::counted(members.members.len() as u64, "server");
    output::line(&format!("{cluster}: {servers}, {leads}. Type help for the commands, Ctrl-D to exit."))
}

/// Restores the terminal if a signal ends the shell while a line is being typed.
fn exit_on_signals(commands: &Commands) -> Result<(), Failure> {
    let before = tcgetattr(stdin()).map_err(|error| terminal_closed(&ReadlineError::Io(error.into())))?;
    let _runtime = commands.runtime.enter();
    let mut signals = Interrupts::of(&[SignalKind::terminate(), SignalKind::hangup()])?;
    commands.runtime.spawn(async move {
        signals.next().await;
        // Fails only if the terminal is gone, which then needs no restoring.
        let _failed = tcsetattr(stdin(), OptionalActions::Now, &before);
        let _failed = writeln!(io::stderr());
        std::process::exit(i32::from(Failure::Interrupted.print()));
    });
    Ok(())
}

type LineEditor<'a> = Editor<Completion<'a>, FileHistory>;

fn editor(commands: &Commands) -> rustyline::Result<LineEditor<'_>> {
    // With bracketed paste, a tab in pasted text does not trigger completion.
    let config = Config::builder().completion_type(CompletionType::List).bracketed_paste(true).build();
    let mut editor = Editor::with_config(config)?;
    editor.set_history_ignore_space(true);
    editor.set_history_ignore_dups(true)?;
    editor.set_max_history_size(HISTORY_LINES_MAX)?;
    editor.set_helper(Some(Completion::new(commands)));
    Ok(editor)
}

/// Loads the history and returns its path. If that fails, the shell works without a history.
fn open_history(editor: &mut LineEditor) -> Option<PathBuf> {
    let path = history_path()?;
    let failed = |error: &dyn std::fmt::Display| {
        note!("raftmap: cannot use the history {}: {error}", path.display());
    };
    make_private(&path).map_err(|error| failed(&error)).ok()?;
    editor.load_history(&path).map_err(|error| failed(&error)).ok()?;
    Some(path)
}

fn history_path() -> Option<PathBuf> {
    let folder = |variable| env::var_os(variable).map(PathBuf::from).filter(|folder| folder.is_absolute());
    let state = folder("XDG_STATE_HOME").or_else(|| Some(folder("HOME")?.join(".local/state")));
    Some(state?.join("raftmap/history"))
}

/// Creates the file so that only its owner can read it, because it contains values.
fn make_private(path: &PathBuf) -> io::Result<()> {
    if let Some(folder) = path.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    }
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o600))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pasted_text_is_split_at_line_breaks_outside_of_quotes() {
        assert_eq!(split_pasted("get a"), ["get a"]);
        assert_eq!(split_pasted("put a 1\nput b 'x\ny'\nget a"), ["put a 1", "put b 'x\ny'", "get a"]);
        assert_eq!(split_pasted("put a 'x\ny"), ["put a 'x\ny"]);
    }
}
