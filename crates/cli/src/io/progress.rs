//! Progress bars. They are hidden if standard error is not a terminal.

use indicatif::{ProgressBar, ProgressStyle};

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).expect("the template is well-formed")
}

/// For about `bytes` bytes.
pub(crate) fn of_bytes(bytes: u64, verb: &str) -> ProgressBar {
    // The size of a pipe is unknown.
    let amount = if bytes == 0 { "{bytes}" } else { "{bar:40} {bytes} of about {total_bytes}" };
    ProgressBar::new(bytes).with_style(style(&format!("{amount} {verb}, {{bytes_per_sec}}")))
}

pub(crate) fn of_keys(keys: u64) -> ProgressBar {
    ProgressBar::new(keys)
        .with_style(style("{bar:40} {human_pos} of {human_len} keys, {per_sec}, {eta} left"))
}

/// For an unknown number of keys.
pub(crate) fn without_total() -> ProgressBar {
    ProgressBar::no_length().with_style(style("{spinner} {human_pos} keys, {per_sec}"))
}
