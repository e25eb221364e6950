//! The consumer groups of a stream. Each has a number that is never used again, so that all its other rows are one
//! range, which can be removed in steps.

use std::ops::RangeInclusive;

use bytes::{Buf, BufMut, Bytes};
use raftmap_state::redis::header::DeletedConsumer;
use raftmap_state::redis::row::{GROUPS, OF_GROUPS};

use super::id::StreamId;
use super::{Stream, id_of};
use crate::codec::{take_count, take_u64};
use crate::collection::rows::{after, one_step};

/// The byte after the number of a group.
const CONSUMERS: u8 = 0;
const PENDING: u8 = 1;
const PENDING_BY_CONSUMER: u8 = 2;

/// Stands for an unknown number.
const UNKNOWN: u64 = u64::MAX;

/// A copy of the row of a group. After a change, pass it to [`Stream::save_group`].
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Group {
    pub(crate) name: Bytes,
    number: u64,
    /// The last entry that it has delivered.
    pub(crate) last_id: StreamId,
    /// The number of entries up to that one, if it is known.
    pub(crate) read: Option<u64>,
    pub(crate) pending: usize,
    pub(crate) consumers: usize,
}

/// Times are cluster times.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Consumer {
    pub(crate) name: Bytes,
    /// When it last asked for entries, and when it last got some.
    pub(crate) seen_ms: u64,
    pub(crate) active_ms: Option<u64>,
    pub(crate) pending: usize,
}

/// An entry that was delivered and not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pending {
    pub id: StreamId,
    pub consumer: Bytes,
    pub delivered_ms: u64,
    pub deliveries: u64,
}

fn known(number: u64) -> Option<u64> {
    (number != UNKNOWN).then_some(number)
}

fn numbers(all: &[u64]) -> Vec<u8> {
    all.iter().flat_map(|number| number.to_le_bytes()).collect()
}

fn group_row(name: &[u8]) -> Bytes {
    [&[GROUPS], name].concat().into()
}

impl Group {
    fn decode(name: Bytes, mut row: Bytes) -> Option<Self> {
        let row = &mut row;
        let (number, read, pending, consumers) =
            (take_u64(row)?, known(take_u64(row)?), take_count(row)?, take_count(row)?);
        Some(Self { name, number, last_id: row.try_get_u128().ok()?, read, pending, consumers })
    }

    fn row(&self, kind: u8, parts: &[&[u8]]) -> Bytes {
        let mut name = vec![OF_GROUPS];
        name.put_u64(self.number);
        name.put_u8(kind);
        parts.iter().for_each(|part| name.put_slice(part));
        name.into()
    }

    fn pending_row(&self, consumer: Option<&[u8]>, id: StreamId) -> Bytes {
        match consumer {
            None => self.row(PENDING, &[&id.to_be_bytes()]),
            Some(name) => {
                self.row(PENDING_BY_CONSUMER, &[&(name.len() as u64).to_be_bytes(), name, &id.to_be_bytes()])
            }
        }
    }
}

impl Consumer {
    fn decode(name: Bytes, mut row: Bytes) -> Option<Self> {
        let row = &mut row;
        Some(Self {
            name,
            seen_ms: take_u64(row)?,
            active_ms: known(take_u64(row)?),
            pending: take_count(row)?,
        })
    }
}

impl Pending {
    fn decode(id: StreamId, mut row: Bytes) -> Option<Self> {
        Some(Self { id, delivered_ms: take_u64(&mut row)?, deliveries: take_u64(&mut row)?, consumer: row })
    }
}

impl Stream {
    fn set(&mut self, name: Bytes, value: Vec<u8>) {
        self.rows.set(name, value.into());
        self.is_changed = true;
    }

    fn remove(&mut self, name: Bytes) {
        self.rows.remove(name);
        self.is_changed = true;
    }

    pub(crate) fn group(&self, name: &Bytes) -> Option<Group> {
        Group::decode(name.clone(), self.rows.get(&group_row(name))?)
    }

    pub(crate) fn groups(&self) -> impl Iterator<Item = Group> {
        self.rows
            .range(&[GROUPS], &[GROUPS + 1], false)
            .filter_map(|(name, row)| Group::decode(name.slice(1..), row))
    }

    fn take_number(&mut self) -> u64 {
        let number = self.head.next_number;
        self.head.next_number = number.wrapping_add(1);
        number
    }

    /// Creates a group whose name is new.
    pub(crate) fn create_group(&mut self, name: Bytes, last_id: StreamId, read: Option<u64>) -> Group {
        let group = Group { name, number: self.take_number(), last_id, read, pending: 0, consumers: 0 };
        self.save_group(&group);
        group
    }

    pub(crate) fn save_group(&mut self, group: &Group) {
        let mut row = numbers(&[
            group.number,
            group.read.unwrap_or(UNKNOWN),
            group.pending as u64,
            group.consumers as u64,
        ]);
        row.put_u128(group.last_id);
        self.set(group_row(&group.name), row);
    }

    pub(crate) fn destroy_group(&mut self, group: &Group) {
        self.remove(group_row(&group.name));
        self.deleted.retain(|consumer| consumer.group != group.number);
        self.rows.garbage.push((group.row(0, &[]), group.row(u8::MAX, &[])));
        self.rows.sweep();
    }

    pub(crate) fn consumer(&self, group: &Group, name: &Bytes) -> Option<Consumer> {
        Consumer::decode(name.clone(), self.rows.get(&group.row(CONSUMERS, &[name]))?)
    }

    pub(crate) fn consumers(&self, group: &Group) -> impl Iterator<Item = Consumer> + use<'_> {
        let start = group.row(CONSUMERS, &[]);
        let rows = self.rows.range(&start, &group.row(CONSUMERS + 1, &[]), false);
        rows.filter_map(move |(name, row)| Consumer::decode(name.slice(start.len()..), row))
    }

    fn save_consumer(&mut self, group: &Group, consumer: &Consumer) {
        let row =
            numbers(&[consumer.seen_ms, consumer.active_ms.unwrap_or(UNKNOWN), consumer.pending as u64]);
        self.set(group.row(CONSUMERS, &[&consumer.name]), row);
    }

    /// Creates a consumer, or updates its times. Without `active_ms`, it keeps that one.
    pub(crate) fn see_consumer(
        &mut self,
        group: &mut Group,
        name: &Bytes,
        seen_ms: u64,
        active_ms: Option<u64>,
    ) {
        let before = self.consumer(group, name);
        group.consumers += usize::from(before.is_none());
        let (pending, earlier_ms) = before.map_or((0, None), |before| (before.pending, before.active_ms));
        self.save_consumer(
            group,
            &Consumer { name: name.clone(), seen_ms, active_ms: active_ms.or(earlier_ms), pending },
        );
    }

    /// Deletes a consumer with its pending entries.
    pub(crate) fn delete_consumer(&mut self, group: &mut Group, consumer: &Consumer) {
        let name = &consumer.name;
        self.remove(group.row(CONSUMERS, &[name]));
        group.consumers = group.consumers.saturating_sub(1);
        group.pending = group.pending.saturating_sub(consumer.pending);
        self.deleted.retain(|earlier| earlier.group != group.number || earlier.name != *name);
        let (mark, next) = (numbers(&[self.take_number()]).into(), group.pending_row(Some(name), 0));
        self.sweep_consumer(DeletedConsumer { group: group.number, name: name.clone(), mark, next });
    }

    /// Removes the rows of some pending entries, and notes the consumer if it has more.
    pub(super) fn sweep_consumer(&mut self, consumer: DeletedConsumer) {
        let group = Group { number: consumer.group, ..Group::default() };
        let end = after(&group.pending_row(Some(&consumer.name), StreamId::MAX));
        let step = one_step(self.rows.range(&consumer.next, &end, false));
        let next = step.last().and_then(|(last, _)| self.rows.names(&after(last), &end, false).next());
        for (name, _) in step.into_iter().filter(|(_, mark)| *mark != consumer.mark) {
            // Another consumer may have got the entry since.
            if self.stored_pending(&group, id_of(&name)).is_some_and(|it| it.consumer == consumer.name) {
                self.rows.remove(group.pending_row(None, id_of(&name)));
            }
            self.rows.remove(name);
        }
        self.deleted.extend(next.map(|next| DeletedConsumer { next, ..consumer }));
    }

    /// The mark of a consumer's entries, if a deleted one had its name.
    fn mark(&self, group: &Group, consumer: &[u8]) -> Option<&Bytes> {
        self.deleted.iter().find(|it| it.group == group.number && it.name == *consumer).map(|it| &it.mark)
    }

    fn has_consumer(&self, group: &Group, pending: &Pending) -> bool {
        self.mark(group, &pending.consumer).is_none_or(|mark| {
            self.rows.get(&group.pending_row(Some(&pending.consumer), pending.id)).as_ref() == Some(mark)
        })
    }

    fn stored_pending(&self, group: &Group, id: StreamId) -> Option<Pending> {
        Pending::decode(id, self.rows.get(&group.pending_row(None, id))?)
    }

    pub(crate) fn pending(&self, group: &Group, id: StreamId) -> Option<Pending> {
        (group.pending > 0).then(|| self.stored_pending(group, id))?.filter(|it| self.has_consumer(group, it))
    }

    /// The pending entries of a group, or of one of its consumers.
    pub(crate) fn pending_range<'a>(
        &'a self,
        group: &'a Group,
        consumer: Option<&[u8]>,
        ids: RangeInclusive<StreamId>,
        reverse: bool,
    ) -> impl Iterator<Item = Pending> + use<'a> {
        let (start, end) =
            (group.pending_row(consumer, *ids.start()), after(&group.pending_row(consumer, *ids.end())));
        let rows = (group.pending > 0).then(|| self.rows.range(&start, &end, reverse));
        let mark = consumer.map(|name| self.mark(group, name));
        rows.into_iter().flatten().filter_map(move |(name, row)| match mark {
            Some(Some(mark)) if *mark != row => None,
            Some(_) => self.stored_pending(group, id_of(&name)),
            None => Pending::decode(id_of(&name), row).filter(|it| self.has_consumer(group, it)),
        })
    }

    fn count_pending(&mut self, group: &mut Group, consumer: &Bytes, change: isize) {
        group.pending = group.pending.saturating_add_signed(change);
        if let Some(consumer) = self.consumer(group, consumer) {
            self.save_consumer(
                group,
                &Consumer { pending: consumer.pending.saturating_add_signed(change), ..consumer },
            );
        }
    }

    /// Makes an entry pending for a consumer that exists, even if another one had it.
    pub(crate) fn deliver(&mut self, group: &mut Group, pending: &Pending) {
        self.acknowledge(group, pending.id);
        let row = [&numbers(&[pending.delivered_ms, pending.deliveries])[..], &pending.consumer].concat();
        self.set(group.pending_row(None, pending.id), row);
        let mark = self.mark(group, &pending.consumer).map_or_else(Vec::new, |mark| mark.to_vec());
        self.set(group.pending_row(Some(&pending.consumer), pending.id), mark);
        self.count_pending(group, &pending.consumer, 1);
    }

    /// Returns whether the entry was pending.
    pub(crate) fn acknowledge(&mut self, group: &mut Group, id: StreamId) -> bool {
        let Some(Pending { consumer, .. }) = self.pending(group, id) else { return false };
        self.remove(group.pending_row(None, id));
        self.remove(group.pending_row(Some(&consumer), id));
        self.count_pending(group, &consumer, -1);
        true
    }

    /// Whether `XDEL` may have deleted an entry from `id` on.
    fn has_deletions_from(&self, id: StreamId) -> bool {
        self.head.len > 0 && self.head.max_deleted_id != 0 && id <= self.head.max_deleted_id
    }

    /// The number of entries that were added up to `id`, if that can be known.
    fn added_until(&self, id: StreamId) -> Option<u64> {
        let head = &self.head;
        let trimmed = head.added.saturating_sub(head.len as u64);
        match id {
            _ if head.added == 0 => Some(0),
            _ if head.len == 0 && id <= head.last_id => Some(head.added),
            _ if id != 0 && id < head.max_deleted_id => None,
            _ if id == head.last_id => Some(head.added),
            _ if id > head.last_id.min(head.first_id) || head.max_deleted_id >= head.first_id => None,
            _ => Some(trimmed + u64::from(id == head.first_id)),
        }
    }

    /// Notes that a group has delivered its next entry.
    pub(crate) fn advance(&self, group: &mut Group, id: StreamId) {
        let is_counted = group.last_id >= self.head.first_id && !self.has_deletions_from(group.last_id);
        group.read = group.read.filter(|_| is_counted).map(|read| read + 1).or_else(|| self.added_until(id));
        group.last_id = id;
    }

    /// The number of entries that a group has not delivered yet, if that can be known.
    pub(crate) fn lag(&self, group: &Group) -> Option<i64> {
        let head = &self.head;
        if head.len == 0 || (group.last_id < head.first_id && head.max_deleted_id < head.first_id) {
            return i64::try_from(head.len).ok();
        }
        let read = group.read.filter(|_| !self.has_deletions_from(group.last_id));
        Some(head.added.wrapping_sub(read.or_else(|| self.added_until(group.last_id))?).cast_signed())
    }
}
