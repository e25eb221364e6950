//! Validates requests to the versioned map before they are proposed.

use super::write::leases::TTL_SECONDS_MAX;
use crate::model::invalid_request::{InvalidRequest, at_most};
use crate::model::versioned::request::{Import, Keys, NESTING_MAX, Operand, Operation, Request, Txn};
use crate::validate::{KEY_BYTES_CEILING, RequestLimits, VALUE_BYTES_CEILING};

/// The highest revision of an import. It leaves room for all later revisions.
const REVISION_MAX: i64 = i64::MAX / 2;

impl RequestLimits {
    /// Checks a request to the versioned map. As in etcd, a value is only limited by the size of its request.
    ///
    /// # Errors
    /// The first violation.
    pub fn check_versioned(&self, request: &Request) -> Result<(), InvalidRequest> {
        let mut total = Total { limits: self, items: 0, bytes: 0 };
        match request {
            Request::Txn(txn) => total.txn(txn, 1),
            Request::Import(import) => total.import(import),
            Request::Grant { lease, ttl_seconds } => check_lease(*lease, *ttl_seconds),
            Request::Compact(_) | Request::Purge(_) | Request::Renew(_) | Request::Revoke(_) => Ok(()),
        }
    }

    /// Checks the keys of a read or a watch of the versioned map.
    ///
    /// # Errors
    /// If a key is empty or too long.
    pub fn check_keys(&self, keys: &Keys) -> Result<(), InvalidRequest> {
        Total { limits: self, items: 0, bytes: 0 }.keys(keys)
    }
}

fn check_lease(id: i64, ttl_seconds: u64) -> Result<(), InvalidRequest> {
    if id == 0 || ttl_seconds == 0 {
        return Err(InvalidRequest::Number { field: "lease", reason: "needs an ID and a time to live" });
    }
    at_most("ttl", ttl_seconds, TTL_SECONDS_MAX, "seconds")
}

/// Adds up the size of a request while it is checked.
struct Total<'a> {
    limits: &'a RequestLimits,
    items: usize,
    bytes: usize,
}

impl Total<'_> {
    fn items(&mut self, count: usize) -> Result<(), InvalidRequest> {
        self.items += count;
        at_most("operations", self.items as u64, self.limits.operations_max as u64, "keys and operations")
    }

    fn bytes(&mut self, bytes: &[u8]) -> Result<(), InvalidRequest> {
        self.bytes += bytes.len();
        let limit = self.limits.request_bytes_max.min(VALUE_BYTES_CEILING);
        at_most("request", self.bytes as u64, limit as u64, "bytes")
    }

    /// Adds a key, which may be `extra_bytes` longer than the limit.
    fn bound(&mut self, key: &[u8], extra_bytes: usize) -> Result<(), InvalidRequest> {
        let limit = self.limits.key_bytes_max.min(KEY_BYTES_CEILING) + extra_bytes;
        at_most("key", key.len() as u64, limit as u64, "bytes")?;
        self.bytes(key)
    }

    fn key(&mut self, key: &[u8]) -> Result<(), InvalidRequest> {
        if key.is_empty() { Err(InvalidRequest::Empty { field: "key" }) } else { self.bound(key, 0) }
    }

    fn keys(&mut self, keys: &Keys) -> Result<(), InvalidRequest> {
        match keys {
            Keys::One(key) => self.key(key),
            // A range can start right after the longest key: at that key plus a zero byte.
            Keys::Range(range) => {
                [&range.start, &range.end].into_iter().try_for_each(|key| self.bound(key, 1))
            }
        }
    }

    fn txn(&mut self, txn: &Txn, depth: usize) -> Result<(), InvalidRequest> {
        at_most("txn", depth as u64, NESTING_MAX as u64, "levels of nesting")?;
        self.items(txn.compares.len() + txn.then.len() + txn.otherwise.len())?;
        for compare in &txn.compares {
            self.keys(&compare.keys)?;
            if let Operand::Value(value) = &compare.operand {
                self.bytes(value)?;
            }
        }
        txn.operations().try_for_each(|operation| match operation {
            Operation::Put(put) => {
                self.key(&put.key)?;
                self.bytes(put.value.as_deref().unwrap_or_default())
            }
            Operation::Delete(keys) => self.keys(keys),
            Operation::CheckRevision(_) => Ok(()),
            Operation::Txn(nested) => self.txn(nested, depth + 1),
        })
    }

    fn import(&mut self, Import { revision, leases, keys, .. }: &Import) -> Result<(), InvalidRequest> {
        if !(2..=REVISION_MAX).contains(revision) {
            return Err(InvalidRequest::Number { field: "revision", reason: "must be from 2 to 2^62" });
        }
        self.items(leases.len() + keys.len())?;
        leases.iter().try_for_each(|(id, ttl_seconds)| check_lease(*id, *ttl_seconds))?;
        for imported in keys {
            self.key(&imported.key)?;
            self.bytes(&imported.value)?;
            let is_in_order = (1..=imported.mod_revision).contains(&imported.create_revision);
            let is_deletion = imported.create_revision == 0 && imported.version == 0;
            let is_valid = is_deletion || (is_in_order && imported.version > 0);
            if !is_valid || imported.mod_revision >= *revision {
                let reason = "need 0 < create_revision <= mod_revision < revision, and a version above 0; in a \
                              deletion, create_revision and version are 0";
                return Err(InvalidRequest::Number { field: "keys", reason });
            }
        }
        Ok(())
    }
}
