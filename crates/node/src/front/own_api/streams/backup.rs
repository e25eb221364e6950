//! `Backup`: streams the parts of a backup file.
//!
//! The snapshot that it reads from keeps old data on disk. Therefore only one backup runs at a time, and time limits
//! apply to the whole backup and to each part.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use connectrpc::{ConnectError, ServiceStream};
use futures::{Stream, StreamExt};
use raftmap_proto::v1;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant as TokioInstant, timeout, timeout_at};

use crate::api::{Backup, Code, Failure, ReadAndWrite};
use crate::front::own_api::calls::authorize::CallerRights;
use crate::front::own_api::calls::{Calls, convert};
use crate::front::port::arrival::Arrival;
use crate::front::port::callers::access::Caller;
use crate::front::port::config::ClientPortConfig;
use crate::front::port::meters::{Kind, Meters};
use crate::front::port::status;

/// Maximum size of a message. Clients limit the size of messages, and a row may be larger.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// Starts a backup and returns the stream of its parts.
pub(crate) async fn open<N: ReadAndWrite>(
    calls: &Calls<N>,
    caller: &Caller,
    request: v1::BackupRequest,
    arrival: &Arrival,
) -> Result<ServiceStream<v1::BackupResponse>, Failure> {
    let call = convert::call(request.request_id, arrival)?;
    let permit = Arc::clone(&calls.backups).try_acquire_owned().map_err(|_| {
        let reason = "this server is sending another backup; retry later, or on another server";
        Failure::not_applied(Code::Overloaded, reason).over_limit(1)
    })?;
    let request_id = call.request_id.clone();
    let backup =
        calls.node.authorize(CallerRights { caller, rights: &*caller.rights()? }).backup(call).await?;
    let bytes_expected = backup.bytes_expected;
    let (sender, receiver) = mpsc::channel(1);
    let config = Arc::clone(&calls.config);
    tokio::spawn(async move {
        let until = TokioInstant::now() + config.backup_time_max;
        // On a timeout, the receiver sees that the channel closed before the last part.
        let _timed_out = timeout_at(until, forward_parts(backup, sender, &config, permit)).await;
    });
    let (caller, meters) = (caller.clone(), Arc::clone(&calls.meters));
    Ok(Box::pin(Parts { receiver, caller, request_id, meters, bytes_expected, ended: false }))
}

/// The next item to send; `None` marks the end of the backup.
type Next = Option<Result<Bytes, Failure>>;

/// Passes on parts until the node or the client is too slow.
async fn forward_parts(
    mut backup: Backup,
    sender: mpsc::Sender<Next>,
    config: &ClientPortConfig,
    _permit: OwnedSemaphorePermit,
) {
    let stall_timeout = config.backup_stall_timeout;
    while let Ok(next) = timeout(stall_timeout, backup.parts.next()).await {
        let mut part = match next {
            Some(Ok(part)) => part,
            last => {
                let _caller_gone = timeout(stall_timeout, sender.send(last)).await;
                return;
            }
        };
        while !part.is_empty() {
            let message = part.split_to(part.len().min(MESSAGE_BYTES_MAX));
            if !matches!(timeout(stall_timeout, sender.send(Some(Ok(message)))).await, Ok(Ok(()))) {
                return;
            }
        }
    }
}

/// The messages of a backup. The stream fails if the caller loses its rights, or if the backup ends before its last
/// part.
struct Parts {
    receiver: mpsc::Receiver<Next>,
    caller: Caller,
    request_id: String,
    meters: Arc<Meters>,
    /// Sent with the first message only.
    bytes_expected: u64,
    ended: bool,
}

impl Stream for Parts {
    type Item = Result<v1::BackupResponse, ConnectError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.ended {
            return Poll::Ready(None);
        }
        let next = std::task::ready!(self.receiver.poll_recv(cx)).unwrap_or_else(|| {
            let reason = "the backup was cancelled: it made no progress for too long, or took longer than \
                          --backup-minutes-max; start it again";
            Some(Err(Failure::not_applied(Code::Deadline, reason)))
        });
        // Checked for each message, because rights may have changed since the part was read.
        let next = next.map(|part| part.and_then(|part| self.caller.check_admin().map(|()| part)));
        if let Some(Err(failure)) = &next {
            self.receiver.close();
            self.meters.admin(Kind::Backup, &self.caller, &self.request_id, "", Some(failure));
            self.meters.failed(Kind::Backup, &self.caller, &self.request_id, failure);
        }
        let message = next.map(|part| {
            let bytes_expected = std::mem::take(&mut self.bytes_expected);
            part.map(|part| v1::BackupResponse { part, bytes_expected })
                .map_err(|failure| status::error(&failure))
        });
        self.ended = !matches!(message, Some(Ok(_)));
        Poll::Ready(message)
    }
}
