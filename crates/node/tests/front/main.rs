//! The client port, with real sockets and TLS.
#![allow(clippy::unwrap_used, reason = "a test that cannot continue fails")]

mod access;
mod backups;
mod calls;
mod connections;
mod console;
mod dial;
mod health;
mod maps;
mod matrix;
mod pipeline;
mod reflection;
mod refusals;
mod support;
