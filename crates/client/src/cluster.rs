//! The members of a cluster and their status.
//!
//! ```no_run
//! # async fn example(client: raftmap_client::Client) -> Result<(), raftmap_client::Error> {
//! for member in client.cluster_members().await?.members {
//!     println!("{} at {}{}", member.id, member.client_address, if member.is_leader { ", the leader" } else { "" });
//! }
//! # Ok(()) }
//! ```

mod role;
mod status;

use buffa::MessageField;
use bytes::Bytes;
use raftmap_proto::v1;

pub use self::role::Role;
pub use self::status::{MemberState, MemberStatus, Status};
use crate::client::Client;
use crate::error::Error;

impl Client {
    /// Returns the members and their addresses, as one server sees them: the leader if possible.
    ///
    /// # Errors
    /// [`Error::NotApplied`] if no server responded in time.
    pub async fn cluster_members(&self) -> Result<Members, Error> {
        self.members().await.map(Members::of)
    }

    /// Returns the status of the members, as one server sees it: the leader if possible, since it has the most
    /// information.
    ///
    /// # Errors
    /// [`Error::NotApplied`] if no server responded in time.
    pub async fn cluster_status(&self) -> Result<Status, Error> {
        self.call(v1::StatusRequest::default()).await.map(Status::of)
    }

    /// Adds a server, or changes the addresses of a member. Returns once the new server is a learner. It becomes a
    /// voter automatically when it has caught up, and then replaces the voter `replaces`, if set;
    /// [`Self::cluster_members`] shows when. The caller needs an operator's certificate.
    ///
    /// # Errors
    /// [`Error::NotApplied`] with the reason, or [`Error::OutcomeUnknown`] if no server confirmed the change in time.
    /// It is then safe to call this again.
    pub async fn add_member(
        &self,
        member: impl Into<MemberAddresses>,
        replaces: Option<u64>,
    ) -> Result<(), Error> {
        let MemberAddresses { id, peer_address, client_address } = member.into();
        let request = v1::AddMemberRequest {
            member: MessageField::some(v1::MemberAddresses { id, peer_address, client_address }),
            replaces: replaces.unwrap_or_default(),
            ..v1::AddMemberRequest::default()
        };
        self.call(request).await.map(drop)
    }

    /// Removes a member. Returns once the member has been removed. Its ID cannot be used again. The caller needs an
    /// operator's certificate.
    ///
    /// # Errors
    /// Like [`Self::add_member`].
    pub async fn remove_member(&self, id: u64) -> Result<(), Error> {
        self.call(v1::RemoveMemberRequest { id, ..v1::RemoveMemberRequest::default() }).await.map(drop)
    }

    /// Returns the members as a message of the protocol.
    ///
    /// # Errors
    /// [`Error::NotApplied`] if no server responded in time.
    pub async fn members(&self) -> Result<v1::MembersResponse, Error> {
        let (members, is_own) = self.call(v1::MembersRequest::default()).await?;
        if is_own {
            self.servers().adopt(&members);
        }
        Ok(members)
    }

    /// Returns the status of the members as a message of the protocol, which has more fields than
    /// [`Self::cluster_status`].
    ///
    /// # Errors
    /// [`Error::NotApplied`] if no server responded in time.
    pub async fn status(&self) -> Result<v1::StatusResponse, Error> {
        self.call(v1::StatusRequest::default()).await
    }
}

/// The members of a cluster, as one server knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Members {
    /// The members, by ID.
    pub members: Vec<Member>,
    /// The latest term that the server knows.
    pub term: u64,
    /// The revision at which the members or their addresses last changed.
    pub revision: u64,
    /// The members with which the cluster was created, with their addresses at that time.
    pub initial_members: Vec<MemberAddresses>,
    /// The backup from which the cluster was created, if any.
    pub restored_from: Option<RestoredFrom>,
    /// The ID of the cluster, which all of its servers share: 16 bytes; empty if the server does not report it.
    pub cluster_id: Bytes,
}

/// A member of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// Its ID.
    pub id: u64,
    /// The `host:port` for clients; empty if unknown.
    pub client_address: String,
    /// The `host:port` for the other servers; empty if unknown.
    pub peer_address: String,
    /// Its role in the cluster.
    pub role: Role,
    /// Whether it is the leader. There may be none.
    pub is_leader: bool,
    /// The version of its program; empty if unknown.
    pub version: String,
}

/// The ID and the addresses of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberAddresses {
    /// Its ID.
    pub id: u64,
    /// The `host:port` for the other servers.
    pub peer_address: String,
    /// The `host:port` for clients.
    pub client_address: String,
}

/// The backup from which a cluster was created.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestoredFrom {
    /// The revision of its last write.
    pub revision: u64,
    /// The term of its last write.
    pub term: u64,
    /// The digest of the file: 16 bytes.
    pub digest: Bytes,
}

impl Members {
    fn of(response: v1::MembersResponse) -> Self {
        Self {
            members: response.members.into_iter().map(Member::of).collect(),
            term: response.term,
            revision: response.membership_index,
            initial_members: response.founding_members.into_iter().map(MemberAddresses::from).collect(),
            restored_from: response.restored_from.into_option().map(RestoredFrom::of),
            cluster_id: response.cluster_id,
        }
    }
}

impl Member {
    fn of(member: v1::Member) -> Self {
        Self {
            id: member.id,
            client_address: member.client_address,
            peer_address: member.peer_address,
            role: Role::of(member.role),
            is_leader: member.leader,
            version: member.version,
        }
    }
}

/// Lets [`Client::add_member`] take the message of the protocol, too.
impl From<v1::MemberAddresses> for MemberAddresses {
    fn from(addresses: v1::MemberAddresses) -> Self {
        let v1::MemberAddresses { id, peer_address, client_address } = addresses;
        Self { id, peer_address, client_address }
    }
}

impl RestoredFrom {
    fn of(backup: v1::RestoredFrom) -> Self {
        Self { revision: backup.index, term: backup.term, digest: backup.digest }
    }
}
