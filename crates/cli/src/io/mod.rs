//! Input and output that commands share.
//!
//! `text` reads files and pipes, `packing` recognizes compressed ones, and `confirm` asks the user. `output` prints
//! results, and `sink` writes large ones. `encoding` defines how keys and values appear in arguments and output, and
//! `marks` how they appear in spreadsheets. `progress` has progress bars, and `interrupts` catches signals.

pub(crate) mod confirm;
pub(crate) mod encoding;
pub(crate) mod interrupts;
pub(crate) mod marks;
pub(crate) mod output;
pub(crate) mod packing;
pub(crate) mod progress;
pub(crate) mod sink;
pub(crate) mod text;
pub(crate) mod tuple_keys;
