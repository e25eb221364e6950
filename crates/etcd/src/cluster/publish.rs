//! Keeps the records of this server current: its name, its URLs and its alarms.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmap_etcd_proto::etcdserverpb::AlarmType;
use raftmap_node::Backend;
use raftmap_node::api::{Call, Failure};
use raftmap_replica::{ReplicaStatus, StateHealth};
use raftmap_state::{Records, RecordsChange};

use super::members::{ALARMS, CLIENT_URLS, NAME, PEER_URLS, field};
use crate::shared::{Kind, Shared};
use crate::url::Url;

const INTERVAL: Duration = Duration::from_secs(1);
/// The interval until the first success.
const FIRST_INTERVAL: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) const ALARM_TYPES: [(AlarmType, &str); 2] =
    [(AlarmType::NOSPACE, "NOSPACE"), (AlarmType::CORRUPT, "CORRUPT")];

/// The alarms of this server, as it publishes them.
pub(super) fn own_alarms(shared: &Shared, status: &ReplicaStatus) -> String {
    let lacks_space = status.space.is_some_and(|space| space.is_low()) || shared.reached_quota().is_some();
    let raised = [lacks_space, status.state == StateHealth::StatesDiffer];
    ALARM_TYPES
        .iter()
        .zip(raised)
        .filter(|(_, is_raised)| *is_raised)
        .map(|((_, name), _)| *name)
        .collect::<Vec<_>>()
        .join(",")
}

/// Runs until the port is closed.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut ready = shared.ready.clone();
    while ready.wait_for(|ready| *ready).await.is_ok() {
        if publish(&shared).await.is_ok() {
            shared.has_published.send_replace(true);
        }
        let is_starting = matches!(shared.kind, Kind::Program(_)) && !*shared.has_published.borrow();
        tokio::time::sleep(if is_starting { FIRST_INTERVAL } else { INTERVAL }).await;
    }
}

async fn publish(shared: &Shared) -> Result<(), Failure> {
    let call = || Call { request_id: String::new(), deadline: Instant::now() + TIMEOUT, trace: None };
    if *shared.has_published.borrow() && changes(shared).await?.is_empty() {
        return Ok(());
    }
    // What this server has applied may be older than its last change.
    shared.node.confirm_read(call()).await?;
    let change = changes(shared).await?;
    if !change.is_empty() {
        shared.node.change_records(change, None, call()).await?;
        shared.node.confirm_read(call()).await?;
    }
    Ok(())
}

/// What differs between this server and its records.
async fn changes(shared: &Shared) -> Result<RecordsChange, Failure> {
    let (node, id) = (&shared.node, shared.node.identity().node());
    let mut fields = vec![(ALARMS, own_alarms(shared, &node.replica_status().await?))];
    let (records, mut change) = (node.records(), RecordsChange::default());
    match &shared.kind {
        Kind::Port { .. } => {
            let url = node.etcd_urls().into_iter().find(|(of, _)| *of == id);
            fields.push((CLIENT_URLS, url.map(|(_, url)| url).unwrap_or_default()));
        }
        Kind::Program(own) => {
            let address = own.client_urls.iter().find(|url| !url.is_unix).map(|url| url.address.clone());
            fields.push((NAME, own.name.clone()));
            fields.push((CLIENT_URLS, Url::join(&own.client_urls)));
            fields.push((Records::CLIENT_ADDRESS, address.unwrap_or_default()));
            // After that, only an update of the member changes them.
            if field(&records, id, PEER_URLS).is_empty() {
                change.if_unchanged(&records, Records::member_key(id, PEER_URLS));
                fields.push((PEER_URLS, Url::join(&own.peer_urls)));
            }
        }
    }
    for (name, value) in fields.into_iter().filter(|(name, value)| field(&records, id, name) != *value) {
        change.set(Records::member_key(id, name), value);
    }
    Ok(change)
}
