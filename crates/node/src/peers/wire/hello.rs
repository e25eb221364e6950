//! Identifies the other server: the first frame of each server, and the checks on it.
//!
//! With TLS, the certificate proves the server's ID, and the [`Hello`] must match it. Only the hello contains the data
//! directory's identity, and which server the sender expects here. A server that does not match receives the reason, so
//! that the operators of both sides see the same message.

use raftmap_proto::peer;
use raftmap_raft::{GroupId, NodeId};
use raftmap_replica::copies::ProcessId;
use raftmap_state::{LEVEL_FIRST, Member};
use rustls::pki_types::CertificateDer;

use super::fields::{WireError, node, printable, u128_from_wire, u128_into_wire};
use crate::tls::identity::{ClusterName, Identity, IdentityError, Role};

/// The version of the peer protocol. Servers with different versions refuse each other.
pub const PROTOCOL: u32 = 1;

/// Maximum length of a text in a hello.
const TEXT_BYTES_MAX: usize = 300;

/// The first frame that a server sends, with which it identifies itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    /// Version of the peer protocol: [`PROTOCOL`].
    pub(crate) protocol: u32,
    /// Version of raftmap.
    pub(crate) version: String,
    /// The highest feature level that it supports.
    pub(crate) level: u8,
    /// The cluster ID in its data directory.
    pub(crate) cluster_id: u128,
    /// ID, incarnation and initial members in its data directory.
    pub(crate) member: Member,
    /// The server that it expects at the other end.
    pub(crate) peer_id: NodeId,
    /// Its client address; may be empty.
    pub(crate) client_address: String,
    /// Its peer address, as it last learned it; empty if it knows none.
    pub(crate) peer_address: String,
    /// The address of its Redis port; empty if other machines cannot connect to it.
    pub(crate) redis_address: String,
    /// The same for the URL of its etcd port.
    pub(crate) etcd_url: String,
    /// Whether it may have lost acknowledged entries.
    pub(crate) damaged: bool,
    pub(crate) process: ProcessId,
    /// Whether it does not take part yet.
    pub(crate) is_starting: bool,
    /// If it asks who runs here: the process that claims to be this member.
    pub(crate) claimant: ProcessId,
}

/// The response to a hello if another process has the sender's identity.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct Rival {
    pub(crate) reason: String,
    /// Whether that process has answered. Otherwise, it may be gone.
    pub(crate) is_proven: bool,
}

/// How the other end is authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Proof {
    /// By a certificate of the cluster for this server ID.
    Certificate(NodeId),
    /// By nothing that names a server ID: the connection is plaintext, or has a certificate of etcd's kind.
    Unnamed,
}

/// Which side opened a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    /// This server dialed the server with this ID.
    Dialed(NodeId),
    /// The other end dialed.
    Accepted,
}

/// Why the other server is rejected.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub(crate) enum PeerRejected {
    /// Its certificate is not valid for this cluster.
    #[error(transparent)]
    Certificate(#[from] IdentityError),
    /// Its certificate does not belong to a server.
    #[error("the certificate belongs to {0}, but only servers can connect to this port")]
    NotAServer(Role),
    /// Its certificate and its data directory belong to different servers.
    #[error("the certificate belongs to server {certificate}, but the data directory to server {hello}")]
    CertificateMismatch {
        /// The ID in the certificate.
        certificate: NodeId,
        /// The ID in the hello.
        hello: NodeId,
    },
    /// It uses another version of the peer protocol.
    #[error("server {node} uses version {theirs} of the peer protocol, and this server uses version {ours}")]
    Protocol {
        /// The other server.
        node: NodeId,
        /// Its version.
        theirs: u32,
        /// This server's version.
        ours: u32,
    },
    /// Its data directory belongs to another cluster.
    #[error(
        "the data directory of server {node} belongs to cluster {theirs:032x}, but this is cluster \
         {ours:032x} (cluster ID mismatch)"
    )]
    OtherCluster {
        /// The other server.
        node: NodeId,
        /// Its cluster.
        theirs: u128,
        /// This server's cluster.
        ours: u128,
    },
    /// It has the same ID as this server.
    #[error(
        "another server {0} connected to server {0}: was a data directory copied, or is an address wrong?"
    )]
    OwnId(NodeId),
    /// It requests a snapshot, but is not a known member.
    #[error("server {0} is not a member of this cluster")]
    Unknown(NodeId),
    /// It is not a known member, and too many such servers are connected.
    #[error(
        "server {node} is not a known member, and the limit of {limit} connections from unknown servers is \
         reached"
    )]
    TooManyUnknown {
        /// The other server.
        node: NodeId,
        /// The limit.
        limit: usize,
    },
    /// Another server than the expected one responded.
    #[error("server {found} answers at the address of server {dialed}: check the addresses of the members")]
    WrongServer {
        /// The server that was dialed.
        dialed: NodeId,
        /// The server that responded.
        found: NodeId,
    },
    /// It expected another server than this one.
    #[error(
        "server {node} tried to reach server {meant}, but this is server {ours}: check the addresses of the \
         members"
    )]
    WrongAddress {
        /// The other server.
        node: NodeId,
        /// The server that it expected.
        meant: NodeId,
        /// This server.
        ours: NodeId,
    },
}

impl Proof {
    /// Authenticates the other end by its certificate chain.
    ///
    /// # Errors
    /// Fails if the certificate does not belong to a server of `cluster`.
    pub(crate) fn of_peer(
        chain: Option<&[CertificateDer<'_>]>,
        cluster: &ClusterName,
    ) -> Result<Self, PeerRejected> {
        match Identity::of_peer(chain, cluster)?.role {
            Role::Node(id) => Ok(Self::Certificate(id)),
            role => Err(PeerRejected::NotAServer(role)),
        }
    }
}

impl Hello {
    /// Checks a hello against this server's own, `ours`. The other server need not be a known member: membership may
    /// have changed while this server was offline, and it must accept the current leader.
    ///
    /// # Errors
    /// Fails with the reason, which both sides report.
    pub(crate) fn check(&self, ours: &Self, proof: Proof, direction: Direction) -> Result<(), PeerRejected> {
        let (node, own) = (self.member.node_id, ours.member.node_id);
        if self.protocol != ours.protocol {
            return Err(PeerRejected::Protocol { node, theirs: self.protocol, ours: ours.protocol });
        }
        if let Proof::Certificate(certificate) = proof
            && certificate != node
        {
            return Err(PeerRejected::CertificateMismatch { certificate, hello: node });
        }
        if self.cluster_id != ours.cluster_id {
            return Err(PeerRejected::OtherCluster { node, theirs: self.cluster_id, ours: ours.cluster_id });
        }
        let asks_itself = self.asks_for_itself() || direction == Direction::Dialed(own);
        if node == own && !asks_itself {
            return Err(PeerRejected::OwnId(node));
        }
        if let Direction::Dialed(dialed) = direction
            && node != dialed
        {
            return Err(PeerRejected::WrongServer { dialed, found: node });
        }
        if self.peer_id != own {
            return Err(PeerRejected::WrongAddress { node, meant: self.peer_id, ours: own });
        }
        Ok(())
    }

    /// Whether the sender asks who runs at its own address.
    pub(crate) fn asks_for_itself(&self) -> bool {
        self.claimant == self.process && self.process != ProcessId::default()
    }

    pub(crate) fn into_wire(self) -> peer::Hello {
        let Member { node_id, incarnation, founding_hash } = self.member;
        peer::Hello {
            protocol: self.protocol,
            version: self.version,
            level: u32::from(self.level),
            cluster_id: u128_into_wire(self.cluster_id),
            node_id: node_id.0,
            peer_id: self.peer_id.0,
            incarnation: u128_into_wire(incarnation),
            client_address: self.client_address,
            peer_address: self.peer_address,
            redis_address: self.redis_address,
            etcd_url: self.etcd_url,
            process: self.process.0,
            starting: self.is_starting,
            claimant: self.claimant.0,
            groups: vec![peer::GroupHello {
                group_id: GroupId::DEFAULT.0,
                founding_hash: u128_into_wire(founding_hash),
                damaged: self.damaged,
            }],
        }
    }

    pub(crate) fn from_wire(hello: peer::Hello) -> Result<Self, WireError> {
        for (what, text) in [
            ("the version", &hello.version),
            ("the client address", &hello.client_address),
            ("the peer address", &hello.peer_address),
            ("the Redis address", &hello.redis_address),
            ("the etcd URL", &hello.etcd_url),
        ] {
            if text.len() > TEXT_BYTES_MAX {
                return Err(WireError::Length { what, expected: TEXT_BYTES_MAX, found: text.len() });
            }
        }
        let [group] = &hello.groups[..] else {
            return Err(WireError::Length {
                what: "the list of groups",
                expected: 1,
                found: hello.groups.len(),
            });
        };
        if GroupId(group.group_id) != GroupId::DEFAULT {
            return Err(WireError::Group(GroupId(group.group_id)));
        }
        Ok(Self {
            protocol: hello.protocol,
            version: printable(&hello.version),
            // Versions without feature levels send 0. Levels above the maximum value are equivalent.
            level: u8::try_from(hello.level).unwrap_or(u8::MAX).max(LEVEL_FIRST),
            cluster_id: u128_from_wire("the cluster id", &hello.cluster_id)?,
            member: Member {
                node_id: node("the node id", hello.node_id)?,
                incarnation: u128_from_wire("the incarnation", &hello.incarnation)?,
                founding_hash: u128_from_wire("the founding hash", &group.founding_hash)?,
            },
            peer_id: node("the peer id", hello.peer_id)?,
            client_address: printable(&hello.client_address),
            peer_address: printable(&hello.peer_address),
            redis_address: printable(&hello.redis_address),
            etcd_url: printable(&hello.etcd_url),
            damaged: group.damaged,
            process: ProcessId(hello.process),
            is_starting: hello.starting,
            claimant: ProcessId(hello.claimant),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello(node_id: u64, peer_id: u64) -> Hello {
        Hello {
            protocol: PROTOCOL,
            version: "1.2.3".to_owned(),
            level: 2,
            cluster_id: 7,
            member: Member { node_id: NodeId(node_id), incarnation: 8, founding_hash: 9 },
            peer_id: NodeId(peer_id),
            client_address: "a:1".to_owned(),
            peer_address: "a:2".to_owned(),
            redis_address: "a:3".to_owned(),
            etcd_url: "http://a:4".to_owned(),
            damaged: false,
            process: ProcessId(10),
            is_starting: true,
            claimant: ProcessId(11),
        }
    }

    /// Server 1 sends `theirs` to server 2.
    fn check(theirs: &Hello, proof: Proof, direction: Direction) -> Result<(), PeerRejected> {
        theirs.check(&hello(2, 1), proof, direction)
    }

    #[test]
    fn a_matching_server_is_accepted() {
        assert_eq!(check(&hello(1, 2), Proof::Certificate(NodeId(1)), Direction::Accepted), Ok(()));
        assert_eq!(check(&hello(1, 2), Proof::Unnamed, Direction::Accepted), Ok(()));
        assert_eq!(check(&hello(3, 2), Proof::Unnamed, Direction::Dialed(NodeId(3))), Ok(()));
        assert_eq!(check(&hello(3, 2), Proof::Unnamed, Direction::Accepted), Ok(()));
    }

    #[test]
    fn a_mismatch_is_refused_with_its_reason() {
        let refused = |theirs: Hello, proof, direction| check(&theirs, proof, direction).unwrap_err();
        let accepted = |theirs| refused(theirs, Proof::Unnamed, Direction::Accepted);
        let (node, ours) = (NodeId(1), NodeId(2));

        let protocol = Hello { protocol: 2, ..hello(1, 2) };
        assert_eq!(accepted(protocol), PeerRejected::Protocol { node, theirs: 2, ours: 1 });
        let cluster = Hello { cluster_id: 5, ..hello(1, 2) };
        assert_eq!(accepted(cluster), PeerRejected::OtherCluster { node, theirs: 5, ours: 7 });
        assert_eq!(accepted(hello(2, 2)), PeerRejected::OwnId(ours));
        assert_eq!(accepted(hello(1, 3)), PeerRejected::WrongAddress { node, meant: NodeId(3), ours });
        let holder = PeerRejected::CertificateMismatch { certificate: NodeId(3), hello: node };
        assert_eq!(refused(hello(1, 2), Proof::Certificate(NodeId(3)), Direction::Accepted), holder);
        let dialed = PeerRejected::WrongServer { dialed: NodeId(3), found: node };
        assert_eq!(refused(hello(1, 2), Proof::Unnamed, Direction::Dialed(NodeId(3))), dialed);
    }

    #[test]
    fn a_server_that_sends_no_level_supports_the_first() {
        for (sent, understood) in [(0, LEVEL_FIRST), (1, LEVEL_FIRST), (2, 2), (255, 255), (1 << 20, 255)] {
            let wire = peer::Hello { level: sent, ..hello(1, 2).into_wire() };
            assert_eq!(Hello::from_wire(wire), Ok(Hello { level: understood, ..hello(1, 2) }));
        }
    }

    #[test]
    fn a_hello_with_invalid_fields_is_malformed() {
        let valid = hello(1, 2).into_wire();
        assert_eq!(Hello::from_wire(valid.clone()), Ok(hello(1, 2)));
        let node = peer::Hello { node_id: 0, ..valid.clone() };
        assert_eq!(Hello::from_wire(node), Err(WireError::Number { what: "the node id", value: 0 }));
        let short = peer::Hello { incarnation: vec![1; 15].into(), ..valid.clone() };
        let length = WireError::Length { what: "the incarnation", expected: 16, found: 15 };
        assert_eq!(Hello::from_wire(short), Err(length));
        let long = peer::Hello { version: "v".repeat(TEXT_BYTES_MAX + 1), ..valid.clone() };
        assert!(matches!(Hello::from_wire(long), Err(WireError::Length { what: "the version", .. })));
        let groups = peer::Hello { groups: Vec::new(), ..valid.clone() };
        assert!(matches!(Hello::from_wire(groups), Err(WireError::Length { .. })));
        let mut group = valid;
        group.groups[0].group_id = 2;
        assert_eq!(Hello::from_wire(group), Err(WireError::Group(GroupId(2))));
    }
}
