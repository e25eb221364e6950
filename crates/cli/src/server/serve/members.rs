//! `raftmap serve --members`: the flags with which a server creates its data directory.

use clap::Args;
use raftmap_log::ServerAddresses;
use raftmap_node::startup::{Certificates, Startup, parse_id, parse_list};
use raftmap_node::tls::identity::ClusterName;
use raftmap_raft::NodeId;

#[derive(Args)]
pub(super) struct MemberArgs {
    /// The servers of the cluster, each as ID=HOST or as ID=PEER_ADDRESS,CLIENT_ADDRESS. ID=HOST means the ports 7001 and 7000.
    /// With this list, the server creates its data directory if there is none, and publishes its addresses if they have changed
    #[arg(long, visible_alias = "member", value_name = "ID=HOST,...", value_parser = |text: &str| parse_list(text).map(List))]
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

impl MemberArgs {
    pub(super) fn startup(&self, certificates: Certificates) -> Startup {
        let members = self.members.iter().flat_map(|list| list.0.clone()).collect();
        Startup { members, id: self.id, cluster: self.cluster.clone(), certificates, has_flags: true }
    }
}
