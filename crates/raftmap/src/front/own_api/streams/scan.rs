//! `Scan`: streams the pages of one snapshot.
//!
//! A snapshot keeps old data on disk, so a scan is cancelled if its client stops reading.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use connectrpc::{ConnectError, ServiceStream};
use futures::{Stream, StreamExt};
use raftmap_proto::v1;
use raftmap_state::{MapName, Scan};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;

use crate::api::{Code, Failure, ReadAndWrite, ScanPage, ScanPages};
use crate::front::own_api::calls::authorize::CallerRights;
use crate::front::own_api::calls::{Calls, convert};
use crate::front::port::arrival::Arrival;
use crate::front::port::callers::access::Caller;
use crate::front::port::memory::budget::Reservation;
use crate::front::port::memory::pools::too_many_scans;
use crate::front::port::meters::{Kind, Meters};
use crate::front::port::status;

/// Pages up to this size are not counted: the limit of scans bounds their memory.
const UNCOUNTED_BYTES_MAX: usize = 2 << 20;

/// How many scans may wait for the memory for a larger page. Others fail.
pub(crate) const WAITING_MAX: usize = 4;

/// Starts a scan and returns the stream of its pages.
pub(crate) async fn open<N: ReadAndWrite>(
    calls: &Calls<N>,
    caller: &Caller,
    request: v1::ScanRequest,
    arrival: &Arrival,
    share: &Arc<Reservation>,
) -> Result<ServiceStream<v1::ScanResponse>, Failure> {
    let config = &calls.config;
    let page_bytes_max = config.scan_page_bytes.min(calls.node.limits().answer_bytes_max);
    let input = convert::scan(request, page_bytes_max, arrival, calls.node.limits())?;
    if let Some(opened_before) = calls.node.crowding_views() {
        calls.scans.reclaim_older(opened_before.into());
    }
    let permit = calls.scans.share(&share.stall);
    permit.grow(1).map_err(|_| too_many_scans(config))?;
    let request_id = input.input().call.request_id.clone();
    let (map, range) = (input.map().clone(), input.input().scan.clone());
    let pages = calls.node.authorize(CallerRights { caller, rights: &*caller.rights()? }).scan(input).await?;
    let (sender, receiver) = mpsc::channel(1);
    let producer = Producer {
        sender,
        share: Arc::clone(share),
        waiting: Arc::clone(&calls.waiting_scans),
        stall_timeout: config.scan_stall_timeout,
        _permit: permit,
    };
    tokio::spawn(producer.run(pages));
    let (caller, meters, share) = (caller.clone(), Arc::clone(&calls.meters), Arc::clone(share));
    Ok(Box::pin(Pages {
        receiver,
        caller,
        map,
        range,
        request_id,
        meters,
        share,
        unsent_bytes: 0,
        ended: false,
    }))
}

fn counted_bytes(page: &ScanPage) -> usize {
    let bytes: usize = page.answer.records.iter().map(|record| record.key.len() + record.value.len()).sum();
    if bytes > UNCOUNTED_BYTES_MAX { bytes } else { 0 }
}

/// Reads one page ahead of the client.
struct Producer {
    sender: mpsc::Sender<Result<ScanPage, Failure>>,
    share: Arc<Reservation>,
    waiting: Arc<Semaphore>,
    stall_timeout: Duration,
    _permit: Arc<Reservation>,
}

impl Producer {
    /// Passes on pages until the node or the client is too slow.
    async fn run(self, mut pages: ScanPages) {
        while let Ok(Ok(room)) = timeout(self.stall_timeout, self.sender.reserve()).await
            && let Ok(Some(page)) = timeout(self.stall_timeout, pages.next()).await
        {
            let counted = self.count(page.as_ref().map_or(0, counted_bytes)).await;
            let page = counted.and(page);
            let continues = page.as_ref().is_ok_and(|page| !page.last);
            room.send(page);
            if !continues {
                return;
            }
        }
    }

    async fn count(&self, bytes: usize) -> Result<(), Failure> {
        let Err(full) = self.share.grow(bytes) else { return Ok(()) };
        let Ok(_waiting) = self.waiting.try_acquire() else { return Err(full) };
        tokio::select! {
            grown = self.share.grow_within(bytes, self.stall_timeout) => grown,
            () = self.sender.closed() => Err(full),
        }
    }
}

/// The messages of a scan. The stream fails if the caller loses its rights, or if the scan ends before its last page.
struct Pages {
    receiver: mpsc::Receiver<Result<ScanPage, Failure>>,
    caller: Caller,
    map: MapName,
    range: Scan,
    request_id: String,
    meters: Arc<Meters>,
    share: Arc<Reservation>,
    /// What is counted for the last page, until the next one is requested.
    unsent_bytes: usize,
    ended: bool,
}

impl Stream for Pages {
    type Item = Result<v1::ScanResponse, ConnectError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let sent_bytes = std::mem::take(&mut self.unsent_bytes);
        self.share.shrink(sent_bytes);
        if self.ended {
            return Poll::Ready(None);
        }
        let page = std::task::ready!(self.receiver.poll_recv(cx)).unwrap_or_else(|| {
            let reason =
                "the scan was cancelled: the client read no page for too long; start a new scan after the \
                 last key";
            Err(Failure::not_applied(Code::ScanLost, reason))
        });
        self.unsent_bytes = page.as_ref().map_or(0, counted_bytes);
        // Checked for each message, because rights may have changed since the page was read.
        let page = page.and_then(|page| self.caller.check_scan(&self.map, &self.range).map(|()| page));
        if let Err(failure) = &page {
            self.receiver.close();
            self.meters.failed(Kind::Scan, &self.caller, &self.request_id, failure);
        }
        self.ended = page.as_ref().map_or(true, |page| page.last);
        let message = page.map(|page| convert::scan_response(self.request_id.clone(), page));
        Poll::Ready(Some(message.map_err(|failure| status::error(&failure))))
    }
}
