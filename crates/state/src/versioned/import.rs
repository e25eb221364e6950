//! Adds the keys of another store, with the revisions and leases that they have there.

use super::answer::{Outcome, Rejection};
use super::request::Import;
use super::step::{Applied, Step};
use super::version::{KeyValue, Position, Version};
use crate::engine::Engine;
use crate::format::table;
use crate::format::versioned::key as row_key;

/// Marks the steps of imported versions. Several of them can have the same revision, and so can earlier changes of
/// this map.
const IMPORTED: u64 = 1 << 63;

impl<E: Engine> Step<'_, '_, E> {
    pub(super) fn import(&mut self, Import { revision, part, leases, keys }: &Import) -> Applied<Outcome> {
        let continues = self.counters.revision == *revision && self.counters.compacted == *revision;
        let (start, end) = table::NAMES_SPAN;
        if !continues {
            if self.counters.revision >= *revision || !self.overlay.first_rows(&start, &end, 1)?.is_empty() {
                return Ok(Err(Rejection::InUse));
            }
            self.counters.restart_at(*revision);
        } else if (1..self.counters.import_part).contains(part) {
            return Ok(Err(Rejection::InUse));
        }
        self.counters.import_part = *part;
        if let Err(rejection) = self.check_room_for_leases(leases.len()) {
            return Ok(Err(rejection));
        }
        for (id, ttl_seconds) in leases {
            self.start_lease(*id, *ttl_seconds);
        }
        let mut granted: Vec<i64> = leases.iter().map(|(id, _)| *id).collect();
        granted.sort_unstable();
        for imported in keys {
            let lease = imported.lease;
            if lease != 0 && granted.binary_search(&lease).is_err() && self.leases.get(lease).is_none() {
                return Ok(Err(Rejection::LeaseNotFound));
            }
            match self.current(&imported.key)? {
                None => {}
                Some(old) if old.written.step >= IMPORTED && old.written.revision < imported.mod_revision => {
                    self.erase_imported(&imported.key, &old);
                }
                Some(old) if old.clone().into_key_value(imported.key.clone()) == *imported => continue,
                Some(_) => return Ok(Err(Rejection::InUse)),
            }
            if imported.version > 0 {
                self.add_imported(imported);
            }
        }
        Ok(Ok(Outcome::Done))
    }

    /// Removes all rows of an imported key. It has no history, so no other row refers to them.
    fn erase_imported(&mut self, key: &[u8], old: &Version) {
        self.overlay.remove(row_key::current(key));
        self.overlay.remove(row_key::name(key));
        self.overlay.remove(row_key::change(old.written));
        if old.lease != 0 {
            self.overlay.remove(row_key::leased(old.lease, key));
        }
    }

    fn add_imported(&mut self, imported: &KeyValue) {
        let version = Version {
            created: Position::start_of(imported.create_revision),
            written: Position { revision: imported.mod_revision, step: IMPORTED | self.counters.imported },
            number: imported.version,
            lease: imported.lease,
            previous: None,
            shortcut: None,
            value: imported.value.clone(),
        };
        self.counters.imported += 1;
        self.set(&imported.key, None, version);
    }
}
