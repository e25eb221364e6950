//! Chooses the ID of a server that replaces another one, and creates its certificate.

use raftmap_client::cluster::{Member, Members, Role};
use raftmap_client::{Cause, Client, Code};
use raftmap_log::ServerAddresses;
use raftmap_node::startup::{ask_unless_stopped, parse_addresses, parse_member};
use raftmap_node::tls::certs::{Authority, LIFETIME};
use raftmap_node::tls::identity::Role as Holder;
use raftmap_raft::NodeId;

use super::list::{self, find};
use crate::client::connect::ConnectArgs;
use crate::exit::Failure;
use crate::setup::init::hosts_of;

/// A peer address and a client address.
type Addresses = (String, String);

#[derive(Clone)]
pub(crate) enum Successor {
    Named(ServerAddresses),
    At(Addresses),
}

pub(super) fn parse_successor(text: &str) -> Result<Successor, String> {
    if text.contains('=') {
        parse_member(text).map(Successor::Named)
    } else {
        parse_addresses(text).map(Successor::At)
    }
}

/// Adds a learner that will replace `lost`, unless an earlier run has done so. `None`: `lost` has been removed.
pub(super) async fn add(
    connect: &ConnectArgs,
    lost: NodeId,
    addresses: Option<Addresses>,
) -> Result<Option<ServerAddresses>, Failure> {
    let client = connect.cluster_client().await?;
    let known = client.cluster_members().await?;
    let highest =
        known.members.iter().map(|it| it.id).chain(known.initial_members.iter().map(|it| it.id)).max();
    let Some(old) = find(&known, lost) else {
        // For a server that is no member, this changes nothing. It succeeds only if the server has been one.
        if highest >= Some(lost.0) && leader_lacks(&client, &known, lost).await? {
            match client.remove_member(lost.0).await {
                Ok(_) => return Ok(None),
                Err(error) if error.cause().code == Some(Code::INVALID) => {}
                Err(error) => return Err(error.into()),
            }
        }
        return Err(Failure::Failed(format!("server {lost} is not a member: see `raftmap member list`")));
    };
    let (peer_address, client_address) =
        addresses.unwrap_or_else(|| (old.peer_address.clone(), old.client_address.clone()));
    let learners = known.members.iter().filter(|member| member.role == Role::Learner && member.id != lost.0);
    let learner_at = |address: &str| learners.clone().find(|it| it.peer_address == address).map(|it| it.id);
    let earlier = learner_at(&peer_address);
    if let Some(other) = learner_at(&old.peer_address).filter(|_| peer_address != old.peer_address) {
        return Err(Failure::Failed(format!(
            "server {other} is about to replace server {lost}: first run `raftmap member remove {other}`"
        )));
    }
    if peer_address == old.peer_address && responds(connect, &client, old).await? {
        return Err(Failure::Failed(format!(
            "server {lost} is running: stop it first, or name the address of its successor"
        )));
    }
    let node = NodeId(earlier.unwrap_or(highest.unwrap_or(0).saturating_add(1)));
    let mut successor = ServerAddresses { node, peer_address, client_address };
    // The cluster lists no removed members, but it refuses their IDs.
    while let Err(error) = client.add_member(list::addresses(successor.clone()), Some(lost.0)).await {
        if !is_removed_id(error.cause()) {
            return Err(error.into());
        }
        successor.node.0 = successor.node.0.checked_add(1).ok_or(error)?;
    }
    certify(connect, &client, &successor).await.map_err(Failure::after_a_write)?;
    Ok(Some(successor))
}

/// Whether a new member was refused because its ID is that of a removed one.
fn is_removed_id(cause: &Cause) -> bool {
    cause.code == Some(Code::INVALID) && cause.field == "member.id"
}

/// Whether the leader confirms that a server is no member. Another server's list may be outdated.
async fn leader_lacks(client: &Client, known: &Members, id: NodeId) -> Result<bool, Failure> {
    let status = client.cluster_status().await?;
    let is_leader = known.members.iter().any(|it| it.is_leader && it.id == status.responded_by);
    Ok(is_leader && status.members.iter().all(|it| it.id != id.0))
}

async fn responds(connect: &ConnectArgs, cluster: &Client, member: &Member) -> Result<bool, Failure> {
    let addresses = std::slice::from_ref(&member.client_address);
    let builder = &Client::builder(addresses, connect.security()?).discover(false);
    let ask = |timeout| async move {
        let client = builder.clone().timeout(timeout).connect().await.map_err(drop)?;
        let status = client.cluster_status().await.map_err(drop)?;
        Ok::<_, ()>(
            status.responded_by == member.id && !client.cluster_mark().contradicts(&cluster.cluster_mark()),
        )
    };
    Ok(ask_unless_stopped(addresses, ask).await.unwrap_or(false))
}

async fn certify(connect: &ConnectArgs, client: &Client, server: &ServerAddresses) -> Result<(), Failure> {
    let (id, hosts) = (server.node, hosts_of(server));
    if matches!(connect.security()?, raftmap_client::Security::Insecure) {
        return Ok(());
    }
    let cluster = client.summary().await.map_or_else(|_| "NAME".to_owned(), |summary| summary.cluster);
    let (host, files) = (&hosts[0], format!("node-{id}.pem and node-{id}.key"));
    let Some(folder) = connect.certs.as_deref().filter(|folder| folder.join("ca.key").exists()) else {
        note!(
            "The new server is {id}. Where ca.key is, run `raftmap certs --cluster {cluster} --out DIR --server {id}={}`, \
             and copy {files} to the certificates on {host}.",
            hosts.join(",")
        );
        return Ok(());
    };
    if !folder.join(format!("node-{id}.pem")).exists() {
        let cluster = cluster.parse().map_err(|error| Failure::Failed(format!("{error}")))?;
        Authority::open(folder, cluster)?.issue_to(folder, &Holder::Node(id), &hosts, LIFETIME)?;
    }
    note!("The new server is {id}. Copy {files} from {} to the certificates on {host}.", folder.display());
    Ok(())
}
