//! The list of members. Raft says who they are; their names and URLs are [records](Records).

use http::header;
use http::request::Parts;
use raftmap_etcd_proto::etcdserverpb::{Member, MemberListRequest, MemberListResponse};
use raftmap_node::node::NodeId;
use raftmap_replica::ReplicaStatus;
use raftmap_state::{Records, locked};

use crate::call::Call;
use crate::error::Error;
use crate::shared::{Kind, Shared};
use crate::url::Url;

// The fields of a member. Lists have commas between their items.
pub(crate) const NAME: &str = "name";
pub(crate) const PEER_URLS: &str = "peer-urls";
pub(super) const CLIENT_URLS: &str = "client-urls";
pub(super) const ALARMS: &str = "alarms";

pub(super) fn field(records: &Records, id: NodeId, name: &str) -> String {
    records
        .get(&Records::member_key(id, name))
        .map(|value| String::from_utf8_lossy(value).into_owned())
        .unwrap_or_default()
}

fn split(list: &str) -> Vec<String> {
    list.split(',').filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

pub(crate) async fn list(
    call: &Call,
    request: MemberListRequest,
    head: &Parts,
) -> Result<MemberListResponse, Error> {
    if request.linearizable {
        call.latest_records().await?;
    }
    call.shared.node.status_with_addresses().await?;
    let mut members = all(&call.shared).await?;
    if let Kind::Port { listen, .. } = &call.shared.kind {
        let own = call.shared.node.identity().node().0;
        // If the port is only for this machine, its clients are to stay with it.
        if members.iter().any(|member| member.id == own && member.client_urls.is_empty()) {
            let named = head.uri.authority().map(|authority| authority.as_str());
            let named = named.or_else(|| head.headers.get(header::HOST)?.to_str().ok());
            // gRPC clients name their first endpoint to all servers.
            let named = named.filter(|_| listen.address.ip().is_unspecified());
            let url = listen.url(named.unwrap_or(&listen.address.to_string()));
            for member in &mut members {
                member.client_urls = (member.id == own).then(|| url.clone()).into_iter().collect();
            }
        }
    }
    Ok(MemberListResponse { header: call.shared.current_header()?.into(), members })
}

/// The members, as far as this server knows them.
pub(crate) async fn all(shared: &Shared) -> Result<Vec<Member>, Error> {
    let (status, records) = (shared.node.replica_status().await?, shared.node.records());
    let mut members = Vec::new();
    for id in status.membership.all() {
        let address = shared.node.addresses_of(id).map(|known| known.peer_address).unwrap_or_default();
        let published_urls = if shared.node.may_lead_to_original(id) {
            String::new()
        } else {
            field(&records, id, CLIENT_URLS)
        };
        let (name, peer_urls, client_urls) = match &shared.kind {
            Kind::Port { urls, .. } => {
                let mut urls = locked(urls);
                urls.extend(shared.node.etcd_urls());
                let is_own = id == shared.node.identity().node();
                let url = urls.get(&id).cloned().or((!is_own).then_some(published_urls)).unwrap_or_default();
                (format!("server-{id}"), format!("raftmap://{address}"), url)
            }
            Kind::Program(own) => {
                // The record comes first in an update, which may then have failed.
                let is_current = |urls: &String| {
                    Url::list(urls).is_ok_and(|urls| urls.first().is_some_and(|url| url.address == address))
                };
                let derived = || format!("{}://{address}", if own.has_peer_tls { "https" } else { "http" });
                let peer_urls =
                    Some(field(&records, id, PEER_URLS)).filter(is_current).unwrap_or_else(derived);
                (field(&records, id, NAME), peer_urls, published_urls)
            }
        };
        let (peer_urls, client_urls) = (split(&peer_urls), split(&client_urls));
        members.push(Member {
            id: id.0,
            name,
            peer_urls,
            client_urls,
            is_learner: is_learner(shared, &status, id),
        });
    }
    Ok(members)
}

/// A member that was added as a voter is listed as one while it catches up.
pub(crate) fn is_learner(shared: &Shared, status: &ReplicaStatus, id: NodeId) -> bool {
    let waits =
        || shared.node.records().get(&Records::member_key(id, Records::WAITS_FOR_PROMOTION)).is_some();
    !status.membership.is_voter(id) && (matches!(shared.kind, Kind::Port { .. }) || waits())
}
