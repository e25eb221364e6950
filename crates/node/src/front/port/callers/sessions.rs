//! Binds sessions to their owners: nobody else can use a session, even with its ID.
//!
//! The server generates a random ID for each new session and returns it only to the client. The cluster stores the
//! session under a hash of that ID and the client's name. Another user who sends the same ID therefore refers to a
//! session that does not exist, and learns nothing about this one.

use aws_lc_rs::digest::{Context, SHA256};
use raftmap_state::SessionId;

/// Distinguishes these hashes from those for other purposes.
const DOMAIN: &[u8] = b"raftmap session\0";

/// The owner of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner<'a> {
    /// A client, named by its certificate or token.
    Client(&'a str),
    Operator(&'a str),
    /// All servers together, since they trust each other.
    Server,
    /// All clients without a name, where the server requires no authentication.
    Anonymous,
}

impl Owner<'_> {
    /// The ID under which the cluster stores the session that this owner knows as `public_id`. Sessions that were opened
    /// before IDs were random have no owner, and keep their ID.
    pub(super) fn stored(self, public_id: SessionId) -> SessionId {
        if !public_id.is_random() {
            return public_id;
        }
        let (kind, name) = match self {
            Self::Client(name) => (1, name),
            Self::Operator(name) => (2, name),
            Self::Server => (3, ""),
            Self::Anonymous => (4, ""),
        };
        let mut hash = Context::new(&SHA256);
        hash.update(DOMAIN);
        hash.update(&[kind]);
        hash.update(&public_id.0.to_le_bytes());
        hash.update(name.as_bytes());
        let digest = hash.finish();
        let bytes: &[u8] = digest.as_ref();
        SessionId::random(u64::from_le_bytes(*bytes.first_chunk().expect("SHA-256 has 32 bytes")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_refers_to_a_different_session_for_each_owner() {
        let owners = [
            Owner::Client("ann"),
            Owner::Client("eve"),
            Owner::Operator("ann"),
            Owner::Server,
            Owner::Anonymous,
        ];
        let public_id = SessionId::random(4711);
        let stored = owners.map(|owner| owner.stored(public_id));
        for (index, id) in stored.iter().enumerate() {
            assert!(id.is_random() && *id != public_id);
            assert!(!stored[..index].contains(id), "{:?}", owners[index]);
        }
        assert_ne!(owners[0].stored(SessionId::random(4712)), stored[0]);
        // Logs and backups contain the stored ID, so every version must compute the same one.
        assert_eq!(stored[0], SessionId(0x99D4_BA6B_5D81_D8DA));
    }

    #[test]
    fn sessions_from_older_versions_have_no_owner() {
        assert_eq!(Owner::Client("ann").stored(SessionId(7)), SessionId(7));
    }
}
