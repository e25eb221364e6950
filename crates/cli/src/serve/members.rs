//! `raftmap serve --members`: creates the data directory at the first start.
//!
//! A server without data asks the others first. If they are a running cluster, it joins once it is listed as a new
//! member. Otherwise it becomes an initial member, and the formation of the cluster decides whether it may vote.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use clap::Args;
use raftmap::node::{self, Node, Unfinished, cluster_id};
use raftmap::tls::identity::ClusterName;
use raftmap_client::cluster::{Member, Members, Role};
use raftmap_client::{Client, Security};
use raftmap_log::{IDENTITY_FILE, Identity, ServerAddresses, UNFINISHED_FILE};
use raftmap_raft::NodeId;

use super::security::SecurityArgs;
use crate::exit::Failure;
use crate::init::{init_joining, parse_id, parse_member};

const ASK_TIMEOUT: Duration = Duration::from_secs(1);
const ASK_EVERY: Duration = Duration::from_secs(1);
const LOG_EVERY: Duration = Duration::from_secs(30);

/// The name of a cluster without certificates.
const INSECURE_CLUSTER: &str = "insecure";

#[derive(Args)]
pub(super) struct MemberArgs {
    /// The servers of the cluster, each as ID=HOST for the ports 7001 and 7000, or as ID=PEER_ADDRESS,CLIENT_ADDRESS. With them, the server
    /// creates its data directory if there is none, and publishes its addresses if they have changed
    #[arg(long, visible_alias = "member", value_name = "ID=HOST,...", value_parser = parse_list)]
    members: Vec<List>,

    /// ID of this server [default: that of the data directory, or else of the only server certificate in --certs]
    #[arg(long, value_name = "ID", value_parser = parse_id)]
    id: Option<NodeId>,

    /// Name of the cluster [default: that in the certificate]
    #[arg(long, value_name = "NAME")]
    cluster: Option<ClusterName>,
}

#[derive(Clone, Debug)]
struct List(Vec<ServerAddresses>);

/// Commas and white space separate members, but a comma also separates the two addresses of one.
fn parse_list(text: &str) -> Result<List, String> {
    let mut members: Vec<String> = Vec::new();
    for word in
        text.split(|letter: char| letter == ',' || letter.is_whitespace()).filter(|word| !word.is_empty())
    {
        match members.last_mut().filter(|_| !word.contains('=')) {
            Some(member) => *member += &format!(",{word}"),
            None => members.push(word.to_owned()),
        }
    }
    members.iter().map(|member| parse_member(member)).collect::<Result<_, _>>().map(List)
}

fn is_at(member: &ServerAddresses, peer_address: &str) -> bool {
    member.peer_address.eq_ignore_ascii_case(peer_address)
}

/// Data of any kind must not be replaced by a new server.
fn check_is_empty(data: &Path) -> Result<(), Failure> {
    let names = std::fs::read_dir(data).into_iter().flatten().flatten();
    let names: Vec<_> = names.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    let is_unfinished = names.iter().any(|name| name == UNFINISHED_FILE);
    let reason = match names.first() {
        Some(_) if is_unfinished && names.iter().any(|name| name.starts_with("state")) => {
            "a restore was interrupted here: run it again, or delete the directory".to_owned()
        }
        Some(name) if !is_unfinished => {
            format!(
                "it has `{name}`, but no file `{IDENTITY_FILE}`: set --data to a data directory, or to a new one"
            )
        }
        _ => return Ok(()),
    };
    Err(Failure::Failed(format!("cannot start on {}: {reason}", data.display())))
}

impl MemberArgs {
    pub(super) fn list(&self) -> Vec<ServerAddresses> {
        self.members.iter().flat_map(|list| list.0.clone()).collect()
    }

    pub(super) fn listed(&self, id: NodeId) -> Option<ServerAddresses> {
        self.list().into_iter().find(|member| member.node == id)
    }

    /// Whether a start would create the data directory.
    pub(super) fn creates(&self, data: &Path) -> bool {
        !self.list().is_empty() && !data.join(IDENTITY_FILE).try_exists().unwrap_or(true)
    }

    pub(super) fn check(&self) -> Result<(), Failure> {
        let list = self.list();
        for (place, member) in list.iter().enumerate() {
            if list[..place]
                .iter()
                .any(|other| other.node == member.node || is_at(other, &member.peer_address))
            {
                let ServerAddresses { node, peer_address, .. } = member;
                return Err(Failure::Usage(format!(
                    "--members has the ID {node} or the address {peer_address} twice"
                )));
            }
        }
        Ok(())
    }

    /// Checks that the settings name the server of an existing directory, or one that it has replaced.
    pub(super) fn check_identity(&self, identity: &Identity) -> Result<(), Failure> {
        if let Some(name) = self.cluster.as_ref().filter(|name| cluster_id(name) != identity.cluster()) {
            return Err(Failure::Usage(format!("the data directory belongs to another cluster than {name}")));
        }
        let (own, listed) = (identity.node(), self.id.and_then(|id| self.listed(id)));
        let has_replaced =
            listed.zip(identity.own()).is_some_and(|(listed, own)| is_at(&listed, &own.peer_address));
        match self.id.filter(|id| *id != own && !has_replaced) {
            Some(id) => {
                Err(Failure::Usage(format!("--id is {id}, but the data directory belongs to server {own}")))
            }
            None => Ok(()),
        }
    }

    /// Creates the data directory. Waits as long as that needs an operator.
    pub(super) async fn create(&self, data: &Path, security: &SecurityArgs) -> Result<(), Failure> {
        check_is_empty(data)?;
        let (id, list) = (self.choose_id(security)?, self.list());
        let (certified, credentials) = security.of_server(id)?;
        let insecure = || INSECURE_CLUSTER.parse().expect("the name is valid");
        let cluster = self.cluster.clone().or(certified.clone()).unwrap_or_else(insecure);
        if let Some(certified) = certified.filter(|certified| *certified != cluster) {
            return Err(Failure::Usage(format!(
                "--cluster is {cluster}, but the certificate is for {certified}"
            )));
        }
        let (mut has_seen_cluster, mut logged) = (false, (String::new(), Instant::now()));
        loop {
            let running = self.ask_others(id, cluster_id(&cluster), &credentials).await;
            has_seen_cluster |= running.is_ok();
            let advice = match running {
                Err(_) if !has_seen_cluster && self.listed(id).is_some() => {
                    if security.lacks_certificate_of(id) {
                        return Err(Failure::Failed(format!(
                            "there is no certificate of server {id}: check --id and --certs"
                        )));
                    }
                    let _unfinished = Unfinished::clear(data)?;
                    node::init(data, &cluster, id, list)?;
                    tracing::info!(server = id.0, %cluster, "created the data directory of an initial member");
                    return Ok(());
                }
                Err(reason) => format!("waiting for the other members: {reason}"),
                Ok(known) => match self.place_in(&known, id, security) {
                    Ok(own) => {
                        let _unfinished = Unfinished::clear(data)?;
                        let server = init_joining(data, &cluster, own, &known)?.node().0;
                        tracing::info!(server, %cluster, "created the data directory of a new member");
                        return Ok(());
                    }
                    Err(advice) => advice,
                },
            };
            if advice != logged.0 || logged.1.elapsed() >= LOG_EVERY {
                tracing::warn!("{} has no data: {advice}", data.display());
                logged = (advice, Instant::now());
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    }

    /// The members, if the others are a running cluster with this ID.
    async fn ask_others(
        &self,
        own: NodeId,
        cluster: u128,
        credentials: &Security,
    ) -> Result<Members, String> {
        let others = self.list().into_iter().filter(|it| it.node != own).map(|it| it.client_address);
        let builder = Client::builder(others, credentials.clone()).timeout(ASK_TIMEOUT);
        let client = builder.connect().await.map_err(|error| error.to_string())?;
        let known = client.cluster_members().await.map_err(|error| error.cause().to_string())?;
        // Before its first election, a cluster is still forming.
        let is_running = known.term > 0 && known.cluster_id[..] == cluster.to_be_bytes();
        is_running.then_some(known).ok_or_else(|| "they are no running cluster with this name".to_owned())
    }

    /// Returns if this server has made itself an initial member while the others were down, and they turn out to be a
    /// cluster with other initial members. They would refuse it forever.
    pub(super) async fn is_late(&self, node: &Node, security: &SecurityArgs) -> String {
        let identity = node.identity();
        let founders =
            identity.founding_members().iter().map(|it| (it.node.0, &it.peer_address, &it.client_address));
        let founders: BTreeSet<_> = founders.collect();
        let may_be_late = self.list().len() > 1 && identity.restored_from().is_none();
        let credentials = security.of_server(identity.node()).ok().filter(|_| may_be_late);
        while let Some((_, credentials)) = &credentials {
            tokio::time::sleep(ASK_EVERY).await;
            if !node.replica_status().await.is_ok_and(|status| status.raft.term.0 == 0) {
                break;
            }
            if let Ok(known) = self.ask_others(identity.node(), identity.cluster(), credentials).await
                && founders
                    != known
                        .initial_members
                        .iter()
                        .map(|it| (it.id, &it.peer_address, &it.client_address))
                        .collect()
            {
                return "it has no data, and the others are a running cluster. Start it again, and it logs the next step".to_owned();
            }
        }
        std::future::pending().await
    }

    fn choose_id(&self, security: &SecurityArgs) -> Result<NodeId, Failure> {
        let (all, listed): (_, Vec<_>) =
            (security.certified_ids(), self.list().iter().map(|it| it.node).collect());
        let both: Vec<_> = listed.iter().copied().filter(|id| all.contains(id)).collect();
        let only = |ids: &[NodeId]| ids.first().copied().filter(|_| ids.len() == 1);
        let found = self.id.or(only(&both)).or(only(&all)).or(only(&listed));
        found.ok_or_else(|| {
            Failure::Usage("set --id: the certificates do not show which server this is".to_owned())
        })
    }

    /// The new member that this server is. The error says what an operator has to do for that.
    fn place_in(
        &self,
        known: &Members,
        id: NodeId,
        security: &SecurityArgs,
    ) -> Result<ServerAddresses, String> {
        let listed = self.listed(id);
        let is_here =
            |member: &&Member| listed.as_ref().is_some_and(|listed| is_at(listed, &member.peer_address));
        let at_this_address =
            known.members.iter().filter(is_here).max_by_key(|member| member.role == Role::Learner);
        let addresses = listed.as_ref().map(|own| format!("{},{}", own.peer_address, own.client_address));
        let Some(member) = at_this_address.or(known.members.iter().find(|member| member.id == id.0)) else {
            return Err(match known.initial_members.iter().any(|initial| initial.id == id.0) {
                true => format!(
                    "server {id} was removed, and IDs are never reused: add this machine with a new one"
                ),
                false => format!(
                    "waiting to be added; as an operator, run `raftmap member add {id}={}`",
                    addresses.as_deref().unwrap_or("HOST")
                ),
            });
        };
        let node = NodeId(member.id);
        if member.role == Role::Learner {
            let (peer_address, client_address) = (member.peer_address.clone(), member.client_address.clone());
            return match security.lacks_certificate_of(node) {
                true => Err(format!(
                    "this is server {node} now: waiting for its certificate and key, node-{node}.pem and node-{node}.key"
                )),
                false => Ok(ServerAddresses { node, peer_address, client_address }),
            };
        }
        if known.restored_from.is_some() && known.members.iter().all(|member| !member.is_leader) {
            return Err(
                "the others were restored from a backup, and have no leader: restore it here, too".to_owned()
            );
        }
        let elsewhere =
            addresses.filter(|_| at_this_address.is_none()).map_or_else(String::new, |it| format!(" {it}"));
        Err(format!(
            "the cluster knows server {node} with data. If its disk is not mounted, mount it and restart. If it is lost, \
             run `raftmap member replace {node}{elsewhere}` as an operator"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_listed_with_commas_or_white_space() {
        for text in ["1=a,2=b:1,b:2,3=[::1]", " 1=a, 2=b:1,b:2\n3=[::1]\n"] {
            let texts =
                parse_list(text).unwrap().0.into_iter().map(|it| [it.peer_address, it.client_address]);
            assert_eq!(
                texts.collect::<Vec<_>>(),
                [["a:7001", "a:7000"], ["b:1", "b:2"], ["[::1]:7001", "[::1]:7000"]]
            );
        }
        assert!(parse_list("a,b,c").unwrap_err().contains("use ID="));
    }
}
