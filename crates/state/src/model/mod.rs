//! The plain values that all other modules pass around. Nothing here reads or writes a row.
//!
//! A client's `request` travels in a `command`, and results in an `answer`, which holds a `record` for each key.
//! `invalid_request` and `code` say why a request fails. `level` says which commands a cluster may use. The other
//! files define the parts of these values, such as names, ranges and times.

pub(crate) mod address;
pub(crate) mod answer;
pub(crate) mod code;
pub(crate) mod command;
pub(crate) mod expiry_holds;
pub(crate) mod expiry_time;
pub(crate) mod invalid_request;
pub(crate) mod key_change;
pub(crate) mod key_range;
pub(crate) mod level;
pub(crate) mod long_keys;
pub(crate) mod map_name;
pub(crate) mod map_txn;
pub(crate) mod range_condition;
pub(crate) mod record;
pub(crate) mod request;
pub(crate) mod term_history;
pub(crate) mod time_offset;
pub(crate) mod trace;
pub(crate) mod turn;
pub mod versioned;
