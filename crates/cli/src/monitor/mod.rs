//! The commands that show a running cluster: `status` once, `top` continuously, and `console` in a browser.
//!
//! `summary` describes what the cluster stores. `live` draws the screen of `top` and of the demo.

pub(crate) mod console;
pub(crate) mod live;
pub(crate) mod status;
mod summary;
pub(crate) mod top;
