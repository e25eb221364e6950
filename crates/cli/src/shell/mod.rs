//! `raftmap shell`: runs many commands over one connection.
//!
//! | module | contents |
//! |---|---|
//! | `commands` | parses and runs a line; the commands are those of the program |
//! | `script` | lines from a file or a pipe |
//! | `prompt` | lines from a terminal, with history |
//! | `complete` | tab completion |

mod commands;
mod complete;
mod prompt;
mod script;

use std::io::{IsTerminal, stdin, stdout};

use clap::Args;

use self::commands::Commands;
use super::exit::{self, Failure};
use crate::client::connect::ConnectArgs;

const EXAMPLES: &str = "\
Examples:
  On a terminal; Tab completes commands, options and keys, and the arrow keys browse the history:
    raftmap shell
    shop> put greeting 'hello world'
    shop> get greeting --json
    shop> help scan
  Run commands from a file, up to the first failure, or all of them:
    raftmap shell < commands
    raftmap shell --keep-going < commands";

/// Run commands at a prompt or from standard input, over one connection
///
/// The commands are get, put, del, cas, add, extend, scan, count, watch, status, members (like `member list`), help and quit, with the
/// same options and output as on the command line.
///
/// Quote words as in a shell ('...', \"...\", \\). A # starts a comment. Ctrl-C discards the line or interrupts the
/// request. Ctrl-D exits.
///
/// The history is kept in ~/.local/state/raftmap/history (or under XDG_STATE_HOME), readable only by its owner. Lines that start with a
/// space are not kept.
///
/// Without a terminal, commands are read from standard input, and the shell exits at the first failure, with its exit code.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Shell {
    /// Without a terminal: continue after a failure. The exit code is still that of the first failure
    #[arg(long)]
    keep_going: bool,

    /// Do not read or write the history
    #[arg(long)]
    no_history: bool,

    #[command(flatten)]
    connect: ConnectArgs,
}

impl Shell {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let commands = Commands::new(self.connect)?;
        match stdin().is_terminal() && stdout().is_terminal() {
            true => prompt::run(&commands, self.no_history),
            false => script::run(&commands, self.keep_going),
        }
    }
}
