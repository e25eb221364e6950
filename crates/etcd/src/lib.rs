//! The API of etcd.
