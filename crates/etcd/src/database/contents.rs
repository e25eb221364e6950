//! Reads what etcd keeps in the buckets of its database.

use std::collections::{BTreeMap, HashSet};
use std::io;

use buffa::Message;
use bytes::Bytes;
use raftmap_etcd_proto::filespb::Lease;
use raftmap_etcd_proto::mvccpb::KeyValue;
use serde::Deserialize;
use xxhash_rust::xxh3::xxh3_128;

use super::bolt_reader::{Bolt, Source, damaged};
use super::snapshot::Users;

/// A member, as etcd stores it in JSON.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) id: u64,
    #[serde(rename = "peerURLs")]
    pub(crate) peer_urls: Vec<String>,
    #[serde(default)]
    pub(crate) name: String,
}

/// Everything but the keys.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    /// The last log entry that the database includes.
    pub(crate) applied_index: u64,
    /// The revision of the last compaction. The last change may be later.
    pub(crate) compacted: i64,
    pub(crate) members: Vec<Member>,
    /// The time to live of each lease, in seconds.
    pub(crate) leases: BTreeMap<i64, i64>,
    pub(crate) users: Users,
}

fn decode<M: Message>(bucket: &str, mut value: Bytes) -> io::Result<M> {
    M::decode(&mut value)
        .map_err(|error| damaged(format!("a value in the bucket {bucket} is damaged: {error}")))
}

fn big_endian(value: &[u8]) -> io::Result<u64> {
    value
        .first_chunk()
        .map(|bytes| u64::from_be_bytes(*bytes))
        .ok_or_else(|| damaged("a number is too short"))
}

impl Contents {
    pub(crate) fn read(bolt: &Bolt<impl Source>) -> io::Result<Self> {
        let mut all = Self::default();
        bolt.each_backwards("meta", |name, value| {
            match &name[..] {
                b"consistent_index" => all.applied_index = big_endian(&value)?,
                b"finishedCompactRev" | b"scheduledCompactRev" => {
                    all.compacted = all.compacted.max(big_endian(&value)?.cast_signed())
                }
                _ => {}
            }
            Ok(())
        })?;
        bolt.each_backwards("auth", |name, value| {
            match &name[..] {
                b"authEnabled" => all.users.is_enabled = value[..] == [1],
                b"authRevision" => all.users.revision = big_endian(&value)?,
                _ => {}
            }
            Ok(())
        })?;
        bolt.each_backwards("authUsers", |_, value| {
            decode("authUsers", value).map(|user| all.users.users.push(user))
        })?;
        bolt.each_backwards("authRoles", |_, value| {
            decode("authRoles", value).map(|role| all.users.roles.push(role))
        })?;
        bolt.each_backwards("lease", |_, value| {
            let Lease { id, ttl } = decode("lease", value)?;
            all.leases.insert(id, ttl);
            Ok(())
        })?;
        bolt.each_backwards("members", |_, value| {
            let member = serde_json::from_slice(&value)
                .map_err(|error| damaged(format!("a member is damaged: {error}")))?;
            all.members.push(member);
            Ok(())
        })?;
        all.users.users.reverse();
        all.users.roles.reverse();
        Ok(all)
    }
}

/// Passes each change to `visit`, from the newest to the oldest: its revision, and the key if it is still as that change
/// has left it.
pub(crate) fn each_change(
    bolt: &Bolt<impl Source>,
    mut visit: impl FnMut(i64, Option<KeyValue>) -> io::Result<()>,
) -> io::Result<()> {
    /// The size of a revision and a position. A deletion has one byte more.
    const PUT_KEY_BYTES: usize = 17;
    let mut seen = HashSet::new();
    bolt.each_backwards("key", |position, value| {
        let (revision, entry) = (big_endian(&position)?.cast_signed(), decode::<KeyValue>("key", value)?);
        // A record without a key only raises the revision.
        let is_current =
            !entry.key.is_empty() && seen.insert(xxh3_128(&entry.key)) && position.len() == PUT_KEY_BYTES;
        if is_current && entry.mod_revision != revision {
            return Err(damaged(format!("the key at revision {revision} is damaged")));
        }
        visit(revision, is_current.then_some(entry))
    })
}
