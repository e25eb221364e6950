//! Requests over several maps: the recorded one, and two that are dropped now and then.

use bytes::Bytes;
use raftmap_lincheck::{Request, key_in};
use raftmap_raft::LogIndex;
use raftmap_replica::RequestKind;
use raftmap_state::{Commit, Condition, Expected, Get, MapName, MapTxn, Operation, PutEntry, WriteRequest};

use super::draw::untagged_write;
use super::history::{recorded_condition, recorded_step};
use super::{Clients, RESPONSE_BYTES_MAX, ReadRequest};

const DROPPED_MAPS: [&str; 2] = ["p", "q"];
/// With few keys, they often become empty, and transactions meet.
const KEYS_OF_DROPPED: u32 = 3;

impl Clients {
    pub(super) fn draw_over_maps(
        &mut self,
        history_index: usize,
    ) -> (Request, RequestKind, Option<ReadRequest>) {
        match self.rng.u32(..10) {
            0 => {
                let map = DROPPED_MAPS[self.rng.usize(..DROPPED_MAPS.len())];
                (
                    Request::DropMap { map: map.to_owned() },
                    untagged_write(name(map), WriteRequest::DropMap),
                    None,
                )
            }
            1..4 => {
                let gets: Vec<_> = self.maps().into_iter().map(|map| (self.keys_of(&map), map)).collect();
                let keys =
                    gets.iter().flat_map(|(keys, map)| keys.iter().map(|key| self.recorded_key(map, key)));
                let request = Request::Get { keys: keys.collect() };
                let gets = gets.into_iter().map(|(keys, map)| (map, Get { keys })).collect();
                let kind = RequestKind::Read { linearizable: true, min_revision: LogIndex(0) };
                (request, kind, Some(ReadRequest::FromMaps(gets)))
            }
            _ => {
                let parts: Vec<_> =
                    self.maps().into_iter().map(|map| self.draw_part(map, history_index)).collect();
                let commit = Commit::of_maps(&parts, None, RESPONSE_BYTES_MAX);
                (self.recorded_txn(&parts), RequestKind::Commit(commit.into(), None), None)
            }
        }
    }

    /// Two or three, in any order.
    fn maps(&mut self) -> Vec<MapName> {
        let mut maps = vec![self.environment.map.clone(), name(DROPPED_MAPS[0]), name(DROPPED_MAPS[1])];
        self.rng.shuffle(&mut maps);
        maps.truncate(self.rng.usize(2..=3));
        maps
    }

    fn keys_of(&mut self, map: &MapName) -> Vec<Bytes> {
        let count = if *map == self.environment.map { self.environment.keys } else { KEYS_OF_DROPPED };
        (0..self.rng.u32(1..3)).map(|_| format!("k{:02}", self.rng.u32(..count)).into()).collect()
    }

    /// Changes have no results, so a get of the same key precedes each.
    fn draw_part(&mut self, map: MapName, history_index: usize) -> MapTxn {
        let (mut conditions, mut then) = (Vec::new(), Vec::new());
        for key in self.keys_of(&map) {
            let expected = match self.rng.u32(..12) {
                0 => Some(Expected::Revision(self.clients[self.rng.usize(..self.clients.len())].seen)),
                1..3 => Some(Expected::Exists(self.rng.bool())),
                _ => None,
            };
            conditions.extend(expected.map(|expected| Condition { key: key.clone(), expected }));
            then.push(Operation::Get(key.clone()));
            then.push(match self.rng.u32(..4) {
                0 => Operation::Get(key),
                1 => Operation::Delete(key),
                _ => {
                    let nth = self.rng.usize(..1000);
                    Operation::Put(PutEntry { key, value: self.value(history_index, nth), ttl_ms: None })
                }
            });
        }
        MapTxn { map, conditions, then }
    }

    fn recorded_key(&self, map: &MapName, key: &Bytes) -> Bytes {
        if *map == self.environment.map { key.clone() } else { key_in(map.as_str(), key) }
    }

    fn recorded_txn(&self, parts: &[MapTxn]) -> Request {
        let (mut conditions, mut then) = (Vec::new(), Vec::new());
        for part in parts {
            let recorded = |key: &Bytes| self.recorded_key(&part.map, key);
            let condition =
                |it: &Condition| recorded_condition(&Condition { key: recorded(&it.key), ..it.clone() });
            conditions.extend(part.conditions.iter().map(condition));
            then.extend(part.then.iter().skip(1).step_by(2).map(|operation| {
                recorded_step(&match operation {
                    Operation::Put(entry) => {
                        Operation::Put(PutEntry { key: recorded(&entry.key), ..entry.clone() })
                    }
                    Operation::Delete(key) => Operation::Delete(recorded(key)),
                    get => Operation::Get(recorded(get.key())),
                })
            }));
        }
        Request::Txn { conditions, then, otherwise: Vec::new() }
    }
}

fn name(map: &str) -> MapName {
    MapName::new(map).expect("the name is valid")
}
