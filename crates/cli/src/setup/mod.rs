//! The commands that set up a cluster: `certs` and `token` create credentials, `init` creates a data directory, and
//! `member` adds and removes servers.

pub(crate) mod certs;
pub(crate) mod init;
pub(crate) mod member;
pub(crate) mod token;
