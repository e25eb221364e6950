//! Reads one key, and writes it if it has not changed, until that succeeds. Updates and removals use this loop.
//!
//! A write succeeds only if the key still has the revision that its attempt has read. Unlike a transaction, this loop
//! borrows nothing, so that a task can finish a commit that several updates share.
//!
//! For example, attempt 1 reads the key at revision 5, but another client writes it first. The failed commit returns
//! the entry of revision 6, so attempt 2 needs no read. If that conflicts too, attempt 3 takes a turn at the leader, so
//! that it cannot lose to faster clients again.

use std::collections::BTreeSet;
use std::slice;

use raftmap_proto::v1::MapChanges;
use tokio::time::Instant;

use super::changes::{Change, add_change, add_read};
use super::error::lost_conflicts;
use crate::client::Client;
use crate::entry::Entry;
use crate::error::Error;
use crate::queues::{Keys, Name};
use crate::several_maps::{CommitOutcome, LeaderTurn};

pub(super) const CONFLICTS_BEFORE_TURN: u32 = 2;

pub(super) struct Attempts {
    /// A client of the key's map.
    client: Client,
    name: Name,
    deadline: Instant,
    conflicts: u32,
    /// What the last read or conflict has returned.
    entry: Option<Entry>,
    turn: Option<LeaderTurn>,
}

impl Attempts {
    pub(super) fn new(client: &Client, name: Name, deadline: Instant) -> Self {
        Self { client: client.clone(), name, deadline, conflicts: 0, entry: None, turn: None }
    }

    /// Begins an attempt, and returns the entry of the key.
    pub(super) async fn read(&mut self) -> Result<Option<Entry>, Error> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        if self.conflicts == 0 {
            self.entry = self.client.get(self.name.1.clone()).timeout(left).await?;
        } else if left.is_zero() {
            let changed = BTreeSet::from([self.name.clone()]);
            return Err(lost_conflicts(&changed, self.client.timeouts(None).call, self.conflicts));
        } else if self.conflicts >= CONFLICTS_BEFORE_TURN {
            let keys = Keys::updated(slice::from_ref(&self.name));
            let mut held = self.client.take_turn(&keys, &[], left).await?;
            self.entry = held.entries.pop().flatten();
            self.turn = held.turn;
        }
        Ok(self.entry.clone())
    }

    /// Ends an attempt. Returns whether the key was unchanged, so that `change` is written.
    pub(super) async fn commit(&mut self, change: Option<Change>) -> Result<bool, Error> {
        let mut changes = MapChanges { map: self.name.0.to_string(), ..MapChanges::default() };
        add_read(&mut changes, &self.name.1, self.entry.as_ref());
        if let Some(change) = change {
            add_change(&mut changes, &self.name.1, self.entry.as_ref(), change);
        }
        let turn = self.turn.take();
        let outcome = self.client.commit_in_map(changes, slice::from_ref(&self.name), turn).await?;
        let CommitOutcome::Conflict(current) = outcome else { return Ok(true) };
        self.conflicts += 1;
        // Only a commit in a turn returns no entry, and the next attempt then reads it in another turn.
        self.entry = current.and_then(|mut current| current.entries.pop().flatten());
        Ok(false)
    }
}
