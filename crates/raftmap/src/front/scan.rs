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
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::access::Caller;
use super::arrival::Arrival;
use super::authorize::CallerRights;
use super::budget::Reservation;
use super::calls::Calls;
use super::config::ClientPortConfig;
use super::meters::{Kind, Meters};
use super::stall::Stall;
use super::{convert, status};
use crate::api::{Code, Failure, ReadAndWrite, ScanPage, ScanPages};

/// Starts a scan and returns the stream of its pages.
pub(super) async fn open<N: ReadAndWrite>(
    calls: &Calls<N>,
    caller: &Caller,
    request: v1::ScanRequest,
    arrival: &Arrival,
    stall: &Arc<Stall>,
) -> Result<ServiceStream<v1::ScanResponse>, Failure> {
    let config = &calls.config;
    let page_bytes_max = config.scan_page_bytes.min(calls.node.limits().answer_bytes_max);
    let input = convert::scan(request, page_bytes_max, arrival, calls.node.limits())?;
    let permit = calls.scans.share(stall);
    permit.grow(1).map_err(|_| too_many_scans(config))?;
    let request_id = input.input().call.request_id.clone();
    let (map, range) = (input.map().clone(), input.input().scan.clone());
    let pages = calls.node.authorize(CallerRights { caller, rights: &*caller.rights()? }).scan(input).await?;
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(forward_pages(pages, sender, config.scan_stall_timeout, permit));
    let (caller, meters) = (caller.clone(), Arc::clone(&calls.meters));
    Ok(Box::pin(Pages { receiver, caller, map, range, request_id, meters, ended: false }))
}

pub(super) fn too_many_scans(config: &ClientPortConfig) -> Failure {
    Failure::not_applied(Code::Overloaded, "this server has reached its limit of concurrent scans")
        .over_limit(config.scans_max as u64)
}

/// Passes on pages until the node or the client is too slow.
async fn forward_pages(
    mut pages: ScanPages,
    sender: mpsc::Sender<Result<ScanPage, Failure>>,
    stall_timeout: Duration,
    _permit: Arc<Reservation>,
) {
    while let Ok(Some(page)) = timeout(stall_timeout, pages.next()).await {
        if !matches!(timeout(stall_timeout, sender.send(page)).await, Ok(Ok(()))) {
            return;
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
    ended: bool,
}

impl Stream for Pages {
    type Item = Result<v1::ScanResponse, ConnectError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.ended {
            return Poll::Ready(None);
        }
        let page = std::task::ready!(self.receiver.poll_recv(cx)).unwrap_or_else(|| {
            let reason =
                "the scan was cancelled: the client read no page for too long; start a new scan after the \
                 last key";
            Err(Failure::not_applied(Code::ScanLost, reason))
        });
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
