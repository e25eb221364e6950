//! Converts the messages of the services `Transactions`, `RangeTransactions` and `Turns`, as [`super::convert`] does for `Map`.

use bytes::Bytes;
use raftmap_proto::v1;
use raftmap_raft::LogIndex;
use raftmap_state::validate::{InvalidRequest, RequestLimits};
use raftmap_state::{Get, KeyRange, MapName, MapRange, MapTxn, RangeCondition, TurnId, TxnAnswer};

use super::convert::{condition, get_results, operation, session_tag};
use crate::api::Failure;
use crate::api::map_txns::{ClientTurn, MultiCommit, MultiGet, MultiGetAnswer, TurnRequest};

fn map_range(map: &str, start: Bytes, end: Bytes) -> Result<MapRange, Failure> {
    Ok(MapRange { map: MapName::new(map)?, range: KeyRange { start, end } })
}

pub(crate) fn get(
    maps: Vec<v1::MapKeys>,
    ranges: Vec<v1::MapRange>,
    limits: &RequestLimits,
) -> Result<MultiGet, Failure> {
    let gets = maps.into_iter().map(|v1::MapKeys { keys, map }| Ok((MapName::new(&map)?, Get { keys })));
    let ranges = ranges.into_iter().map(|v1::MapRange { start, end, map }| map_range(&map, start, end));
    Ok(MultiGet::new(gets.collect::<Result<_, Failure>>()?, ranges.collect::<Result<_, _>>()?, limits)?)
}

/// The keys to read, and the turn for them.
pub(crate) fn take(
    turn: u64,
    maps: Vec<v1::TurnKeys>,
    limits: &RequestLimits,
) -> Result<(MultiGet, TurnRequest), Failure> {
    if turn == 0 {
        return Err(
            InvalidRequest::Number { field: "turn", reason: "must be a random number, and not 0" }.into()
        );
    }
    let (mut read, mut written, mut ranges) = (Vec::new(), Vec::new(), Vec::new());
    for keys in maps {
        let name = MapName::new(&keys.map)?;
        for v1::KeyRange { start, end } in keys.ranges {
            ranges.push(MapRange { map: name.clone(), range: KeyRange { start, end } });
        }
        for (gets, keys) in [(&mut read, keys.read), (&mut written, keys.written)] {
            gets.extend((!keys.is_empty()).then(|| (name.clone(), Get { keys })));
        }
    }
    if !written.is_empty() {
        limits.check_map_gets(&written)?;
    }
    // The ranges are only claimed. The caller reads them afterwards.
    let MultiGet { gets, ranges } = MultiGet::new(read, ranges, limits)?;
    Ok((MultiGet { gets, ranges: Vec::new() }, TurnRequest { id: Some(TurnId(turn)), written, ranges }))
}

pub(crate) fn get_response(
    request_id: String,
    got: MultiGetAnswer,
) -> (v1::MultiGetResponse, Option<ClientTurn>) {
    let response = v1::MultiGetResponse {
        request_id,
        revision: got.answer.revision.0,
        results: get_results(got.answer.records),
        cluster_time_ms: got.cluster_time_ms,
        turn: got.turn.as_ref().map_or(0, |turn| turn.id().0),
    };
    (response, got.turn)
}

pub(crate) fn range_get_response(request_id: String, got: MultiGetAnswer) -> v1::RangeGetResponse {
    let states = got.ranges.iter().map(|it| v1::RangeState { keys: it.keys, newest_revision: it.newest.0 });
    v1::RangeGetResponse {
        request_id,
        revision: got.answer.revision.0,
        results: get_results(got.answer.records),
        cluster_time_ms: got.cluster_time_ms,
        ranges: states.collect(),
    }
}

pub(crate) fn without_ranges(request: v1::MultiCommitRequest) -> v1::RangeCommitRequest {
    let v1::MultiCommitRequest { request_id, maps, session, turn } = request;
    v1::RangeCommitRequest { request_id, maps, session, turn, ranges: Vec::new() }
}

fn range_condition(condition: v1::RangeCondition) -> Result<RangeCondition, Failure> {
    let v1::RangeCondition { start, end, keys, revision, count_only, map } = condition;
    if revision == 0 {
        let reason = "must be the revision at which the range was read";
        return Err(InvalidRequest::Number { field: "ranges.revision", reason }.into());
    }
    Ok(RangeCondition {
        of: map_range(&map, start, end)?,
        keys,
        revision: LogIndex(revision),
        is_count_only: count_only,
    })
}

pub(crate) fn commit(
    request: v1::RangeCommitRequest,
    limits: &RequestLimits,
) -> Result<MultiCommit, Failure> {
    let part = |v1::MapChanges { conditions, then, map }| {
        Ok(MapTxn {
            map: MapName::new(&map)?,
            conditions: conditions.into_iter().map(condition).collect::<Result<_, _>>()?,
            then: then.into_iter().map(|it| operation(it, "then.operation")).collect::<Result<_, _>>()?,
        })
    };
    let parts = request.maps.into_iter().map(part).collect::<Result<_, Failure>>()?;
    let turn = (request.turn != 0).then_some(TurnId(request.turn));
    let ranges = request.ranges.into_iter().map(range_condition).collect::<Result<_, _>>()?;
    Ok(MultiCommit::new(parts, ranges, session_tag(request.session.into_option()), turn, limits)?)
}

pub(crate) fn commit_response(request_id: String, answer: &TxnAnswer) -> v1::MultiCommitResponse {
    v1::MultiCommitResponse {
        request_id,
        revision: answer.revision.0,
        succeeded: answer.succeeded,
        results: get_results(answer.results.iter().map(|result| result.record().cloned()).collect()),
    }
}
