//! `Read`: streams the pages of one snapshot, each when the client asks for it.
//!
//! A reader may take any time for an entry, so silence alone ends its snapshot only after an hour. It gives way earlier
//! if others need its place, its memory or its space on the disk.
//!
//! If only the server wrote, a slow reader would look like a dead one, and its buffered pages would block other calls on
//! the connection. With a call for each page, a load balancer could send the next one to another server.

use std::sync::Arc;
use std::time::{Duration, Instant};

use connectrpc::{InboundStream, ServiceStream};
use futures::{FutureExt, StreamExt};
use raftmap_proto::v1;
use raftmap_raft::LogIndex;
use raftmap_state::ScanAnswer;
use raftmap_state::validate::InvalidRequest;
use tokio::sync::mpsc;
use tokio::time::{sleep, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::scan::{PageSender, page_bytes, page_channel, take_place, take_place_in};
use crate::api::{Code, Cursor, Failure, FailureOutcome, ReadAndWrite, ScanPage, by_deadline};
use crate::front::own_api::calls::authorize::CallerRights;
use crate::front::own_api::calls::{Calls, convert};
use crate::front::port::arrival::Arrival;
use crate::front::port::callers::access::Caller;
use crate::front::port::memory::budget::Reservation;
use crate::front::port::memory::stall::Stall;

/// How many loops a server keeps, for each scan that it allows. Further ones count as scans, without a grace time.
pub(crate) const LOOPS_PER_SCAN: usize = 4;

/// A server that stops still serves the clients that ask for their pages within this time.
const SILENCE_MAX_WHILE_STOPPING: Duration = Duration::from_secs(1);
const SILENCE_MAX: Duration = Duration::from_hours(1);

/// After this time, the server reads so much ahead. If that is all, it frees the snapshot, so that any number of slow
/// loops over small ranges can run at once.
const READ_AHEAD_AFTER: Duration = Duration::from_secs(1);
const READ_AHEAD_BYTES: u32 = 1 << 20;

const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The scan, and the size of its first page.
pub(crate) async fn first_request(
    requests: &mut InboundStream<v1::ReadRequest>,
    deadline: Instant,
) -> Result<(v1::ScanRequest, u32), Failure> {
    let first = by_deadline(deadline, FailureOutcome::NotApplied, next_request(requests)).await?;
    let scan = first.and_then(|first| Some((first.scan.into_option()?, first.page_bytes)));
    Ok(scan.ok_or(InvalidRequest::Unset { field: "scan" })?)
}

async fn next_request(
    requests: &mut InboundStream<v1::ReadRequest>,
) -> Result<Option<v1::ReadRequest>, Failure> {
    let request = requests.next().await.transpose();
    let malformed = |error| Failure::not_applied(Code::Invalid, format!("cannot read the request: {error}"));
    Ok(request.map_err(malformed)?.map(|request| request.to_owned_message()))
}

/// Starts a scan and returns the stream of its pages.
pub(crate) async fn open<N: ReadAndWrite>(
    calls: &Calls<N>,
    caller: &Caller,
    (request, first_bytes): (v1::ScanRequest, u32),
    requests: InboundStream<v1::ReadRequest>,
    arrival: &Arrival,
    share: &Arc<Reservation>,
) -> Result<ServiceStream<v1::ScanResponse>, Failure> {
    let page_bytes_max = calls.config.scan_page_bytes.min(calls.node.limits().answer_bytes_max);
    let input = convert::scan(request, page_bytes_max, arrival, calls.node.limits())?;
    // Not the stall of the request: the connection ends that whenever it looks for the next page.
    let of_loop = Stall::with_grace(calls.config.scan_stall_timeout);
    let place =
        take_place_in(&calls.loops, calls, &of_loop).or_else(|_| take_place(calls, &Arc::default()))?;
    let stall = Arc::clone(&place.stall);
    let (sender, pages) = page_channel(calls, caller, &input, share);
    let cursor =
        calls.node.authorize(CallerRights { caller, rights: &*caller.rights()? }).cursor(input).await?;
    let reader = Reader {
        snapshot: Some((cursor, place)),
        ahead: None,
        ahead_memory: share.beside(&stall),
        read_ahead_at: Some(Instant::now() + READ_AHEAD_AFTER),
        check_space_at: Instant::now() + SPACE_CHECK_INTERVAL,
        stop: calls.stop.clone(),
        revision: LogIndex(0),
        page_bytes_max,
        stall,
        sender,
    };
    tokio::spawn(reader.run(first_bytes.max(1), requests));
    Ok(pages)
}

struct Reader {
    /// With its place among the scans. `None` after its last page was read.
    snapshot: Option<(Box<dyn Cursor>, Arc<Reservation>)>,
    /// What was read, but not yet requested.
    ahead: Option<ScanPage>,
    ahead_memory: Arc<Reservation>,
    read_ahead_at: Option<Instant>,
    check_space_at: Instant,
    stop: CancellationToken,
    revision: LogIndex,
    page_bytes_max: u32,
    stall: Arc<Stall>,
    sender: PageSender,
}

impl Reader {
    async fn run(mut self, first_bytes: u32, requests: InboundStream<v1::ReadRequest>) {
        let pages = self.sender.pages.clone();
        let failure = tokio::select! {
            served = self.serve(first_bytes, requests, &pages) => served.err(),
            () = pages.closed() => None,
        };
        // First, since the client may never read again.
        drop(self);
        if let Some(failure) = failure {
            let _client_gone = pages.send(Err(failure)).await;
        }
    }

    async fn serve(
        &mut self,
        mut bytes: u32,
        mut requests: InboundStream<v1::ReadRequest>,
        pages: &mpsc::Sender<Result<ScanPage, Failure>>,
    ) -> Result<(), Failure> {
        loop {
            let Ok(room) = self.wait_for(pages.reserve()).await? else { return Ok(()) };
            let page = self.page(bytes.min(self.page_bytes_max)).await?;
            self.sender.count(&page).await?;
            let is_last = page.last;
            room.send(Ok(page));
            if is_last {
                return Ok(());
            }
            let Some(request) = self.wait_for(next_request(&mut requests)).await?? else {
                self.sender.end_early();
                return Ok(());
            };
            if request.scan.is_set() {
                let reason = "is only allowed in the first request";
                return Err(InvalidRequest::Number { field: "scan", reason }.into());
            }
            bytes = request.page_bytes;
        }
    }

    /// Waits for a step of the client.
    async fn wait_for<T>(&mut self, client: impl Future<Output = T>) -> Result<T, Failure> {
        let mut client = std::pin::pin!(client);
        if let Some(at) = self.read_ahead_at {
            if let Ok(done) = timeout_at(at.into(), &mut client).await {
                return Ok(done);
            }
            self.read_ahead().await?;
        }
        let lost = |cause| {
            Failure::not_applied(Code::ScanLost, format!("{cause}; start a new scan after the last key"))
        };
        let (stall, stop) = (Arc::clone(&self.stall), self.stop.clone());
        tokio::select! {
            biased;
            done = stall.wait_for(client) => {
                done.map_err(|_| lost("the scan waited for its client, and others needed its snapshot or memory"))
            }
            () = sleep(SILENCE_MAX) => Err(lost("the client has read nothing for an hour")),
            () = self.space_needed() => Err(lost("the disk is nearly full, and the scan kept old data on it")),
            () = stop.cancelled().then(|()| sleep(SILENCE_MAX_WHILE_STOPPING)) => {
                Err(Failure::not_applied(Code::ShuttingDown, "this server is shutting down: continue on another server"))
            }
        }
    }

    async fn space_needed(&mut self) {
        let Some((cursor, _)) = &mut self.snapshot else { return std::future::pending().await };
        loop {
            sleep_until(self.check_space_at.into()).await;
            if cursor.holds_needed_space().await {
                return;
            }
            self.check_space_at = Instant::now() + SPACE_CHECK_INTERVAL;
        }
    }

    async fn read_ahead(&mut self) -> Result<(), Failure> {
        self.read_ahead_at = None;
        if self.ahead_memory.grow_if_ample(READ_AHEAD_BYTES as usize) {
            let page = self.read(READ_AHEAD_BYTES).await?;
            self.ahead_memory.shrink(usize::MAX);
            self.ahead_memory.overdraw(page_bytes(&page.answer.records));
            self.ahead = Some(page);
        }
        Ok(())
    }

    async fn page(&mut self, bytes: u32) -> Result<ScanPage, Failure> {
        let part = |revision, records| ScanPage {
            answer: ScanAnswer { revision, records, more: true },
            last: false,
        };
        if bytes == 0 {
            return Ok(part(self.revision, Vec::new()));
        }
        let Some(mut ahead) = self.ahead.take() else { return self.read(bytes).await };
        let mut sum = 0;
        let count = ahead.answer.records.chunks(1).position(|record| {
            sum += page_bytes(record);
            sum >= bytes as usize
        });
        let Some(last) = count.filter(|last| last + 1 < ahead.answer.records.len()) else {
            self.ahead_memory.shrink(usize::MAX);
            return Ok(ahead);
        };
        self.ahead_memory.shrink(sum);
        let records = ahead.answer.records.drain(..=last).collect();
        self.ahead = Some(ahead);
        Ok(part(self.revision, records))
    }

    async fn read(&mut self, bytes: u32) -> Result<ScanPage, Failure> {
        let late =
            || Failure::not_applied(Code::ScanLost, "this server could not read the next page in time");
        let (cursor, _) = self.snapshot.as_mut().ok_or_else(late)?;
        let page = timeout(self.sender.stall_timeout, cursor.page(bytes)).await.map_err(|_| late())??;
        self.revision = page.answer.revision;
        if page.last {
            (self.snapshot, self.read_ahead_at) = (None, None);
        }
        Ok(page)
    }
}
