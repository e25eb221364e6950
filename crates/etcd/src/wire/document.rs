//! Encodes a response field by field, so that its keys and values need not be in memory at once.
//!
//! etcd limits requests, but not responses: one message can have all keys. gRPC sends the length of a message first,
//! so long ranges are read twice from the same snapshot: once for their length, without most values, and once while
//! they are sent.

use std::io::Write;
use std::sync::Arc;
use std::time::Instant;

use buffa::encoding::encode_varint;
use bytes::Bytes;
use futures::{FutureExt, stream};
use raftmap_node::front::HeldMemory;
use raftmap_node::node::VersionedView;
use raftmap_state::versioned::Selection;
use raftmap_state_disk::DiskEngine;
use tokio::sync::mpsc;

use super::body::Reply;
use super::stall_timeout::{Holds, check_not_taken, record_end, wait_for_reader};
use crate::call::Call;
use crate::encoding::format::{Field, Format, Message, PREFIX_BYTES, put_prefix};
use crate::encoding::rows::{FirstPass, LongRows, PIECE_BYTES, put_message, put_tag};
use crate::error::{self, Error};

/// Enough for a header and a small key.
const INITIAL_BYTES: usize = 256;

/// Rows of a long range up to this size reserve no memory, since only a limited number of long responses run at once.
const UNCOUNTED_BYTES_MAX: usize = 2 << 20;

/// The most that is counted for the keys of sorted ranges, with ample memory. The largest sort must still fit.
const SORTED_BYTES_MAX: usize = 96 << 20;

/// The longest message that gRPC clients accept.
const MESSAGE_BYTES_MAX: u32 = i32::MAX.cast_unsigned();

/// The fields of a message. In JSON, the braces around them are added later.
pub(crate) struct Document {
    format: Format,
    /// Long ranges, each with the bytes before it.
    long: Vec<(Vec<u8>, LongRows)>,
    /// The bytes after the last long range.
    tail: Vec<u8>,
    has_fields: bool,
}

impl Document {
    pub(crate) fn new(format: Format) -> Self {
        Self { format, long: Vec::new(), tail: Vec::with_capacity(INITIAL_BYTES), has_fields: false }
    }

    fn len(&self) -> u64 {
        self.held_bytes() as u64 + self.long.iter().map(|(_, rows)| rows.bytes).sum::<u64>()
    }

    fn held_bytes(&self) -> usize {
        self.tail.len() + self.long.iter().map(|(before, _)| before.len()).sum::<usize>()
    }

    /// Appends text in JSON, and nothing in gRPC.
    fn json(&mut self, text: &str) {
        if self.format == Format::Json {
            self.tail.extend_from_slice(text.as_bytes());
        }
    }

    fn name(&mut self, Field(_, name): Field) {
        let start = if std::mem::replace(&mut self.has_fields, true) { ",\"" } else { "\"" };
        [start, name, "\":"].into_iter().for_each(|text| self.json(text));
    }

    /// Adds a number, unless it is 0.
    pub(crate) fn number(&mut self, field: Field, number: u64) {
        if number > 0 {
            self.name(field);
            match self.format {
                Format::Grpc => self.varint(field, number),
                Format::Json => write!(self.tail, "\"{number}\"").expect("a vector takes any bytes"),
            }
        }
    }

    /// Adds a flag, if it is set.
    pub(crate) fn flag(&mut self, field: Field, is_set: bool) {
        if is_set {
            self.name(field);
            match self.format {
                Format::Grpc => self.varint(field, 1),
                Format::Json => self.json("true"),
            }
        }
    }

    fn varint(&mut self, Field(number, _): Field, value: u64) {
        // A protobuf tag: the field number, then three bits for the wire type, which is 0.
        self.tail.push(number << 3);
        encode_varint(value, &mut self.tail);
    }

    pub(crate) fn message(&mut self, field: Field, message: &impl Message) {
        self.name(field);
        put_message(&mut self.tail, self.format, field, message);
    }

    pub(crate) fn document(&mut self, field: Field, inner: Self) {
        self.name(field);
        self.embed(field, inner);
    }

    /// Adds a repeated field.
    pub(crate) fn documents(&mut self, field: Field, all: Vec<Self>) {
        if all.is_empty() {
            return;
        }
        self.name(field);
        for (index, inner) in all.into_iter().enumerate() {
            self.json(if index == 0 { "[" } else { "," });
            self.embed(field, inner);
        }
        self.json("]");
    }

    fn embed(&mut self, field: Field, inner: Self) {
        if self.format == Format::Grpc {
            put_tag(&mut self.tail, field);
            encode_varint(inner.len(), &mut self.tail);
        }
        self.append(inner);
    }

    fn append(&mut self, inner: Self) {
        self.json("{");
        for (before, rows) in inner.long {
            self.tail.extend(before);
            self.long.push((std::mem::take(&mut self.tail), rows));
        }
        self.tail.extend(inner.tail);
        self.json("}");
    }

    /// Adds the keys of a selection, after a first pass over them. Returns how many bytes of them stay in memory.
    pub(crate) fn rows(
        &mut self,
        pass: FirstPass,
        view: &VersionedView,
        selection: Selection<DiskEngine>,
    ) -> usize {
        let FirstPass { writer, held, held_rows, rest_bytes, largest_bytes, .. } = pass;
        if held_rows == 0 && rest_bytes == 0 {
            return 0;
        }
        let held_bytes = held.len();
        let (open, close) = if writer.is_list { ("[", "]") } else { ("", "") };
        self.name(writer.field);
        self.json(open);
        self.tail.extend(held);
        if rest_bytes > 0 {
            let rows = LongRows {
                writer,
                view: view.clone(),
                selection,
                skipped: held_rows,
                skipped_bytes: held_bytes,
                bytes: rest_bytes,
                largest_bytes,
            };
            self.long.push((std::mem::take(&mut self.tail), rows));
        }
        self.json(close);
        held_bytes
    }

    /// The response with this message.
    pub(crate) async fn into_reply(self, call: &Arc<Call>) -> Result<Reply, Error> {
        let tail = Vec::with_capacity(PREFIX_BYTES + self.tail.len());
        let mut whole = Self { format: self.format, long: Vec::new(), tail, has_fields: false };
        if self.format == Format::Grpc {
            let bytes = u32::try_from(self.len()).ok().filter(|bytes| *bytes <= MESSAGE_BYTES_MAX);
            let too_long =
                || Error::invalid("the response would exceed 2 GiB: read the range in pages, with a limit");
            put_prefix(&mut whole.tail, bytes.ok_or_else(too_long)?);
        }
        whole.append(self);
        if whole.long.is_empty() {
            Ok(Reply::whole(whole.tail.into()))
        } else {
            Box::pin(whole.into_long_reply(call)).await
        }
    }

    /// Waits until a long response may be sent, and holds no rows meanwhile. Returns two guards. Keep the first while
    /// rows are read, and the second until the response is sent.
    async fn admit(&mut self, call: &Call) -> Result<(impl Send + use<>, HeldMemory), Error> {
        let sorted = self.long.iter().map(|(_, rows)| rows.selection.sorted_bytes()).sum::<usize>();
        let (of_sorted, memory) = (call.http.memory(), call.http.memory());
        of_sorted.hold(sorted.min(raftmap_node::memory::scaled(SORTED_BYTES_MAX)))?;
        let largest = self.long.iter().map(|(_, rows)| rows.largest_bytes).max();
        let largest = largest.filter(|bytes| *bytes > UNCOUNTED_BYTES_MAX).unwrap_or(0);
        if let Some(Ok(permit)) = call.long_response().now_or_never()
            && memory.hold(self.held_bytes() + largest).is_ok()
        {
            return Ok(((permit, of_sorted), memory));
        }
        // Free the rows of the first pass before waiting. The second pass reads them again.
        self.long.iter_mut().for_each(|(before, rows)| rows.take_back(before));
        let permit = call.long_response().await?;
        let time = call.node_call().deadline.saturating_duration_since(Instant::now());
        memory.hold_within(self.held_bytes() + largest, time).await?;
        Ok(((permit, of_sorted), memory))
    }

    /// A task produces the pieces, so that it can release the snapshot if the client stops reading.
    async fn into_long_reply(mut self, call: &Arc<Call>) -> Result<Reply, Error> {
        let holds = Holds::View(Instant::now());
        let (permit, memory) = self.admit(call).await?;
        let call = Arc::clone(call);
        let (sender, pieces) = mpsc::channel(1);
        let producer = tokio::spawn(async move {
            let _permit = permit;
            let sent = tokio::select! {
                biased;
                () = sender.closed() => Ok(()),
                sent = self.send_pieces(&call, holds, &sender) => sent,
            };
            sent.and_then(|()| check_not_taken(&call))
                .inspect_err(|error| record_end(&call, "etcd range", error))
        });
        let pieces = stream::try_unfold((pieces, producer, memory), |(mut pieces, producer, memory)| async {
            match pieces.recv().await {
                Some(piece) => Ok(Some((piece, (pieces, producer, memory)))),
                None => producer.await.unwrap_or(Err(error::STOPPED)).map(|()| None),
            }
        });
        Ok(Reply::in_pieces(pieces))
    }

    async fn send_pieces(
        self,
        call: &Call,
        holds: Holds<'_>,
        sender: &mpsc::Sender<Bytes>,
    ) -> Result<(), Error> {
        // The caller notices if the receiver is gone.
        let send = |piece: Bytes| wait_for_reader(&call.shared, holds, sender.send(piece).map(drop));
        for (before, rows) in self.long {
            send(before.into()).await?;
            let mut rest = Some(rows.second_pass());
            while let Some(pass) = rest {
                let piece;
                (piece, rest) = pass.next_piece().await?;
                if piece.len() <= UNCOUNTED_BYTES_MAX {
                    send(piece).await?;
                    continue;
                }
                // Send copies: slices would keep a large row in memory while the next one is read.
                for part in piece.chunks(PIECE_BYTES) {
                    send(Bytes::copy_from_slice(part)).await?;
                }
            }
        }
        send(self.tail.into()).await
    }
}
