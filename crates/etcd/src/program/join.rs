//! A server without data learns from a running member which cluster that is, and which ID `member add` has given it.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt;
use raftmap_log::Identity;
use raftmap_node::node::{LOST_MAJORITY, NodeId, PeerReport};
use raftmap_node::peers::{DescribeCluster, Security, ask_for_cluster};
use serde::{Deserialize, Serialize};

use super::found::{addresses, incarnation};
use super::settings::Initial;
use crate::cluster::members;
use crate::shared::Shared;
use crate::url::Url;

/// How long the other members may take to respond, and to learn of this one.
const TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Why a member cannot start. Each variant has a message for the operator.
#[derive(Debug, thiserror::Error)]
pub enum PrepareError {
    /// The cluster was asked, and has not taken this member.
    #[error("{0}")]
    CannotJoin(String),
    /// Any other reason.
    #[error("{0}")]
    Other(String),
}

impl From<String> for PrepareError {
    fn from(message: String) -> Self {
        Self::Other(message)
    }
}

/// What a member says about its cluster, in JSON.
#[derive(Debug, Deserialize, Serialize)]
struct Description {
    #[serde(flatten)]
    report: PeerReport,
    members: Vec<Member>,
}

#[derive(Debug, Deserialize, Serialize)]
struct Member {
    id: u64,
    has_started: bool,
    /// Those of its peer URLs. Members connect to the first.
    addresses: Vec<String>,
}

pub(super) fn describer(shared: &Arc<Shared>) -> DescribeCluster {
    let shared = Arc::downgrade(shared);
    Box::new(move || describe(shared.clone()).boxed())
}

async fn describe(shared: Weak<Shared>) -> Result<Bytes, String> {
    let shared = shared.upgrade().ok_or("it is stopping")?;
    let members =
        members::all(&shared).await.map_err(|error| error.to_string())?.into_iter().map(|member| Member {
            id: member.id,
            has_started: !member.name.is_empty(),
            addresses: member
                .peer_urls
                .iter()
                .filter_map(|url| Some(url.parse::<Url>().ok()?.address))
                .collect(),
        });
    let description = Description { members: members.collect(), report: shared.node.peer_report().await? };
    serde_json::to_vec(&description).map(Bytes::from).map_err(|error| error.to_string())
}

/// Asks the member at `address`, as the one at `own`.
async fn ask(security: &Security, address: &str, own: &str) -> Result<Description, String> {
    let answer = ask_for_cluster(security, address, own).await?;
    serde_json::from_slice(&answer).map_err(|error| format!("its response is malformed: {error}"))
}

/// The identity of the member `name` of a running cluster.
pub(super) async fn existing_cluster(
    initial: &Initial,
    name: &str,
    security: &Security,
) -> Result<Identity, PrepareError> {
    let (own, deadline) = (&initial.members[name], Instant::now() + TIMEOUT);
    let others: Vec<_> =
        initial.members.iter().filter(|(other, _)| *other != name).flat_map(|(_, urls)| urls).collect();
    if others.is_empty() {
        let message =
            "with --initial-cluster-state existing, --initial-cluster must name the other members, too";
        return Err(PrepareError::Other(message.to_owned()));
    }
    loop {
        let mut reasons = String::new();
        for url in &others {
            let found = ask(security, &url.address, &own[0].address).await.and_then(|description| {
                if description.members.is_empty() {
                    return Err("it has not started yet".to_owned());
                }
                let is_own = |member: &Member| {
                    own.iter()
                        .any(|url| member.addresses.iter().any(|it| it.eq_ignore_ascii_case(&url.address)))
                };
                let place = description.members.iter().position(is_own);
                Ok((
                    place.ok_or_else(|| {
                        format!(
                            "it has no member with the peer URL {}: run `etcdctl member add` first",
                            Url::join(own)
                        )
                    })?,
                    description,
                ))
            });
            match found {
                Ok((place, description)) => {
                    let identity = identity(&description, &description.members[place]);
                    return identity.map_err(|reason| {
                        PrepareError::CannotJoin(format!("cannot join the cluster: {reason}"))
                    });
                }
                Err(reason) => reasons += &format!("; {url}: {reason}"),
            }
        }
        if Instant::now() >= deadline {
            return Err(PrepareError::CannotJoin(format!("cannot join the cluster{reasons}")));
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

fn identity(description: &Description, own: &Member) -> Result<Identity, String> {
    let theirs = Identity::parse(&description.report.identity)
        .map_err(|error| format!("another member has an unknown identity: {error}"))?;
    let founders = theirs.founding_members().to_vec();
    let is_founder = founders.iter().any(|founder| founder.node.0 == own.id);
    if own.has_started {
        return Err(already_bootstrapped(NodeId(own.id)));
    }
    if is_founder && theirs.restored_from().is_some() {
        return Err(
            "this is an initial member of a restored cluster: restore the same snapshot for it".to_owned()
        );
    }
    let located = |member: &Member| addresses(member.id, member.addresses.first().map_or("", String::as_str));
    let contacts = description.members.iter().filter(|member| member.id != own.id).map(located).collect();
    let identity = match is_founder {
        true => Identity::new(theirs.cluster(), NodeId(own.id), incarnation()?, founders),
        false => Identity::joining(theirs.cluster(), incarnation()?, located(own), founders, contacts),
    };
    let identity = identity.map_err(|error| error.to_string())?.with_etcd_trust();
    Ok(theirs.restored_from().into_iter().fold(identity, Identity::restored))
}

/// The error of a member that has lost its data.
pub(super) fn already_bootstrapped(id: NodeId) -> String {
    format!(
        "member {0:x} has already been bootstrapped, and its data is gone: run `etcdctl member remove {0:x}` and `etcdctl member add`, \
         and start it with an empty data directory and --initial-cluster-state existing. {LOST_MAJORITY}",
        id.0
    )
}
