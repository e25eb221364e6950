//! The encoding of commands, which log entries hold.

use std::num::{NonZeroU64, NonZeroU128};

use bytes::{BufMut, Bytes, BytesMut};
use raftmap_raft::{LogIndex, NodeId};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::block::{decode_commit, decode_part, decode_predecessors, flag, put_commit, put_part};
use super::operation::{
    decode_condition, decode_entry, decode_operation, put_condition, put_entry, put_operation,
};
use super::turn::{
    decode_map_keys, decode_map_times, decode_turn, decode_unwritten, put_map_keys, put_map_times, put_turn,
    put_unwritten,
};
use super::{
    DecodeError, Decoder, FLAG_0, FLAG_1, FLAG_2, FLAG_3, FLAG_4, FLAG_5, FLAG_6, FLAG_7, put_bytes,
    put_list, put_varint, versioned,
};
use crate::model::command::{Body, Command, Commit, Member, MemberAddress, NewSession, SessionLimits, Write};
use crate::model::level::{
    LEVEL_FIRST, LEVEL_OF_CLAIMS, LEVEL_OF_ELEMENTS, LEVEL_OF_HEADS, LEVEL_OF_LARGE_WRITES,
    LEVEL_OF_MAP_TXNS, LEVEL_OF_MAPS, LEVEL_OF_OUTAGES, LEVEL_OF_PREDECESSORS, LEVEL_OF_RANDOM_SESSIONS,
    LEVEL_OF_RANGE_TXNS, LEVEL_OF_RECORDS, LEVEL_OF_RENEWALS, LEVEL_OF_SCANS, LEVEL_OF_TIME_OFFSETS,
    LEVEL_OF_TRACES, LEVEL_OF_TURNS, LEVEL_OF_VERSIONS,
};
use crate::model::map_name::MapName;
use crate::model::request::{Delete, Put, SessionId, SessionTag, Txn, WriteRequest};
use crate::model::time_offset::TimeOffset;
use crate::model::trace::TraceContext;

const VERSION: u8 = 1;

const STAMPED: u8 = FLAG_0;
const TAGGED: u8 = FLAG_1;
const TRACED: u8 = FLAG_2;
/// The write names a map. Without this flag, it is for the default one.
const IN_MAP: u8 = FLAG_3;
/// The write needs [`LEVEL_OF_ELEMENTS`]. The flag shows that without decoding its operations.
const WITH_ELEMENTS: u8 = FLAG_4;
/// The transaction changes records.
const OF_RECORDS: u8 = FLAG_5;
/// The write has a guard; see [`crate::rows::records`].
const GUARDED: u8 = FLAG_6;
/// The command's time advances log time, but lets nothing expire. Leaders set it only below [`LEVEL_OF_CLAIMS`].
const HOLDS_EXPIRY: u8 = FLAG_7;
/// For commits, in place of the flags of writes.
const IN_TURN: u8 = FLAG_3;
const IF_UNWRITTEN: u8 = FLAG_4;
const NAMES_MAPS: u8 = FLAG_5;

const RETURN_PREVIOUS: u8 = FLAG_0;

const PUT: u8 = 1;
const DELETE: u8 = 2;
const TXN: u8 = 3;
const OPEN_SESSION: u8 = 4;
const TIME: u8 = 5;
const RECORD_MEMBER: u8 = 6;
const INTRODUCE_MEMBER: u8 = 7;
const RAISE_LEVEL: u8 = 8;
const SCAN: u8 = 9;
const OPEN_RANDOM_SESSION: u8 = 10;
/// A transaction with features that need [`LEVEL_OF_RENEWALS`].
const TXN_OF_RENEWALS: u8 = 11;
const AWAITED_TXN: u8 = 12;
const SET_TIME_OFFSET: u8 = 13;
const DROP_MAP: u8 = 14;
const VERSIONED: u8 = 15;
const PART: u8 = 16;
const COMMIT: u8 = 17;
const COMMIT_WITH_RESULTS: u8 = 18;
const OUTAGE: u8 = 19;
const COMMIT_WITH_PREDECESSORS: u8 = 20;
const COMMIT_OF_MAPS: u8 = 21;
const HOLD_EXPIRY: u8 = 22;
const COMMIT_WITH_RANGES: u8 = 23;

fn is_commit(kind: u8) -> bool {
    matches!(
        kind,
        COMMIT | COMMIT_WITH_RESULTS | COMMIT_WITH_PREDECESSORS | COMMIT_OF_MAPS | COMMIT_WITH_RANGES
    )
}

/// A command together with the encoding of its request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecodedCommand {
    /// The command. Its keys and values are slices of the encoded bytes.
    pub command: Command,
    /// The encoded request; empty if the command is not a write.
    pub request: RequestBytes,
}

/// The encoding of a client's request, without tag, time and limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestBytes {
    kind: u8,
    bytes: Bytes,
    guard: Option<LogIndex>,
}

impl DecodedCommand {
    /// The version of the users under which a write was checked; see [`Command::encode_guarded`].
    pub fn guard(&self) -> Option<LogIndex> {
        self.request.guard
    }
}

impl RequestBytes {
    /// A hash that is the same for all attempts of a write. It detects clients that reuse a sequence by mistake. A
    /// client that creates collisions on purpose harms only its own results.
    pub fn hash(&self) -> u128 {
        xxh3_128_with_seed(&self.bytes, u64::from(self.kind))
    }
}

impl Command {
    /// Encodes the command, once. The log, all peers and the state machine use the same bytes.
    pub fn encode(&self) -> Bytes {
        self.encode_guarded(None)
    }

    /// Like [`Self::encode`]. A write with a `guard` is refused if [`crate::Records::USERS`] has a later version.
    pub fn encode_guarded(&self, guard: Option<LogIndex>) -> Bytes {
        self.encode_as_leader(guard, false)
    }

    /// Like [`Self::encode_guarded`]. If it `holds_expiry`, nothing expires at this command.
    pub fn encode_as_leader(&self, guard: Option<LogIndex>, holds_expiry: bool) -> Bytes {
        let commit = if let Body::Commit(commit) = &self.body { Some(commit) } else { None };
        let guard = guard.filter(|_| matches!(self.body, Body::Write(_) | Body::Commit(_)));
        let of_records = matches!(&self.body, Body::Write(Write { map, .. }) if map.is_records());
        let mut out = BytesMut::with_capacity(64 + self.size_estimate());
        let tagged = matches!(&self.body, Body::Write(Write { session: Some(_), .. }))
            || commit.is_some_and(|commit| commit.session.is_some());
        let in_map = matches!(&self.body, Body::Write(Write { map, .. }) if !map.is_default());
        let with_elements = matches!(&self.body, Body::Write(write) if write.level() == LEVEL_OF_ELEMENTS);
        out.put_u8(VERSION);
        out.put_u8(self.body.kind());
        out.put_u8(
            flag(self.stamped_time_ms.is_some(), STAMPED)
                | flag(tagged, TAGGED)
                | flag(self.trace.is_some(), TRACED)
                | flag(in_map && !of_records, IN_MAP)
                | flag(of_records, OF_RECORDS)
                | flag(guard.is_some(), GUARDED)
                | flag(with_elements, WITH_ELEMENTS)
                | flag(commit.is_some_and(|commit| commit.turn.is_some()), IN_TURN)
                | flag(commit.is_some_and(|commit| commit.unwritten.is_some()), IF_UNWRITTEN)
                | flag(commit.is_some_and(|commit| commit.staged_maps.is_some()), NAMES_MAPS)
                | flag(holds_expiry, HOLDS_EXPIRY),
        );
        if let Some(trace) = &self.trace {
            out.put_u128_le(trace.trace_id().get());
            out.put_u64_le(trace.span_id().get());
        }
        if let Some(time) = self.stamped_time_ms {
            put_varint(&mut out, time);
        }
        if let Some(guard) = guard {
            put_varint(&mut out, guard.0);
        }
        match &self.body {
            Body::Write(write) => put_write(&mut out, write),
            Body::OpenSession(limits) => put_session_limits(&mut out, limits),
            Body::OpenDrawnSession(session) => {
                put_varint(&mut out, session.session_id.0);
                put_session_limits(&mut out, &session.limits);
                put_varint(&mut out, session.in_use_ms);
            }
            Body::Time | Body::Scan | Body::Outage => {}
            Body::RecordMember(member) => {
                put_varint(&mut out, member.node_id.0);
                out.put_u128_le(member.incarnation);
                out.put_u128_le(member.founding_hash);
            }
            Body::IntroduceMember(member_address) => {
                put_varint(&mut out, member_address.node_id.0);
                put_member_address(&mut out, member_address);
            }
            Body::RaiseLevel(level) => out.put_u8(*level),
            Body::SetTimeOffset(offset) => out.put_i64_le(offset.0),
            Body::HoldExpiry(ceilings) => put_map_times(&mut out, ceilings),
            Body::Part(part) => put_part(&mut out, part),
            Body::Commit(commit) => {
                if let Some(limit) = commit.answer_bytes_max {
                    assert!(commit.predecessors.is_empty(), "a commit with predecessors has no results");
                    put_varint(&mut out, limit.into());
                }
                put_tag(&mut out, commit.session);
                commit.turn.iter().for_each(|turn| put_turn(&mut out, turn));
                commit.unwritten.iter().for_each(|unwritten| put_unwritten(&mut out, unwritten));
                if let Some(maps) = &commit.staged_maps {
                    put_list(&mut out, maps, |out, map| put_bytes(out, map.as_bytes()));
                }
                commit.unexpired.iter().for_each(|keys| put_map_keys(&mut out, keys));
                put_commit(&mut out, commit);
            }
        }
        out.freeze()
    }

    fn size_estimate(&self) -> usize {
        const NUMBERS_BYTES: usize = 16;
        let Body::Write(write) = &self.body else { return self.body.size_bytes() };
        write.request.items_bytes(NUMBERS_BYTES)
    }

    /// Whether the encoded command is a [`Body::Scan`].
    pub fn is_scan(bytes: &[u8]) -> bool {
        bytes.first_chunk() == Some(&[VERSION, SCAN])
    }

    /// Whether the encoded command is a [`Body::Time`].
    pub(crate) fn is_time(bytes: &[u8]) -> bool {
        bytes.first_chunk() == Some(&[VERSION, TIME])
    }

    /// Whether nothing expires at this encoded command.
    pub fn holds_expiry(bytes: &[u8]) -> bool {
        matches!(*bytes, [VERSION, _, flags, ..] if flags & HOLDS_EXPIRY != 0)
    }

    /// Decodes a command.
    ///
    /// # Errors
    /// If the version, the command or part of it is unknown, or the bytes are malformed; the server must stop.
    pub fn decode(bytes: Bytes) -> Result<DecodedCommand, DecodeError> {
        let mut decoder = Decoder::new(bytes);
        decoder.version("command", VERSION)?;
        let kind = decoder.u8("command kind")?;
        let write = matches!(kind, PUT | DELETE | TXN | TXN_OF_RENEWALS | AWAITED_TXN | DROP_MAP | VERSIONED);
        let of_kind = match kind {
            _ if write => TAGGED | IN_MAP | WITH_ELEMENTS | OF_RECORDS | GUARDED,
            _ if is_commit(kind) => TAGGED | GUARDED | IN_TURN | IF_UNWRITTEN | NAMES_MAPS,
            _ => 0,
        };
        let flags = decoder.flags("command flags", STAMPED | TRACED | HOLDS_EXPIRY | of_kind)?;
        let trace = if flags & TRACED == 0 { None } else { Some(decode_trace(&mut decoder)?) };
        let stamped_time_ms = if flags & STAMPED == 0 { None } else { Some(decoder.varint("stamped time")?) };
        let guard = if flags & GUARDED == 0 { None } else { Some(LogIndex(decoder.varint("guard")?)) };
        let (body, request) = if write {
            let (write, request) = decode_write(&mut decoder, kind, flags, guard)?;
            (Body::Write(write), request)
        } else if is_commit(kind) {
            let has_results = matches!(kind, COMMIT_WITH_RESULTS | COMMIT_OF_MAPS | COMMIT_WITH_RANGES);
            let limit = has_results.then(|| decoder.varint_u32("answer limit")).transpose()?;
            let session = if flags & TAGGED == 0 { None } else { Some(decode_tag(&mut decoder)?) };
            // These parts differ between the attempts of a write, so they must not count for the hash of the request.
            let turn = (flags & IN_TURN != 0).then(|| decode_turn(&mut decoder)).transpose()?;
            let unwritten =
                (flags & IF_UNWRITTEN != 0).then(|| decode_unwritten(&mut decoder)).transpose()?;
            let decode_maps = || decoder.list("maps", super::block::decode_map);
            let staged_maps = (flags & NAMES_MAPS != 0).then(decode_maps).transpose()?;
            let unexpired =
                (kind == COMMIT_WITH_RANGES).then(|| decode_map_keys(&mut decoder)).transpose()?;
            let request = RequestBytes { kind, bytes: decoder.rest(), guard };
            let mut commit = Box::new(Commit {
                turn,
                unwritten,
                staged_maps,
                unexpired,
                ..decode_commit(&mut decoder, session, limit)?
            });
            commit.is_of_maps = matches!(kind, COMMIT_OF_MAPS | COMMIT_WITH_RANGES);
            if kind == COMMIT_WITH_PREDECESSORS {
                commit.predecessors = decode_predecessors(&mut decoder)?;
            }
            (Body::Commit(commit), request)
        } else {
            (decode_other(&mut decoder, kind)?, RequestBytes { kind, bytes: Bytes::new(), guard: None })
        };
        decoder.end("command")?;
        Ok(DecodedCommand { command: Self { stamped_time_ms, trace, body }, request })
    }
}

impl Command {
    /// The feature level that a server needs to apply this encoded command; see [`crate::LEVEL`]. `u8::MAX` for
    /// commands that this program does not know.
    pub fn level_of(bytes: &[u8]) -> u8 {
        let traced = if is_traced(bytes) { LEVEL_OF_TRACES } else { LEVEL_FIRST };
        let random_session = match *bytes {
            [VERSION, OPEN_RANDOM_SESSION, ..] => LEVEL_OF_RANDOM_SESSIONS,
            _ => LEVEL_FIRST,
        };
        Self::level_at_least(bytes).max(traced).max(random_session)
    }

    /// Like [`Self::level_of`], but without the parts that a leader can omit: the trace, and the random ID of a
    /// session.
    pub fn level_at_least(bytes: &[u8]) -> u8 {
        let is_of_turns = match *bytes {
            [VERSION, kind, flags, ..] if is_commit(kind) => {
                flags & (IN_TURN | IF_UNWRITTEN | HOLDS_EXPIRY) != 0
            }
            _ => Self::holds_expiry(bytes),
        };
        Self::level_of_kind(bytes).max(if is_of_turns { LEVEL_OF_TURNS } else { LEVEL_FIRST })
    }

    fn level_of_kind(bytes: &[u8]) -> u8 {
        match *bytes {
            [VERSION, PUT..=TXN | TXN_OF_RENEWALS | AWAITED_TXN | DROP_MAP | VERSIONED, flags, ..]
                if flags & (OF_RECORDS | GUARDED) != 0 =>
            {
                LEVEL_OF_RECORDS
            }
            [VERSION, kind, flags, ..] if is_commit(kind) && flags & NAMES_MAPS != 0 => LEVEL_OF_CLAIMS,
            [VERSION, HOLD_EXPIRY, ..] => LEVEL_OF_CLAIMS,
            [VERSION, VERSIONED, ..] => LEVEL_OF_VERSIONS,
            [VERSION, TXN_OF_RENEWALS | AWAITED_TXN, flags, ..] if flags & WITH_ELEMENTS != 0 => {
                LEVEL_OF_ELEMENTS
            }
            [VERSION, PUT..=TXN | TXN_OF_RENEWALS | AWAITED_TXN, flags, ..] if flags & IN_MAP != 0 => {
                LEVEL_OF_MAPS
            }
            [VERSION, DROP_MAP, ..] => LEVEL_OF_MAPS,
            [VERSION, PUT..=INTRODUCE_MEMBER | OPEN_RANDOM_SESSION, ..] => LEVEL_FIRST,
            [VERSION, RAISE_LEVEL, .., level] => level,
            [VERSION, SCAN, ..] => LEVEL_OF_SCANS,
            [VERSION, TXN_OF_RENEWALS | AWAITED_TXN, ..] => LEVEL_OF_RENEWALS,
            [VERSION, SET_TIME_OFFSET, ..] => LEVEL_OF_TIME_OFFSETS,
            [VERSION, PART | COMMIT, ..] => LEVEL_OF_LARGE_WRITES,
            [VERSION, COMMIT_WITH_RESULTS, ..] => LEVEL_OF_HEADS,
            [VERSION, OUTAGE, ..] => LEVEL_OF_OUTAGES,
            [VERSION, COMMIT_WITH_PREDECESSORS, ..] => LEVEL_OF_PREDECESSORS,
            [VERSION, COMMIT_OF_MAPS, ..] => LEVEL_OF_MAP_TXNS,
            [VERSION, COMMIT_WITH_RANGES, ..] => LEVEL_OF_RANGE_TXNS,
            _ => u8::MAX,
        }
    }

    /// Whether this encoded command reads no rows, provided that no key has a deadline. The check is conservative: only
    /// puts to the default map without expiry and without previous values are recognized.
    pub(crate) fn reads_no_row(bytes: &[u8]) -> bool {
        match *bytes {
            [VERSION, PUT, flags, ..] if flags & (IN_MAP | GUARDED) == 0 => {
                request_of(bytes, flags).is_some_and(|request| match request {
                    // Flags, number of entries, …, time to live.
                    [0, 1, .., 0] => true,
                    [0, entries @ ..] => never_expire(entries) == Some(true),
                    _ => false,
                })
            }
            _ => false,
        }
    }

    /// [`Self::stamped_time_ms`] of this encoded command.
    pub(crate) fn stamped_time_of(bytes: &[u8]) -> Option<u64> {
        let trace_bytes = if is_traced(bytes) { TRACE_BYTES } else { 0 };
        let rest = bytes.get(HEAD_BYTES + trace_bytes..).filter(|_| bytes[2] & STAMPED != 0)?;
        split_varint(rest).map(|(time_ms, _)| time_ms)
    }

    /// The trace of this encoded command. Without one, this reads a single byte.
    pub fn trace_of(bytes: &[u8]) -> Option<TraceContext> {
        if !is_traced(bytes) {
            return None;
        }
        let (trace_id, rest) = bytes.get(HEAD_BYTES..)?.split_first_chunk()?;
        let trace_id = NonZeroU128::new(u128::from_le_bytes(*trace_id))?;
        let span_id = NonZeroU64::new(u64::from_le_bytes(*rest.first_chunk()?))?;
        Some(TraceContext::new(trace_id, span_id))
    }
}

/// The size of version, kind and flags.
const HEAD_BYTES: usize = 3;

/// The size of trace ID and span ID.
const TRACE_BYTES: usize = 16 + 8;

/// The encoded request of a write with these flags.
fn request_of(bytes: &[u8], flags: u8) -> Option<&[u8]> {
    let trace_bytes = if flags & TRACED == 0 { 0 } else { TRACE_BYTES };
    // Time, response limit, and the three numbers of a session tag.
    let numbers = usize::from(flags & STAMPED != 0) + 1 + if flags & TAGGED == 0 { 0 } else { 3 };
    let mut rest = bytes.get(HEAD_BYTES + trace_bytes..)?;
    for _ in 0..numbers {
        rest = split_varint(rest)?.1;
    }
    Some(rest)
}

/// Whether no entry of a put has a time to live.
fn never_expire(entries: &[u8]) -> Option<bool> {
    let (count, mut rest) = split_varint(entries)?;
    for _ in 0..count {
        for _key_and_value in 0..2 {
            let (bytes, after) = split_varint(rest)?;
            rest = after.get(usize::try_from(bytes).ok()?..)?;
        }
        let (&ttl, after) = rest.split_first()?;
        if ttl != 0 {
            return Some(false);
        }
        rest = after;
    }
    Some(true)
}

/// Decodes a valid varint and returns it with the remaining bytes.
fn split_varint(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let last = bytes.iter().position(|byte| byte & 0x80 == 0)?;
    let (digits, rest) = bytes.split_at(last + 1);
    Some((digits.iter().rev().fold(0, |number, byte| number << 7 | u64::from(byte & 0x7f)), rest))
}

fn is_traced(bytes: &[u8]) -> bool {
    matches!(*bytes, [VERSION, _, flags, ..] if flags & TRACED != 0)
}

fn decode_trace(decoder: &mut Decoder) -> Result<TraceContext, DecodeError> {
    let (trace_id, span_id) = (decoder.u128_le("trace id")?, decoder.u64_le("span id")?);
    match (NonZeroU128::new(trace_id), NonZeroU64::new(span_id)) {
        (Some(trace_id), Some(span_id)) => Ok(TraceContext::new(trace_id, span_id)),
        _ => Err(DecodeError::Malformed { what: "trace" }),
    }
}

impl Body {
    fn kind(&self) -> u8 {
        match self {
            Self::Write(write) => match &write.request {
                WriteRequest::Put(_) => PUT,
                WriteRequest::Delete(_) => DELETE,
                WriteRequest::Txn(txn) => kind_of_txn(txn),
                WriteRequest::AwaitedTxn(_) => AWAITED_TXN,
                WriteRequest::DropMap => DROP_MAP,
                WriteRequest::Versioned(_) => VERSIONED,
            },
            Self::OpenSession(_) => OPEN_SESSION,
            Self::OpenDrawnSession(_) => OPEN_RANDOM_SESSION,
            Self::Time => TIME,
            Self::RecordMember(_) => RECORD_MEMBER,
            Self::IntroduceMember(_) => INTRODUCE_MEMBER,
            Self::RaiseLevel(_) => RAISE_LEVEL,
            Self::Scan => SCAN,
            Self::Outage => OUTAGE,
            Self::HoldExpiry(_) => HOLD_EXPIRY,
            Self::SetTimeOffset(_) => SET_TIME_OFFSET,
            Self::Part(_) => PART,
            Self::Commit(commit) if commit.unexpired.is_some() => COMMIT_WITH_RANGES,
            Self::Commit(commit) if commit.is_of_maps => COMMIT_OF_MAPS,
            Self::Commit(commit) if !commit.predecessors.is_empty() => COMMIT_WITH_PREDECESSORS,
            Self::Commit(commit) if commit.answer_bytes_max.is_some() => COMMIT_WITH_RESULTS,
            Self::Commit(_) => COMMIT,
        }
    }
}

fn kind_of_txn(txn: &Txn) -> u8 {
    if txn.needs_renewals() { TXN_OF_RENEWALS } else { TXN }
}

fn put_tag(out: &mut BytesMut, tag: Option<SessionTag>) {
    if let Some(tag) = tag {
        put_varint(out, tag.session_id.0);
        put_varint(out, tag.sequence);
        put_varint(out, tag.acknowledged_below);
    }
}

fn put_write(out: &mut BytesMut, write: &Write) {
    put_varint(out, u64::from(write.answer_bytes_max));
    put_tag(out, write.session);
    if !write.map.is_default() && !write.map.is_records() {
        put_bytes(out, write.map.as_bytes());
    }
    match &write.request {
        WriteRequest::Put(put) => {
            out.put_u8(if put.return_previous { RETURN_PREVIOUS } else { 0 });
            put_list(out, &put.entries, put_entry);
        }
        WriteRequest::Delete(delete) => {
            out.put_u8(if delete.return_previous { RETURN_PREVIOUS } else { 0 });
            put_list(out, &delete.keys, |out, key| put_bytes(out, key));
        }
        WriteRequest::Txn(txn) | WriteRequest::AwaitedTxn(txn) => {
            put_list(out, &txn.conditions, put_condition);
            put_list(out, &txn.then, put_operation);
            put_list(out, &txn.otherwise, put_operation);
        }
        WriteRequest::DropMap => {}
        WriteRequest::Versioned(write) => versioned::put_write(out, write),
    }
}

fn put_session_limits(out: &mut BytesMut, limits: &SessionLimits) {
    put_varint(out, limits.idle_expiry_ms);
    put_varint(out, u64::from(limits.in_flight_max));
    put_varint(out, limits.kept_bytes_max);
    put_varint(out, u64::from(limits.sessions_max));
}

fn decode_write(
    decoder: &mut Decoder,
    kind: u8,
    flags: u8,
    guard: Option<LogIndex>,
) -> Result<(Write, RequestBytes), DecodeError> {
    let answer_bytes_max = decoder.varint_u32("answer limit")?;
    let session = if flags & TAGGED == 0 { None } else { Some(decode_tag(decoder)?) };
    let mut request_bytes = RequestBytes { kind, bytes: decoder.rest(), guard };
    let map = match flags & (IN_MAP | OF_RECORDS) {
        0 => MapName::default(),
        IN_MAP => decode_map(decoder)?,
        OF_RECORDS if kind == TXN => MapName::records(),
        _ => return Err(DecodeError::Malformed { what: "command flags" }),
    };
    let request = match kind {
        PUT => {
            let return_previous = decoder.flags("put flags", RETURN_PREVIOUS)? != 0;
            WriteRequest::Put(Put { entries: decoder.list("put entries", decode_entry)?, return_previous })
        }
        DELETE => {
            let return_previous = decoder.flags("delete flags", RETURN_PREVIOUS)? != 0;
            let keys = decoder.list("delete keys", |decoder| decoder.bytes("key"))?;
            WriteRequest::Delete(Delete { keys, return_previous })
        }
        DROP_MAP => WriteRequest::DropMap,
        VERSIONED if !map.is_default() => return Err(DecodeError::Malformed { what: "command flags" }),
        VERSIONED => WriteRequest::Versioned(Box::new(versioned::decode_write(decoder)?)),
        _ => {
            let txn = Txn {
                conditions: decoder.list("txn conditions", decode_condition)?,
                then: decoder.list("txn operations", decode_operation)?,
                otherwise: decoder.list("txn operations", decode_operation)?,
            };
            // If the client no longer waits, it sends the same write as a plain transaction: both must have the same
            // hash.
            request_bytes.kind = kind_of_txn(&txn);
            match kind {
                AWAITED_TXN => WriteRequest::AwaitedTxn(txn),
                kind if kind == request_bytes.kind => WriteRequest::Txn(txn),
                _ => return Err(DecodeError::Malformed { what: "txn" }),
            }
        }
    };
    if (flags & WITH_ELEMENTS != 0) != (request.level() == LEVEL_OF_ELEMENTS) {
        return Err(DecodeError::Malformed { what: "command flags" });
    }
    Ok((Write { map, request, session, answer_bytes_max }, request_bytes))
}

/// The name of a map other than the default one.
fn decode_map(decoder: &mut Decoder) -> Result<MapName, DecodeError> {
    let name = super::block::decode_map(decoder)?;
    if name.is_default() { Err(DecodeError::Malformed { what: "map" }) } else { Ok(name) }
}

fn decode_other(decoder: &mut Decoder, kind: u8) -> Result<Body, DecodeError> {
    match kind {
        OPEN_SESSION => Ok(Body::OpenSession(decode_session_limits(decoder)?)),
        OPEN_RANDOM_SESSION => Ok(Body::OpenDrawnSession(NewSession {
            session_id: SessionId(decoder.varint("session id")?),
            limits: decode_session_limits(decoder)?,
            in_use_ms: decoder.varint("time in use")?,
        })),
        TIME => Ok(Body::Time),
        RECORD_MEMBER => Ok(Body::RecordMember(Member {
            node_id: NodeId(decoder.varint("node id")?),
            incarnation: decoder.u128_le("incarnation")?,
            founding_hash: decoder.u128_le("founding hash")?,
        })),
        INTRODUCE_MEMBER => {
            let node_id = NodeId(decoder.varint("node id")?);
            Ok(Body::IntroduceMember(decode_member_address(decoder, node_id)?))
        }
        RAISE_LEVEL => Ok(Body::RaiseLevel(decoder.level("raised level")?)),
        SCAN => Ok(Body::Scan),
        OUTAGE => Ok(Body::Outage),
        HOLD_EXPIRY => Ok(Body::HoldExpiry(decode_map_times(decoder)?)),
        PART => Ok(Body::Part(Box::new(decode_part(decoder)?))),
        SET_TIME_OFFSET => Ok(Body::SetTimeOffset(TimeOffset(decoder.i64_le("time offset")?))),
        value => Err(DecodeError::Unknown { what: "command kind", value }),
    }
}

fn decode_session_limits(decoder: &mut Decoder) -> Result<SessionLimits, DecodeError> {
    Ok(SessionLimits {
        idle_expiry_ms: decoder.varint("idle expiry")?,
        in_flight_max: decoder.varint_u32("in-flight limit")?,
        kept_bytes_max: decoder.varint("kept bytes limit")?,
        sessions_max: decoder.varint_u32("sessions limit")?,
    })
}

/// Encodes the fields that the command and the row of a member's addresses have in common.
pub(super) fn put_member_address(out: &mut BytesMut, member_address: &MemberAddress) {
    put_bytes(out, member_address.peer_address.as_bytes());
    put_bytes(out, member_address.client_address.as_bytes());
    put_varint(out, member_address.replaces.map_or(0, |id| id.0));
}

pub(super) fn decode_member_address(
    decoder: &mut Decoder,
    node_id: NodeId,
) -> Result<MemberAddress, DecodeError> {
    let mut address = |what| {
        let bytes = decoder.bytes(what)?;
        String::from_utf8(bytes.into()).map_err(|_| DecodeError::Malformed { what })
    };
    let (peer_address, client_address) = (address("peer address")?, address("client address")?);
    let replaces = Some(NodeId(decoder.varint("replaced member")?)).filter(|id| id.0 > 0);
    Ok(MemberAddress { node_id, peer_address, client_address, replaces })
}

fn decode_tag(decoder: &mut Decoder) -> Result<SessionTag, DecodeError> {
    Ok(SessionTag {
        session_id: SessionId(decoder.varint("session id")?),
        sequence: decoder.varint("sequence")?,
        acknowledged_below: decoder.varint("acknowledged sequence")?,
    })
}
