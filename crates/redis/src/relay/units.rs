//! The encoding of units.
//!
//! The follower checks the permissions for commands. A script or `SORT` finds its keys while it runs, so it is sent with
//! the rights of its user. Scripts and rights are sent once, and then named by their slots in tables that the two ends
//! keep alike.

use std::sync::{Arc, OnceLock};

use bytes::{Buf, BufMut, Bytes};
use raftmap_node::users::{Prefixes, Rights};
use raftmap_raft::LogIndex;
use raftmap_redis_data::codec::{put_all, put_bytes, put_len, take_all, take_bytes, take_each, take_u64};
use raftmap_redis_data::command::{self, Run};
use raftmap_redis_data::draft::KeyState;
use raftmap_redis_data::refusal::Refusal;
use raftmap_redis_data::source::{DATABASES, map_name};
use raftmap_redis_lua::{Script, ScriptCall};
use raftmap_state::{KeyRange, MapName};

use super::results::take_text;
use crate::unit::{Step, Task, Unit, Witness};

const COMMAND: u8 = 0;
const SCRIPT: u8 = 1;
const REFUSED: u8 = 2;
const LISTING: u8 = 3;

const NEEDS_RECEIPT: u8 = 1;
/// The revision of a [`Witness::Follower`] follows.
const HAS_WITNESS: u8 = 2;

const SLOTS: u8 = 64;
/// This bit of a slot's number says that its new content follows.
const IS_NEW: u8 = 0x80;

struct Table<T> {
    slots: Vec<Arc<T>>,
    /// The slot that is filled next.
    next: u8,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self { slots: Vec::new(), next: 0 }
    }
}

impl<T> Table<T> {
    fn fill(&mut self, content: Arc<T>) {
        match self.slots.get_mut(usize::from(self.next)) {
            Some(slot) => *slot = content,
            None => self.slots.push(content),
        }
        self.next = (self.next + 1) % SLOTS;
    }

    fn put(&mut self, out: &mut Vec<u8>, content: &Arc<T>, put: impl FnOnce(&mut Vec<u8>, &T)) {
        if let Some((slot, _)) = (0..).zip(&self.slots).find(|(_, known)| Arc::ptr_eq(known, content)) {
            return out.put_u8(slot);
        }
        out.put_u8(IS_NEW);
        put(out, content);
        self.fill(Arc::clone(content));
    }

    fn take(&mut self, rest: &mut Bytes, take: impl FnOnce(&mut Bytes) -> Option<T>) -> Option<Arc<T>> {
        match rest.try_get_u8().ok()? {
            IS_NEW => take(rest).map(Arc::new).inspect(|content| self.fill(Arc::clone(content))),
            slot => self.slots.get(usize::from(slot)).cloned(),
        }
    }
}

fn maps() -> impl Iterator<Item = MapName> {
    (0..DATABASES).map(map_name)
}

fn put_rights(out: &mut Vec<u8>, rights: &Rights) {
    for keys in maps().map(|map| rights.in_map(&map)).flat_map(|rights| [rights.read(), rights.write()]) {
        put_len(out, keys.ranges().count());
        keys.ranges().flat_map(|range| [&range.start, &range.end]).for_each(|key| put_bytes(out, key));
    }
}

fn take_rights(rest: &mut Bytes) -> Option<Rights> {
    // Copies, since slices would keep the whole message.
    let key = |rest: &mut Bytes| take_bytes(rest).map(|key| Bytes::copy_from_slice(&key));
    let mut keys = || {
        take_each(rest, |rest| Some(KeyRange { start: key(rest)?, end: key(rest)? })).map(Prefixes::of_ranges)
    };
    maps().map(|map| Some((map, keys()?, keys()?))).collect::<Option<Vec<_>>>().map(Rights::of_maps)
}

/// What one end of a link remembers.
#[derive(Default)]
pub(crate) struct Tables {
    scripts: Table<Script>,
    rights: Table<Rights>,
}

impl Tables {
    /// The unit must be that of a client.
    pub(super) fn put(&mut self, out: &mut Vec<u8>, unit: &Unit) {
        let seen = unit.witness.for_leader();
        out.put_u8(if unit.needs_receipt { NEEDS_RECEIPT } else { 0 } | seen.map_or(0, |_| HAS_WITNESS));
        seen.inspect(|revision| out.put_u64_le(revision.0));
        put_len(out, unit.watched.len());
        for (key, state) in &unit.watched {
            put_bytes(out, key);
            state.put(out);
        }
        put_len(out, unit.tasks.len());
        for task in &unit.tasks {
            match task {
                Task::Command(step) => {
                    out.put_u8(COMMAND);
                    put_len(out, 1 + step.words.len());
                    put_bytes(out, step.command.name.as_bytes());
                    step.words.iter().for_each(|word| put_bytes(out, word));
                    if let Some(rights) = &step.rights {
                        self.rights.put(out, rights, put_rights);
                    }
                }
                Task::Script(call, rights) => {
                    out.extend([SCRIPT, call.writes.into()]);
                    self.scripts.put(out, &call.script, |out, script| put_bytes(out, &script.source));
                    self.rights.put(out, rights, put_rights);
                    put_all(out, &call.keys);
                    put_all(out, &call.arguments);
                }
                Task::Listing(listing) => {
                    out.put_u8(LISTING);
                    self.rights.put(out, &listing.rights, put_rights);
                    put_all(out, &[&[listing.name.into()], &listing.words[..]].concat());
                }
                Task::Refused(refusal) => {
                    out.put_u8(REFUSED);
                    put_bytes(out, refusal.0.as_bytes());
                }
                Task::Wake { .. } | Task::Timer(_) => unreachable!("a server runs its own tasks itself"),
            }
        }
    }

    pub(super) fn take(&mut self, rest: &mut Bytes) -> Option<Unit> {
        let flags = rest.try_get_u8().ok()?;
        let witness = match flags & HAS_WITNESS {
            0 => Witness::None,
            _ => Witness::Follower(LogIndex(take_u64(rest)?)),
        };
        let watched = take_each(rest, |rest| take_bytes(rest).zip(KeyState::take(rest)))?;
        Some(Unit {
            tasks: take_each(rest, |rest| self.take_task(rest))?,
            watched,
            witness,
            needs_receipt: flags & NEEDS_RECEIPT != 0,
            claim: OnceLock::new(),
        })
    }

    fn take_task(&mut self, rest: &mut Bytes) -> Option<Task> {
        match rest.try_get_u8().ok()? {
            COMMAND => {
                let mut request = take_all(rest).filter(|request| !request.is_empty())?;
                let command =
                    command::find(&request).ok().filter(|command| matches!(command.run, Run::Draft(_)))?;
                request.remove(0);
                Some(Task::Command(match command.keys.are_computed() {
                    true => Step::of_user(command, request, &self.rights.take(rest, take_rights)?),
                    false => Step::new(command, request),
                }))
            }
            SCRIPT => {
                let writes = rest.try_get_u8().ok()? == 1;
                let script = self.scripts.take(rest, |rest| Script::parse(&take_bytes(rest)?).ok())?;
                let rights = self.rights.take(rest, take_rights)?;
                let call = ScriptCall { script, keys: take_all(rest)?, arguments: take_all(rest)?, writes };
                Some(Task::Script(Arc::new(call), rights))
            }
            LISTING => {
                let rights = self.rights.take(rest, take_rights)?;
                let request = take_all(rest).filter(|request| !request.is_empty())?;
                Task::listing(command::find(&request).ok()?, &request[1..], &rights)
            }
            REFUSED => Some(Task::Refused(Refusal(take_text(rest)?.into()))),
            _ => None,
        }
    }
}
