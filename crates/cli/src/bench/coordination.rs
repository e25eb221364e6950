//! Watches and locks of raftmap, and of etcd for comparison.

use std::time::Duration;

use bytes::Bytes;
use raftmap_client::Client;

use super::super::exit::Failure;
use super::stores::{Etcd, EtcdWatch};
use super::target::{Target, Targets, failed};

/// How long starting a watch may take.
const WATCH_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection to a store that has watches and locks.
#[derive(Clone)]
pub(super) enum Coordinator {
    Raftmap(Client),
    Etcd(Box<Etcd>),
}

impl Coordinator {
    /// The connection that client `n` uses.
    pub(super) async fn of_client(targets: &Targets, n: usize) -> Result<Self, Failure> {
        match targets.of_client(n).await? {
            Target::Raftmap(client) => Ok(Self::Raftmap(client)),
            Target::Etcd(etcd) => Ok(Self::Etcd(etcd)),
            Target::Embedded(_) | Target::Redis(_) => Err(Failure::Failed(
                "watches and locks can be measured only with raftmap and etcd".to_owned(),
            )),
        }
    }

    /// Sets a key. Returns the revision.
    pub(super) async fn put(&self, key: Bytes, value: Vec<u8>) -> Result<u64, Failure> {
        match self {
            Self::Raftmap(client) => Ok(client.put(key, value).await?.revision),
            Self::Etcd(etcd) => etcd.put(key, value.into()).await.map_err(failed),
        }
    }

    pub(super) async fn watch(&self, key: Bytes) -> Result<Watching, Failure> {
        match self {
            Self::Raftmap(client) => {
                Ok(Watching::Raftmap(Box::new(client.watch().key(key).timeout(WATCH_TIMEOUT).await?)))
            }
            Self::Etcd(etcd) => Ok(Watching::Etcd(Box::new(etcd.watch(key).await.map_err(failed)?))),
        }
    }

    /// Creates an owner of locks.
    pub(super) async fn owner(&self) -> Result<Owner, Failure> {
        Ok(match self {
            Self::Raftmap(client) => Owner::Raftmap(client.clone()),
            Self::Etcd(etcd) => Owner::Etcd(etcd.clone(), etcd.lease().await.map_err(failed)?),
        })
    }
}

pub(super) enum Watching {
    Raftmap(Box<raftmap_client::Watching>),
    Etcd(Box<EtcdWatch>),
}

impl Watching {
    /// Waits for a change. Returns the revision up to which all changes are known, or `None` if the watch has ended.
    pub(super) async fn next(&mut self) -> Result<Option<u64>, Failure> {
        match self {
            Self::Raftmap(watching) => Ok(watching.next_changes().await?.map(|changes| changes.revision)),
            Self::Etcd(watch) => watch.next().await.map_err(failed),
        }
    }
}

/// A client that can acquire locks. With etcd, it has a lease ID.
pub(super) enum Owner {
    Raftmap(Client),
    Etcd(Box<Etcd>, i64),
}

pub(super) enum HeldLock {
    Raftmap(raftmap_client::Lock),
    Etcd(Box<Etcd>, Bytes),
}

impl Owner {
    pub(super) async fn acquire(&self, name: String) -> Result<HeldLock, Failure> {
        match self {
            Self::Raftmap(client) => Ok(HeldLock::Raftmap(client.lock(name).acquire().await?)),
            Self::Etcd(etcd, lease) => {
                let key = etcd.lock(name.into(), *lease).await.map_err(failed)?;
                Ok(HeldLock::Etcd(etcd.clone(), key))
            }
        }
    }
}

impl HeldLock {
    pub(super) async fn release(self) -> Result<(), Failure> {
        match self {
            Self::Raftmap(lock) => Ok(lock.release().await.map(drop)?),
            Self::Etcd(etcd, key) => etcd.unlock(key).await.map_err(failed),
        }
    }
}
