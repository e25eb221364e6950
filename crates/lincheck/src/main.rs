//! `raftmap-lincheck`: checks recorded histories, and draws the operations that contradict each other.

use std::fs::File;
use std::io::{self, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use raftmap_lincheck::{Options, ReadError, Undecided, Verdict, check, read_history};

const EXAMPLES: &str = "\
Examples:
  A history that raftmap-torture kept:
    raftmap-lincheck round-7.jsonl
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
    let mut any_violation = false;
    let mut any_undecided = false;
    for path in &arguments.files {
        match check_file(path, &options) {
            Ok(Verdict::Linearizable(_)) => {}
            Ok(Verdict::NotLinearizable(_)) => any_violation = true,
            Ok(Verdict::Undecided(_)) => any_undecided = true,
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

/// Checks one history, and prints the verdict.
fn check_file(path: &Path, options: &Options) -> Result<Verdict, ReadError> {
    let history = if path == Path::new("-") {
        read_history(io::stdin().lock())?
    } else {
        read_history(BufReader::new(File::open(path)?))?
    };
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
    Ok(verdict)
}
