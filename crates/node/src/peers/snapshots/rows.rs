//! Copies a single row over a snapshot connection, for a server whose value is damaged.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftmap_raft::NodeId;
use raftmap_state_disk::RowCopy;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::pieces::{self, Pieces};
use crate::peers::frames::{FrameReader, FrameWriter};
use crate::peers::further;
use crate::peers::net::Net;
use crate::peers::session::PeerConnection;
use crate::peers::stream_end::Status;
use crate::peers::wire::{Denied, Frame, Purpose, SnapshotFrame};

/// The time for each step. A server whose disk hangs must not keep the others from being asked.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a server has sent no row.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NoRow(pub(crate) String);

fn not_now(reason: impl std::fmt::Display) -> NoRow {
    NoRow(reason.to_string())
}

async fn step<T, E: std::fmt::Display>(step: impl Future<Output = Result<T, E>>) -> Result<T, NoRow> {
    timeout(STEP_TIMEOUT, step).await.map_err(|_| not_now("it does not respond"))?.map_err(not_now)
}

async fn send(net: &Net, writer: &mut FrameWriter, frame: SnapshotFrame) -> Result<(), NoRow> {
    step(writer.send(Frame::Snapshot(frame).encode(net.frame_bytes_max()).map_err(not_now)?)).await
}

async fn receive(net: &Net, reader: &mut FrameReader) -> Result<SnapshotFrame, NoRow> {
    let frame = step(reader.next()).await?.ok_or_else(|| not_now("it has ended the connection"))?;
    match Frame::decode(frame, net.frame_bytes_max()).map_err(not_now)? {
        Frame::Snapshot(frame) => Ok(frame),
        _ => Err(not_now("it has refused the request")),
    }
}

pub(in crate::peers) async fn fetch(net: &Net, from: NodeId, row_key: Bytes) -> Result<RowCopy, NoRow> {
    let peer = net.peer(from).ok_or_else(|| not_now("its address is not known yet"))?;
    let PeerConnection { hello, connection: _open, mut reader, mut writer, .. } =
        step(further::open(net, &peer, Purpose::Snapshot)).await?;
    if peer.outbox_for(&hello.member).is_none() {
        return Err(not_now(Denied::Unconnected));
    }
    send(net, &mut writer, SnapshotFrame::RowRequest(row_key)).await?;
    step(writer.end(Status::Ok)).await?;
    let applied = match receive(net, &mut reader).await? {
        SnapshotFrame::RowBegin { applied, exists: true } => applied,
        SnapshotFrame::RowBegin { applied, exists: false } => return Ok(RowCopy { applied, row: None }),
        SnapshotFrame::Denied(denied) => return Err(not_now(denied)),
        _ => return Err(not_now("its response does not match the request")),
    };
    let mut pieces = Pieces::default();
    loop {
        if let row @ Some(_) = pieces.add(receive(net, &mut reader).await?).map_err(not_now)? {
            return Ok(RowCopy { applied, row });
        }
    }
}

/// Answers a request, if it is from a member that `is_connected`.
pub(super) async fn serve(
    net: &Net,
    writer: &mut FrameWriter,
    row_key: Bytes,
    is_connected: bool,
) -> Result<(), NoRow> {
    let source = Arc::clone(&net.source);
    let copy = match is_connected {
        true => step(spawn_blocking(move || source.row(&row_key))).await?.ok_or(Denied::NoState),
        false => Err(Denied::Unconnected),
    };
    match copy {
        Ok(RowCopy { applied, row }) => {
            send(net, writer, SnapshotFrame::RowBegin { applied, exists: row.is_some() }).await?;
            for (frame, _) in row.map(|row| pieces::frames(row, net.frame_bytes_max())).unwrap_or_default() {
                send(net, writer, frame).await?;
            }
        }
        Err(denied) => send(net, writer, SnapshotFrame::Denied(denied)).await?,
    }
    step(writer.end(Status::Ok)).await
}
