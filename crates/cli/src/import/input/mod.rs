//! Reads the input of an import.
//!
//! `source` provides it as lines, once `detect` and `tabs` have found its format. `last_lines` finds the last line
//! of each key.

mod detect;
pub(super) mod last_lines;
pub(super) mod source;
mod tabs;
pub(super) mod typed;
