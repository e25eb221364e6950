//! Operations on keys: what the versioned map must do for them, and what their responses include.

use std::collections::BTreeSet;

use raftmap_node::api::{Code, Failure};
use raftmap_node::users::MapRights;
use raftmap_state::validate::RequestLimits;
use raftmap_state::versioned::{self, Compare, Keys, Put, Query, TxnOutcome};

use crate::call::MANY_KEYS;
use crate::error::{self, Error};

/// Each range can have all keys, and the comparisons of a write delay all other writes. So a request can only have as
/// many as etcd allows in each of its lists: this number, or a higher `--max-txn-ops`.
const RANGES_MAX: usize = 128;

/// The numbers of comparisons and operations in a request.
#[derive(Default)]
struct Parts {
    all: usize,
    range_compares: usize,
    range_reads: usize,
}

/// A request, or a part of a transaction.
#[derive(Debug)]
pub(crate) enum Operation {
    Range(Range),
    Put { put: Put, with_previous: bool },
    Delete { keys: Keys, with_previous: bool },
    Txn(Txn),
}

#[derive(Debug)]
pub(crate) struct Range {
    pub(super) query: Query,
    /// `None`: the current one.
    pub(super) revision: Option<i64>,
    pub(super) is_serializable: bool,
    pub(super) keys_only: bool,
    pub(super) count_only: bool,
}

#[derive(Debug)]
pub(crate) struct Txn {
    pub(super) compares: Vec<Compare>,
    pub(super) then: Vec<Operation>,
    pub(super) otherwise: Vec<Operation>,
}

impl Txn {
    pub(super) fn branch(&self, succeeded: bool) -> &[Operation] {
        if succeeded { &self.then } else { &self.otherwise }
    }

    fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.then.iter().chain(&self.otherwise)
    }
}

fn weight(keys: &Keys) -> usize {
    match keys {
        Keys::One(_) => 1,
        Keys::Range(_) => MANY_KEYS,
    }
}

fn sum(weights: impl Iterator<Item = usize>) -> usize {
    weights.fold(0, usize::saturating_add)
}

impl Operation {
    pub(super) fn is_read_only(&self) -> bool {
        match self {
            Self::Range(_) => true,
            Self::Put { .. } | Self::Delete { .. } => false,
            Self::Txn(txn) => txn.operations().all(Self::is_read_only),
        }
    }

    /// Whether the client allows a stale read. For that, a transaction needs serializable ranges, and nothing else.
    pub(super) fn is_serializable(&self) -> bool {
        match self {
            Self::Range(range) => range.is_serializable,
            Self::Put { .. } | Self::Delete { .. } => false,
            Self::Txn(txn) => {
                txn.operations().next().is_some() && txn.operations().all(Self::is_serializable)
            }
        }
    }

    /// Checks the limits that the node does not check for a write: those of reads, and `--max-txn-ops`.
    pub(super) fn check_limits(
        &self,
        limits: &RequestLimits,
        max_txn_ops: Option<usize>,
    ) -> Result<(), Error> {
        let ranges_max = max_txn_ops.unwrap_or(0).max(RANGES_MAX);
        let mut parts = Parts::default();
        self.count_parts(limits, &mut parts)?;
        if parts.all > limits.operations_max
            || parts.range_compares > ranges_max
            || parts.range_reads > ranges_max.saturating_mul(2)
        {
            // As a failure, it is counted.
            return Err(Failure::not_applied(Code::TooLarge, "too many operations")
                .in_field("operations")
                .into());
        }
        max_txn_ops.map_or(Ok(()), |max| self.check_branches(max))
    }

    /// Checks etcd's limit for each list of a transaction. A nested one has what the longest list leaves.
    fn check_branches(&self, operations_max: usize) -> Result<(), Error> {
        let Self::Txn(txn) = self else { return Ok(()) };
        let longest = txn.compares.len().max(txn.then.len()).max(txn.otherwise.len());
        let left = operations_max.checked_sub(longest).ok_or(error::TOO_MANY_OPERATIONS)?;
        txn.operations().try_for_each(|operation| operation.check_branches(left))
    }

    /// Checks the keys that are read, and counts the comparisons and operations within this one.
    fn count_parts(&self, limits: &RequestLimits, parts: &mut Parts) -> Result<(), Error> {
        match self {
            Self::Range(range) => {
                limits.check_keys(&range.query.keys)?;
                parts.range_reads += usize::from(matches!(range.query.keys, Keys::Range(_)));
            }
            Self::Put { .. } | Self::Delete { .. } => {}
            Self::Txn(txn) => {
                for compare in &txn.compares {
                    limits.check_keys(&compare.keys)?;
                    parts.range_compares += usize::from(matches!(compare.keys, Keys::Range(_)));
                }
                parts.all += txn.compares.len() + txn.operations().count();
                txn.operations().try_for_each(|operation| operation.count_parts(limits, parts))?;
            }
        }
        Ok(())
    }

    /// Adds the leases to which it may attach keys.
    pub(super) fn add_leases(&self, leases: &mut BTreeSet<i64>) {
        match self {
            Self::Put { put, .. } => leases.extend(put.lease.filter(|lease| *lease != 0)),
            Self::Range(_) | Self::Delete { .. } => {}
            Self::Txn(txn) => txn.operations().for_each(|operation| operation.add_leases(leases)),
        }
    }

    /// Checks that a user may run the operation, whichever branches are taken.
    pub(super) fn check_rights(&self, rights: &MapRights) -> Result<(), Failure> {
        let change = |keys: &Keys, with_previous: bool| {
            rights.check_write_keys(keys)?;
            if with_previous { rights.check_read_keys(keys) } else { Ok(()) }
        };
        match self {
            Self::Range(range) => rights.check_read_keys(&range.query.keys),
            Self::Put { put, with_previous } => change(&Keys::One(put.key.clone()), *with_previous),
            Self::Delete { keys, with_previous } => change(keys, *with_previous),
            Self::Txn(txn) => {
                txn.compares.iter().try_for_each(|compare| rights.check_read_keys(&compare.keys))?;
                txn.operations().try_for_each(|operation| operation.check_rights(rights))
            }
        }
    }

    /// The transaction for the versioned map.
    pub(super) fn to_txn(&self) -> versioned::Txn {
        let convert = |operations: &[Self]| operations.iter().filter_map(Self::to_versioned).collect();
        match self {
            Self::Txn(Txn { compares, then, otherwise }) => versioned::Txn {
                compares: compares.clone(),
                then: convert(then),
                otherwise: convert(otherwise),
            },
            other => {
                versioned::Txn { then: convert(std::slice::from_ref(other)), ..versioned::Txn::default() }
            }
        }
    }

    fn to_versioned(&self) -> Option<versioned::Operation> {
        match self {
            Self::Range(range) => range.revision.map(versioned::Operation::CheckRevision),
            Self::Put { put, .. } => Some(versioned::Operation::Put(put.clone())),
            Self::Delete { keys, .. } => Some(versioned::Operation::Delete(keys.clone())),
            Self::Txn(_) => Some(versioned::Operation::Txn(self.to_txn())),
        }
    }

    /// About how many keys are read at most for the comparisons and the response.
    pub(super) fn keys_read(&self) -> usize {
        match self {
            // Even for one key, a read in the past visits the deletions since.
            Self::Range(Range { revision: Some(_), .. }) => MANY_KEYS,
            Self::Range(range) => weight(&range.query.keys),
            Self::Put { with_previous, .. } => usize::from(*with_previous),
            Self::Delete { keys, with_previous } => weight(keys) * usize::from(*with_previous),
            Self::Txn(txn) => {
                let compares = txn.compares.iter().map(|compare| weight(&compare.keys));
                sum(compares.chain(txn.operations().map(Self::keys_read)))
            }
        }
    }

    /// About how many keys are read for the response after this outcome.
    pub(super) fn keys_read_by(&self, outcome: &TxnOutcome) -> usize {
        self.keys_read_in(&mut outcome.branches.iter())
    }

    fn keys_read_in(&self, branches: &mut std::slice::Iter<'_, bool>) -> usize {
        let Self::Txn(txn) = self else { return self.keys_read() };
        let branch = txn.branch(branches.next() == Some(&true));
        sum(branch.iter().map(|operation| operation.keys_read_in(branches)))
    }
}
