//! `raftmap completions` and `raftmap man`: shell completions and manual pages, generated from the argument
//! definitions.

use std::fs;
use std::io;
use std::path::PathBuf;

use clap::{Args, Command};
use clap_complete::Shell;
use clap_mangen::Man;
use raftmap_node::backup::OutFile;

use super::exit::{self, Failure};
use crate::io::output;

const COMPLETIONS: &str = "\
Examples:
    raftmap completions bash > /etc/bash_completion.d/raftmap
    raftmap completions zsh > \"${fpath[1]}/_raftmap\"
    raftmap completions fish > ~/.config/fish/completions/raftmap.fish";

/// Print the completion script for a shell
#[derive(Args)]
#[command(after_help = exit::codes_and(COMPLETIONS))]
pub(crate) struct Completions {
    /// The shell
    #[arg(value_name = "SHELL")]
    shell: Shell,
}

const MAN: &str = "\
Examples:
    raftmap man --out /usr/local/share/man/man1 && man raftmap-put
  Print one page:
    raftmap man put | man -l -";

/// Create manual pages from the help texts
#[derive(Args)]
#[command(after_help = exit::codes_and(MAN))]
pub(crate) struct ManPages {
    /// Command whose page to print [default: raftmap itself]
    #[arg(value_name = "COMMAND", conflicts_with = "out")]
    command: Option<String>,

    /// Write the pages of all commands to this folder
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

impl Completions {
    pub(crate) fn run(self, mut raftmap: Command) -> Result<(), Failure> {
        let mut text = Vec::new();
        clap_complete::generate(self.shell, &mut raftmap, "raftmap", &mut text);
        output::bytes(&text)
    }
}

impl ManPages {
    pub(crate) fn run(self, mut raftmap: Command) -> Result<(), Failure> {
        raftmap.build();
        let failed = |error: io::Error| Failure::Failed(format!("cannot create a page: {error}"));
        let Some(folder) = &self.out else {
            let command = match &self.command {
                None => Some(&raftmap),
                Some(name) => raftmap.find_subcommand(name),
            };
            let command =
                command.ok_or_else(|| Failure::Usage("unknown command; see `raftmap --help`".to_owned()))?;
            return output::bytes(&page(command).map_err(failed)?);
        };
        fs::create_dir_all(folder).map_err(|error| Failure::io("create", folder, &error))?;
        for command in with_subcommands(&raftmap) {
            let path = folder.join(format!("{}.1", command.get_display_name().unwrap_or(command.get_name())));
            let mut file = OutFile::create(&path, true)?.with_mode(0o644)?;
            file.write(&page(command).map_err(failed)?)?;
            file.commit()?;
        }
        Ok(())
    }
}

/// A command and all its subcommands except `help`.
fn with_subcommands(command: &Command) -> Vec<&Command> {
    let subcommands = command.get_subcommands().filter(|command| command.get_name() != "help");
    std::iter::once(command).chain(subcommands.flat_map(with_subcommands)).collect()
}

/// The manual page of a command.
fn page(command: &Command) -> io::Result<Vec<u8>> {
    let man = Man::new(command.clone());
    let mut text = Vec::new();
    man.render_title(&mut text)?;
    man.render_name_section(&mut text)?;
    man.render_synopsis_section(&mut text)?;
    man.render_description_section(&mut text)?;
    man.render_options_section(&mut text)?;
    if command.get_subcommands().any(|command| command.get_name() != "help") {
        man.render_subcommands_section(&mut text)?;
    }
    let after_help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    if let Some((codes, examples)) = after_help.split_once("\n\n") {
        text.extend_from_slice(section("EXIT STATUS", codes).as_bytes());
        text.extend_from_slice(section("EXAMPLES", examples).as_bytes());
    }
    if command.get_version().is_some() {
        man.render_version_section(&mut text)?;
    }
    Ok(text)
}

/// A section with unformatted lines. The first line is left out, because it repeats the heading.
fn section(heading: &str, lines: &str) -> String {
    let mut text = format!(".SH {heading}\n.nf\n");
    for line in lines.lines().skip(1) {
        // troff would interpret a line that starts with a period or an apostrophe as a request.
        let line = line.replace('\\', "\\e").replace('-', "\\-");
        let escape = if line.starts_with(['.', '\'']) { "\\&" } else { "" };
        text.push_str(&format!("{escape}{line}\n"));
    }
    text.push_str(".fi\n");
    text
}
