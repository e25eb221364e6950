//! Draws the requests of clients.

use std::collections::BTreeSet;
use std::num::NonZeroU64;

use bytes::Bytes;
use raftmap_lincheck::{Operation, Outcome, Request};
use raftmap_raft::LogIndex;
use raftmap_replica::RequestKind;
use raftmap_state::limits::DROPPED_ROWS_PER_ENTRY;
use raftmap_state::{
    AddEntry, Condition, Delete, ElementChanges, ElementsEntry, Expected, ExpireAtEntry, ExtendEntry, Get,
    MapName, Operation as MapOperation, PublishEntry, Put, PutEntry, RenameEntry, Scan, Txn, Write,
    WriteRequest,
};

use super::history::{recorded_condition, recorded_step};
use super::{
    CALL_TIMEOUT, CLIENTS_PER_SESSION, Call, Clients, RESPONSE_BYTES_MAX, ReadRequest, Recorded, WAIT_MS_MAX,
    is_write,
};
use crate::locks;
use crate::time::{START_WALL_MS, Time};

impl Clients {
    pub(super) fn draw_call(&mut self, id: usize, now: Time, acknowledged: u64) -> Call {
        if self.clients[id].awaits_lock {
            let (step, request) = locks::draw(None, &mut self.rng);
            return Call::Lock(step, self.maybe_await(MapName::default(), request));
        }
        let tagged = self.rng.u32(..100) < self.environment.tagged;
        let session = &mut self.sessions[id / CLIENTS_PER_SESSION];
        if tagged && session.id.is_none() && !session.opening {
            session.opening = true;
            return Call::OpenSession;
        }
        if let Some(call) = self.draw_versioned(id, now, acknowledged, tagged) {
            return call;
        }
        if self.rng.u32(..25) == 0 {
            return Call::Unrecorded(self.unrecorded_write());
        }
        if self.rng.u32(..15) == 0 {
            let (step, request) = locks::draw(self.clients[id].lock, &mut self.rng);
            return Call::Lock(step, self.maybe_await(MapName::default(), request));
        }
        let history_index = self.history.len();
        let (request, kind, read) = if self.uses_several_maps && !self.closing && self.rng.bool() {
            self.draw_over_maps(history_index)
        } else if !self.closing && self.rng.u32(..100) < self.environment.reads {
            self.draw_read(id)
        } else {
            let (request, write) = self.draw_write(history_index);
            (request, self.maybe_await(self.environment.map.clone(), write), None)
        };
        let is_write = is_write(&kind);
        // A stale read only has to be consistent with one revision, so the history does not say when it was called.
        let stale = matches!(kind, RequestKind::Read { linearizable: false, .. });
        let number = if is_write && tagged { self.session(id).next_number() } else { None };
        self.history.push(Operation {
            client: id as u64,
            call: if stale { 0 } else { now.0 },
            end: None,
            request,
            outcome: Outcome::Unknown,
        });
        self.acknowledged_before.push(acknowledged);
        let deadline = now + CALL_TIMEOUT;
        Call::Recorded(Recorded { history_index, kind, read, number, deadline, may_be_applied: false })
    }

    /// Makes some transactions wait for their conditions.
    fn maybe_await(&mut self, map: MapName, request: WriteRequest) -> RequestKind {
        let may_wait = matches!(&request, WriteRequest::Txn(txn) if txn.otherwise.is_empty());
        match untagged_write(map, request) {
            RequestKind::Write(write) if may_wait && self.rng.bool() => {
                RequestKind::Await { write, wait_ms: self.rng.u64(1..WAIT_MS_MAX) }
            }
            kind => kind,
        }
    }

    fn key(&mut self) -> Bytes {
        Bytes::from(format!("k{:02}", self.rng.u32(..self.environment.keys)))
    }

    /// One to three different keys.
    fn keys(&mut self) -> Vec<Bytes> {
        let count = [1, 1, 1, 2, 3][self.rng.usize(..5)];
        let keys: BTreeSet<Bytes> = (0..count).map(|_| self.key()).collect();
        keys.into_iter().collect()
    }

    pub(super) fn value(&mut self, history_index: usize, nth: usize) -> Bytes {
        let mut value = format!("v{history_index}.{nth}").into_bytes();
        if self.rng.u32(..20) == 0 {
            value.resize(self.rng.usize(100..6_000).max(value.len()), b'.');
        }
        Bytes::from(value)
    }

    /// Writes keys that expire or have elements, and maps that are dropped. These are not in the history, but all servers must still
    /// agree on them.
    fn unrecorded_write(&mut self) -> RequestKind {
        let name = ["", "", "", "a", "b"][self.rng.usize(..5)];
        let request = if !name.is_empty() && self.rng.u32(..5) == 0 {
            WriteRequest::DropMap
        } else {
            self.unrecorded_request()
        };
        untagged_write(MapName::new(name).expect("the name is valid"), request)
    }

    fn unrecorded_request(&mut self) -> WriteRequest {
        let ttl_ms = NonZeroU64::new(self.rng.u64(1..5_000));
        let key = self.unrecorded_key();
        let condition = Condition { key: key.clone(), expected: Expected::Exists(true) };
        let operation = match self.rng.u32(..10) {
            0 => MapOperation::Extend(ExtendEntry { key, ttl_ms }),
            1 => MapOperation::Add(AddEntry { key, amount: 1 }),
            2 => MapOperation::Publish(PublishEntry { key, value: Bytes::from_static(b"sent") }),
            3 => {
                // Some of these times are in the past.
                let time_ms = START_WALL_MS.cast_unsigned() + self.rng.u64(0..60_000);
                let time_ms = NonZeroU64::new(time_ms).unwrap_or(NonZeroU64::MIN);
                MapOperation::ExpireAt(ExpireAtEntry { key, time_ms })
            }
            4 => MapOperation::Rename(RenameEntry { key, to: self.unrecorded_key() }),
            5..8 => {
                let entry =
                    ElementsEntry { key, value: Bytes::from_static(b"1"), changes: self.element_changes() };
                return WriteRequest::Txn(Txn {
                    then: vec![MapOperation::Elements(entry)],
                    ..Txn::default()
                });
            }
            _ => {
                let entries = vec![PutEntry { key, value: Bytes::from_static(b"1"), ttl_ms }];
                return WriteRequest::Put(Put { entries, return_previous: self.rng.bool() });
            }
        };
        WriteRequest::Txn(Txn { conditions: vec![condition], then: vec![operation], ..Txn::default() })
    }

    fn unrecorded_key(&mut self) -> Bytes {
        Bytes::from(format!("expires{}", self.rng.u32(..5)))
    }

    /// Usually draws a few changes. Rarely draws so many elements that removing them takes several log entries.
    fn element_changes(&mut self) -> ElementChanges {
        let count = if self.rng.u32(..100) == 0 { 2 * DROPPED_ROWS_PER_ENTRY } else { self.rng.usize(..4) };
        let first = self.rng.usize(..4);
        let change = |nth: usize| (nth.to_string(), (self.rng.u32(..4) > 0).then_some("value"));
        ElementChanges::new((first..first + count).map(change))
    }

    fn draw_read(&mut self, id: usize) -> (Request, RequestKind, Option<ReadRequest>) {
        let linearizable = self.rng.u32(..6) > 0;
        let min_revision = if linearizable { LogIndex(0) } else { self.clients[id].seen };
        let kind = RequestKind::Read { linearizable, min_revision };
        if self.rng.u32(..5) == 0 {
            let (start, end) = (Bytes::from_static(b"k"), Bytes::from_static(b"l"));
            let limit = self.rng.u32(..4);
            let request = Request::Scan {
                start: start.to_vec().into(),
                end: end.to_vec().into(),
                limit: limit as usize,
            };
            let scan = Scan { start, end, limit, ..Scan::default() };
            return (request, kind, Some(ReadRequest::Scan(scan)));
        }
        let keys = self.keys();
        let request = Request::Get { keys: keys.clone() };
        (request, kind, Some(ReadRequest::Get(Get { keys })))
    }

    fn draw_write(&mut self, history_index: usize) -> (Request, WriteRequest) {
        match self.rng.u32(..10) {
            0 => {
                let keys = self.keys();
                let delete = Delete { keys: keys.clone(), return_previous: false };
                (Request::Delete { keys }, WriteRequest::Delete(delete))
            }
            1..4 => self.draw_txn(history_index),
            _ => {
                let keys = self.keys();
                let entries: Vec<_> = keys
                    .into_iter()
                    .enumerate()
                    .map(|(nth, key)| (key, self.value(history_index, nth)))
                    .collect();
                let put = entries.iter().cloned().map(|(key, value)| PutEntry { key, value, ttl_ms: None });
                let put = Put { entries: put.collect(), return_previous: false };
                (Request::Put { entries }, WriteRequest::Put(put))
            }
        }
    }

    /// Draws a transaction such as a compare-and-swap.
    fn draw_txn(&mut self, history_index: usize) -> (Request, WriteRequest) {
        let key = self.key();
        let expected = match self.rng.u32(..3) {
            0 => Expected::Exists(self.rng.bool()),
            1 => Expected::Revision(self.clients[self.rng.usize(..self.clients.len())].seen),
            _ => {
                let history_index = self.rng.usize(..=history_index);
                Expected::Value(self.value(history_index, 0))
            }
        };
        let conditions = vec![Condition { key: key.clone(), expected }];
        let mut steps = Vec::new();
        for (nth, key) in self.keys().into_iter().enumerate() {
            steps.push(match self.rng.u32(..4) {
                0 => MapOperation::Get(key),
                1 => MapOperation::Delete(key),
                _ => MapOperation::Put(PutEntry { key, value: self.value(history_index, nth), ttl_ms: None }),
            });
        }
        let otherwise = if self.rng.bool() { vec![MapOperation::Get(key)] } else { Vec::new() };
        let request = Request::Txn {
            conditions: conditions.iter().map(recorded_condition).collect(),
            then: steps.iter().map(recorded_step).collect(),
            otherwise: otherwise.iter().map(recorded_step).collect(),
        };
        (request, WriteRequest::Txn(Txn { conditions, then: steps, otherwise }))
    }
}

/// A write that has no session tag yet.
pub(super) fn untagged_write(map: MapName, request: WriteRequest) -> RequestKind {
    RequestKind::Write(Write { map, request, session: None, answer_bytes_max: RESPONSE_BYTES_MAX })
}
