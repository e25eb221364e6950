//! The cluster that a client stays with. All its connections share this.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use hyper::header::HeaderValue;
use tokio::sync::Notify;

use super::affinity::{Affinity, Sighting, Verdict};
use super::cluster_mark::ClusterMark;

pub(super) struct Home {
    affinity: Mutex<Affinity>,
    /// The identity for all requests, once it is known.
    pub(super) header: Arc<OnceLock<HeaderValue>>,
    /// Triggers a refresh of the members.
    pub(super) refresh_requested: Arc<Notify>,
}

impl Home {
    pub(super) fn new(given: BTreeSet<String>, refresh_requested: Arc<Notify>) -> Arc<Self> {
        Arc::new(Self {
            affinity: Mutex::new(Affinity::new(given)),
            header: Arc::default(),
            refresh_requested,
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
