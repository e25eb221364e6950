//! Adds the keys of another store, with the revisions and leases that they have there.

use super::step::{Applied, Step};
use crate::engine::Engine;
use crate::format::versioned::key as row_key;
use crate::model::key_range::KeyRange;
use crate::model::versioned::answer::{Outcome, Rejection};
use crate::model::versioned::request::Import;
use crate::model::versioned::version::{IMPORTED, KeyValue, Position, Value, Version};

impl<E: Engine> Step<'_, '_, E> {
    pub(crate) fn import(&mut self, Import { revision, part, leases, keys }: &Import) -> Applied<Outcome> {
        let continues = self.counters.revision == *revision && self.counters.compacted == *revision;
        if !continues {
            self.overlay.order_maps();
            if self.counters.revision >= *revision
                || self.existing(&KeyRange::default()).next().transpose()?.is_some()
            {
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
            match self.remove_if_deleted(&imported.key, self.stored(&imported.key)?) {
                None => {}
                Some(old) if old.written.step >= IMPORTED && old.written.revision < imported.mod_revision => {
                    self.erase_imported(&imported.key, &old);
                }
                Some(old) if self.with_value(imported.key.clone(), old.clone())? == *imported => continue,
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
        if !old.is_of_level_9 {
            return self.remove_rows(key, old);
        }
        // In this order, which the digests of feature level 9 depend on.
        self.overlay.remove(row_key::current(key));
        self.overlay.remove(row_key::name(key));
        self.overlay.remove(row_key::old_change(old.written));
        self.counters.keys = self.counters.keys.saturating_sub(1);
        if old.lease != 0 {
            self.overlay.remove(row_key::leased(old.lease, key));
        }
    }

    fn add_imported(&mut self, imported: &KeyValue) {
        let mut version = Version {
            created: Position::start_of(imported.create_revision),
            written: Position { revision: imported.mod_revision, step: IMPORTED | self.counters.imported },
            number: imported.version,
            lease: imported.lease,
            shortcuts: Vec::new(),
            value: Value::Inline(imported.value.clone()),
            is_of_level_9: false,
        };
        self.counters.imported += 1;
        if self.counters.has_level_10() {
            self.set(&imported.key, None, &mut version);
        } else {
            self.set_at_level_9(&imported.key, None, version);
        }
    }
}
