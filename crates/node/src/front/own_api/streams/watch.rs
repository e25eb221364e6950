//! `Watch`: streams changes of the map.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use connectrpc::{ConnectError, ServiceStream};
use futures::stream;
use raftmap_proto::v1;
use raftmap_state::{KeyRange, MapName};
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

use crate::api::{Code, Failure, ReadAndWrite, WatchPages};
use crate::front::own_api::calls::authorize::CallerRights;
use crate::front::own_api::calls::sizes::Counted;
use crate::front::own_api::calls::{Calls, convert};
use crate::front::port::arrival::Arrival;
use crate::front::port::callers::access::Caller;
use crate::front::port::memory::budget::{Budget, Reservation};
use crate::front::port::memory::pools;
use crate::front::port::memory::stall::Stall;
use crate::front::port::meters::{GaugeGuard, Kind, Meters};
use crate::front::port::status;

/// Interval of keepalive messages. Confirming that nothing has changed adds a short delay.
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(1800);

/// Returns the time until the next keepalive of the idle watches of a connection. `since` is the time since the program
/// started. All watches of a connection send their keepalives together, so that they share a few writes to the socket.
/// The `port` of the client staggers the keepalives of different connections.
fn next_keepalive(since: Duration, port: u16) -> Duration {
    const SPREAD: Duration = Duration::from_millis(97);
    let passed = (since + SPREAD * port.into()).as_millis() % KEEPALIVE_INTERVAL.as_millis();
    KEEPALIVE_INTERVAL - Duration::from_millis(u64::try_from(passed).unwrap_or_default())
}

static STARTED: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The most that is counted for one message. A value can be as large as all that memory, and must still be sent.
const COUNTED_BYTES_MAX: usize = pools::WATCH_BYTES_MAX / 4 * 3;
/// Size limits of a message: when memory is low, and when there is enough.
const MESSAGE_BYTES: (usize, usize) = (4 << 10, 256 << 10);
/// A message takes at most this fraction of the free memory, so that some remains however many clients read slowly.
const FREE_MEMORY_DIVISOR: usize = 32;
/// How long a message waits for free memory. A single large value may fill it if many clients watch its key.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the next message once `share` has memory for it. A message that has to wait is dropped and built again
/// later, so that it uses no memory meanwhile.
async fn next_message(
    pages: &mut WatchPages,
    share: &Reservation,
    bytes_max: usize,
    idle: Duration,
) -> Result<(v1::WatchResponse, usize), Failure> {
    let message_of = |page| {
        let message = convert::watch_response(page);
        let bytes = message.counted_bytes().min(crate::memory::scaled(COUNTED_BYTES_MAX));
        (message, bytes)
    };
    let (message, mut bytes) = message_of(pages.next(bytes_max as u64, idle).await?);
    if share.grow(bytes).is_ok() {
        return Ok((message, bytes));
    }
    drop(message);
    loop {
        pages.take_back();
        share.grow_within(bytes, MEMORY_TIMEOUT).await?;
        // A single change may exceed the reserved size.
        let (message, needed) = message_of(pages.next(bytes.min(bytes_max) as u64, Duration::ZERO).await?);
        if needed <= bytes || share.grow(needed - bytes).is_ok() {
            share.shrink(bytes.saturating_sub(needed));
            return Ok((message, needed));
        }
        share.shrink(bytes);
        bytes = needed;
    }
}

/// Returns one page, up to the size limit of responses. `share` counts it until it is sent.
pub(crate) async fn page<N: ReadAndWrite>(
    calls: &Calls<N>,
    caller_rights: CallerRights<'_>,
    request: v1::WatchRequest,
    arrival: &Arrival,
    share: &Reservation,
) -> Result<v1::WatchResponse, Failure> {
    let (map, input, wait) = convert::watch(request, arrival)?;
    let ranges = input.watch.ranges.clone();
    let mut pages = calls.node.authorize(caller_rights).watch(map.clone(), input).await?;
    let bytes_max = calls.node.limits().answer_bytes_max as usize;
    let next = next_message(&mut pages, share, bytes_max, wait);
    let (message, _) = calls.unless_stopped(next).await?;
    caller_rights.caller.check_watch(&map, &ranges)?;
    Ok(message)
}

/// Starts a watch and returns the stream of its messages.
pub(crate) async fn open<N: ReadAndWrite>(
    calls: &Calls<N>,
    caller: &Caller,
    request: v1::WatchRequest,
    arrival: &Arrival,
    stall: &Arc<Stall>,
) -> Result<ServiceStream<v1::WatchResponse>, Failure> {
    let (map, input, _) = convert::watch(request, arrival)?;
    let permit = Arc::clone(&calls.watches).try_acquire_owned().map_err(|_| {
        Failure::not_applied(
            Code::Overloaded,
            "this server has reached its limit of concurrent watches (--watches-max)",
        )
        .over_limit(calls.config.map_watches_max as u64)
    })?;
    let (request_id, ranges) = (input.call.request_id.clone(), input.watch.ranges.clone());
    let rights = &*caller.rights()?;
    let pages = calls.node.authorize(CallerRights { caller, rights }).watch(map.clone(), input).await?;
    let watch = Messages {
        pages,
        map,
        ranges,
        caller: caller.clone(),
        request_id,
        meters: Arc::clone(&calls.meters),
        stop: calls.stop.clone(),
        budget: Arc::clone(&calls.watch_budget),
        share: calls.watch_budget.share(stall),
        unsent_bytes: 0,
        // The first message is sent at once, so that the client knows that the watch works.
        idle: Duration::ZERO,
        _counted: GaugeGuard::new(&calls.meters.watches),
        _permit: permit,
    };
    Ok(Box::pin(stream::unfold(Some(watch), |watch| async {
        let mut watch = watch?;
        let message = watch.next().await;
        let rest = message.is_ok().then_some(watch);
        Some((message, rest))
    })))
}

/// The messages of a watch. The stream fails once its caller loses the right to watch.
struct Messages {
    pages: WatchPages,
    map: MapName,
    ranges: Vec<KeyRange>,
    caller: Caller,
    request_id: String,
    meters: Arc<Meters>,
    stop: CancellationToken,
    budget: Arc<Budget>,
    share: Arc<Reservation>,
    /// Size of the last message. It counts as unsent until the next one is requested.
    unsent_bytes: usize,
    /// How long to wait for changes before the next keepalive.
    idle: Duration,
    _counted: GaugeGuard,
    _permit: OwnedSemaphorePermit,
}

impl Messages {
    async fn next(&mut self) -> Result<v1::WatchResponse, ConnectError> {
        self.share.shrink(std::mem::take(&mut self.unsent_bytes));
        self.next_message().await.map_err(|failure| {
            self.meters.failed(Kind::Watch, &self.caller, &self.request_id, &failure);
            status::error(&failure)
        })
    }

    async fn next_message(&mut self) -> Result<v1::WatchResponse, Failure> {
        let (least, most) = MESSAGE_BYTES;
        let bytes_max = (self.budget.free() / FREE_MEMORY_DIVISOR).clamp(least, most);
        let next = next_message(&mut self.pages, &self.share, bytes_max, self.idle);
        let (message, bytes) = tokio::select! {
            next = next => next?,
            () = self.stop.cancelled() => {
                let reason = "this server is shutting down: retry on another server";
                return Err(Failure::not_applied(Code::ShuttingDown, reason));
            }
        };
        self.unsent_bytes = bytes;
        self.idle = next_keepalive(STARTED.elapsed(), self.caller.port());
        // Checked for each message, since rights may have changed since the watch began.
        self.caller.check_watch(&self.map, &self.ranges)?;
        Ok(message)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::future::BoxFuture;
    use raftmap_state::{ChangeCause, MapChange, Record, WatchPage};

    use super::*;
    use crate::api::Watching;

    /// A watch with a single change.
    struct SingleChange {
        value_bytes: usize,
        is_returned: bool,
    }

    impl Watching for SingleChange {
        fn next(&mut self, _: u64, _: Duration) -> BoxFuture<'_, Result<WatchPage, Failure>> {
            assert!(!std::mem::replace(&mut self.is_returned, true), "the only change was returned already");
            let record =
                Record { key: "key".into(), value: vec![0; self.value_bytes].into(), ..Record::default() };
            let change = MapChange { revision: record.revision, cause: ChangeCause::Put, record };
            async { Ok(WatchPage { changes: vec![change], ..WatchPage::default() }) }.boxed()
        }

        fn take_back(&mut self) {
            self.is_returned = false;
        }
    }

    #[tokio::test]
    async fn a_message_waits_for_memory_and_uses_none_meanwhile() {
        let budget = Budget::new(2000);
        let (one, other) = (budget.share(&Arc::default()), budget.share(&Arc::default()));
        let mut pages =
            [(); 2].map(|()| Box::new(SingleChange { value_bytes: 1000, is_returned: false }) as WatchPages);
        let [first, second] = &mut pages;
        let (_, bytes) = next_message(first, &one, 4096, Duration::ZERO).await.unwrap();
        let mut waits = Box::pin(next_message(second, &other, 4096, Duration::ZERO));
        assert!(futures::poll!(&mut waits).is_pending());
        assert_eq!(budget.free(), 2000 - bytes);
        one.shrink(bytes);
        let (message, _) = waits.await.unwrap();
        assert_eq!((message.changes.len(), budget.free()), (1, 2000 - bytes));
    }

    #[tokio::test]
    async fn the_largest_value_is_sent_and_leaves_memory_for_other_watches() {
        let (budget, value_bytes) = (pools::watch_budget(), raftmap_state::validate::VALUE_BYTES_CEILING);
        let share = budget.share(&Arc::default());
        let mut pages: WatchPages = Box::new(SingleChange { value_bytes, is_returned: false });
        let (message, _) = next_message(&mut pages, &share, 4096, Duration::ZERO).await.unwrap();
        assert_eq!(message.changes[0].entry.value.len(), value_bytes);
        assert!(budget.free() > 4 << 20);
    }

    #[test]
    fn the_watches_of_a_connection_send_keepalives_together_and_in_time() {
        let keepalive_at = |ms, port| {
            let since = Duration::from_millis(ms);
            let wait = next_keepalive(since, port);
            assert!(!wait.is_zero() && wait <= KEEPALIVE_INTERVAL);
            since + wait
        };
        let together = keepalive_at(10_000, 40_000);
        assert_eq!([keepalive_at(10_001, 40_000), keepalive_at(10_900, 40_000)], [together; 2]);
        assert_ne!(keepalive_at(10_000, 40_001), together);
    }
}
