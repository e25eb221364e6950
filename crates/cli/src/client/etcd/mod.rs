//! Reads a server that speaks etcd's API: etcd itself, or the etcd port of raftmap.

pub(crate) mod access;
pub(crate) mod connection;
pub(crate) mod login;
pub(crate) mod source;
