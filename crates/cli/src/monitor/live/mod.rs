//! The live terminal views of `raftmap top` and `raftmap demo`.
//!
//! | module | contents |
//! |---|---|
//! | `history` | the history of a cluster: request rates and events |
//! | `screen` | draws a screen, which depends only on its arguments |
//! | `servers` | the table of servers |
//! | `terminal` | takes over the terminal, reads keys, and restores it |

pub(crate) mod format;
pub(crate) mod history;
pub(crate) mod screen;
mod servers;
pub(crate) mod terminal;
