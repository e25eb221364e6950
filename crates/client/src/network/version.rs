//! Refuses servers that are older than 0.5.0.
//!
//! Such a server gets only the calls that an operator needs for its upgrade. It would skip the fields that it does not
//! know, and leave out some that the client relies on: without the cluster's time, a mirror would return expired entries.
//!
//! For example, servers 1 and 2 run 0.6.0, and refuse server 3, which still runs 0.4.0. A stale read that picks server 3
//! is not sent, and tries server 1 next. If all three run 0.4.0, the read fails as soon as it picks their leader.

use std::sync::{Mutex, PoisonError};

use raftmap_proto::v1::failure::Code;
use raftmap_proto::v1::{self, Member, MembersResponse};

use crate::retry::{Failed, Next};

/// Whether a server of any version gets this call. `raftmap status` and `raftmap backup` need no others.
pub(super) fn is_for_any_version(path: &str) -> bool {
    let methods = [
        v1::CLUSTER_MEMBERS_SPEC,
        v1::CLUSTER_STATUS_SPEC,
        v1::CLUSTER_BACKUP_SPEC,
        v1::CONTENTS_SUMMARY_SPEC,
    ];
    methods.iter().any(|method| method.procedure == path)
}

/// The failure of all other calls on one connection, if its server is too old.
#[derive(Default)]
pub(super) struct VersionCheck(Mutex<Option<Failed>>);

impl VersionCheck {
    /// Reads the version of `server` from its response, in which no other member has one.
    pub(super) fn record(&self, server: &str, response: &MembersResponse) {
        let old = response.members.iter().find(|member| is_too_old(&member.version));
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = old.map(|member| refusal(server, member));
    }

    pub(super) fn check(&self) -> Result<(), Failed> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone().map_or(Ok(()), Err)
    }
}

fn is_too_old(version: &str) -> bool {
    matches!(version.as_bytes(), [b'0', b'.', b'0'..=b'4', b'.', ..])
}

fn refusal(server: &str, member: &Member) -> Failed {
    let reason = format!("the server runs raftmap {}: upgrade it to 0.5.0 or later", member.version);
    let mut failed = Failed::not_sent(server, reason);
    failed.cause.code = Some(Code::UNSUPPORTED);
    // All servers depend on the leader. Any other old server may be the last one that awaits its upgrade.
    failed.next = if member.leader { Next::End } else { Next::Elsewhere };
    failed
}
