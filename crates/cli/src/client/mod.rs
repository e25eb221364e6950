//! What commands need to talk to a cluster.
//!
//! `connect` has the options of the connection, and `etcd` connects to etcd's API. `request` runs a command on its
//! own or in the shell. `limits` and `cluster_time` ask what the cluster can store, and what time it has. `explain`
//! and `map_notes` describe its servers and maps to the user.

pub(crate) mod cluster_time;
pub(crate) mod connect;
pub(crate) mod etcd;
pub(crate) mod explain;
pub(crate) mod limits;
pub(crate) mod map_notes;
pub(crate) mod redis_settings;
pub(crate) mod request;
