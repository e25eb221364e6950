//! Gives a history to both checkers. The one that uses Porcupine is a Go program, in `../../porcupine`.

use std::fs::File;
use std::io::{self, BufWriter};
use std::path::{Path, PathBuf};

use raftmap_lincheck::transactions::{self, Transaction, Violation};
use tokio::process::Command;

use crate::error::{Failure, machine_error};
use crate::processes::build_go_program;

/// The exit code with which the Go program refuses a history. With any other error, it has not decided.
const EXIT_CODE_REFUSED: i32 = 1;

/// Builds the Go program from this crate's sources into `folder`, and returns its path.
///
/// # Errors
/// Fails if Go, the sources or Porcupine's module are missing, or if the build fails.
pub fn build_porcupine(folder: &Path) -> Result<PathBuf, Failure> {
    build_go_program("porcupine", folder.join("porcupine")).map_err(machine_error(
        "build the checker that uses Porcupine with `go` (or pass --porcupine-program)",
    ))
}

/// Writes the history to `folder`, and checks it. Returns the number of transactions of unknown outcome that were
/// applied.
pub(super) async fn check(
    history: &[Transaction],
    folder: &Path,
    porcupine: Option<&Path>,
) -> Result<u64, Failure> {
    let path = folder.join("history-transactions.jsonl");
    File::create(&path)
        .and_then(|file| transactions::write_history(BufWriter::new(file), history))
        .map_err(machine_error("write the history of transactions"))?;
    let own = transactions::check(history);
    if let Err(malformed @ Violation::Malformed(_)) = own {
        return Err(Failure::Client(format!("{}: {malformed}", path.display())));
    }
    let outside = match porcupine {
        Some(program) => ask_porcupine(program, &path).await,
        None => Ok(None),
    };
    let refusal = match (own, outside) {
        (Ok(unknown_applied), Ok(None)) => return Ok(unknown_applied as u64),
        (Ok(_), Err(error)) => return Err(machine_error("get a verdict from Porcupine")(error)),
        (Ok(_), Ok(Some(outside))) => format!("Porcupine\nPorcupine: {outside}"),
        (Err(own), Ok(Some(outside))) => {
            format!("both checkers\nraftmap-lincheck: {own}\nPorcupine: {outside}")
        }
        (Err(own), Ok(None)) => format!("raftmap-lincheck\nraftmap-lincheck: {own}"),
        (Err(own), Err(error)) => format!("raftmap-lincheck\nraftmap-lincheck: {own}\nPorcupine: {error}"),
    };
    Err(Failure::Transactions(format!("are refused by {refusal}\nhistory: {}", path.display())))
}

/// Returns why Porcupine refuses the history, or `None` if it accepts it. Fails if it times out.
async fn ask_porcupine(program: &Path, history: &Path) -> io::Result<Option<String>> {
    let mut command = Command::new(program);
    command.arg("-html").arg(history.with_extension("html")).arg(history).kill_on_drop(true);
    let output = command.output().await?;
    let text = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    match output.status.code() {
        Some(0) => Ok(None),
        Some(EXIT_CODE_REFUSED) => Ok(Some(text)),
        _ => Err(io::Error::other(format!("{text} ({})", output.status))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks one of the histories that test the checkers, with a program in place of Porcupine.
    async fn check_with(name: &str, porcupine: &str) -> Result<u64, String> {
        let path = format!("{}/../lincheck/tests/transactions/{name}.jsonl", env!("CARGO_MANIFEST_DIR"));
        let history = transactions::read_history(io::BufReader::new(File::open(path).unwrap())).unwrap();
        let folder = tempfile::tempdir().unwrap();
        check(&history, folder.path(), Some(Path::new(porcupine)))
            .await
            .map_err(|failure| failure.to_string())
    }

    #[tokio::test]
    async fn a_history_passes_only_if_both_checkers_accept_it() {
        let valid = "accepted/unknown-applied-after-its-end";
        assert_eq!(check_with(valid, "true").await, Ok(1));
        for (name, porcupine, failure) in [
            (valid, "false", "transactions are refused by Porcupine\n"),
            ("refused/write-skew", "true", "transactions are refused by raftmap-lincheck\n"),
            ("refused/write-skew", "false", "transactions are refused by both checkers\n"),
            (valid, "/no/such/program", "cannot get a verdict from Porcupine: "),
            // It does not know the option, and exits with 2, as Porcupine does at its timeout.
            (valid, "cmp", "cannot get a verdict from Porcupine: "),
        ] {
            let text = check_with(name, porcupine).await.unwrap_err();
            assert!(text.starts_with(failure), "{text}");
        }
    }
}
