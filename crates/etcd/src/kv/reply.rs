//! Builds the response to an operation from its outcome. Each part reads the map at its own position in the revision,
//! so it sees the changes of the parts before it, and none of those after it.

use raftmap_etcd_proto::etcdserverpb::ResponseHeader;
use raftmap_node::node::VersionedView;
use raftmap_state::StateError;
use raftmap_state::versioned::{Keys, Position, Query, Rejection, TxnOutcome};

use super::operation::{Operation, Range, Txn};
use crate::counts::Counts;
use crate::encoding::format::{Field, Format};
use crate::encoding::rows::RowsWriter;
use crate::error::Error;
use crate::wire::Document;

// The fields of the responses in `rpc.proto`.
const HEADER: Field = Field(1, "header");
const KVS: Field = Field(2, "kvs");
const MORE: Field = Field(3, "more");
const COUNT: Field = Field(4, "count");
const PREV_KV: Field = Field(2, "prev_kv");
const DELETED: Field = Field(2, "deleted");
const PREV_KVS: Field = Field(3, "prev_kvs");
const SUCCEEDED: Field = Field(2, "succeeded");
const RESPONSES: Field = Field(3, "responses");
const RESPONSE_RANGE: Field = Field(1, "response_range");
const RESPONSE_PUT: Field = Field(2, "response_put");
const RESPONSE_DELETE_RANGE: Field = Field(3, "response_delete_range");
const RESPONSE_TXN: Field = Field(4, "response_txn");

/// How many bytes of keys and values a response holds in memory. Further ones are read again while they are sent.
const HELD_BYTES_MAX: usize = 256 << 10;

/// Why a response cannot be built.
enum Stop {
    Refused(Error),
    Failed(StateError),
}

impl From<StateError> for Stop {
    fn from(error: StateError) -> Self {
        Self::Failed(error)
    }
}

impl From<Rejection> for Stop {
    fn from(rejection: Rejection) -> Self {
        Self::Refused(rejection.into())
    }
}

pub(super) struct ReplyBuilder<'a> {
    format: Format,
    /// `None` if the response includes no keys.
    source: Option<(&'a VersionedView, &'a Counts)>,
    branches: std::slice::Iter<'a, bool>,
    deleted: std::slice::Iter<'a, u64>,
    /// The position after the parts so far.
    at: Position,
    /// Whether the log has checked the revisions of ranges. They may have been compacted since, but are still stored.
    is_applied: bool,
    held_bytes: usize,
}

impl<'a> ReplyBuilder<'a> {
    pub(super) fn new(format: Format, source: Option<(&'a VersionedView, &'a Counts)>) -> Self {
        let (branches, deleted) = Default::default();
        Self { format, source, branches, deleted, at: Position::default(), is_applied: false, held_bytes: 0 }
    }

    /// The outer error stops the node.
    pub(super) fn build(
        mut self,
        operation: &Operation,
        outcome: &'a TxnOutcome,
        header: ResponseHeader,
    ) -> Result<Result<Document, Error>, StateError> {
        (self.branches, self.deleted) = (outcome.branches.iter(), outcome.deleted.iter());
        (self.at, self.is_applied) = (Position::after(outcome.revision_before), !operation.is_read_only());
        match self.response(operation, Some(header)) {
            Ok(document) => Ok(Ok(document)),
            Err(Stop::Refused(error)) => Ok(Err(error)),
            Err(Stop::Failed(error)) => Err(error),
        }
    }

    fn view(&self) -> &'a VersionedView {
        self.source().0
    }

    fn source(&self) -> (&'a VersionedView, &'a Counts) {
        self.source.expect("a response with keys has a view")
    }

    /// `header` is `None` for the parts of a transaction.
    fn response(&mut self, operation: &Operation, header: Option<ResponseHeader>) -> Result<Document, Stop> {
        let before = self.at;
        self.at.step += match operation {
            Operation::Put { .. } => 1,
            Operation::Delete { .. } => self.deleted.next().copied().unwrap_or_default(),
            Operation::Range(_) | Operation::Txn(_) => 0,
        };
        let revision = match operation {
            Operation::Txn(_) => 0,
            _ => self.at.revision - i64::from(self.at.step == 0),
        };
        let mut response = Document::new(self.format);
        response.message(HEADER, &header.unwrap_or(ResponseHeader { revision, ..ResponseHeader::default() }));
        match operation {
            Operation::Range(range) => self.range(&mut response, range)?,
            Operation::Put { put, with_previous: true } => {
                let query = Query::all(Keys::One(put.key.clone()));
                self.rows(&mut response, RowsWriter::one(self.format, PREV_KV), query, before)?;
            }
            Operation::Put { .. } => {}
            Operation::Delete { keys, with_previous } => {
                response.number(DELETED, self.at.step - before.step);
                if *with_previous && self.at > before {
                    self.rows(
                        &mut response,
                        RowsWriter::list(self.format, PREV_KVS),
                        Query::all(keys.clone()),
                        before,
                    )?;
                }
            }
            Operation::Txn(txn) => self.txn(&mut response, txn)?,
        }
        Ok(response)
    }

    fn txn(&mut self, response: &mut Document, txn: &Txn) -> Result<(), Stop> {
        let succeeded = self.branches.next() == Some(&true);
        response.flag(SUCCEEDED, succeeded);
        let mut parts = Vec::new();
        for operation in txn.branch(succeeded) {
            let field = match operation {
                Operation::Range(_) => RESPONSE_RANGE,
                Operation::Put { .. } => RESPONSE_PUT,
                Operation::Delete { .. } => RESPONSE_DELETE_RANGE,
                Operation::Txn(_) => RESPONSE_TXN,
            };
            let mut part = Document::new(self.format);
            part.document(field, self.response(operation, None)?);
            parts.push(part);
        }
        response.documents(RESPONSES, parts);
        Ok(())
    }

    fn range(&mut self, response: &mut Document, range: &Range) -> Result<(), Stop> {
        let at = match range.revision {
            None => self.at,
            Some(revision) if self.is_applied && self.view().keeps(Position::after(revision)) => {
                Position::after(revision)
            }
            Some(revision) => self.view().position_of(revision)?,
        };
        let ((view, counts), keys) = (self.source(), &range.query.keys);
        let (count, more) = match range.count_only {
            true => (Some(view.count(keys, at)?), false),
            false => {
                let writer = RowsWriter::list(self.format, KVS).keys_only(range.keys_only);
                self.rows(response, writer, range.query.clone(), at)?
            }
        };
        response.flag(MORE, more);
        response.number(COUNT, count.map_or_else(|| counts.of_page(view, keys, at), Ok)?);
        Ok(())
    }

    /// Adds the selected keys. Returns the count of the range if it was read whole, and whether the limit has excluded keys.
    fn rows(
        &mut self,
        response: &mut Document,
        writer: RowsWriter,
        query: Query,
        at: Position,
    ) -> Result<(Option<u64>, bool), Stop> {
        let room_bytes = HELD_BYTES_MAX.saturating_sub(self.held_bytes);
        let (view, mut first_pass) = (self.view(), writer.measure(room_bytes));
        let source = if writer.keys_only { &view.without_values() } else { &**view };
        let add = |row, value_bytes| first_pass.add(row, value_bytes);
        let selection = source.measure(query, at, room_bytes, add)?.ok_or_else(|| {
            Stop::Refused(Error::invalid(
                "sorting this range needs more than 64 MiB: set a limit, or sort by key",
            ))
        })?;
        let result = (selection.count, selection.more);
        self.held_bytes += response.rows(first_pass, view, selection);
        Ok(result)
    }
}
