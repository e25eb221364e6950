//! Converts the messages of `map.proto` to the types of [`crate::api`] and back.
//!
//! Converted requests are valid: sizes, counts and names are within the node's limits. Keys and values are moved, never
//! copied.

use std::num::NonZeroU64;
use std::time::{Duration, Instant};

use buffa::Message as _;
use raftmap_proto::v1;
use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::tagged_response::Response;
use raftmap_raft::{LogIndex, NodeId};
use raftmap_state::validate::{InvalidRequest, RequestLimits, check_member_address};
use raftmap_state::versioned::{Import, KeyValue};
use raftmap_state::{
    AddEntry, Answer, ChangeCause, Condition, Delete, DeleteAnswer, DropMapAnswer, ElementChanges,
    ElementsEntry, Expected, ExpireAtEntry, ExtendEntry, Get, GetAnswer, KeyCount, KeyRange, MapChange,
    MapName, MemberAddress, Operation, OperationResult, PublishEntry, Put, PutAnswer, PutEntry, Record,
    RenameEntry, Scan, SessionId, SessionOpened, SessionTag, Txn, TxnAnswer, Watch, WatchFrom, WatchPage,
    WriteRequest,
};

use crate::api::{
    Call, Checked, Consistency, Failure, GetValueInput, ReadOptions, ScanInput, ScanPage, WatchInput,
    WriteInput, check_ordinary,
};
use crate::front::port::arrival::Arrival;
use crate::front::port::client_text::REQUEST_ID_BYTES_MAX;
use crate::observe::traces::Tracer;

/// For fuzz tests: decodes `bytes` as a request, which must not panic. The first byte selects the format: a binary
/// `Pipeline` message, or a single call in JSON.
pub fn fuzz_request(bytes: &[u8]) {
    let Some((kind, bytes)) = bytes.split_first() else { return };
    let now = Instant::now();
    let arrival = &Arrival::new(&Tracer::off(), now, || None, "");
    let limits = &RequestLimits::default();
    let display = |error: serde_json::Error| drop(error.to_string());
    match kind % 7 {
        0 => {
            let Ok(message) = v1::PipelineRequest::decode_from_slice(bytes) else { return };
            for tagged in message.requests {
                drop(tagged.request.map(|request| input(request, arrival, limits)));
            }
        }
        1 => {
            serde_json::from_slice(bytes).map_or_else(display, |request| drop(get(request, arrival, limits)))
        }
        2 => {
            serde_json::from_slice(bytes).map_or_else(display, |request| drop(put(request, arrival, limits)))
        }
        3 => serde_json::from_slice(bytes)
            .map_or_else(display, |request| drop(delete(request, arrival, limits))),
        4 => {
            serde_json::from_slice(bytes).map_or_else(display, |request| drop(txn(request, arrival, limits)))
        }
        5 => serde_json::from_slice(bytes).map_or_else(display, |request| drop(watch(request, arrival))),
        _ => serde_json::from_slice(bytes)
            .map_or_else(display, |request| drop(scan(request, 1, arrival, limits))),
    }
}

/// The addresses of the server to add.
pub(crate) fn member_address(request: v1::AddMemberRequest) -> Result<MemberAddress, Failure> {
    let Some(v1::MemberAddresses { id, peer_address, client_address, .. }) = request.member.into_option()
    else {
        return Err(InvalidRequest::Unset { field: "member" }.into());
    };
    let replaces = Some(NodeId(request.replaces)).filter(|id| id.0 > 0);
    let member_address = MemberAddress { node_id: NodeId(id), peer_address, client_address, replaces };
    check_member_address(&member_address)?;
    Ok(member_address)
}

/// The ID, deadline and trace of a request.
pub(crate) fn call(request_id: String, arrival: &Arrival) -> Result<Call, Failure> {
    if request_id.len() > REQUEST_ID_BYTES_MAX {
        return Err(InvalidRequest::TooLarge {
            field: "request_id",
            actual: request_id.len() as u64,
            limit: REQUEST_ID_BYTES_MAX as u64,
            unit: "bytes",
        }
        .into());
    }
    Ok(Call { request_id, deadline: arrival.deadline, trace: arrival.trace() })
}

/// A request of a `Pipeline` stream.
pub(crate) enum Input {
    Get(Checked<GetValueInput>),
    /// A write, and how long it may wait for its conditions.
    Write(Checked<WriteInput>, Duration),
}

impl Input {
    /// The size that is counted while the request is in memory.
    pub(crate) fn size_bytes(&self) -> usize {
        match self {
            Self::Get(get) => get.input().get.size_bytes(),
            Self::Write(write, _) => write.input().request.size_bytes(),
        }
    }
}

pub(crate) fn input(request: Request, arrival: &Arrival, limits: &RequestLimits) -> Result<Input, Failure> {
    match request {
        Request::Get(request) => get(request, arrival, limits).map(Input::Get),
        Request::Put(request) => put(request, arrival, limits).map(|put| Input::Write(put, Duration::ZERO)),
        Request::Delete(request) => {
            delete(request, arrival, limits).map(|delete| Input::Write(delete, Duration::ZERO))
        }
        Request::DropMap(request) => {
            drop_map(request, arrival, limits).map(|drop_map| Input::Write(drop_map, Duration::ZERO))
        }
        Request::Txn(request) => {
            txn_and_wait(request, arrival, limits).map(|(txn, wait)| Input::Write(txn, wait))
        }
    }
}

pub(crate) fn get(
    request: v1::GetRequest,
    arrival: &Arrival,
    limits: &RequestLimits,
) -> Result<Checked<GetValueInput>, Failure> {
    let options = read_options(request.consistency, request.min_revision)?;
    let call = call(request.request_id, arrival)?;
    let input = GetValueInput { get: Get { keys: request.keys }, options, call };
    Ok(Checked::get(MapName::new(&request.map)?, input, limits)?)
}

pub(crate) fn put(
    request: v1::PutRequest,
    arrival: &Arrival,
    limits: &RequestLimits,
) -> Result<Checked<WriteInput>, Failure> {
    let call = call(request.request_id, arrival)?;
    let entries = request.entries.into_iter().map(put_entry).collect();
    let put = Put { entries, return_previous: request.return_previous };
    let session = session_tag(request.session.into_option());
    let input = WriteInput { request: WriteRequest::Put(put), session, call };
    Ok(Checked::write(MapName::new(&request.map)?, input, limits)?)
}

pub(crate) fn delete(
    request: v1::DeleteRequest,
    arrival: &Arrival,
    limits: &RequestLimits,
) -> Result<Checked<WriteInput>, Failure> {
    let call = call(request.request_id, arrival)?;
    let delete = Delete { keys: request.keys, return_previous: request.return_previous };
    let session = session_tag(request.session.into_option());
    let input = WriteInput { request: WriteRequest::Delete(delete), session, call };
    Ok(Checked::write(MapName::new(&request.map)?, input, limits)?)
}

pub(crate) fn drop_map(
    request: v1::DropMapRequest,
    arrival: &Arrival,
    limits: &RequestLimits,
) -> Result<Checked<WriteInput>, Failure> {
    let call = call(request.request_id, arrival)?;
    let session = session_tag(request.session.into_option());
    let input = WriteInput { request: WriteRequest::DropMap, session, call };
    Ok(Checked::write(MapName::new(&request.map)?, input, limits)?)
}

/// Checks how long a transaction or a watch may wait. The limit exists because proxies close connections that stay
/// silent for long.
fn wait(wait_ms: u32) -> Result<Duration, Failure> {
    const WAIT_MS_MAX: u32 = 60_000;
    if wait_ms > WAIT_MS_MAX {
        let (actual, limit) = (wait_ms.into(), WAIT_MS_MAX.into());
        return Err(InvalidRequest::TooLarge { field: "wait_ms", actual, limit, unit: "ms" }.into());
    }
    Ok(Duration::from_millis(wait_ms.into()))
}

/// Returns the transaction, and how long it may wait until its conditions hold.
pub(crate) fn txn_and_wait(
    request: v1::TxnRequest,
    arrival: &Arrival,
    limits: &RequestLimits,
) -> Result<(Checked<WriteInput>, Duration), Failure> {
    let wait = wait(request.wait_ms)?;
    if !wait.is_zero() && !request.otherwise.is_empty() {
        let reason = "must be empty if the transaction waits";
        return Err(InvalidRequest::Number { field: "otherwise", reason }.into());
    }
    Ok((txn(request, arrival, limits)?, wait))
}

/// Returns the map, the watch, and how long a page may wait for a change.
pub(crate) fn watch(
    request: v1::WatchRequest,
    arrival: &Arrival,
) -> Result<(MapName, WatchInput, Duration), Failure> {
    let wait = wait(request.wait_ms)?;
    let call = call(request.request_id, arrival)?;
    let from = match (request.from, request.after) {
        (position, _) if !position.is_empty() => WatchFrom::Place(position),
        (_, 0) => WatchFrom::Records,
        (_, after) => WatchFrom::After(LogIndex(after)),
    };
    let range = |v1::KeyRange { start, end, .. }| KeyRange { start, end };
    let ranges = request.ranges.into_iter().map(range).collect();
    let watch = Watch { ranges, keys_only: request.keys_only, messages: request.messages, from };
    let map = MapName::new(&request.map)?;
    check_ordinary(&map)?;
    Ok((map, WatchInput { watch, call }, wait))
}

pub(crate) fn watch_response(page: WatchPage) -> v1::WatchResponse {
    v1::WatchResponse {
        reset: page.reset,
        changes: page.changes.into_iter().map(change).collect(),
        through: page.through.map_or(0, |through| through.0),
        cluster_time_ms: page.expired_ms,
        next: page.next.unwrap_or_default(),
    }
}

fn change(MapChange { revision, cause, record }: MapChange) -> v1::Change {
    let cause = match cause {
        ChangeCause::Put => v1::change::Cause::PUT,
        ChangeCause::Extended => v1::change::Cause::EXTENDED,
        ChangeCause::Deleted => v1::change::Cause::DELETED,
        ChangeCause::Expired => v1::change::Cause::EXPIRED,
        ChangeCause::Published => v1::change::Cause::PUBLISHED,
    };
    v1::Change { revision: revision.0, cause: cause.into(), entry: entry(record).into() }
}

pub(crate) fn txn(
    request: v1::TxnRequest,
    arrival: &Arrival,
    limits: &RequestLimits,
) -> Result<Checked<WriteInput>, Failure> {
    let call = call(request.request_id, arrival)?;
    let operations = |operations: Vec<v1::Operation>, field| {
        operations.into_iter().map(|message| operation(message, field)).collect::<Result<_, _>>()
    };
    let txn = Txn {
        conditions: request.conditions.into_iter().map(condition).collect::<Result<_, _>>()?,
        then: operations(request.then, "then.operation")?,
        otherwise: operations(request.otherwise, "otherwise.operation")?,
    };
    let session = session_tag(request.session.into_option());
    let input = WriteInput { request: WriteRequest::Txn(txn), session, call };
    Ok(Checked::write(MapName::new(&request.map)?, input, limits)?)
}

/// The response to any write.
pub(crate) fn write_response(request_id: String, answer: Answer) -> Response {
    match answer {
        Answer::MapDropped(answer) => Response::DropMap(drop_map_response(request_id, answer)),
        Answer::Put(answer) => Response::Put(put_response(request_id, answer)),
        Answer::Delete(answer) => Response::Delete(delete_response(request_id, answer)),
        Answer::Txn(answer) => Response::Txn(txn_response(request_id, answer)),
        other @ (Answer::Done | Answer::SessionOpened(_) | Answer::Versioned(_)) => {
            unreachable!("the result of a write is {other:?}")
        }
    }
}

pub(crate) fn scan(
    request: v1::ScanRequest,
    page_bytes_max: u32,
    arrival: &Arrival,
    limits: &RequestLimits,
) -> Result<Checked<ScanInput>, Failure> {
    let options = read_options(request.consistency, request.min_revision)?;
    let call = call(request.request_id, arrival)?;
    let scan = Scan {
        start: request.start,
        end: request.end,
        limit: request.limit,
        reverse: request.reverse,
        keys_only: request.keys_only,
    };
    let input = ScanInput { scan, page_bytes_max, options, call };
    let scan = Checked::scan(MapName::new(&request.map)?, input, limits)?;
    Ok(if request.elements { scan.with_elements()? } else { scan })
}

/// The scan whose keys a count reads.
pub(crate) fn count(
    v1::CountRequest { request_id, start, end, consistency, min_revision, map }: v1::CountRequest,
    arrival: &Arrival,
    limits: &RequestLimits,
) -> Result<Checked<ScanInput>, Failure> {
    let keys = v1::ScanRequest { keys_only: true, ..v1::ScanRequest::default() };
    scan(
        v1::ScanRequest { request_id, start, end, consistency, min_revision, map, ..keys },
        0,
        arrival,
        limits,
    )
}

pub(crate) fn count_response(request_id: String, count: KeyCount) -> v1::CountResponse {
    v1::CountResponse { request_id, revision: count.revision.0, keys: count.keys, done: count.is_done }
}

fn read_options(
    consistency: buffa::EnumValue<v1::Consistency>,
    min_revision: u64,
) -> Result<ReadOptions, Failure> {
    let consistency = match consistency.as_known() {
        Some(v1::Consistency::LINEARIZABLE) => Consistency::Linearizable,
        Some(v1::Consistency::STALE) => Consistency::Stale,
        None => return Err(InvalidRequest::Unset { field: "consistency" }.into()),
    };
    Ok(ReadOptions { consistency, min_revision: LogIndex(min_revision) })
}

pub(super) fn session_tag(message: Option<v1::SessionTag>) -> Option<SessionTag> {
    message.map(|tag| SessionTag {
        session_id: SessionId(tag.session_id),
        sequence: tag.sequence,
        acknowledged_below: tag.acknowledged_below,
    })
}

fn put_entry(message: v1::PutEntry) -> PutEntry {
    PutEntry { key: message.key, value: message.value, ttl_ms: NonZeroU64::new(message.ttl_ms) }
}

pub(super) fn condition(message: v1::Condition) -> Result<Condition, Failure> {
    let expected = match message.expected {
        Some(v1::condition::Expected::Exists(exists)) => Expected::Exists(exists),
        Some(v1::condition::Expected::Revision(index)) => Expected::Revision(LogIndex(index)),
        Some(v1::condition::Expected::Value(value)) => Expected::Value(value),
        Some(v1::condition::Expected::ExpiresAtMs(deadline)) => {
            Expected::ExpiresAt(NonZeroU64::new(deadline))
        }
        None => return Err(InvalidRequest::Unset { field: "conditions.expected" }.into()),
    };
    Ok(Condition { key: message.key, expected })
}

pub(super) fn operation(message: v1::Operation, field: &'static str) -> Result<Operation, Failure> {
    match message.operation {
        Some(v1::operation::Operation::Put(entry)) => Ok(Operation::Put(put_entry(entry))),
        Some(v1::operation::Operation::Delete(key)) => Ok(Operation::Delete(key)),
        Some(v1::operation::Operation::Get(key)) => Ok(Operation::Get(key)),
        Some(v1::operation::Operation::Extend(v1::ExtendEntry { key, ttl_ms, .. })) => {
            Ok(Operation::Extend(ExtendEntry { key, ttl_ms: NonZeroU64::new(ttl_ms) }))
        }
        Some(v1::operation::Operation::Add(v1::AddEntry { key, amount, .. })) => {
            Ok(Operation::Add(AddEntry { key, amount }))
        }
        Some(v1::operation::Operation::Publish(v1::PublishEntry { key, value, .. })) => {
            Ok(Operation::Publish(PublishEntry { key, value }))
        }
        Some(v1::operation::Operation::ExpireAt(v1::ExpireAtEntry { key, time_ms, .. })) => {
            let time_ms =
                NonZeroU64::new(time_ms).ok_or(InvalidRequest::Unset { field: "expire_at.time_ms" })?;
            Ok(Operation::ExpireAt(ExpireAtEntry { key, time_ms }))
        }
        Some(v1::operation::Operation::Elements(v1::ElementsEntry { key, value, changes, .. })) => {
            let malformed = |_| InvalidRequest::Number { field: "elements.changes", reason: "is malformed" };
            let changes = ElementChanges::decode(changes).map_err(malformed)?;
            Ok(Operation::Elements(ElementsEntry { key, value, changes }))
        }
        Some(v1::operation::Operation::Rename(v1::RenameEntry { key, to, .. })) => {
            Ok(Operation::Rename(RenameEntry { key, to }))
        }
        None => Err(InvalidRequest::Unset { field }.into()),
    }
}

pub(crate) fn get_response(request_id: String, answer: GetAnswer) -> v1::GetResponse {
    v1::GetResponse { request_id, revision: answer.revision.0, results: get_results(answer.records) }
}

pub(crate) fn put_response(request_id: String, answer: PutAnswer) -> v1::PutResponse {
    v1::PutResponse { request_id, revision: answer.revision.0, previous: get_results(answer.previous) }
}

pub(crate) fn delete_response(request_id: String, answer: DeleteAnswer) -> v1::DeleteResponse {
    v1::DeleteResponse {
        request_id,
        revision: answer.revision.0,
        deleted: answer.deleted,
        previous: get_results(answer.previous),
    }
}

pub(crate) fn drop_map_response(request_id: String, answer: DropMapAnswer) -> v1::DropMapResponse {
    v1::DropMapResponse { request_id, revision: answer.revision.0, dropped: answer.dropped }
}

pub(crate) fn maps_response(request_id: String, maps: &[MapName]) -> v1::MapsResponse {
    v1::MapsResponse { request_id, maps: maps.iter().map(|map| map.as_str().to_owned()).collect() }
}

pub(crate) fn txn_response(request_id: String, answer: TxnAnswer) -> v1::TxnResponse {
    v1::TxnResponse {
        request_id,
        revision: answer.revision.0,
        succeeded: answer.succeeded,
        results: answer.results.into_iter().map(operation_result).collect(),
    }
}

pub(crate) fn scan_response(request_id: String, page: ScanPage) -> v1::ScanResponse {
    v1::ScanResponse {
        request_id,
        revision: page.answer.revision.0,
        entries: page.answer.records.into_iter().map(entry).collect(),
        done: page.last,
        more: page.answer.more,
    }
}

pub(crate) fn import_etcd(request: v1::ImportEtcdRequest) -> Import {
    let key_value = |v1::EtcdEntry { key, value, create_revision, mod_revision, version, lease }| KeyValue {
        key,
        value,
        create_revision,
        mod_revision,
        version,
        lease,
    };
    Import {
        revision: request.revision,
        part: request.part,
        leases: request.leases.iter().map(|lease| (lease.id, lease.ttl_seconds)).collect(),
        keys: request.entries.into_iter().map(key_value).collect(),
    }
}

pub(crate) fn open_session_response(request_id: String, answer: &SessionOpened) -> v1::OpenSessionResponse {
    v1::OpenSessionResponse {
        request_id,
        session_id: answer.session_id.0,
        idle_expiry_ms: answer.idle_expiry_ms,
        max_in_flight: answer.in_flight_max,
    }
}

pub(super) fn get_results(records: Vec<Option<Record>>) -> Vec<v1::GetResult> {
    records.into_iter().map(|record| v1::GetResult { entry: record.map(entry).into() }).collect()
}

fn operation_result(result: OperationResult) -> v1::OperationResult {
    match result {
        OperationResult::Got(record) | OperationResult::Extended(record) => {
            v1::OperationResult { entry: record.map(entry).into(), ..Default::default() }
        }
        OperationResult::Added(record) => {
            v1::OperationResult { entry: entry(record).into(), ..Default::default() }
        }
        OperationResult::Published | OperationResult::Done => v1::OperationResult::default(),
        OperationResult::Put { previous } => {
            v1::OperationResult { previous: previous.map(entry).into(), ..Default::default() }
        }
        OperationResult::Deleted { previous } => v1::OperationResult {
            deleted: previous.is_some(),
            previous: previous.map(entry).into(),
            ..Default::default()
        },
    }
}

fn entry(record: Record) -> v1::Entry {
    v1::Entry {
        key: record.key,
        value: record.value,
        revision: record.revision.0,
        expires_at_ms: record.expires_at_ms.map_or(0, NonZeroU64::get),
    }
}
