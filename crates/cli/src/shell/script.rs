//! Lines from a file or a pipe.

use std::future::pending;
use std::io::stdin;

use raftmap_node::text::strip_bom;

use super::commands::{Commands, Next};
use crate::exit::Failure;
use crate::io::text::{LINE_BYTES_MAX, has_alternating_zeros, marked_utf16, read_line};

/// Runs all lines of standard input. Stops at the first failure, unless `keep_going` is set.
pub(super) fn run(commands: &Commands, keep_going: bool) -> Result<(), Failure> {
    let mut first_code = None;
    let mut lines = stdin().lock();
    for number in 1_u64.. {
        let read = read_line(&mut lines);
        let read = read.map_err(|error| Failure::Failed(format!("cannot read standard input: {error}")))?;
        let Some(line) = read else { break };
        if line.len() > LINE_BYTES_MAX {
            // Input with such a long line is not a list of commands, and may be endless.
            let failure = Failure::Usage(format!(
                "line {number} is longer than {LINE_BYTES_MAX} bytes; it and the following lines were not run"
            ));
            let code = failure.print();
            return Err(Failure::Reported(first_code.unwrap_or(code)));
        }
        if number == 1 && (marked_utf16(&line).is_some() || has_alternating_zeros(&line)) {
            let message = "standard input is UTF-16: save the commands as UTF-8";
            return Err(Failure::Usage(message.to_owned()));
        }
        let line = if number == 1 { strip_bom(&line) } else { &line };
        let failure = match commands.run(line, pending()) {
            Ok(Next::Line) => continue,
            Ok(Next::End) => break,
            Err(Failure::OutputClosed) => {
                // Unlike for other commands, this is an error, because the remaining lines were not run.
                note!(
                    "raftmap: standard output was closed at line {number}; the following lines were not run"
                );
                return Err(Failure::Reported(first_code.unwrap_or(1)));
            }
            Err(failure) => failure,
        };
        let code = failure.print();
        if !keep_going {
            note!(
                "raftmap: failed at line {number}; the following lines were not run (to run them all, use --keep-going)"
            );
            return Err(Failure::Reported(code));
        }
        note!("raftmap: failed at line {number}");
        first_code.get_or_insert(code);
    }
    first_code.map_or(Ok(()), |code| Err(Failure::Reported(code)))
}
