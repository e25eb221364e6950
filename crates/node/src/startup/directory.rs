//! Creates the data directory at the first start.
//!
//! A server without data asks the others first. If they are a running cluster, it joins once it is listed as a new
//! member. Otherwise it becomes an initial member, and the formation of the cluster decides whether it may vote. It does
//! not do that if its backup folder shows that the cluster has existed.
//!
//! So the same command works for the first start, for each restart and after a lost disk. A server whose disk is not
//! mounted does not create new data.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use raftmap_client::cluster::{Member, MemberAddresses, Members};
use raftmap_client::{Client, Security};
use raftmap_log::{
    IDENTITY_FILE, Identity, LOST_AND_FOUND, OpenError, RestoredFrom, ServerAddresses, UNFINISHED_FILE,
};
use raftmap_raft::{LogIndex, LogPosition, NodeId, Term};

use super::{Certificates, OpenFailure, ask_unless_stopped, listen_address};
use crate::access::tls::identity::{ClusterName, cluster_id};
use crate::data_dir::{self, Unfinished, discard_if_unused};
use crate::node::{Node, NodeError, StartFailure, objection_to_forming};

const ASK_EVERY: Duration = Duration::from_secs(1);
const LOG_EVERY: Duration = Duration::from_secs(30);

/// The name of a cluster without certificates.
const INSECURE_CLUSTER: &str = "insecure";

/// What a server knows before it has data.
#[derive(Clone, Debug)]
pub struct Startup {
    /// The servers of the cluster. If there are none, the data directory must exist.
    pub members: Vec<ServerAddresses>,
    /// This server's ID. `None`: take it from the data directory, or else from the only certificate.
    pub id: Option<NodeId>,
    /// The cluster's name. `None`: take it from the certificate.
    pub cluster: Option<ClusterName>,
    /// Its certificates.
    pub certificates: Certificates,
    /// Whether messages name the settings as flags of a command.
    pub has_flags: bool,
}

pub(super) fn is_at(member: &ServerAddresses, peer_address: &str) -> bool {
    member.peer_address.eq_ignore_ascii_case(peer_address)
}

impl Startup {
    pub(super) fn listed(&self, id: NodeId) -> Option<ServerAddresses> {
        self.members.iter().find(|member| member.node == id).cloned()
    }

    /// Whether a start would create the data directory.
    pub fn creates(&self, data: &Path) -> bool {
        !self.members.is_empty() && !data.join(IDENTITY_FILE).try_exists().unwrap_or(true)
    }

    /// Checks the list of members.
    pub fn check(&self) -> Result<(), OpenFailure> {
        let list = &self.members;
        for (place, member) in list.iter().enumerate() {
            if list[..place]
                .iter()
                .any(|other| other.node == member.node || is_at(other, &member.peer_address))
            {
                let ServerAddresses { node, peer_address, .. } = member;
                return Err(OpenFailure::Setting(format!(
                    "{} has the ID {node} or the address {peer_address} twice",
                    self.name("members")
                )));
            }
        }
        Ok(())
    }

    /// Checks that the settings name the server of an existing directory, or one that it has replaced.
    pub fn check_identity(&self, identity: &Identity) -> Result<(), OpenFailure> {
        if let Some(name) = self.cluster.as_ref().filter(|name| cluster_id(name) != identity.cluster()) {
            return Err(OpenFailure::Setting(format!(
                "the data directory belongs to another cluster than {name}"
            )));
        }
        let (own, listed) = (identity.node(), self.id.and_then(|id| self.listed(id)));
        let has_its_address =
            listed.as_ref().zip(identity.own()).is_some_and(|(listed, own)| is_at(listed, &own.peer_address));
        // A replacement at another address has joined later, and is not in the list.
        let has_joined = identity.founding_members().iter().all(|member| member.node != own);
        let has_replaced = has_its_address || (has_joined && listed.is_some() && self.listed(own).is_none());
        // Refuse a list that has only new addresses, and names this server by its predecessor's ID. The server could
        // not tell that it has moved, and would dial the old addresses, too.
        let is_known =
            |member: &ServerAddresses| identity.addresses().any(|it| is_at(it, &member.peer_address));
        if self.id != Some(own)
            && self.listed(own).is_none()
            && listed.is_some()
            && has_joined
            && !self.members.iter().any(is_known)
        {
            return Err(OpenFailure::Setting(format!(
                "the data directory belongs to server {own}: at new addresses, use that ID in {} and {}",
                self.name("id"),
                self.name("members")
            )));
        }
        if has_replaced && !has_its_address {
            tracing::warn!(
                "this is server {own}, so it ignores the addresses that are listed for its predecessor: to move it, use \
                 that ID in {} and {}",
                self.name("id"),
                self.name("members")
            );
        }
        match self.id.filter(|id| *id != own && !has_replaced) {
            Some(id) => Err(OpenFailure::Setting(format!(
                "{} is {id}, but the data directory belongs to server {own}",
                self.name("id")
            ))),
            None => Ok(()),
        }
    }

    /// Creates the data directory. If an operator must act first, it logs the next step and waits. `backups` is the
    /// folder for this server's backups.
    pub fn create<'a>(
        &'a self,
        data: &'a Path,
        backups: Option<&'a Path>,
    ) -> BoxFuture<'a, Result<(), OpenFailure>> {
        Box::pin(async move {
            self.check_is_empty(data)?;
            let (id, list) = (self.choose_id()?, self.members.clone());
            let (certified, credentials) = self.certificates.of_server(id)?;
            let insecure = || INSECURE_CLUSTER.parse().expect("the name is valid");
            let cluster = self.cluster.clone().or(certified.clone()).unwrap_or_else(insecure);
            if let Some(certified) = certified.filter(|certified| *certified != cluster) {
                return Err(OpenFailure::Setting(format!(
                    "--cluster is {cluster}, but the certificate is for {certified}"
                )));
            }
            let (mut has_seen_cluster, mut logged) = (false, (String::new(), Instant::now()));
            loop {
                let running = self.ask_others(id, cluster_id(&cluster), &credentials).await;
                has_seen_cluster |= running.is_ok();
                let would_form = !has_seen_cluster && self.listed(id).is_some();
                let objection =
                    objection_to_forming(backups.filter(|_| would_form), cluster_id(&cluster)).await;
                let advice = match (running, objection) {
                    (_, Some(objection)) if self.members.len() == 1 => {
                        return Err(OpenFailure::Unusable(format!(
                            "{} has no data: {objection}",
                            data.display()
                        )));
                    }
                    // The others may have their data, and start later.
                    (_, Some(objection)) => format!("waiting for the other members: {objection}"),
                    (Err(_), None) if would_form => {
                        if self.certificates.lacks_certificate_of(id) {
                            return Err(OpenFailure::Unusable(format!(
                                "there is no certificate of server {id}: check {} and {}",
                                self.name("id"),
                                self.name("certs")
                            )));
                        }
                        let _unfinished = Unfinished::clear(data)?;
                        data_dir::init(data, &cluster, id, list)?;
                        tracing::info!(server = id.0, %cluster, "created the data directory of an initial member");
                        return Ok(());
                    }
                    (Err(reason), None) => format!("waiting for the other members: {reason}"),
                    (Ok(known), None) => match self.place_in(&known, id).await {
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
        })
    }

    /// The addresses on which the peer port and the client port listen, unless they are `configured`.
    pub fn listen_addresses(
        &self,
        identity: &Identity,
        [peer, client]: [Option<SocketAddr>; 2],
    ) -> Result<[SocketAddr; 2], OpenFailure> {
        let (own, all) = match self.listed(identity.node()) {
            Some(own) => (own, self.members.clone()),
            None => (own_entry(identity)?.clone(), identity.addresses().cloned().collect()),
        };
        Ok([
            listen_address(peer, &own.peer_address, all.iter().map(|member| &*member.peer_address))?,
            listen_address(client, &own.client_address, all.iter().map(|member| &*member.client_address))?,
        ])
    }

    /// The client addresses in the list and in the data directory.
    pub fn client_addresses(&self, identity: &Identity) -> Vec<String> {
        self.members.iter().chain(identity.addresses()).map(|member| member.client_address.clone()).collect()
    }

    /// Empties the data directory of a server that the cluster has rejected before it took part. Then the next start
    /// asks the cluster which server this is.
    pub fn discard_if_rejected(&self, data: &Path, reason: &NodeError) -> Result<(), OpenFailure> {
        if matches!(reason, NodeError::DataLost { .. } | NodeError::Expelled(_)) && !self.members.is_empty() {
            discard_if_unused(data).map_err(|error| OpenFailure::io("empty", data, &error))?;
        }
        Ok(())
    }

    /// A setting, as the user writes it.
    pub(super) fn name(&self, setting: &str) -> String {
        if self.has_flags { format!("--{setting}") } else { format!("`{setting}`") }
    }

    /// Data of any kind must not be replaced by a new server.
    fn check_is_empty(&self, data: &Path) -> Result<(), OpenFailure> {
        let names = std::fs::read_dir(data).into_iter().flatten().flatten();
        let names: Vec<_> = names.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
        let is_unfinished = names.iter().any(|name| name == UNFINISHED_FILE);
        let reason = match names.iter().find(|name| *name != LOST_AND_FOUND) {
            Some(_) if is_unfinished && names.iter().any(|name| name.starts_with("state")) => {
                "a restore was interrupted here: run it again, or delete the directory".to_owned()
            }
            Some(name) if !is_unfinished => {
                format!(
                    "it has `{name}`, but no file `{IDENTITY_FILE}`: set {} to a data directory, or to a new one",
                    self.name("data")
                )
            }
            _ => return Ok(()),
        };
        Err(OpenFailure::Unusable(format!("cannot start on {}: {reason}", data.display())))
    }

    /// The members, if the others are a running cluster with this ID.
    async fn ask_others(
        &self,
        own: NodeId,
        cluster: u128,
        credentials: &Security,
    ) -> Result<Members, String> {
        let others = self.members.iter().filter(|it| it.node != own).map(|it| it.client_address.clone());
        let others: Vec<_> = others.collect();
        let builder = &Client::builder(&others, credentials.clone());
        let ask = |timeout| async move {
            let client = builder.clone().timeout(timeout).connect().await.map_err(|it| it.to_string())?;
            client.cluster_members().await.map_err(|error| error.cause().to_string())
        };
        let known = ask_unless_stopped(&others, ask).await?;
        // Before its first election, a cluster is still forming.
        let is_running = known.term > 0 && known.cluster_id[..] == cluster.to_be_bytes();
        is_running.then_some(known).ok_or_else(|| "they are no running cluster with this name".to_owned())
    }

    /// Completes only if this server has made itself an initial member while the others were down, and they turn out to
    /// be a cluster with other initial members. They would refuse it forever.
    pub fn is_late<'a>(&'a self, node: &'a Node) -> BoxFuture<'a, String> {
        Box::pin(async move {
            let identity = node.identity();
            let founders = identity
                .founding_members()
                .iter()
                .map(|it| (it.node.0, &it.peer_address, &it.client_address));
            let founders: BTreeSet<_> = founders.collect();
            let may_be_late = self.members.len() > 1 && identity.restored_from().is_none();
            let credentials = self.certificates.of_server(identity.node()).ok().filter(|_| may_be_late);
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
        })
    }

    fn choose_id(&self) -> Result<NodeId, OpenFailure> {
        let (all, listed): (_, Vec<_>) =
            (self.certificates.certified_ids(), self.members.iter().map(|it| it.node).collect());
        let both: Vec<_> = listed.iter().copied().filter(|id| all.contains(id)).collect();
        let only = |ids: &[NodeId]| ids.first().copied().filter(|_| ids.len() == 1);
        let found = self.id.or(only(&both)).or(only(&all)).or(only(&listed));
        found.ok_or_else(|| {
            OpenFailure::Setting(format!(
                "set {}: the certificates do not show which server this is",
                self.name("id")
            ))
        })
    }
}

/// Reads the identity file of a data directory.
pub fn read_identity(data: &Path) -> Result<Identity, OpenFailure> {
    let path = data.join("identity");
    let mut text = String::new();
    let read = File::open(&path).and_then(|file| file.take(IDENTITY_BYTES_MAX).read_to_string(&mut text));
    match read {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Err(StartFailure::Open(OpenError::NotInitialised(data.to_owned())).into())
        }
        Err(error) => Err(OpenFailure::io("read", &path, &error)),
        Ok(_) => Identity::parse(&text)
            .map_err(|source| StartFailure::Open(OpenError::Identity { path, source }).into()),
    }
}

/// Enough for more than a thousand members.
const IDENTITY_BYTES_MAX: u64 = 1 << 20;

/// This server's entry in the member list of its identity file.
pub fn own_entry(identity: &Identity) -> Result<&ServerAddresses, OpenFailure> {
    identity.own().ok_or_else(|| {
        OpenFailure::Unusable(format!(
            "the data directory is damaged: its members do not include its own server {}",
            identity.node()
        ))
    })
}

/// Creates the data directory of a server that joins the cluster which has returned `known`.
pub fn init_joining(
    data: &Path,
    cluster: &ClusterName,
    own: ServerAddresses,
    known: &Members,
) -> Result<Identity, OpenFailure> {
    let id = own.node;
    let initial_members: Vec<_> = known.initial_members.iter().map(to_founding_member).collect();
    let is_contact = |member: &&Member| member.id != id.0 && !member.peer_address.is_empty();
    let contacts = known.members.iter().filter(is_contact).map(|member| ServerAddresses {
        node: NodeId(member.id),
        peer_address: member.peer_address.clone(),
        client_address: member.client_address.clone(),
    });
    if initial_members.iter().any(|initial| initial.node == id) {
        return Err(OpenFailure::Unusable(format!(
            "ID {id} belongs to an initial member of the cluster, and IDs are never reused: choose a new one"
        )));
    }
    Ok(data_dir::init_joining(
        data,
        cluster,
        own,
        initial_members,
        restored_from(known)?,
        contacts.collect(),
    )?)
}

/// The backup from which the cluster was restored, if any.
fn restored_from(known: &Members) -> Result<Option<RestoredFrom>, OpenFailure> {
    let Some(from) = &known.restored_from else { return Ok(None) };
    let digest = from.digest.as_ref().try_into();
    let digest = digest.map_err(|_| {
        OpenFailure::Unusable(
            "the cluster's backup has an unknown kind of digest: use the raftmap version of the servers"
                .to_owned(),
        )
    })?;
    let position = LogPosition { term: Term(from.term), index: LogIndex(from.revision) };
    Ok(Some(RestoredFrom { position, digest: u128::from_be_bytes(digest) }))
}

fn to_founding_member(member: &MemberAddresses) -> ServerAddresses {
    ServerAddresses {
        node: NodeId(member.id),
        peer_address: member.peer_address.clone(),
        client_address: member.client_address.clone(),
    }
}
