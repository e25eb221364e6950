//! Asks the user before a step that cannot be undone.

use std::io::{BufRead, IsTerminal, Write, stderr, stdin};

use crate::exit::Failure;

pub(crate) fn confirm(question: &str) -> Result<(), Failure> {
    let unconfirmed = |message: &str| Failure::Usage(format!("{message}; nothing was done"));
    if !stdin().is_terminal() {
        return Err(unconfirmed("confirmation required: without a terminal, use --yes"));
    }
    let (mut err, mut answer) = (stderr().lock(), String::new());
    let read = write!(err, "{question} Type yes: ")
        .and_then(|()| err.flush())
        .and_then(|()| stdin().lock().read_line(&mut answer));
    match read {
        Ok(_) if answer.trim().eq_ignore_ascii_case("yes") => Ok(()),
        _ => Err(unconfirmed("not confirmed")),
    }
}
