//! `raftmap-lincheck`: checks recorded histories, and draws the operations that contradict each other.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use raftmap_lincheck::versioned::{self, Clocks};
use raftmap_lincheck::{Options, ReadError, Undecided, Verdict, check, read_history, transactions};

const EXAMPLES: &str = "\
Examples:
  A history that raftmap-torture kept:
    raftmap-lincheck round-7.jsonl
  One of etcd's clients:
    raftmap-lincheck --etcd history-etcd.jsonl
  One of transactions:
    raftmap-lincheck --transactions history-transactions.jsonl
  From another program:
    record-history | raftmap-lincheck -";

const EXIT_CODES: &str = "\
Exit codes:
  0  every history is linearizable
  1  at least one history is not linearizable
  2  otherwise: the arguments are wrong, or a history could not be read or is undecided";

/// Check whether recorded histories are linearizable
///
/// If a history is not linearizable, the few operations that contradict each other are drawn on a time line; #N is the
/// operation's place in the file, counted from 0.
///
/// A history is a file of JSON lines, one operation each. The documentation of the crate raftmap-lincheck shows the format.
#[derive(Parser)]
#[command(name = "raftmap-lincheck", version, before_help = EXAMPLES, after_help = EXIT_CODES)]
struct Arguments {
    /// Histories to check, each on its own; - is standard input
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,

    /// Steps that the check may take before a history is undecided
    #[arg(long, value_name = "N", default_value_t = Options::default().steps_max)]
    steps: u64,

    /// The histories are of etcd's clients, in the format of the module `versioned`
    #[arg(long, conflicts_with = "steps")]
    etcd: bool,

    /// With --etcd: the servers' clocks were wrong, so leases can have expired early
    #[arg(long, requires = "etcd")]
    wrong_clocks: bool,

    /// The histories are of transactions, in the format of the module `transactions`, and must be strictly serializable
    #[arg(long, conflicts_with_all = ["steps", "etcd"])]
    transactions: bool,

    /// Obsolete; has no effect
    #[arg(long, value_name = "N", hide = true)]
    configurations: Option<usize>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.configurations.is_some() {
        eprintln!(
            "--configurations has no effect any more: the check needs little memory; --steps limits it"
        );
    }
    let options = Options { steps_max: arguments.steps, ..Options::default() };
    let clocks = if arguments.wrong_clocks { Clocks::Wrong } else { Clocks::Correct };
    let mut any_violation = false;
    let mut any_undecided = false;
    for path in &arguments.files {
        let checked = if arguments.etcd {
            check_etcd_file(path, clocks)
        } else if arguments.transactions {
            check_transactions_file(path)
        } else {
            check_file(path, &options)
        };
        match checked {
            Ok(Some(is_correct)) => any_violation |= !is_correct,
            Ok(None) => any_undecided = true,
            Err(error) => {
                eprintln!("{}: {error}", path.display());
                any_undecided = true;
            }
        }
    }
    match (any_violation, any_undecided) {
        (true, _) => ExitCode::from(1),
        (false, true) => ExitCode::from(2),
        (false, false) => ExitCode::SUCCESS,
    }
}

fn open(path: &Path) -> io::Result<Box<dyn BufRead>> {
    match path == Path::new("-") {
        true => Ok(Box::new(io::stdin().lock())),
        false => Ok(Box::new(BufReader::new(File::open(path)?))),
    }
}

/// Checks one history, and prints the verdict. Returns whether it is linearizable, or `None` if that is undecided.
fn check_file(path: &Path, options: &Options) -> Result<Option<bool>, ReadError> {
    let history = read_history(open(path)?)?;
    if history.is_empty() {
        // The empty history is linearizable, but an empty file is more likely a mistake.
        return Err(io::Error::new(io::ErrorKind::InvalidData, "it has no operations").into());
    }
    let verdict = check(&history, options);
    let mut output = io::stdout().lock();
    // A closed pipe (`| head`) does not change the verdict.
    let _ = writeln!(output, "{}: {verdict}", path.display());
    if let Verdict::Undecided(Undecided::Limit(_)) = verdict {
        let _ = writeln!(output, "Raise the limit with --steps, or record fewer writes of unknown outcome.");
    }
    Ok((!matches!(verdict, Verdict::Undecided(_))).then(|| verdict.is_linearizable()))
}

/// The same for a history of etcd's clients.
fn check_etcd_file(path: &Path, clocks: Clocks) -> Result<Option<bool>, ReadError> {
    let (text, is_correct) = match versioned::check(&versioned::read_history(open(path)?)?, clocks) {
        Ok(summary) => (format!("correct: {summary}"), Some(true)),
        Err(incomplete @ versioned::Violation::Incomplete) => (format!("undecided: {incomplete}"), None),
        Err(violation) => (format!("wrong: {violation}"), Some(false)),
    };
    let _ = writeln!(io::stdout(), "{}: {text}", path.display());
    Ok(is_correct)
}

/// The same for a history of transactions.
fn check_transactions_file(path: &Path) -> Result<Option<bool>, ReadError> {
    let history = transactions::read_history(open(path)?)?;
    let (text, is_correct) = match transactions::check(&history) {
        Ok(_) => (format!("strictly serializable: {} transactions", history.len()), Some(true)),
        Err(malformed @ transactions::Violation::Malformed(_)) => (format!("undecided: {malformed}"), None),
        Err(violation) => (format!("not strictly serializable: {violation}"), Some(false)),
    };
    let _ = writeln!(io::stdout(), "{}: {text}", path.display());
    Ok(is_correct)
}
