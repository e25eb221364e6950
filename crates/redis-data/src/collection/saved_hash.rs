//! Tells whether a hash differs from an earlier state only in its layout, or by fields that have expired or were renewed.

use bytes::{Buf, Bytes};
use raftmap_state::redis::header::{self, due_ms};
use raftmap_state::redis::kind::{HEADER_BYTES, Kind, Layout, Type, parse_header};
use raftmap_state::redis::row::{BY_FIELD, BY_TIME, ITEMS};
use raftmap_state::{ElementView, ElementsId, Engine, MapName, Reader, Record, StateError};

use super::field_expiry::{field_row, time_row};
use super::large::{Element, digest_in, digest_of, row_name};
use crate::codec::{take_bytes, take_u64};

/// The earlier state. It sees the later one piece by piece, and keeps none of it.
pub struct SavedHash<E: Engine> {
    view: ElementView<E>,
    elements: ElementsId,
    now_ms: u64,
    /// The number of fields whose time has not passed, and how many of them the later state has.
    live: u64,
    seen: u64,
    differs: bool,
    has_expiring_fields: bool,
}

impl<E: Engine> SavedHash<E> {
    /// `None` if comparing bytes is enough: unless the record is the header of a hash, and has expiring fields or
    /// another layout than the `later` one.
    ///
    /// # Errors
    /// If the state cannot be read.
    pub fn of(
        state: &Reader<E>,
        map: &MapName,
        Record { key, value, .. }: &Record,
        later: Option<&Record>,
        now_ms: u64,
    ) -> Result<Option<Self>, StateError> {
        let header = parse_header(value);
        let has_rows =
            matches!(header, Some((Type::Collection(Kind::Hash), Layout::Rows | Layout::Extended)));
        if !has_rows || (due_ms(value).is_none() && later.is_none_or(|it| parse_header(&it.value) == header))
        {
            return Ok(None);
        }
        let view = state.open_element_view()?;
        let Some((_, Some(elements))) = view.get(view.map(map)?, key)? else { return Ok(None) };
        let mut live = header::len(value).unwrap_or(0) as u64;
        for expired in view.elements(elements, (&[BY_TIME], &time_row(now_ms.saturating_add(1), 0)), false)? {
            live = expired.map(|_| live.saturating_sub(1))?;
        }
        let has_expiring_fields = due_ms(value).is_some();
        Ok(Some(Self { view, elements, now_ms, live, seen: 0, differs: false, has_expiring_fields }))
    }

    /// Whether a field of the earlier state has an expiry time.
    pub fn has_expiring_fields(&self) -> bool {
        self.has_expiring_fields
    }

    /// Whether the times of all fields have passed.
    pub fn has_expired(&self) -> bool {
        self.live == 0
    }

    /// Whether the later state has all fields that should be left, no new ones, and no earlier times.
    pub fn is_intact(&self) -> bool {
        !self.differs && self.seen == self.live
    }

    /// Takes the value of the later state.
    ///
    /// # Errors
    /// If the earlier state cannot be read.
    pub fn see_value(&mut self, value: &Bytes) -> Result<(), StateError> {
        match parse_header(value) {
            Some((Type::Collection(Kind::Hash), Layout::Inline)) => {
                let rest = &mut value.slice(HEADER_BYTES..);
                while let Some((name, value)) = take_bytes(rest).zip(take_bytes(rest)) {
                    self.see_element(&row_name(digest_of(&name)), Element::encode_whole(&name, &value))?;
                }
            }
            Some((Type::Collection(Kind::Hash), _)) => {}
            _ => self.differs = true,
        }
        Ok(())
    }

    /// Takes an element of the later state.
    ///
    /// # Errors
    /// If the earlier state cannot be read.
    pub fn see_element(&mut self, name: &[u8], mut value: Bytes) -> Result<(), StateError> {
        let Some(kind @ (ITEMS | BY_FIELD)) = name.first().copied().filter(|_| !self.differs) else {
            return Ok(());
        };
        let saved_time = self.view.element(self.elements, &field_row(digest_in(name)))?;
        let saved_ms = saved_time.and_then(|mut time| take_u64(&mut time)).unwrap_or(u64::MAX);
        // As for keys, whatever has taken the place of an expired field is no damage.
        if saved_ms <= self.now_ms {
            return Ok(());
        }
        if kind == ITEMS {
            self.seen += 1;
            self.differs = self.view.element(self.elements, name)? != Some(value);
        } else {
            self.differs = value.try_get_u64_le().unwrap_or(0) < saved_ms;
        }
        Ok(())
    }
}
