//! Reads named keys of one map, and writes them if none has changed: again and again, until that succeeds.
//!
//! After [`CONFLICTS_BEFORE_TURN`], each attempt has a turn at the leader, so it cannot lose to faster clients. Older
//! servers have no turns. There, pauses make fairness likely.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use raftmap_proto::v1::MapChanges;
use raftmap_proto::v1::condition::Expected;
use tokio::time::Instant;

use super::changes::{Change, add_change, add_read, has_changed};
use super::error::lost_conflicts;
use crate::client::Client;
use crate::entry::Entry;
use crate::error::Error;
use crate::queues::{Keys, Name};
use crate::several_maps::{LeaderTurn, is_unsupported};
use crate::txn::Operation;

pub(super) const CONFLICTS_BEFORE_TURN: u32 = 2;

/// The longest pause after conflicts: in round trips, and as a fraction of the timeout.
const PAUSE_ROUND_TRIPS: u32 = 64;
const PAUSE_FRACTION: u32 = 10;

/// The changes of keys, by their place among those that were read.
pub(super) type Changes = Vec<(usize, Change)>;

pub(super) struct Attempts {
    client: Client,
    /// Sorted and distinct.
    names: Vec<Name>,
    deadline: Instant,
    conflicts: u32,
    changed: BTreeSet<Name>,
    round_trip: Duration,
    /// What the last read or conflict has returned.
    entries: Vec<Option<Entry>>,
    /// Whether `entries` come from a conflict, and save a read.
    are_fresh: bool,
    has_turns: bool,
    turn: Option<LeaderTurn>,
}

impl Attempts {
    pub(super) fn new(client: &Client, names: Vec<Name>, deadline: Instant) -> Self {
        Self {
            client: client.clone(),
            names,
            deadline,
            conflicts: 0,
            changed: BTreeSet::new(),
            round_trip: client.timeouts(None).call,
            entries: Vec::new(),
            are_fresh: false,
            has_turns: true,
            turn: None,
        }
    }

    fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.names.iter().map(|(_, key)| key)
    }

    fn set_entries(&mut self, entries: Vec<Option<Entry>>) {
        let pairs = self.names.iter().zip(self.entries.iter().zip(&entries));
        let changed = pairs.filter(|(_, (read, now))| has_changed(read.as_ref(), now.as_ref()));
        self.changed.extend(changed.map(|(name, _)| name.clone()));
        self.entries = entries;
    }

    /// Begins an attempt. Returns the entry of each key.
    pub(super) async fn read(&mut self) -> Result<&[Option<Entry>], Error> {
        let (timeout, conflicts) = (self.client.timeouts(None).call, self.conflicts);
        let left = |deadline: Instant| deadline.saturating_duration_since(Instant::now());
        if conflicts > 0 && left(self.deadline).is_zero() {
            return Err(lost_conflicts(&self.changed, timeout, conflicts));
        }
        if conflicts >= CONFLICTS_BEFORE_TURN && self.has_turns {
            match self.client.take_turn(&Keys::updated(&self.names), &[], left(self.deadline)).await {
                Ok(held) => {
                    self.set_entries(held.entries);
                    (self.turn, self.are_fresh) = (held.turn, true);
                }
                Err(error) if is_unsupported(&error) => self.has_turns = false,
                Err(error) => return Err(error),
            }
        }
        if !self.has_turns && ends_series(conflicts) {
            let limit = (self.round_trip * PAUSE_ROUND_TRIPS).min(timeout / PAUSE_FRACTION);
            tokio::time::sleep(limit.min(left(self.deadline) / 2).mul_f64(fastrand::f64())).await;
            self.are_fresh = false;
        }
        if !std::mem::take(&mut self.are_fresh) {
            let get = self.client.get_many(self.keys().cloned());
            let entries = get.timeout(left(self.deadline)).await?.entries;
            self.set_entries(entries);
        }
        Ok(&self.entries)
    }

    /// Ends an attempt. Returns whether the keys were unchanged, so that `changes` are written.
    pub(super) async fn commit(&mut self, changes: Changes) -> Result<bool, Error> {
        let mut txn = MapChanges { map: self.client.map_name().to_string(), ..MapChanges::default() };
        self.keys().zip(&self.entries).for_each(|(key, read)| add_read(&mut txn, key, read.as_ref()));
        for (place, change) in changes {
            add_change(&mut txn, &self.names[place].1, self.entries[place].as_ref(), change);
        }
        let sent = Instant::now();
        let committed = match self.turn.take() {
            Some(turn) => self.client.commit_to_maps(vec![txn], Vec::new(), Some(turn)).await,
            None => self.commit_or_read(txn).await,
        };
        match committed {
            Ok(false) => {
                self.conflicts += 1;
                // The shortest one, because others may include an election.
                self.round_trip = self.round_trip.min(sent.elapsed());
                Ok(false)
            }
            committed => committed,
        }
    }

    async fn commit_or_read(&mut self, mut changes: MapChanges) -> Result<bool, Error> {
        let send = |changes: MapChanges| {
            let txn = self.client.txn().with_changes(changes);
            self.keys().fold(txn, |txn, key| txn.otherwise(Operation::get(key.clone()))).into_future()
        };
        let answer = match send(changes.clone()).await {
            // The first release knows no conditions on the expiry, but cannot change one without a new revision either.
            // During its upgrade, the newer servers refuse them.
            Err(error)
                if is_unsupported(&error)
                    || (!error.maybe_applied() && error.cause().field == "conditions.expected") =>
            {
                changes.conditions.retain(|it| !matches!(it.expected, Some(Expected::ExpiresAtMs(_))));
                send(changes).await?
            }
            answer => answer?,
        };
        if !answer.succeeded {
            self.set_entries(answer.results.into_iter().map(|it| it.entry).collect());
            self.are_fresh = true;
        }
        Ok(answer.succeeded)
    }
}

/// Whether a call pauses after this many conflicts. It makes 2 attempts in a row, then 3, then 4. An attempt that follows
/// a conflict at once needs no read, so it beats new calls, and a longer series beats shorter ones.
fn ends_series(conflicts: u32) -> bool {
    (2..).map(|length| length * (length + 1) / 2 - 1).find(|end| *end >= conflicts) == Some(conflicts)
}

#[cfg(test)]
mod tests {
    #[test]
    fn series_of_attempts_get_longer() {
        assert_eq!(
            (1..=20).filter(|conflicts| super::ends_series(*conflicts)).collect::<Vec<_>>(),
            [2, 5, 9, 14, 20]
        );
    }
}
