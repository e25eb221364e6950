//! What all connections of a client share: the cluster that it stays with, its credentials and its runtime.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use hyper::header::HeaderValue;
use tokio::sync::Notify;

use super::affinity::{Affinity, Sighting, Verdict};
use super::cluster_mark::ClusterMark;
use super::runtime::TaskRuntime;
use crate::security::Secured;

pub(super) struct Home {
    affinity: Mutex<Affinity>,
    /// The identity for all requests, once it is known.
    pub(super) header: Arc<OnceLock<HeaderValue>>,
    /// Triggers a refresh of the members.
    pub(super) refresh_requested: Notify,
    /// `None`: connections are not secured.
    pub(super) secured: Option<Arc<Secured>>,
    /// Connections must outlive the runtimes of individual callers.
    pub(super) runtime: TaskRuntime,
}

impl Home {
    pub(super) fn new(given: BTreeSet<String>, secured: Option<Arc<Secured>>) -> Arc<Self> {
        Arc::new(Self {
            affinity: Mutex::new(Affinity::new(given)),
            header: Arc::default(),
            refresh_requested: Notify::new(),
            secured,
            runtime: TaskRuntime::current(),
        })
    }

    pub(super) fn affinity(&self) -> MutexGuard<'_, Affinity> {
        self.affinity.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn mark(&self) -> ClusterMark {
        self.affinity().mark().clone()
    }

    pub(super) fn judge(&self, seen: &Sighting) -> Verdict {
        let mut affinity = self.affinity();
        let (verdict, identity) = (affinity.judge(seen), affinity.mark().identity);
        if let Some(header) = identity.known().and_then(|_| identity.to_header())
            && self.header.set(header).is_ok()
        {
            // The other servers were judged without the identity.
            self.refresh_requested.notify_one();
        }
        verdict
    }
}
