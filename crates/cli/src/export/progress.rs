//! Shows the progress of an export.

use std::io::{IsTerminal, stderr};

use indicatif::{ProgressBar, ProgressStyle};

/// A progress bar without a total, because the number of keys is unknown. Hidden if standard error is not a terminal.
pub(super) fn progress_bar() -> ProgressBar {
    if !stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{spinner} {human_pos} keys, {per_sec}");
    ProgressBar::no_length().with_style(style.expect("the template is well-formed"))
}
