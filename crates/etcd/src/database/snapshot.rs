//! The file of `etcdctl snapshot save`: etcd's database, followed by its SHA-256.
//!
//! It has no members, log position or storage version. A restore adds the first two, and without the third, every
//! version of etcd since 3.4 takes the database as its own.
//!
//! The bucket `key` is sorted by revision. Its values are `KeyValue` messages, and its keys are:
//!
//! ```text
//! | revision: u64 | '_' | position in the transaction: u64 | 't' if the key was deleted |     big-endian
//! ```

use std::io;

use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use buffa::Message;
use raftmap_etcd_proto::authpb::{Role, User};
use raftmap_etcd_proto::filespb::Lease;

use super::bolt_writer::{self, Pairs, Records};

/// The current keys, in the order of their revisions.
pub trait Entries {
    /// Their number.
    fn count(&self) -> usize;
    /// The revision that changed a key last.
    fn revision(&self, index: usize) -> i64;
    /// The size of its `KeyValue` message.
    fn message_bytes(&self, index: usize) -> usize;
    /// Appends that message.
    ///
    /// # Errors
    /// If it cannot be read.
    fn append_message(&self, index: usize, out: &mut Vec<u8>) -> io::Result<()>;
}

/// Users and roles, sorted by name.
#[derive(Debug, Default)]
pub struct Users {
    pub(crate) is_enabled: bool,
    pub(crate) revision: u64,
    pub(crate) users: Vec<User>,
    pub(crate) roles: Vec<Role>,
}

/// An etcd without history.
pub struct Snapshot<'a> {
    /// Its revision, up to which it is compacted.
    pub revision: i64,
    /// Its keys.
    pub entries: &'a dyn Entries,
    /// Its leases: ID, and time to live in seconds.
    pub leases: Vec<(i64, u64)>,
    /// Its users, if it has any.
    pub users: Option<Users>,
}

impl Snapshot<'_> {
    /// Passes the file to `out` in pieces, each with the number of bytes that follow it. Returns its size.
    ///
    /// # Errors
    /// If `out` or the entries fail.
    pub fn write(&self, mut out: impl FnMut(&[u8], u64) -> io::Result<()>) -> io::Result<u64> {
        let pair = |name: &str, value: &[u8]| (name.as_bytes().to_vec(), value.to_vec());
        let compacted = revision_key(self.revision, 0);
        let meta = vec![pair("finishedCompactRev", &compacted), pair("scheduledCompactRev", &compacted)];
        let lease = |&(id, ttl): &(i64, u64)| {
            (id.to_be_bytes().to_vec(), Lease { id, ttl: ttl.cast_signed() }.encode_to_vec())
        };
        let mut leases: Pairs = self.leases.iter().map(lease).collect();
        // As bytes, negative IDs come last.
        leases.sort_unstable();
        let [mut auth, mut roles, mut users, empty] = <[Pairs; 4]>::default();
        if let Some(all) = &self.users {
            auth = vec![
                pair("authEnabled", &[all.is_enabled.into()]),
                pair("authRevision", &all.revision.to_be_bytes()),
            ];
            roles.extend(all.roles.iter().map(|role| (role.name.to_vec(), role.encode_to_vec())));
            users.extend(all.users.iter().map(|user| (user.name.to_vec(), user.encode_to_vec())));
        }
        let buckets: [(&str, &dyn Records); 10] = [
            ("alarm", &empty),
            ("auth", &auth),
            ("authRoles", &roles),
            ("authUsers", &users),
            ("cluster", &empty),
            ("key", self),
            ("lease", &leases),
            ("members", &empty),
            ("members_removed", &empty),
            ("meta", &meta),
        ];
        let (mut hash, mut bytes) = (Context::new(&SHA256), SHA256_OUTPUT_LEN as u64);
        bolt_writer::write(&buckets, |pages, remaining_bytes| {
            hash.update(pages);
            bytes += pages.len() as u64;
            out(pages, remaining_bytes + SHA256_OUTPUT_LEN as u64)
        })?;
        out(hash.finish().as_ref(), 0).map(|()| bytes)
    }
}

/// `snapshot status` and `snapshot restore --bump-revision` take the revision from the last record. So if no key has the
/// current one, a further record deletes the empty key, which no client can read or watch.
impl Records for Snapshot<'_> {
    fn count(&self) -> usize {
        let count = self.entries.count();
        count + usize::from(count == 0 || self.entries.revision(count - 1) < self.revision)
    }

    fn key(&self, index: usize) -> Vec<u8> {
        if index == self.entries.count() {
            return [&revision_key(self.revision, 0)[..], b"t"].concat();
        }
        // Positions only have to differ within a revision, and no client sees them.
        revision_key(self.entries.revision(index), index as u64)
    }

    fn value_bytes(&self, index: usize) -> usize {
        if index == self.entries.count() { 0 } else { self.entries.message_bytes(index) }
    }

    fn append_value(&self, index: usize, out: &mut Vec<u8>) -> io::Result<()> {
        if index == self.entries.count() { Ok(()) } else { self.entries.append_message(index, out) }
    }
}

fn revision_key(revision: i64, position: u64) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &position.to_be_bytes()].concat()
}
