//! Finds the rows of damaged values, and repairs them with the rows of another server.
//!
//! A large value is a *record* in a value file, and its row has the record's *address*. Addresses differ between
//! servers, so the row's key identifies the value. A repair overwrites the record in its place. No row changes, and
//! open views read the repaired value, too.
//!
//! Any copy with the same revision will do, so a server that is ahead or lags can help, too. If only a whole state
//! could be repaired, one wrong bit on each of three servers would leave no good copy.
//!
//! A server needs a snapshot if it must apply an entry to a damaged value that the others have already replaced. It
//! also needs one if a value file is missing or truncated, or has a damaged index.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use raftmap_raft::LogIndex;

use crate::disk::{DiskEngine, DiskSnapshot};
use raftmap_state::engine::cleaner::{StoredView, references};
use raftmap_state::engine::maps::Maps;
use raftmap_state::engine::{Engine, Snapshot};
use raftmap_state::error::StateError;
use raftmap_state::error::engine::{EngineError, Quoted};
use raftmap_state::format::layout::{self, Owner, Use};
use raftmap_state::format::versioned::{Holder, key as row_key};
use raftmap_state::format::{Applied, Head, MapRow, table};
use raftmap_state::model::versioned::version::{Change, Effect, Value};
use raftmap_state::{Address, MapId, MapName};

/// A value that is in use, and cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DamagedValue {
    /// The key of its row, for [`DiskEngine::copy_row`] on another server.
    pub row_key: Bytes,
    owner: Owner,
    address: Address,
}

/// A row as all servers agree on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowCopy {
    /// The last entry that the server had applied.
    pub applied: LogIndex,
    /// `None`: it has no such row.
    pub row: Option<Bytes>,
}

/// The result of [`DiskEngine::repair`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair {
    /// The value can be read again, or its row has changed meanwhile.
    Done,
    /// The other server does not have the value yet.
    Behind,
    /// The other server has applied an entry that replaces the value.
    Replaced,
}

/// What a damaged value is to a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The value of a key.
    Key(MapName, Bytes),
    /// An element of this key.
    Element(MapName, Bytes),
    /// A value that this key of the versioned map had before.
    Earlier(Bytes),
    /// It belongs to a key or a map that is being deleted.
    Nothing,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of_map =
            |map: &MapName| if map.is_default() { String::new() } else { format!(" of the map {map}") };
        match self {
            Self::Key(map, key) => write!(f, "the key {}{}", Quoted(key), of_map(map)),
            Self::Element(map, key) => write!(f, "an element of the key {}{}", Quoted(key), of_map(map)),
            Self::Earlier(key) => {
                write!(f, "an earlier value of the key {}{}", Quoted(key), of_map(&MapName::versioned()))
            }
            Self::Nothing => f.write_str("a deleted value"),
        }
    }
}

impl DiskEngine {
    /// How many values reads and checks have found damaged. This does not block.
    pub fn damaged_count(&self) -> usize {
        Owner::ALL.iter().map(|owner| self.store().of(*owner).files().damaged.count()).sum()
    }

    /// Up to `max` damaged values, those with the fewest failed repairs first. It forgets those that are no longer
    /// used, or can be read again. For new ones, it reads the keys of all rows.
    ///
    /// # Errors
    /// If the rows cannot be read.
    pub fn damaged_values(&self, max: usize) -> Result<Vec<DamagedValue>, EngineError> {
        let noted = |owner| {
            let all = self.store().of(owner).files().damaged.all();
            all.into_iter().map(move |(address, record)| (owner, address, record))
        };
        let mut noted: Vec<_> = Owner::ALL.into_iter().flat_map(noted).collect();
        noted.sort_by_key(|(_, _, record)| record.failed_attempts);
        noted.truncate(max);
        let view = self.snapshot();
        let (mut values, mut without_row) = (Vec::new(), Vec::new());
        for (owner, address, record) in noted {
            let files = view.values().of(owner);
            if files.is_readable(address) {
                files.damaged.forget(address);
                continue;
            }
            match record.row_key.map(|row_key| DamagedValue { row_key, owner, address }) {
                Some(value) if value.stored(&view)?.is_some() => values.push(value),
                _ => without_row.push((owner, address)),
            }
        }
        if !without_row.is_empty() {
            let mut rows = find_rows(&view)?;
            for (owner, address) in without_row {
                match rows.remove(&(owner, address)) {
                    Some(row_key) => values.push(DamagedValue { row_key, owner, address }),
                    None => view.values().of(owner).damaged.forget(address),
                }
            }
        }
        Ok(values)
    }

    /// The keys that these values belong to. For elements, it reads the keys of all rows.
    ///
    /// # Errors
    /// If the rows cannot be read.
    pub fn losses(&self, values: &[DamagedValue]) -> Result<Vec<Loss>, StateError> {
        let view = self.snapshot();
        let maps = Maps::load(&view, applied(&view)?.default_map)?;
        let is_of_element = |(map, _): &(MapId, &[u8])| maps.name(*map).is_none();
        let elements =
            values.iter().filter_map(|value| table::decode_map_key(&value.row_key)).filter(is_of_element);
        let mut owners: BTreeMap<MapId, Loss> = elements.map(|(id, _)| (id, Loss::Nothing)).collect();
        if !owners.is_empty() {
            find_owners(&view, &maps, &mut owners)?;
        }
        let loss = |value: &DamagedValue| {
            let Some((id, key)) = table::decode_map_key(&value.row_key) else {
                return value.versioned_loss(&view);
            };
            let of_key = |map: &MapName| Loss::Key(map.clone(), value.row_key.slice_ref(key));
            Ok(maps.name(id).map(of_key).or_else(|| owners.get(&id).cloned()).unwrap_or(Loss::Nothing))
        };
        values.iter().map(loss).collect()
    }

    /// Reads a row for a server whose value is damaged.
    ///
    /// # Errors
    /// If the row or its value cannot be read.
    pub fn copy_row(&self, row_key: &[u8]) -> Result<RowCopy, StateError> {
        let view = self.snapshot();
        let mut row = view.get(row_key)?;
        if let Some(mut holder) = row.clone().map(|row| Holder::decode(row_key, row)).transpose()?.flatten() {
            if let Some(value) = holder.value_mut()
                && let Some(address) = value.address()
            {
                *value = Value::Inline(view.read_values(&[address])?.remove(0));
            }
            holder.omit_copy();
            row = Some(holder.encode());
        }
        Ok(RowCopy { applied: applied(&view)?.position.index, row })
    }

    /// Repairs a value, if the row of another server has it.
    ///
    /// # Errors
    /// If it has the value, but that cannot be stored, for example because its file is missing.
    pub fn repair(&self, value: &DamagedValue, copy: RowCopy) -> Result<Repair, StateError> {
        let view = self.snapshot();
        let Some(stored) = value.stored(&view)? else { return Ok(Repair::Done) };
        let (files, own_applied) = (view.values().of(value.owner), applied(&view)?.position.index);
        // Accept the copy only if it is the same version of the value.
        let content = match (value.owner, copy.row) {
            (_, None) => None,
            (Owner::Versions, Some(row)) => same_version(&value.row_key, stored, row)?,
            // This row has only an address, and so no revision to compare. The copy is right if both servers have
            // applied the same entries, or if it has the record's checksum.
            (Owner::Maps, Some(row)) if layout::bare_pointer_of(&value.row_key, &stored).is_some() => {
                (copy.applied == own_applied || files.has_checksum_of(value.address, &row)).then_some(row)
            }
            (Owner::Maps, Some(row)) => {
                (Head::decode(stored)?.start.revision == MapRow::decode(row.clone())?.revision).then_some(row)
            }
        };
        match content.filter(|content| content.len() == value.address.bytes as usize) {
            Some(content) => {
                files.overwrite(value.address, &content)?;
                Ok(Repair::Done)
            }
            None if copy.applied > own_applied => Ok(Repair::Replaced),
            None => Ok(Repair::Behind),
        }
    }

    /// Tells the threads that wait for this value that an attempt has failed.
    pub fn repair_failed(&self, value: &DamagedValue, is_hopeless: bool) {
        self.store().of(value.owner).files().damaged.attempt_failed(value.address, is_hopeless);
    }

    /// From now on, damaged values read as zeros, and [`Self::damaged_values`] has all that were read. Only for a
    /// [shadow](super::shadow), from which the rest is saved.
    pub fn substitute_damaged_values(&self) {
        Owner::ALL.into_iter().for_each(|owner| self.store().of(owner).files().damaged.use_substitutes());
    }
}

impl DamagedValue {
    /// Its row, if that still refers to it.
    fn stored(&self, view: &DiskSnapshot) -> Result<Option<Bytes>, EngineError> {
        let found = view.stored(&self.row_key, &[&self.row_key[..], &[0]].concat()).next().transpose()?;
        let address = |row: &Bytes| match self.owner {
            Owner::Maps => layout::address_in(row),
            Owner::Versions => Holder::decode(&self.row_key, row.clone()).ok()??.value()?.address(),
        };
        Ok(found.map(|(_, row)| row).filter(|row| address(row) == Some(self.address)))
    }

    fn versioned_loss(&self, view: &DiskSnapshot) -> Result<Loss, StateError> {
        let holder = self.stored(view)?.map(|row| Holder::decode(&self.row_key, row)).transpose()?.flatten();
        Ok(match (holder, row_key::deleted_key(&self.row_key)) {
            (Some(Holder::Change(Change { effect: Effect::Put { key, .. }, .. })), _)
            | (Some(Holder::Version(_)), Some(key)) => Loss::Earlier(key),
            (Some(Holder::Version(_)), None) => {
                Loss::Key(MapName::versioned(), row_key::client_key(&self.row_key))
            }
            _ => Loss::Nothing,
        })
    }
}

fn applied(view: &DiskSnapshot) -> Result<Applied, StateError> {
    let row = view.get(&table::APPLIED_KEY)?.ok_or(StateError::Inconsistent("it has applied no entry"))?;
    Ok(Applied::decode(row)?)
}

/// The rows of all damaged values.
fn find_rows(view: &DiskSnapshot) -> Result<BTreeMap<(Owner, Address), Bytes>, EngineError> {
    let mut rows = BTreeMap::new();
    for reference in references(view, Owner::ALL.map(|owner| view.values().of(owner).damaged.count() > 0))? {
        if let (row_key, Use::Value { owner, address, .. }) = reference?
            && view.values().of(owner).damaged.set_row(address, &row_key)
        {
            rows.insert((owner, address), row_key);
        }
    }
    Ok(rows)
}

/// Finds the keys that have the elements with these IDs.
fn find_owners(
    view: &DiskSnapshot,
    maps: &Maps,
    owners: &mut BTreeMap<MapId, Loss>,
) -> Result<(), StateError> {
    for (id, map) in maps.all() {
        for row in view.stored(&table::map_key(id, &[]), &table::map_end(id)) {
            let (row_key, stored) = row?;
            if layout::bare_pointer_of(&row_key, &stored).is_none()
                && let Some(owner) = Head::decode(stored)?.start.elements.and_then(|id| owners.get_mut(&id))
                && let Some((_, key)) = table::decode_map_key(&row_key)
            {
                *owner = Loss::Element(map.clone(), row_key.slice_ref(key));
            }
        }
    }
    Ok(())
}

/// The value in `copy`, if the two rows of the versioned map are otherwise equal.
fn same_version(row_key: &[u8], stored: Bytes, copy: Bytes) -> Result<Option<Bytes>, StateError> {
    let split = |row| -> Result<_, StateError> {
        let Some(mut holder) = Holder::decode(row_key, row)? else { return Ok((Bytes::new(), None)) };
        let value = holder.value_mut().map(|value| std::mem::replace(value, Value::Inline(Bytes::new())));
        holder.omit_copy();
        Ok((holder.encode(), value))
    };
    Ok(match (split(stored)?, split(copy)?) {
        ((own, _), (other, Some(Value::Inline(value)))) if own == other => Some(value),
        _ => None,
    })
}
