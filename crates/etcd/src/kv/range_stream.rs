//! `RangeStream`: a range in several messages, all from one snapshot.
//!
//! Each message is read when the client has room for it. So the keys are read once, and there can be any number of them.

use std::iter::Peekable;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::{StreamExt, stream};
use raftmap_etcd_proto::etcdserverpb::{RangeRequest, RangeResponse, RangeStreamResponse};
use raftmap_node::Backend;
use raftmap_node::node::VersionedView;
use raftmap_state::StateError;
use raftmap_state::versioned::{KeyValue, Position, Query, Rows};

use super::operation::Range;
use crate::call::{Call, MANY_KEYS};
use crate::encoding::format::key_value;
use crate::error::Error;
use crate::wire::{Holds, Reply};

/// A message ends after this many bytes.
const MESSAGE_BYTES: usize = 256 << 10;

/// About how many bytes a key takes in a message, besides itself and its value.
const KEY_BYTES: usize = 32;

pub(crate) async fn range_stream(call: &Arc<Call>, request: RangeRequest) -> Result<Reply, Error> {
    let range = Range::new(request)?;
    let Query { keys, limit, .. } = &range.query;
    if range.query != (Query { limit: *limit, ..Query::all(keys.clone()) }) {
        return Err(Error::unsupported("RangeStream cannot sort or filter: use Range"));
    }
    call.shared.node.limits().check_keys(keys)?;
    call.check(|rights| rights.check_read_keys(keys))?;
    let view = call.view(range.is_serializable).await?;
    let holds = Holds::View(Instant::now());
    let at = range.revision.map_or(Ok(view.end()), |revision| view.position_of(revision))?;
    let (first, rest) =
        Reader { call: Arc::clone(call), view, range, at, unread: None, sent: 0 }.next().await?;
    let Some(reader) = rest else { return Ok(call.format.reply(&first)) };
    // The first message is in memory during the wait.
    let memory = call.http.memory();
    memory.hold(first.range_response.kvs.iter().map(|row| row.key.len() + row.value.len()).sum())?;
    // The permit ends with the reader, because a small last message can wait for its client without a time limit.
    let rest = stream::try_unfold(Some((reader, call.long_response().await?)), |state| async {
        let Some((reader, permit)) = state else { return Ok(None) };
        reader.next().await.map(|(message, rest)| Some((message, rest.map(|reader| (reader, permit)))))
    });
    Ok(Reply::stream_holding(call, holds, stream::iter([Ok(first)]).chain(rest)))
}

struct Reader {
    call: Arc<Call>,
    view: VersionedView,
    range: Range,
    at: Position,
    /// `None` before the first message.
    unread: Option<Peekable<Rows>>,
    /// The number of keys in the messages so far.
    sent: usize,
}

impl Reader {
    /// Reads the next message. Also returns this reader, unless the message is the last one.
    async fn next(mut self) -> Result<(RangeStreamResponse, Option<Self>), Error> {
        let (call, view, keys) = (Arc::clone(&self.call), self.view.clone(), self.range.query.keys.clone());
        let (part, reader) = call.read(&view, MANY_KEYS, move |_| Ok((self.read()?, self))).await?;
        call.check(|rights| rights.check_read_keys(&keys))?;
        let rest = part.header.is_unset().then_some(reader);
        Ok((RangeStreamResponse { range_response: part.into() }, rest))
    }

    /// Only the last part has a header, `more` and `count`.
    fn read(&mut self) -> Result<RangeResponse, StateError> {
        let Range { query: Query { keys, limit, .. }, keys_only, count_only, .. } = &self.range;
        let mut part = RangeResponse::default();
        let count = if *count_only {
            self.view.count(keys, self.at)?
        } else {
            let rows = match &mut self.unread {
                Some(rows) => rows,
                unread if *keys_only => {
                    unread.insert(self.view.without_values().rows(keys, self.at)?.peekable())
                }
                unread => unread.insert(self.view.rows(keys, self.at)?.peekable()),
            };
            let mut bytes = 0;
            while let Some(row) = rows.next_if(|_| self.sent < *limit).transpose()? {
                let row = if *keys_only { KeyValue { value: Bytes::new(), ..row } } else { row };
                bytes += KEY_BYTES + row.key.len() + row.value.len();
                part.kvs.push(key_value(row));
                self.sent += 1;
                if bytes >= MESSAGE_BYTES {
                    return Ok(part);
                }
            }
            part.more = rows.next().transpose()?.is_some();
            match part.more {
                true => self.call.shared.counts.of_page(&self.view, keys, self.at)?,
                false => self.sent as u64,
            }
        };
        let header = self.call.shared.header(self.view.revision()).into();
        Ok(RangeResponse { header, count: count.cast_signed(), ..part })
    }
}
