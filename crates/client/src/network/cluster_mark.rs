//! How a server says which cluster it belongs to (`docs/api.md`, "Cluster identity").
//!
//! Two clusters never have the same identity. Names and addresses repeat, so the identity is a random number, and a
//! restored cluster gets a new one. It travels in an HTTP header, so that a server can check any call without decoding it.
//!
//! For example, a client learns the identity 7 from its first server, and sends it with every request. The client checks
//! each new connection, and drops one whose server reports 9. Servers check each request as well, because a proxy can lead
//! an open connection to the cluster 9.

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::header::HeaderValue;

use crate::error::CLUSTER_HEADER;

/// The random identity of a cluster, as a server reports it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReportedIdentity {
    /// The cluster has this one.
    Known(u128),
    /// The cluster has none, because its feature level is too low. `raftmap status` still shows such a cluster.
    Absent,
    /// The server cannot tell yet.
    #[default]
    Unknown,
}

impl ReportedIdentity {
    pub(super) fn of(response: &HeaderMap) -> Self {
        let Some(header) = response.get(CLUSTER_HEADER) else { return Self::Absent };
        let id = header.to_str().ok().and_then(|text| u128::from_str_radix(text, 16).ok());
        id.map_or(Self::Unknown, Self::Known)
    }

    /// The value of [`CLUSTER_HEADER`].
    pub fn to_header(self) -> Option<HeaderValue> {
        match self {
            Self::Known(id) => HeaderValue::try_from(format!("{id:032x}")).ok(),
            Self::Absent => None,
            Self::Unknown => Some(HeaderValue::from_static("unknown")),
        }
    }

    /// The identity, if there is one.
    pub fn known(self) -> Option<u128> {
        if let Self::Known(id) = self { Some(id) } else { None }
    }
}

/// What a cluster is recognized by.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterMark {
    /// Its random identity.
    pub identity: ReportedIdentity,
    /// The hash of its name, for clusters without an identity. Empty if the server does not report it.
    pub(super) name: Bytes,
}

impl ClusterMark {
    pub(super) fn has_other_name(&self, other: &Self) -> bool {
        !self.name.is_empty() && !other.name.is_empty() && self.name != other.name
    }

    /// Whether the server knows which cluster it belongs to.
    pub fn is_certain(&self) -> bool {
        self.identity != ReportedIdentity::Unknown
    }

    /// Whether these marks certainly belong to two clusters. Both must be current, since an upgrade adds an identity.
    pub fn contradicts(&self, other: &Self) -> bool {
        self.is_certain()
            && other.is_certain()
            && (self.identity != other.identity || self.has_other_name(other))
    }
}
