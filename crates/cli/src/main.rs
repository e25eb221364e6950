//! The `raftmap` program. Each command has a module of its name.
//!
//! | module | contents |
//! |---|---|
//! | `keys` | `get`, `put`, `scan`, `watch`, `lock` and the other commands on keys |
//! | `server` | `serve`, `etcd`, `dev`, `config` |
//! | `setup` | `certs`, `token`, `init`, `member` |
//! | `monitor` | `status`, `top`, `console` |
//! | `backups` | `backup`, `check`, `restore`, `revert`, `recover` |
//! | `import`, `export`, `shell`, `bench`, `demo`, `completions` | the command of that name |
//! | `client` | the connection to a cluster |
//! | `io` | files, pipes and standard output |
//! | `arguments`, `exit` | the order of arguments; exit codes and error messages |

/// Prints a line to standard error. Unlike `eprintln!`, it does not panic if standard error is closed: the exit code
/// must not depend on that.
macro_rules! note {
    ($($text:tt)*) => {{
        use std::io::Write as _;
        let _is_closed = writeln!(std::io::stderr().lock(), $($text)*);
    }};
}

mod arguments;
mod backups;
mod bench;
mod client;
mod completions;
mod demo;
mod exit;
mod export;
mod import;
mod io;
mod keys;
mod monitor;
mod server;
mod setup;
mod shell;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use self::client::request::Once;
use self::exit::Failure;

const EXAMPLES: &str = "\
Examples:
  Run a server for development on this machine:
    raftmap dev

  Run three local servers, and kill and restart them while they store data:
    raftmap demo

  Start a cluster of three machines. Create the certificates once; copy ca.pem, node-N.pem and node-N.key to server N:
    raftmap certs --cluster shop --out certs --server 1=host1 --server 2=host2 --server 3=host3 --client app
  On each machine:
    raftmap serve --data data --certs certs --members 1=host1,2=host2,3=host3
  For other ports than 7001 and 7000, name each server with --member ID=PEER_ADDRESS,CLIENT_ADDRESS.
  From any machine that has ca.pem, app.pem and app.key:
    export RAFTMAP_ENDPOINTS=host1:7000,host2:7000,host3:7000 RAFTMAP_CERTS=certs RAFTMAP_AS=app
    raftmap put greeting hello
    raftmap get greeting
    raftmap shell
    raftmap status
    raftmap member list";

/// A replicated key-value map
///
/// Three or more servers hold the same data and agree on every change through Raft. A write is acknowledged after a majority has
/// synced it to disk. The options of a command can also stand before it.
#[derive(Parser)]
#[command(name = "raftmap", version, after_help = exit::codes_and(EXAMPLES))]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Certs(setup::certs::Certs),
    Token(setup::token::Token),
    Init(setup::init::Init),
    Serve(Box<server::serve::Serve>),
    Etcd(server::serve::as_etcd::AsEtcd),
    Get(Once<keys::get::Get>),
    Put(Once<keys::put::Put>),
    Del(Once<keys::del::Del>),
    Cas(Once<keys::cas::Cas>),
    Add(Once<keys::add::Add>),
    Extend(Once<keys::extend::Extend>),
    Scan(Once<keys::scan::Scan>),
    Count(Once<keys::count::Count>),
    Watch(Once<keys::watch::Watch>),
    Lock(keys::lock::Lock),
    Import(import::Import),
    Export(export::Export),
    Shell(shell::Shell),
    Console(monitor::console::Console),
    Status(Once<monitor::status::Status>),
    Top(monitor::top::Top),
    #[command(subcommand)]
    Map(keys::map::Map),
    #[command(subcommand)]
    Member(setup::member::Member),
    Backup(backups::backup::Backup),
    Revert(backups::revert::Revert),
    Restore(backups::restore::Restore),
    Check(backups::check::Check),
    Recover(backups::recover::Recover),
    Bench(bench::Bench),
    Dev(server::dev::Dev),
    Demo(demo::Demo),
    #[command(subcommand)]
    Config(server::config::Config),
    Completions(completions::Completions),
    Man(completions::ManPages),
}

fn main() -> ExitCode {
    server::allocator::adapt_to_memory();
    // Must precede any use of TLS. It fails only if a provider is already installed, which is harmless.
    let _installed = rustls::crypto::aws_lc_rs::default_provider().install_default();
    // `raftmap lock` starts this program again, as a watchdog for the command that it runs.
    if keys::lock::guard::is_guard() {
        return keys::lock::guard::run();
    }
    match arguments().and_then(|arguments| run(arguments.command)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => ExitCode::from(failure.print()),
    }
}

/// The definition of all commands and arguments.
fn definition() -> clap::Command {
    fn ignoring_case(command: clap::Command) -> clap::Command {
        command.mut_args(server::settings::ignoring_case).mut_subcommands(ignoring_case)
    }
    arguments::with_negative_numbers(ignoring_case(Arguments::command()))
        .mut_subcommand("serve", server::settings::with_variables)
}

/// Parses the arguments of this process. Exits if they ask for help or are invalid.
fn arguments() -> Result<Arguments, Failure> {
    if let Some(etcd) = server::serve::as_etcd::AsEtcd::of_this_process()? {
        return Ok(Arguments { command: Command::Etcd(etcd) });
    }
    let mut command = definition();
    let mut given = std::env::args_os();
    let program = given.next();
    let given: Vec<OsString> = program.into_iter().chain(arguments::options_last(&command, given)).collect();
    given.get(1).map_or(Ok(()), |name| arguments::check_name(name))?;
    if let Some(file) = server::settings::file_of(&command, &given) {
        let serve = command.find_subcommand("serve").expect("the program has this command");
        let (serve, _) = server::settings::with_file(serve.clone(), &file)?;
        command = command.mut_subcommand("serve", |_| serve);
    }
    let mut command = client::connect::without_overridden_variables(command, &given);
    let parsed = command.try_get_matches_from_mut(given).and_then(|matches| {
        Arguments::from_arg_matches(&matches).map_err(|error| error.format(&mut command))
    });
    parsed.map_err(|error| {
        if !error.use_stderr() {
            error.exit();
        }
        note!("{}", arguments::error_text(&error).trim_end());
        Failure::Reported(2)
    })
}

fn run(command: Command) -> Result<(), Failure> {
    match command {
        Command::Certs(certs) => certs.run(),
        Command::Token(token) => token.run(),
        Command::Init(init) => init.run(),
        Command::Serve(serve) => serve.run(),
        Command::Etcd(etcd) => etcd.run(),
        Command::Get(get) => get.run(),
        Command::Put(put) => put.run(),
        Command::Del(del) => del.run(),
        Command::Cas(cas) => cas.run(),
        Command::Add(add) => add.run(),
        Command::Extend(extend) => extend.run(),
        Command::Scan(scan) => scan.run(),
        Command::Count(count) => count.run(),
        Command::Watch(watch) => watch.run(),
        Command::Lock(lock) => lock.run(),
        Command::Import(import) => import.run(),
        Command::Export(export) => export.run(),
        Command::Shell(shell) => shell.run(),
        Command::Console(console) => console.run(),
        Command::Status(status) => status.run(),
        Command::Top(top) => top.run(),
        Command::Map(map) => map.run(),
        Command::Member(member) => member.run(),
        Command::Backup(backup) => backup.run(),
        Command::Revert(revert) => revert.run(),
        Command::Restore(restore) => restore.run(),
        Command::Check(check) => check.run(),
        Command::Recover(recover) => recover.run(),
        Command::Bench(bench) => bench.run(),
        Command::Dev(dev) => dev.run(),
        Command::Demo(demo) => demo.run(),
        Command::Config(config) => config.run(),
        Command::Completions(completions) => completions.run(definition()),
        Command::Man(pages) => pages.run(definition()),
    }
}

#[cfg(test)]
mod tests {
    use clap::Args;

    use super::*;

    #[test]
    fn the_argument_definitions_are_valid() {
        definition().debug_assert();
    }

    #[test]
    fn every_command_with_a_result_can_print_it_as_json() {
        let without_json =
            ["serve", "etcd", "dev", "top", "shell", "console", "lock", "completions", "man", "help"];
        fn leaves(command: &clap::Command) -> Vec<&clap::Command> {
            let mut subcommands = command.get_subcommands().peekable();
            if subcommands.peek().is_none() { vec![command] } else { subcommands.flat_map(leaves).collect() }
        }
        let raftmap = definition();
        for command in leaves(&raftmap) {
            let has_json = command.get_arguments().any(|arg| arg.get_long() == Some("json"));
            assert_eq!(has_json, !without_json.contains(&command.get_name()), "{}", command.get_name());
        }
    }

    /// The connection's options are the same everywhere: they come last, under their own heading.
    #[test]
    fn every_help_text_lists_the_connection_options_last() {
        let connect = client::connect::ConnectArgs::augment_args(clap::Command::new("connect"));
        let connection_ids: Vec<_> = connect.get_arguments().map(clap::Arg::get_id).collect();
        fn walk(command: &clap::Command, connection_ids: &[&clap::Id], seen: &mut usize) {
            let name = command.get_name();
            let connects = command.get_arguments().any(|arg| arg.get_help_heading() == Some("Cluster"));
            for arg in command.get_arguments().filter(|_| connects) {
                let is_in_cluster_section = arg.get_help_heading() == Some("Cluster");
                assert_eq!(
                    is_in_cluster_section,
                    connection_ids.contains(&arg.get_id()),
                    "{name}: {}",
                    arg.get_id()
                );
                assert!(!arg.is_positional() || arg.get_help_heading().is_none(), "{name}: {}", arg.get_id());
            }
            let help = command.clone().render_long_help().to_string();
            let headings = help.lines().filter(|line| line.ends_with(':') && !line.starts_with(' '));
            let headings: Vec<&str> =
                headings.filter(|line| !["Examples:", "Exit codes:"].contains(line)).collect();
            *seen += usize::from(connects);
            assert!(!connects || headings.last() == Some(&"Cluster:"), "{name}: {headings:?}");
            command.get_subcommands().for_each(|subcommand| walk(subcommand, connection_ids, seen));
        }
        let (mut raftmap, mut seen) = (definition(), 0);
        raftmap.build();
        walk(&raftmap, &connection_ids, &mut seen);
        assert!(seen > 15, "only {seen} commands connect");
    }

    #[test]
    fn every_help_text_begins_with_what_the_command_does_and_ends_with_examples() {
        let mut raftmap = definition();
        raftmap.build();
        for command in std::iter::once(&raftmap).chain(raftmap.get_subcommands()) {
            let mut command = command.clone();
            if command.get_name() != "help" {
                let help = command.render_long_help().to_string();
                let about = command.get_about().unwrap().to_string();
                let parts = [&about, "\nUsage: ", "\nOptions:\n", "\nExit codes:\n", "\nExamples:\n"];
                let positions: Vec<_> = parts.iter().map(|part| help.find(part)).collect();
                assert!(
                    positions[0] == Some(0) && positions.is_sorted(),
                    "{}: {positions:?}\n{help}",
                    command.get_name()
                );
                assert!(!positions.contains(&None), "{}: {positions:?}\n{help}", command.get_name());
            }
        }
    }
}
