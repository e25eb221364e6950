//! The expiry times of the fields of a hash. Each has two rows: one by its field, and one in the order of time.

use bytes::{Buf, Bytes};
use raftmap_state::redis::row::{BY_FIELD, BY_TIME};

use super::large::{Large, digest_of};
use super::rows::one_step;
use super::{Collection, Form};
use crate::memory::meter;

pub(super) fn field_row(digest: u128) -> Bytes {
    [&[BY_FIELD][..], &digest.to_be_bytes()].concat().into()
}

pub(super) fn time_row(time_ms: u64, digest: u128) -> Bytes {
    [&[BY_TIME][..], &time_ms.to_be_bytes(), &digest.to_be_bytes()].concat().into()
}

fn decode_time_row(mut name: &[u8]) -> Option<(u64, u128)> {
    name.try_get_u8().ok()?;
    name.try_get_u64().ok().zip(name.try_get_u128().ok())
}

impl Large {
    fn expiry(&self, digest: u128) -> Option<u64> {
        (self.expiring > 0).then(|| self.rows.get(&field_row(digest)))??.try_get_u64_le().ok()
    }

    pub(super) fn set_expiry(&mut self, digest: u128, time_ms: Option<u64>) {
        if let Some(before_ms) = self.expiry(digest) {
            self.rows.remove(field_row(digest));
            self.rows.remove(time_row(before_ms, digest));
            self.expiring -= 1;
        }
        if let Some(time_ms) = time_ms {
            self.rows.set(field_row(digest), Bytes::copy_from_slice(&time_ms.to_le_bytes()));
            self.rows.set(time_row(time_ms, digest), Bytes::new());
            self.expiring += 1;
        }
    }

    pub(super) fn next_expiry_ms(&self) -> Option<u64> {
        let (name, _) =
            (self.expiring > 0).then(|| self.rows.range(&[BY_TIME], &[BY_TIME + 1], false).next())??;
        decode_time_row(&name).map(|(time_ms, _)| time_ms)
    }

    /// Removes some of the fields whose time has come.
    pub(super) fn expire(&mut self, now_ms: u64) {
        let due = one_step(self.rows.range(&[BY_TIME], &time_row(now_ms.saturating_add(1), 0), false));
        for (_, digest) in due.iter().filter_map(|(name, _)| decode_time_row(name)) {
            self.remove(digest);
        }
    }
}

impl Collection {
    /// When a field expires, in cluster time.
    pub(crate) fn expiry(&self, field: &[u8]) -> Option<u64> {
        match &self.form {
            Form::Large(large) if large.expiring > 0 => large.expiry(digest_of(field)),
            _ => None,
        }
    }

    /// The expiry times of all fields that have one, in ascending order.
    pub(crate) fn expiry_times(&self) -> impl Iterator<Item = u64> {
        let names = match &self.form {
            Form::Large(large) if large.expiring > 0 => {
                Some(large.rows.names(&[BY_TIME], &[BY_TIME + 1], false))
            }
            _ => None,
        };
        names.into_iter().flatten().filter_map(|name| decode_time_row(&name)).map(|(time_ms, _)| time_ms)
    }

    /// Sets or removes the expiry time of a field that exists.
    pub(crate) fn set_expiry(&mut self, field: &[u8], time_ms: Option<u64>) {
        if time_ms.is_some() {
            self.convert();
        }
        if let Form::Large(large) = &mut self.form
            && !meter::is_short()
        {
            large.set_expiry(digest_of(field), time_ms);
            self.is_changed = true;
        }
    }

    /// Sets a field, which keeps its expiry time.
    pub(crate) fn update(&mut self, field: &Bytes, value: Bytes) {
        let time_ms = self.expiry(field);
        self.set(field.clone(), value);
        if time_ms.is_some() {
            self.set_expiry(field, time_ms);
        }
    }
}
