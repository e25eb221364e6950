//! The identities of the initial members of a cluster, with the IDs that etcd would give them.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use raftmap_log::Identity;
use raftmap_node::node::{NodeId, ServerAddresses};

use super::settings::Initial;
use crate::url::Url;

pub(super) fn hash(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(
        *digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes).as_ref().first_chunk().expect("a hash has 20 bytes"),
    )
}

fn member_id(urls: &[Url], token: &str) -> u64 {
    hash((urls.iter().map(Url::to_string).collect::<String>() + token).as_bytes())
}

/// A member publishes its client address when it starts.
pub(super) fn addresses(id: u64, peer_address: &str) -> ServerAddresses {
    ServerAddresses {
        node: NodeId(id),
        peer_address: peer_address.to_owned(),
        client_address: peer_address.to_owned(),
    }
}

/// The random number of a new data directory.
pub(super) fn incarnation() -> Result<u64, String> {
    let mut bytes = [0; 8];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|_| "cannot read random numbers")?;
    Ok(u64::from_le_bytes(bytes))
}

/// The identity of the member `own`. etcd's clients see the upper half of a cluster's ID.
pub(super) fn identity(cluster: u64, own: u64, members: Vec<ServerAddresses>) -> Result<Identity, String> {
    let identity = Identity::new(u128::from(cluster) << 64, NodeId(own), incarnation()?, members);
    identity.map(Identity::with_etcd_trust).map_err(|error| error.to_string())
}

/// The identity of the member `name` of a new cluster.
pub(super) fn new_cluster(Initial { token, members, .. }: &Initial, name: &str) -> Result<Identity, String> {
    let mut all: Vec<_> =
        members.values().map(|urls| addresses(member_id(urls, token), &urls[0].address)).collect();
    all.sort_by_key(|member| member.node);
    let ids: Vec<u8> = all.iter().flat_map(|member| member.node.0.to_be_bytes()).collect();
    identity(hash(&ids), member_id(&members[name], token), all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ids_are_those_that_etcd_logs_without_flags() {
        let members = [("default".to_owned(), Url::list("http://localhost:2380").unwrap())].into();
        let identity =
            new_cluster(&Initial { exists: false, token: "etcd-cluster".to_owned(), members }, "default")
                .unwrap();
        assert_eq!(
            (identity.node().0, identity.cluster() >> 64),
            (0x8e9e_05c5_2164_694d, 0xcdf8_1819_4e3a_8c32)
        );
    }
}
