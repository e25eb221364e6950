//! The command-line program as a process: its output, exit codes and files.
#![expect(clippy::unwrap_used, reason = "a test")]

mod advice;
mod agreement;
mod as_etcd;
mod backup;
mod clocks;
mod collections;
mod console;
mod cron;
mod demo;
mod deploy;
mod etcd;
mod etcd_client;
mod etcd_export;
mod etcd_proxy;
mod export;
mod features;
mod formats;
mod forms;
mod gate;
mod help;
mod import;
mod live;
mod lock;
mod map;
mod maps;
mod member;
mod names;
mod out;
#[path = "../common/process.rs"]
mod process;
mod redis_move;
mod rescue;
mod screen;
mod serve;
mod settings;
mod shell;
mod stopped;
mod support;
mod take_over;
mod test_server;
mod tls;
mod token;
mod typed;
mod watch;
mod wording;
