//! The commands that run a server: `serve` for production, and `dev` for development.
//!
//! `settings` combines options, environment and file, and the command `config` checks the result. `variables` refuses
//! misspelled ones. `allocator` adapts the memory allocator to the memory of the machine.

pub(crate) mod allocator;
pub(crate) mod config;
pub(crate) mod dev;
pub(crate) mod serve;
pub(crate) mod settings;
mod variables;
