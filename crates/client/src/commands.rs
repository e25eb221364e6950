//! The calls that only the commands of the program `raftmap` make.

use bytes::Bytes;
use raftmap_proto::v1::{
    ChangeEtcdRequest, ChangeEtcdResponse, EtcdChange, SettingsRequest, SettingsResponse, SummaryRequest,
    SummaryResponse, SwapEtcdRequest, TimeRequest,
};

use crate::client::Client;
use crate::error::Error;
use crate::network::ClusterMark;

#[doc(hidden)]
impl Client {
    /// Asks for the random identity of the cluster. `None`: it has none yet, or the server is in this process.
    pub async fn cluster_identity(&self) -> Result<Option<u128>, Error> {
        self.members().await?;
        Ok(self.cluster_mark().identity.known())
    }

    /// What the client knows of its cluster's identity.
    pub fn cluster_mark(&self) -> ClusterMark {
        self.servers().mark()
    }

    /// Calls `Contents/Summary`.
    pub async fn summary(&self) -> Result<SummaryResponse, Error> {
        self.call(SummaryRequest::default()).await
    }

    /// Calls `Contents/Settings`.
    pub async fn cluster_settings(&self, request: SettingsRequest) -> Result<SettingsResponse, Error> {
        self.call(request).await
    }

    /// Calls `Contents/ChangeEtcd`.
    pub async fn change_etcd(&self, request: ChangeEtcdRequest) -> Result<ChangeEtcdResponse, Error> {
        let bytes = bytes_of(&request.changes);
        self.call_with_size(request, bytes).await
    }

    /// Calls `Revert/Time`.
    pub async fn cluster_time_ms(&self) -> Result<u64, Error> {
        Ok(self.call(TimeRequest::default()).await?.cluster_time_ms)
    }

    /// Calls `Revert/SwapEtcd`. It has no session, so a retry of a swap that has succeeded returns `false`.
    pub async fn swap_etcd(&self, request: SwapEtcdRequest) -> Result<bool, Error> {
        let bytes = bytes_of(&request.changes);
        Ok(self.call_with_size(request, bytes).await?.succeeded)
    }
}

fn bytes_of(changes: &[EtcdChange]) -> usize {
    changes.iter().map(|change| change.key.len() + change.value.as_ref().map_or(0, Bytes::len)).sum()
}
