//! `Scan`: streams the pages of one snapshot.
//!
//! A snapshot keeps old data on disk, so a scan is cancelled if its client stops reading.

use std::iter::repeat;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use connectrpc::{ConnectError, ServiceStream};
use futures::{Stream, StreamExt};
use raftmap_proto::v1;
use raftmap_state::{MapName, Record, Scan};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;

use crate::api::{Checked, Code, Failure, ReadAndWrite, ScanInput, ScanPage, ScanPages};
use crate::front::own_api::calls::authorize::CallerRights;
use crate::front::own_api::calls::{Calls, convert};
use crate::front::port::arrival::Arrival;
use crate::front::port::callers::access::Caller;
use crate::front::port::memory::budget::{Budget, Reservation};
use crate::front::port::memory::pools::too_many_scans;
use crate::front::port::memory::stall::Stall;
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
    let page_bytes_max = calls.config.scan_page_bytes.min(calls.node.limits().answer_bytes_max);
    let input = convert::scan(request, page_bytes_max, arrival, calls.node.limits())?;
    let place = take_place(calls, &share.stall)?;
    let (sender, stream) = page_channel(calls, caller, &input, share);
    let cursor =
        calls.node.authorize(CallerRights { caller, rights: &*caller.rights()? }).cursor(input).await?;
    tokio::spawn(send_all(sender, cursor.pages(repeat(page_bytes_max)).boxed(), place));
    Ok(stream)
}

/// Reserves one of the server's snapshots.
pub(super) fn take_place<N: ReadAndWrite>(
    calls: &Calls<N>,
    stall: &Arc<Stall>,
) -> Result<Arc<Reservation>, Failure> {
    take_place_in(&calls.scans, calls, stall)
}

pub(super) fn take_place_in<N: ReadAndWrite>(
    pool: &Arc<Budget>,
    calls: &Calls<N>,
    stall: &Arc<Stall>,
) -> Result<Arc<Reservation>, Failure> {
    if let Some(opened_before) = calls.node.crowding_views() {
        [&calls.scans, &calls.loops].into_iter().for_each(|pool| pool.reclaim_older(opened_before.into()));
    }
    let place = pool.share(stall);
    place.grow(1).map_err(|_| too_many_scans(&calls.config))?;
    Ok(place)
}

/// The response to a scan, and its source. It has room for one page.
pub(super) fn page_channel<N: ReadAndWrite>(
    calls: &Calls<N>,
    caller: &Caller,
    input: &Checked<ScanInput>,
    share: &Arc<Reservation>,
) -> (PageSender, ServiceStream<v1::ScanResponse>) {
    let ((pages, receiver), is_wanted) = (mpsc::channel(1), Arc::new(AtomicBool::new(true)));
    let sender = PageSender {
        pages,
        stall_timeout: calls.config.scan_stall_timeout,
        share: Arc::clone(share),
        waiting: Arc::clone(&calls.waiting_scans),
        is_wanted: Arc::clone(&is_wanted),
    };
    let stream = Pages {
        receiver,
        is_wanted,
        caller: caller.clone(),
        map: input.map().clone(),
        range: input.input().scan.clone(),
        request_id: input.input().call.request_id.clone(),
        meters: Arc::clone(&calls.meters),
        share: Arc::clone(share),
        unsent_bytes: 0,
        ended: false,
    };
    (sender, Box::pin(stream))
}

pub(super) fn page_bytes(records: &[Record]) -> usize {
    records.iter().map(|record| size_of::<Record>() + record.key.len() + record.value.len()).sum()
}

fn counted_bytes(page: &ScanPage) -> usize {
    Some(page_bytes(&page.answer.records)).filter(|bytes| *bytes > UNCOUNTED_BYTES_MAX).unwrap_or(0)
}

/// Reads one page ahead of the client, until the node or the client is too slow.
async fn send_all(sender: PageSender, mut pages: ScanPages, _place: Arc<Reservation>) {
    while let Ok(Ok(room)) = timeout(sender.stall_timeout, sender.pages.reserve()).await
        && let Ok(Some(mut page)) = timeout(sender.stall_timeout, pages.next()).await
    {
        if let Ok(read) = &page {
            page = sender.count(read).await.and(page);
        }
        let continues = page.as_ref().is_ok_and(|page| !page.last);
        room.send(page);
        if !continues {
            return;
        }
    }
}

pub(super) struct PageSender {
    pub(super) pages: mpsc::Sender<Result<ScanPage, Failure>>,
    pub(super) stall_timeout: Duration,
    share: Arc<Reservation>,
    waiting: Arc<Semaphore>,
    is_wanted: Arc<AtomicBool>,
}

impl PageSender {
    /// Reserves the memory of a page, before it is sent.
    pub(super) async fn count(&self, page: &ScanPage) -> Result<(), Failure> {
        let bytes = counted_bytes(page);
        let Err(full) = self.share.grow(bytes) else { return Ok(()) };
        let Ok(_waiting) = self.waiting.try_acquire() else { return Err(full) };
        tokio::select! {
            grown = self.share.grow_within(bytes, self.stall_timeout) => grown,
            () = self.pages.closed() => Err(full),
        }
    }

    /// The client wants no further pages, so the stream may end without its last one.
    pub(super) fn end_early(&self) {
        self.is_wanted.store(false, Ordering::Relaxed);
    }
}

/// The messages of a scan. The stream fails if the caller loses its rights, or if the scan ends before its last page.
struct Pages {
    receiver: mpsc::Receiver<Result<ScanPage, Failure>>,
    is_wanted: Arc<AtomicBool>,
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
        let page = std::task::ready!(self.receiver.poll_recv(cx));
        if page.is_none() && !self.is_wanted.load(Ordering::Relaxed) {
            return Poll::Ready(None);
        }
        let page = page.unwrap_or_else(|| {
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
