//! `raftmap certs`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use raftmap_node::tls::certs::{Authority, LIFETIME};
use raftmap_node::tls::identity::{ClusterName, Role};
use raftmap_raft::NodeId;
use serde_json::json;

use crate::exit::{self, Failure};
use crate::io::output;

const EXAMPLES: &str = "\
Examples:
  All certificates for a cluster of three servers:
    raftmap certs --cluster shop --out certs --server 1=host1 --server 2=host2 --server 3=host3 \\
      --client app --operator admin
  A server with a host name and an IP address:
    raftmap certs --cluster shop --out certs --server 4=host4.example.org,10.0.0.4
  Later, in the folder that has ca.key, one more client:
    raftmap certs --cluster shop --out certs --client reports";

const DAY_SECS: u64 = 24 * 3600;

/// Create certificates for servers, clients and operators
///
/// The first run also creates the CA of the cluster, which is valid for 10 years: ca.pem, which every server and client needs, and
/// ca.key, which signs the certificates. Keep ca.key off the servers. A server needs ca.pem, node-ID.pem and node-ID.key. A client
/// or operator needs ca.pem, NAME.pem and NAME.key. Existing files are not overwritten.
///
/// Clients read and write the map. Operators can also change the members and take backups.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Certs {
    /// Name of the cluster; the certificates are valid only there
    #[arg(long, value_name = "NAME")]
    cluster: ClusterName,

    /// Folder to write to; created if needed
    #[arg(long, value_name = "DIR")]
    out: PathBuf,

    /// Server: its ID, and the host names or IP addresses that others use to connect to it, without ports
    #[arg(long = "server", value_name = "ID=HOST,...", value_parser = parse_server)]
    servers: Vec<(NodeId, Vec<String>)>,

    /// Name of a client
    #[arg(long = "client", value_name = "NAME")]
    clients: Vec<String>,

    /// Name of an operator
    #[arg(long = "operator", value_name = "NAME")]
    operators: Vec<String>,

    /// Validity of the certificates, in days
    #[arg(long, value_name = "DAYS", default_value_t = LIFETIME.as_secs() / DAY_SECS, value_parser = clap::value_parser!(u64).range(1..=3650))]
    days: u64,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

fn parse_server(text: &str) -> Result<(NodeId, Vec<String>), String> {
    let (id, hosts) = text.split_once('=').ok_or("use ID=HOST, for example 1=host1")?;
    let hosts: Vec<String> = hosts.split(',').map(str::to_owned).collect();
    Ok((raftmap_node::startup::parse_id(id)?, hosts))
}

impl Certs {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let roles: Vec<(Role, Vec<String>)> = self
            .servers
            .into_iter()
            .map(|(id, hosts)| (Role::Node(id), hosts))
            .chain(self.clients.into_iter().map(|name| (Role::Client(name), Vec::new())))
            .chain(self.operators.into_iter().map(|name| (Role::Operator(name), Vec::new())))
            .collect();
        if roles.is_empty() {
            let message = "nothing to create: name at least one --server, --client or --operator";
            return Err(Failure::Usage(message.to_owned()));
        }
        let lifetime = Duration::from_secs(self.days * DAY_SECS);
        let authority = Authority::open_or_create(&self.out, self.cluster)?;
        let mut created = Vec::new();
        for (role, hosts) in &roles {
            let paths = authority.issue_to(&self.out, role, hosts, lifetime)?;
            if self.json {
                let holder = role.to_string();
                created.push(json!({ "holder": holder, "certificate": paths.certificate, "key": paths.key }));
            } else {
                output::line(&format!("{role}: {}, {}", paths.certificate.display(), paths.key.display()))?;
            }
        }
        if self.json {
            return output::json(&json!({ "folder": self.out, "made": created }));
        }
        let folder = self.out.display();
        output::line(&format!(
            "Keep {folder}/ca.key off the servers. Each server and client needs {folder}/ca.pem, its certificate and its key."
        ))
    }
}
