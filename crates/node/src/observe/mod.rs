//! Monitoring of a node: metrics, health, logs, the audit log and traces.

pub mod audit;
pub mod health;
pub mod http;
pub mod limits;
pub mod logs;
pub mod metrics;
mod stderr;
pub mod traces;

pub use self::metrics::memory_bytes;
pub use self::stderr::{copy_lines_to, write_last_line};
