//! Converts the messages of etcd to operations, and refuses invalid ones as etcd does.

use std::ops::RangeInclusive;

use bytes::Bytes;
use raftmap_etcd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use raftmap_etcd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use raftmap_etcd_proto::etcdserverpb::request_op::Request;
use raftmap_etcd_proto::etcdserverpb::{
    self as pb, DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest,
};
use raftmap_state::KeyRange;
use raftmap_state::versioned::{Compare, Keys, Operand, Put, Query, Relation, SortBy};

use super::operation::{Operation, Range, Txn};
use crate::encoding::format::known;
use crate::error::{self, Error};

/// The keys of a request.
pub(crate) fn keys_of(key: Bytes, range_end: Bytes) -> Result<Keys, Error> {
    match &range_end[..] {
        _ if key.is_empty() => Err(error::EMPTY_KEY),
        [] => Ok(Keys::One(key)),
        [0] => Ok(Keys::Range(KeyRange { start: key, end: Bytes::new() })),
        _ => Ok(Keys::Range(KeyRange { start: key, end: range_end })),
    }
}

/// The revisions between two bounds, of which 0 means none.
fn revisions(min: i64, max: i64) -> RangeInclusive<i64> {
    let or = |bound, none| if bound == 0 { none } else { bound };
    or(min, i64::MIN)..=or(max, i64::MAX)
}

impl Range {
    pub(super) fn new(request: RangeRequest) -> Result<Self, Error> {
        let query = Query {
            keys: keys_of(request.key, request.range_end)?,
            mod_revisions: revisions(request.min_mod_revision, request.max_mod_revision),
            create_revisions: revisions(request.min_create_revision, request.max_create_revision),
            sort_by: match known("sort_target", request.sort_target)? {
                SortTarget::KEY => SortBy::Key,
                SortTarget::VERSION => SortBy::Version,
                SortTarget::CREATE => SortBy::CreateRevision,
                SortTarget::MOD => SortBy::ModRevision,
                SortTarget::VALUE => SortBy::Value,
            },
            descending: known("sort_order", request.sort_order)? == SortOrder::DESCEND,
            limit: usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX),
        };
        Ok(Self {
            query,
            revision: Some(request.revision).filter(|revision| *revision > 0),
            is_serializable: request.serializable,
            keys_only: request.keys_only,
            count_only: request.count_only,
        })
    }
}

impl Operation {
    pub(crate) fn range(request: RangeRequest) -> Result<Self, Error> {
        Range::new(request).map(Self::Range)
    }

    pub(crate) fn put(request: PutRequest) -> Result<Self, Error> {
        let PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease } = request;
        if ignore_value && !value.is_empty() {
            return Err(error::VALUE_PROVIDED);
        }
        if ignore_lease && lease != 0 {
            return Err(error::LEASE_PROVIDED);
        }
        let put =
            Put { key, value: (!ignore_value).then_some(value), lease: (!ignore_lease).then_some(lease) };
        Ok(Self::Put { put, with_previous: prev_kv })
    }

    pub(crate) fn delete(request: DeleteRangeRequest) -> Result<Self, Error> {
        Ok(Self::Delete { keys: keys_of(request.key, request.range_end)?, with_previous: request.prev_kv })
    }

    pub(crate) fn txn(request: TxnRequest) -> Result<Self, Error> {
        let operations = |all: Vec<pb::RequestOp>| all.into_iter().map(operation).collect::<Result<_, _>>();
        Ok(Self::Txn(Txn {
            compares: request.compare.into_iter().map(compare).collect::<Result<_, _>>()?,
            then: operations(request.success)?,
            otherwise: operations(request.failure)?,
        }))
    }
}

fn operation(operation: pb::RequestOp) -> Result<Operation, Error> {
    match operation.request.ok_or(error::KEY_NOT_FOUND)? {
        Request::RequestRange(request) => Operation::range(request),
        Request::RequestPut(request) => Operation::put(request),
        Request::RequestDeleteRange(request) => Operation::delete(request),
        Request::RequestTxn(request) => Operation::txn(request),
    }
}

fn compare(compare: pb::Compare) -> Result<Compare, Error> {
    let relation = match known("result", compare.result)? {
        CompareResult::EQUAL => Relation::Equal,
        CompareResult::NOT_EQUAL => Relation::NotEqual,
        CompareResult::LESS => Relation::Less,
        CompareResult::GREATER => Relation::Greater,
    };
    let target = known("target", compare.target)?;
    let (field, number, value) = match compare.target_union {
        None => (target, 0, Bytes::new()),
        Some(TargetUnion::Version(number)) => (CompareTarget::VERSION, number, Bytes::new()),
        Some(TargetUnion::CreateRevision(number)) => (CompareTarget::CREATE, number, Bytes::new()),
        Some(TargetUnion::ModRevision(number)) => (CompareTarget::MOD, number, Bytes::new()),
        Some(TargetUnion::Lease(number)) => (CompareTarget::LEASE, number, Bytes::new()),
        Some(TargetUnion::Value(value)) => (CompareTarget::VALUE, 0, value),
    };
    // etcd would compare with 0 instead, which is not what the client means.
    if field != target && (number != 0 || !value.is_empty()) {
        return Err(Error::invalid(format!(
            "a comparison has the target {target:?}, but an operand for {field:?}"
        )));
    }
    let operand = match target {
        CompareTarget::VERSION => Operand::Version(number),
        CompareTarget::CREATE => Operand::CreateRevision(number),
        CompareTarget::MOD => Operand::ModRevision(number),
        CompareTarget::LEASE => Operand::Lease(number),
        CompareTarget::VALUE => Operand::Value(value),
    };
    Ok(Compare { keys: keys_of(compare.key, compare.range_end)?, relation, operand })
}
