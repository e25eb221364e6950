//! `raftmap init`.

use std::path::{Path, PathBuf};

use clap::Args;
use raftmap_client::cluster::{Member, Role};
use raftmap_client::{Client, Identity, Security, Tls};
use raftmap_log::{Identity as ServerIdentity, ServerAddresses};
use raftmap_node::node;
use raftmap_node::startup::{init_joining, parse_id, parse_member};
use raftmap_node::tls::identity::ClusterName;
use raftmap_raft::NodeId;
use serde_json::json;

use crate::client::connect::block_on;
use crate::exit::{self, Failure};
use crate::io::output;

const EXAMPLES: &str = "\
Examples:
  On each of three machines, with its own --id and the same members:
    raftmap init --cluster shop --data data --id 1 --member 1=host1:7001,host1:7000 \\
      --member 2=host2:7001,host2:7000 --member 3=host3:7001,host3:7000
  A cluster of one server, for tests:
    raftmap init --cluster toy --data toy --id 1 --member 1=127.0.0.1:7001,127.0.0.1:7000
  On a fourth machine, to join a running cluster; `raftmap member add` then makes it a member:
    raftmap init --cluster shop --data data --id 4 --member 4=host4:7001,host4:7000 \\
      --join host1:7000,host2:7000 --certs certs";

/// Create the data directory of a server
///
/// `raftmap serve --members` does this by itself. Otherwise, run this once per server, with the same initial members on all of them.
///
/// With --join, prepare a server for a running cluster: --member names only this server, and the other
/// members come from the cluster. Then add it with `raftmap member add`.
///
/// Do not reuse the ID of a server that lost its data directory: its votes and acknowledged entries are lost,
/// too. Replace it by a server with a new ID (`raftmap member replace`).
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Init {
    /// Name of the cluster, as in its certificates
    #[arg(long, value_name = "NAME")]
    cluster: ClusterName,

    /// Data directory to create; an existing one must be empty
    #[arg(long, value_name = "DIR")]
    data: PathBuf,

    /// ID of this server
    #[arg(long, value_name = "ID", value_parser = parse_id)]
    id: NodeId,

    /// Initial member: its ID, and the HOST:PORT of its peer port and of its client port; repeat this for
    /// each member, or with --join, name only this server
    #[arg(long = "member", value_name = "ID=PEER_ADDRESS,CLIENT_ADDRESS", value_parser = parse_member, required = true)]
    members: Vec<ServerAddresses>,

    /// Prepare to join a running cluster, with the client addresses of one or more of its servers
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
    join: Vec<String>,

    /// With --join: folder with ca.pem, node-ID.pem and node-ID.key
    #[arg(long, value_name = "DIR", requires = "join")]
    certs: Option<PathBuf>,

    /// With --join: connect without TLS, to servers started with --insecure
    #[arg(long, requires = "join")]
    insecure: bool,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

/// The hosts of a server, as `raftmap certs` takes them.
pub(crate) fn hosts_of(server: &ServerAddresses) -> Vec<String> {
    let host =
        |address: &String| address.rsplit_once(':').unwrap_or_default().0.trim_matches(['[', ']']).to_owned();
    let mut hosts = [&server.peer_address, &server.client_address].map(host).to_vec();
    hosts.dedup();
    hosts
}

impl Init {
    pub(crate) fn run(self) -> Result<(), Failure> {
        if self.join.is_empty() { self.init_cluster() } else { block_on(self.join()) }
    }

    fn init_cluster(self) -> Result<(), Failure> {
        let (members, next) = (self.members.len(), self.next_step());
        let identity = node::init(&self.data, &self.cluster, self.id, self.members)?;
        if self.json {
            return print_json(&self.data, &self.cluster, &identity);
        }
        let data = self.data.display();
        let count = output::counted(members as u64, "member");
        output::line(&format!("{data}: server {} of cluster {}, {count}", self.id, self.cluster))?;
        output::line(&format!(
            "checksum of the initial members: {:032x} (must be the same on all servers)",
            identity.founding_hash()
        ))?;
        if members.is_multiple_of(2) {
            output::line(&format!(
                "{members} servers tolerate no more failures than {}: use an odd number",
                members - 1
            ))?;
        }
        output::line(&next)
    }

    async fn join(self) -> Result<(), Failure> {
        let id = self.id;
        let [own] = &self.members[..] else {
            return Err(Failure::Usage("with --join, name only this server with --member".to_owned()));
        };
        if own.node != id {
            return Err(Failure::Usage(format!("--member names server {}, but --id is {id}", own.node)));
        }
        let client = Client::builder(self.join.clone(), self.security()?).connect_or_explain().await?;
        let known = client.cluster_members().await?;
        let identity = init_joining(&self.data, &self.cluster, own.clone(), &known)?;
        if self.json {
            return print_json(&self.data, &self.cluster, &identity);
        }
        let (data, checksum) = (self.data.display(), identity.founding_hash());
        output::line(&format!("{data}: server {id}, to join cluster {}", self.cluster))?;
        output::line(&format!("checksum of the initial members: {checksum:032x} (from the cluster)"))?;
        output::line(&self.next_step())?;
        let is_replaced = |member: &&Member| {
            member.role == Role::Voter && member.peer_address.eq_ignore_ascii_case(&own.peer_address)
        };
        let replaced = known.members.iter().find(is_replaced);
        let action = replaced.map_or("add".to_owned(), |replaced| format!("replace {}", replaced.id));
        output::line(&format!(
            "then, as an operator: raftmap member {action} {id}={},{} --as OPERATOR",
            own.peer_address, own.client_address
        ))
    }

    fn next_step(&self) -> String {
        let certs = self.certs.as_deref().unwrap_or("certs".as_ref()).display();
        let security = if self.insecure { "--insecure".to_owned() } else { format!("--certs {certs}") };
        format!("next: raftmap serve --data {} {security}", self.data.display())
    }

    /// The credentials for requests to the cluster: the certificate of the server itself.
    fn security(&self) -> Result<Security, Failure> {
        if self.insecure {
            return Ok(Security::Insecure);
        }
        let Some(folder) = &self.certs else {
            let message =
                "--join connects over TLS: set --certs to the folder with this server's certificate";
            return Err(Failure::Usage(message.to_owned()));
        };
        let read = |name: String| {
            let path = folder.join(name);
            std::fs::read(&path).map_err(|error| Failure::io("read", &path, &error))
        };
        let certificate = read(format!("node-{}.pem", self.id))?;
        let key = read(format!("node-{}.key", self.id))?;
        Ok(Security::Tls(Tls {
            ca: read("ca.pem".to_owned())?,
            identity: Some(Identity { certificate, key }),
            token: None,
        }))
    }
}

/// Prints the created data directory as JSON.
fn print_json(data: &Path, cluster: &ClusterName, identity: &ServerIdentity) -> Result<(), Failure> {
    output::json(&json!({
        "data": data,
        "cluster": cluster.as_str(),
        "server": identity.node().0,
        "founding_members": identity.founding_members().len(),
        "founding": format!("{:032x}", identity.founding_hash()),
    }))
}
