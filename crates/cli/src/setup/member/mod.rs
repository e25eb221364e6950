//! `raftmap member`: lists and changes the members of a cluster.

mod list;
mod successor;

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use data_encoding::HEXLOWER;
use raftmap_client::cluster::{self, Members, Role};
use raftmap_client::{Client, Error};
use raftmap_log::ServerAddresses;
use raftmap_node::startup::{parse_id, parse_member};
use raftmap_node::survey;
use raftmap_raft::NodeId;
use serde_json::json;

use self::list::{addresses, find};
use self::successor::{Successor, parse_successor};
use crate::client::connect::ConnectArgs;
use crate::client::request::{Connection, Once, Request};
use crate::exit::{self, Failure};
use crate::io::output::{self, aligned};

const EXAMPLES: &str = "\
Examples:
  List the members:
    raftmap member list
  Add a server; start it with `raftmap serve --members`, before or after:
    raftmap member add 4=host4 --as admin
  Replace server 2, which has lost its disk, by a new server on the same machine:
    raftmap member replace 2 --as admin
  Replace server 2 by server 4, in one change:
    raftmap member replace 2 4=host4:7001,host4:7000 --as admin
  Remove a server, running or not:
    raftmap member remove 2 --as admin
  Change the addresses of a server:
    raftmap member move 3=new3:7001,new3:7000 --as admin";

/// List and change the members of the cluster
///
/// A new server starts as a learner, which receives the log but does not vote. It becomes a voter when it has caught up. A change that
/// would lose the majority is rejected. Changes require an operator certificate or an admin role.
#[derive(Subcommand)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) enum Member {
    /// List the members, their roles and addresses
    List(Once<List>),
    /// Add a server
    Add {
        /// New server: its ID, and the HOST:PORT of its peer port and of its client port. ID=HOST means the ports 7001 and 7000
        #[arg(value_name = "ID=PEER_ADDRESS,CLIENT_ADDRESS", value_parser = parse_member)]
        member: ServerAddresses,

        #[command(flatten)]
        wait: Wait,

        #[command(flatten)]
        change: Change,
    },
    /// Remove a member; its ID cannot be reused
    Remove {
        /// ID of the member
        #[arg(value_name = "ID", value_parser = parse_id)]
        id: NodeId,

        #[command(flatten)]
        change: Change,
    },
    /// Add a server and remove another one, in one change
    Replace {
        /// ID of the member to remove
        #[arg(value_name = "ID", value_parser = parse_id)]
        removed: NodeId,

        /// New server: its ID, and the HOST:PORT of its peer port and of its client port [default: at the same addresses]
        ///
        /// Without an ID, it gets the next unused one, and a certificate if the folder of --certs has ca.key.
        #[arg(value_name = "ID=PEER_ADDRESS,CLIENT_ADDRESS", value_parser = parse_successor)]
        member: Option<Successor>,

        #[command(flatten)]
        wait: Wait,

        #[command(flatten)]
        change: Change,
    },
    /// Change the addresses of a member
    Move {
        /// Member: its ID, and the new HOST:PORT of its peer port and of its client port
        #[arg(value_name = "ID=PEER_ADDRESS,CLIENT_ADDRESS", value_parser = parse_member)]
        member: ServerAddresses,

        #[command(flatten)]
        change: Change,
    },
}

/// List the members, their roles and addresses
#[derive(Args)]
pub(crate) struct List {
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

// The options of every change. No doc comment: clap would use it as the description of the command.
#[derive(Args)]
pub(crate) struct Change {
    /// Print the result as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Args)]
pub(crate) struct Wait {
    /// Return when the server is a learner; it becomes a voter later, by itself
    #[arg(long)]
    no_wait: bool,

    /// Maximum time to wait until the server is a voter, in seconds
    #[arg(long = "wait", value_name = "SECONDS", default_value_t = 600)]
    seconds: u64,
}

/// How often to check whether the server has become a voter.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How often to print how much of a snapshot has arrived, and how long to wait for that figure.
const COPY_INTERVAL: Duration = Duration::from_secs(3);
const COPY_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum time for a membership change to reach every running server.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(5);

impl Member {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            Self::List(list) => list.run(),
            Self::Add { member, wait, change } => {
                change.connect.block_on(add_server(&change, member, None, &wait))
            }
            Self::Replace { removed, member, wait, change } => {
                change.connect.block_on(replace_server(&change, removed, member, &wait))
            }
            Self::Remove { id, change } => change.connect.block_on(remove_server(&change, id)),
            Self::Move { member, change } => change.connect.block_on(change_addresses(&change, member)),
        }
    }
}

impl Request for List {
    const WRITES: bool = false;

    async fn send(self, to: &Connection) -> Result<(), Failure> {
        let members = to.cluster_client().await?.cluster_members().await.map_err(Failure::of_read)?;
        if self.json {
            let member = |member: &cluster::Member| {
                json!({
                    "id": member.id,
                    "role": role(member),
                    "leader": member.is_leader,
                    "peer_address": member.peer_address,
                    "client_address": member.client_address,
                })
            };
            let list: Vec<_> = members.members.iter().map(member).collect();
            return output::json(&json!({
                "cluster_id": cluster_id(&members),
                "membership_index": members.revision,
                "members": list,
            }));
        }
        let head = ["ID", "ROLE", "PEERS", "CLIENTS", ""].map(str::to_owned);
        let row = |member: &cluster::Member| {
            let leads = if member.is_leader { "leader" } else { "" };
            let [peers, clients] =
                [&member.peer_address, &member.client_address].map(|address| match &**address {
                    "" => "-".to_owned(),
                    address => address.to_owned(),
                });
            [member.id.to_string(), role(member).to_owned(), peers, clients, leads.to_owned()]
        };
        let rows: Vec<_> = std::iter::once(head).chain(members.members.iter().map(row)).collect();
        output::line(aligned(&rows).trim_end())
    }
}

/// The cluster's ID in hexadecimal, as `raftmap recover` prints it; `None` if the server does not return it.
fn cluster_id(members: &Members) -> Option<String> {
    (!members.cluster_id.is_empty()).then(|| HEXLOWER.encode(&members.cluster_id))
}

fn role(member: &cluster::Member) -> &'static str {
    match member.role {
        Role::Voter => "voter",
        Role::Learner => "learner",
        _ => "unknown",
    }
}

async fn replace_server(
    change: &Change,
    removed: NodeId,
    member: Option<Successor>,
    wait: &Wait,
) -> Result<(), Failure> {
    let member = match member {
        Some(Successor::Named(member)) => Some(member),
        Some(Successor::At(addresses)) => successor::add(&change.connect, removed, Some(addresses)).await?,
        None => successor::add(&change.connect, removed, None).await?,
    };
    let Some(member) = member else {
        let text = format!("server {removed} is no longer a member: nothing is left to do");
        return output::written(change.json, json!({ "replaces": removed.0 }), &text);
    };
    add_server(change, member, Some(removed), wait).await
}

async fn add_server(
    Change { json, connect }: &Change,
    member: ServerAddresses,
    replaces: Option<NodeId>,
    wait: &Wait,
) -> Result<(), Failure> {
    let (id, client) = (member.node, connect.cluster_client().await?);
    let before = client.cluster_members().await?;
    if let Some(known) = find(&before, id)
        && (&known.peer_address, &known.client_address) != (&member.peer_address, &member.client_address)
    {
        return Err(Failure::Failed(format!(
            "server {id} is a member already, with the addresses {},{}: change them with `raftmap member move {id}={},{}`",
            known.peer_address, known.client_address, member.peer_address, member.client_address
        )));
    }
    client.add_member(addresses(member), replaces.map(|removed| removed.0)).await?;
    let change = |role| json!({ "id": id.0, "role": role, "replaces": replaces.map(|removed| removed.0) });
    if wait.no_wait {
        let text = format!("server {id} is a learner; it becomes a voter when it has caught up");
        return output::written(*json, change("learner"), &text);
    }
    wait_until_voter(connect, &client, id, replaces, Duration::from_secs(wait.seconds)).await?;
    let text = match replaces {
        Some(removed) => format!("server {id} is a voter and replaces server {removed}"),
        None => format!("server {id} is a voter"),
    };
    output::written(*json, change("voter"), &text)
}

/// Waits until the server is a voter and the member that it replaces is removed. Prints the progress to standard error.
/// The change has already started, so no failure from here on may say that it was not applied.
async fn wait_until_voter(
    connect: &ConnectArgs,
    client: &Client,
    id: NodeId,
    replaces: Option<NodeId>,
    timeout: Duration,
) -> Result<(), Failure> {
    let began = Instant::now();
    let (mut printed, mut copy_asked) = (String::new(), began);
    loop {
        let text = match progress(client, id, replaces).await {
            Ok(Progress::Voter) => return Ok(()),
            Ok(Progress::Pending(text)) => text,
            // The queried server may learn of the change later than others.
            Ok(Progress::NotAMember) if began.elapsed() < PROPAGATION_TIMEOUT => {
                format!("server {id} is a learner")
            }
            Ok(Progress::NotAMember) => {
                return Err(Failure::OutcomeUnknown(format!("server {id} is not a member any more")));
            }
            Err(error) => {
                format!("server {id} was added, but its progress is unknown: {}", error.cause())
            }
        };
        if text != printed {
            note!("{text}");
            printed = text;
        }
        if copy_asked.elapsed() >= COPY_INTERVAL {
            copy_progress(connect, client, id).await.inspect(|text| note!("server {id} {text}"));
            copy_asked = Instant::now();
        }
        if began.elapsed() >= timeout {
            return Err(Failure::OutcomeUnknown(format!(
                "{printed}, after {} s; it becomes a voter when it has caught up: see `raftmap member list`",
                timeout.as_secs()
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Only the server itself knows how much it has copied. `None`: it copies nothing, or does not respond.
async fn copy_progress(connect: &ConnectArgs, client: &Client, id: NodeId) -> Option<String> {
    let address = find(&client.cluster_members().await.ok()?, id)?.client_address.clone();
    let view = survey::ask(&[address], &connect.security().ok()?, COPY_TIMEOUT).await;
    output::copy_progress(view.members.iter().find(|member| member.id == id)?.own.as_ref()?)
}

/// The progress of a server that was added.
enum Progress {
    /// It is a voter, and the member that it replaces is removed.
    Voter,
    /// It is not a voter yet; the text says why.
    Pending(String),
    /// The queried server does not know it as a member.
    NotAMember,
}

async fn progress(client: &Client, id: NodeId, replaces: Option<NodeId>) -> Result<Progress, Error> {
    let members = client.cluster_members().await?;
    let Some(member) = find(&members, id) else { return Ok(Progress::NotAMember) };
    if role(member) == "voter" {
        return Ok(match replaces.filter(|removed| find(&members, *removed).is_some()) {
            None => Progress::Voter,
            Some(removed) => {
                Progress::Pending(format!("server {id} is a voter, and server {removed} is being removed"))
            }
        });
    }
    let status = client.cluster_status().await?;
    let reached = status.members.iter().find(|status| status.id == id.0 && status.reachable);
    Ok(Progress::Pending(match reached {
        None => format!("server {id} is a learner, and the leader cannot reach it yet"),
        Some(status) if status.needs_snapshot => format!("server {id} is a learner, and installs a snapshot"),
        Some(status) if status.lag == 1 => format!("server {id} is a learner, and lags by 1 entry"),
        Some(status) => format!("server {id} is a learner, and lags by {} entries", status.lag),
    }))
}

async fn remove_server(Change { json, connect }: &Change, id: NodeId) -> Result<(), Failure> {
    connect.cluster_client().await?.remove_member(id.0).await?;
    let text = format!("removed server {id}; its ID cannot be reused");
    output::written(*json, json!({ "id": id.0, "role": null }), &text)
}

async fn change_addresses(Change { json, connect }: &Change, member: ServerAddresses) -> Result<(), Failure> {
    let (id, client) = (member.node, connect.cluster_client().await?);
    if find(&client.cluster_members().await?, id).is_none() {
        let message = format!(
            "server {id} is not a member: add it with `raftmap member add {id}={},{}`",
            member.peer_address, member.client_address
        );
        return Err(Failure::Failed(message));
    }
    let text = format!(
        "server {id} has the peer address {} and the client address {}",
        member.peer_address, member.client_address
    );
    let change = json!({
        "id": id.0,
        "peer_address": member.peer_address,
        "client_address": member.client_address,
    });
    client.add_member(addresses(member), None).await?;
    output::written(*json, change, &text)
}
