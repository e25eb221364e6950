//! What is known of the [calls of an operator of etcd](crate::etcd_calls), and the check of committed entries against it.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use raftmap_raft::{Ctx, Entry, LogIndex, NodeId, Payload};
use raftmap_state::{
    Body, Command, LEVEL_OF_RECORDS, MemberAddress, Operation, Records, Write, WriteRequest,
};

use crate::oracle::{Checked, broken};

pub(crate) const GRANTED: &[u8] = b"granted";

pub(crate) struct EtcdCalls {
    pub(crate) rng: Rng,
    pub(crate) pending: BTreeMap<Ctx, Pending>,
    /// Whether the user has its right, from each committed change on.
    pub(crate) rights: BTreeMap<LogIndex, bool>,
    /// The servers whose addition was requested.
    pub(crate) added: BTreeSet<NodeId>,
    /// Those of them that are to wait, until their promotion is requested.
    pub(crate) waiting: BTreeSet<NodeId>,
}

pub(crate) enum Pending {
    WriteOfUser,
    /// The record that this server is to wait, which comes before its addition.
    Wait(MemberAddress),
}

impl EtcdCalls {
    pub(crate) fn new(rng: Rng) -> Self {
        Self {
            rng,
            pending: BTreeMap::new(),
            rights: BTreeMap::new(),
            added: BTreeSet::new(),
            waiting: BTreeSet::new(),
        }
    }

    pub(crate) fn commit(&mut self, entry: &Entry) -> Checked {
        match &entry.payload {
            Payload::Membership(members) => {
                if let Some(id) = self.waiting.iter().find(|id| members.is_voter(**id)) {
                    return broken!(
                        "server {id} becomes a voter in entry {}, but nobody has promoted it",
                        entry.index
                    );
                }
            }
            Payload::Command(bytes) if Command::level_of(bytes) >= LEVEL_OF_RECORDS => {
                if let Ok(Body::Write(Write { request: WriteRequest::Txn(txn), .. })) =
                    Command::decode(bytes.clone()).map(|it| it.command.body)
                    && let [Operation::Put(put)] = &txn.then[..]
                    && put.key == Records::USERS
                {
                    self.rights.insert(entry.index, put.value == GRANTED);
                }
            }
            _ => {}
        }
        Ok(())
    }
}
