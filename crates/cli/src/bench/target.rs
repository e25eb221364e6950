//! The store under test: raftmap, or another one for comparison.

use std::time::Duration;

use super::stores::{Etcd, Redis, RedisWrite};
use bytes::Bytes;
use clap::ValueEnum;
use raftmap_client::Client;
use raftmap_node::Node;

use super::super::exit::Failure;
use super::embedded;
use crate::client::connect::ConnectArgs;
use crate::client::etcd::access::Access;

/// The supported stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Store {
    Raftmap,
    /// Version 3; requests go to the leader. For TLS, set ETCDCTL_CACERT, ETCDCTL_CERT and ETCDCTL_KEY
    Etcd,
    /// Redis or Valkey: the primary, without TLS; a put waits for WAITAOF 1 1, and each client has its own connection
    #[value(alias = "valkey")]
    Redis,
}

const NO_PIPELINES: &str = "this store has no pipelines";

/// The connections of the clients to the store.
pub(super) enum Targets {
    Raftmap(Vec<Client>),
    Etcd(Vec<Etcd>),
    Redis {
        server: String,
        write: RedisWrite,
        timeout: Duration,
    },
    /// The leader, in this process.
    Embedded(Node),
}

/// The store as one client uses it.
pub(super) enum Target {
    Raftmap(Client),
    Etcd(Box<Etcd>),
    Redis(Redis),
    Embedded(Node),
}

pub(super) fn failed(error: impl std::fmt::Display) -> Failure {
    Failure::Failed(error.to_string())
}

impl Targets {
    /// Connects. Opens `connections` connections to each server.
    pub(super) async fn connect(
        store: Store,
        connect: &ConnectArgs,
        connections: u16,
        redis_write: RedisWrite,
    ) -> Result<Self, Failure> {
        match store {
            Store::Raftmap => {
                let mut clients = Vec::new();
                for _ in 0..connections {
                    clients.push(connect.client().await?);
                }
                Ok(Self::Raftmap(clients))
            }
            Store::Etcd => {
                let access = |endpoint: &String| Access::from_environment("--endpoints", endpoint);
                let servers = connect.endpoints()?.iter().map(access).collect::<Result<Vec<_>, _>>()?;
                let mut etcds = Vec::new();
                for _ in 0..connections {
                    etcds.push(Etcd::connect(&servers, connect.timeout()).await.map_err(failed)?);
                }
                Ok(Self::Etcd(etcds))
            }
            Store::Redis => Ok(Self::Redis {
                server: connect.endpoints()?[0].clone(),
                write: redis_write,
                timeout: connect.timeout(),
            }),
        }
    }

    /// The store as client `n` uses it.
    pub(super) async fn of_client(&self, n: usize) -> Result<Target, Failure> {
        Ok(match self {
            Self::Raftmap(clients) => Target::Raftmap(clients[n % clients.len()].clone()),
            Self::Etcd(etcds) => Target::Etcd(Box::new(etcds[n % etcds.len()].clone())),
            Self::Embedded(node) => Target::Embedded(node.clone()),
            Self::Redis { server, write, timeout } => {
                Target::Redis(Redis::connect(server, *write, *timeout).await.map_err(failed)?)
            }
        })
    }
}

impl Target {
    pub(super) async fn put(&mut self, key: Bytes, value: Bytes) -> Result<(), String> {
        match self {
            Self::Raftmap(client) => client.put(key, value).await.map(drop).map_err(|e| e.to_string()),
            Self::Etcd(etcd) => etcd.put(key, value).await.map(drop).map_err(|e| e.to_string()),
            Self::Embedded(node) => embedded::put_many(node, vec![(key, value)]).await,
            Self::Redis(redis) => redis.put(&key, &value).await.map_err(|e| e.to_string()),
        }
    }

    pub(super) async fn get(&mut self, key: Bytes) -> Result<(), String> {
        match self {
            Self::Raftmap(client) => client.get(key).await.map(drop).map_err(|e| e.to_string()),
            Self::Etcd(etcd) => etcd.get(key).await.map(drop).map_err(|e| e.to_string()),
            Self::Embedded(node) => embedded::get(node, key).await,
            Self::Redis(redis) => redis.get(&key).await.map(drop).map_err(|e| e.to_string()),
        }
    }

    /// Sends several puts at once, if the store supports pipelining.
    pub(super) async fn put_each(&mut self, entries: &[(Bytes, Bytes)]) -> Result<(), String> {
        let Self::Redis(redis) = self else { return Err(NO_PIPELINES.to_owned()) };
        redis.put_each(entries).await.map_err(|e| e.to_string())
    }

    /// Sends several gets at once, if the store supports pipelining.
    pub(super) async fn get_each(&mut self, keys: &[Bytes]) -> Result<(), String> {
        let Self::Redis(redis) = self else { return Err(NO_PIPELINES.to_owned()) };
        redis.get_each(keys).await.map_err(|e| e.to_string())
    }

    pub(super) async fn put_many(&mut self, entries: Vec<(Bytes, Bytes)>) -> Result<(), Failure> {
        match self {
            Self::Raftmap(client) => Ok(client.put_many(entries).await.map(drop)?),
            Self::Etcd(etcd) => etcd.put_many(entries).await.map_err(failed),
            Self::Embedded(node) => embedded::put_many(node, entries).await.map_err(failed),
            Self::Redis(redis) => redis.put_many(&entries).await.map_err(failed),
        }
    }
}
