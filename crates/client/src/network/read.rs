//! `Ranges/Read`: a scan whose pages are requested as its reader needs them.
//!
//! The server sends only the pages that the client has asked for, and the client is at most one page ahead of its reader.
//! So a slow reader holds little memory, and does not block the connection.
//!
//! For example, a typed loop begins with a page of 4 KiB. If its reader stops there, nothing else is sent. If it goes on,
//! the client asks for 32 KiB and 256 KiB at once, and then for 1 MiB whenever the reader needs another page. While the
//! reader works through a page, a request for 0 bytes every 5 s tells the server that it still makes progress.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use buffa::Message;
use bytes::Bytes;
use futures::channel::mpsc;
use futures::{StreamExt, stream};
use raftmap_proto::v1::{ReadRequest, ScanRequest, ScanResponse};

use crate::message_stream::MessageStream;

/// The size of the first page for a reader of single entries, which often stops after a few.
pub(crate) const SMALL_PAGE_BYTES: u32 = 4 << 10;
const PAGE_GROWTH: u32 = 8;
/// The server limits the size, too.
pub(crate) const PAGE_BYTES_MAX: u32 = 1 << 20;

/// How often the server, and any proxy, hear that the reader still makes progress within a page.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Whether the reader has taken an entry since the server last heard of it.
#[derive(Clone, Default)]
pub(crate) struct Progress(Arc<AtomicBool>);

impl Progress {
    pub(crate) fn note(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Asks for further pages.
pub(super) struct Demand {
    requests: mpsc::UnboundedSender<u32>,
    page_bytes: u32,
}

impl Demand {
    fn ask(&mut self) {
        self.page_bytes = PAGE_BYTES_MAX.min(self.page_bytes * PAGE_GROWTH);
        // If the stream has ended, its last message says why.
        let _ended = self.requests.unbounded_send(self.page_bytes);
    }
}

/// Returns the stream of a scan's encoded requests, and the [`Demand`] that adds to it.
pub(super) fn requests(
    scan: &ScanRequest,
    page_bytes: u32,
    progress: Progress,
) -> (Demand, stream::BoxStream<'static, Bytes>) {
    let first = ReadRequest { scan: scan.clone().into(), page_bytes };
    let (requests, sizes) = mpsc::unbounded();
    let further = stream::unfold((sizes, progress), async |(mut sizes, progress)| {
        let page_bytes = loop {
            match tokio::time::timeout(PROGRESS_INTERVAL, sizes.next()).await {
                Ok(size) => break size?,
                Err(_) if progress.0.swap(false, Ordering::Relaxed) => break 0,
                Err(_) => {}
            }
        };
        Some((ReadRequest { page_bytes, ..ReadRequest::default() }, (sizes, progress)))
    });
    let all = stream::iter([first]).chain(further).map(|request| request.encode_to_bytes());
    (Demand { requests, page_bytes }, all.boxed())
}

/// Whether a message only responds to a sign of progress.
pub(super) fn is_echo(message: &ScanResponse) -> bool {
    message.entries.is_empty() && !message.done
}

/// Requests each page when the reader polls for it. From the second page on, it also requests the following one.
pub(super) fn on_demand(demand: Demand, pages: MessageStream<ScanResponse>) -> MessageStream<ScanResponse> {
    let pages = stream::unfold((demand, pages, 0_u64), async |(mut demand, mut pages, taken)| {
        let wanted = match taken {
            0 => 0,
            1 => 2,
            _ => 1,
        };
        (0..wanted).for_each(|_| demand.ask());
        Some((pages.next().await?, (demand, pages, taken + 1)))
    });
    pages.boxed()
}
