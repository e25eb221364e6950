//! A pool that clients share: memory for requests and responses, or snapshots for lists.
//!
//! If the pool is short, the holders that have waited longest for their clients [give way](Stall). A part of a large
//! pool is only for small reservations, so that these never wait for large ones.
//!
//! Memory counts keys, values and received bodies, but not the overhead of decoded messages.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use foldhash::fast::RandomState;
use raftmap_state::locked;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::stall::Stall;
use crate::api::{Code, Failure};

/// A client counts as stalled after this time. One that reads at its network's pace takes a step sooner.
const STALLED_AFTER: Duration = Duration::from_secs(1);
/// When the process is about to run out of memory, a much shorter wait is too long.
const SLOW_AFTER: Duration = Duration::from_millis(50);
/// How often a full pool looks for stalled holders.
const SEARCH_INTERVAL: Duration = Duration::from_millis(50);
/// A holder of less than this fraction of the pool is not worth the search.
const LISTED_DIVISOR: usize = 1 << 16;

/// Reservations up to this size are small.
const SMALL_BYTES_MAX: usize = 64 << 10;
/// An eighth of the memory beyond this size is only for them.
const UNDIVIDED_BYTES: usize = 16 << 20;
/// While the process is short of memory, a large reservation grows only if the others hold less than it does, or less
/// than this fraction of the pool.
const SHORT_DIVISOR: usize = 16;

pub(crate) struct Budget {
    limit: Box<dyn Fn() -> usize + Send + Sync>,
    held: AtomicUsize,
    is_short: AtomicBool,
    /// Locked by the first waiter in [`Reservation::grow_within`], so that released memory is assigned in order.
    queue: tokio::sync::Mutex<()>,
    released: Notify,
    holders: Mutex<Holders>,
}

#[derive(Default)]
struct Holders {
    /// Each with the time since which it holds something.
    by_address: HashMap<usize, (Instant, Weak<Reservation>), RandomState>,
    /// Those that were stalled at the last search; the longest stalled one is last.
    stalled: Vec<(Instant, Weak<Reservation>)>,
    searched_at: Option<Instant>,
}

/// The part of the budget that one request or stream holds. It is released on drop.
pub(crate) struct Reservation {
    budget: Arc<Budget>,
    bytes: AtomicUsize,
    pub(crate) stall: Arc<Stall>,
    is_listed: AtomicBool,
    this: Weak<Self>,
}

impl Budget {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Self::following(move || limit)
    }

    fn following(limit: impl Fn() -> usize + Send + Sync + 'static) -> Arc<Self> {
        let (held, is_short, queue, released, holders) = Default::default();
        Arc::new(Self { limit: Box::new(limit), held, is_short, queue, released, holders })
    }

    /// A pool in which large reservations can take at least `bytes`, which may change.
    pub(crate) fn for_large(bytes: fn() -> usize) -> Arc<Self> {
        Self::following(move || bytes() + bytes().saturating_sub(UNDIVIDED_BYTES).div_ceil(7))
    }

    fn limit(&self) -> usize {
        (self.limit)()
    }

    /// The number of bytes that a large reservation can take.
    pub(crate) fn free(&self) -> usize {
        self.limit_for(usize::MAX).saturating_sub(self.held.load(Ordering::Relaxed))
    }

    /// How full the pool may be with a reservation of this size.
    fn limit_for(&self, bytes: usize) -> usize {
        let limit = self.limit();
        limit - if bytes <= SMALL_BYTES_MAX { 0 } else { limit.saturating_sub(UNDIVIDED_BYTES) / 8 }
    }

    /// Sets whether the whole process is short of memory.
    pub(crate) fn set_short(&self, is_short: bool) {
        self.is_short.store(is_short, Ordering::Relaxed);
    }

    fn release(&self, bytes: usize) {
        if bytes > 0 {
            self.held.fetch_sub(bytes, Ordering::Relaxed);
            self.released.notify_one();
        }
    }

    /// An empty reservation of the request with this stall.
    pub(crate) fn share(self: &Arc<Self>, stall: &Arc<Stall>) -> Arc<Reservation> {
        Arc::new_cyclic(|this| Reservation {
            budget: Arc::clone(self),
            bytes: AtomicUsize::new(0),
            stall: Arc::clone(stall),
            is_listed: AtomicBool::new(false),
            this: this.clone(),
        })
    }

    fn holders(&self) -> MutexGuard<'_, Holders> {
        locked(&self.holders)
    }

    /// Frees what the longest stalled holder has. Returns false if none is stalled.
    pub(crate) fn reclaim(&self) -> bool {
        self.reclaim_after(|stall| stall.grace)
    }

    /// Like [`Self::reclaim`], without the grace time of any holder.
    pub(crate) fn reclaim_urgently(&self) -> bool {
        self.reclaim_after(|_| Duration::ZERO)
    }

    fn reclaim_after(&self, grace: fn(&Stall) -> Duration) -> bool {
        while let Some((since, holder)) = self.next_stalled(grace) {
            let is_stalled =
                |holder: &Arc<Reservation>| holder.bytes() > 0 && holder.stall.since() == Some(since);
            if holder.upgrade().filter(is_stalled).is_some_and(|holder| holder.give_way()) {
                return true;
            }
        }
        false
    }

    /// Frees what the holders from before this time have, if they are waiting for their clients, however briefly.
    pub(crate) fn reclaim_older(&self, before: Instant) {
        let all: Vec<_> = self.holders().by_address.values().cloned().collect();
        let old = all.into_iter().filter(|(since, _)| *since < before);
        for holder in old.filter_map(|(_, holder)| holder.upgrade()) {
            holder.give_way();
        }
    }

    /// Frees the large reservations of all slow clients.
    pub(crate) fn reclaim_large(&self, now: Instant) {
        let all: Vec<_> = self.holders().by_address.values().cloned().collect();
        for holder in all.into_iter().filter_map(|(_, holder)| holder.upgrade()) {
            let is_slow = holder.stall.since().is_some_and(|since| now >= since + SLOW_AFTER);
            if is_slow && holder.bytes() > SMALL_BYTES_MAX {
                holder.give_way();
            }
        }
    }

    fn next_stalled(&self, grace: fn(&Stall) -> Duration) -> Option<(Instant, Weak<Reservation>)> {
        let (mut holders, now) = (self.holders(), Instant::now());
        if !holders.stalled.is_empty() || holders.searched_at.is_some_and(|at| now < at + SEARCH_INTERVAL) {
            return holders.stalled.pop();
        }
        holders.searched_at = Some(now);
        let all: Vec<_> = holders.by_address.values().map(|(_, holder)| holder.clone()).collect();
        // A holder that is dropped during the search takes the lock.
        drop(holders);
        let stalled_since = |holder: &Weak<Reservation>| {
            let holder = holder.upgrade().filter(|it| it.bytes() > 0)?;
            let is_long =
                |since: &Instant| now - *since >= STALLED_AFTER.saturating_add(grace(&holder.stall));
            holder.stall.since().filter(is_long)
        };
        let mut stalled: Vec<_> =
            all.into_iter().filter_map(|holder| Some((stalled_since(&holder)?, holder))).collect();
        stalled.sort_by_key(|(since, _)| Reverse(*since));
        let longest = stalled.pop();
        self.holders().stalled = stalled;
        longest
    }
}

impl Reservation {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// A further, empty reservation in the same pool.
    pub(crate) fn beside(&self, stall: &Arc<Stall>) -> Arc<Self> {
        self.budget.share(stall)
    }

    /// Ends the request and releases its reservation. Returns false if it does not wait for its client.
    fn give_way(&self) -> bool {
        let gives_way = self.stall.give_way();
        if gives_way {
            // Its task may need a moment to drop it.
            self.shrink(usize::MAX);
            metrics::counter!("raftmap_front_stalled_total").increment(1);
        }
        gives_way
    }

    /// Reserves `bytes` more.
    ///
    /// # Errors
    /// Fails if the budget has less left, even without stalled holders.
    pub(crate) fn grow(&self, bytes: usize) -> Result<(), Failure> {
        if bytes == 0 {
            return Ok(());
        }
        let (budget, total) = (&self.budget, self.bytes().saturating_add(bytes));
        let mut limit = budget.limit_for(total);
        if total > SMALL_BYTES_MAX && budget.is_short.load(Ordering::Relaxed) {
            limit = limit.min(total.saturating_add(self.bytes().max(budget.limit() / SHORT_DIVISOR)));
        }
        let within = |held: usize| held.checked_add(bytes).filter(|held| *held <= limit);
        while budget.held.try_update(Ordering::Relaxed, Ordering::Relaxed, within).is_err() {
            if total > limit || !budget.reclaim() {
                let reason = "this server's memory for requests and responses is full";
                return Err(Failure::not_applied(Code::Overloaded, reason).over_limit(budget.limit() as u64));
            }
        }
        self.add(bytes);
        Ok(())
    }

    /// Like [`Self::grow`], for a single request. If it would not fit into the empty pool, no retry can help.
    pub(crate) fn grow_request(&self, bytes: usize) -> Result<(), Failure> {
        let total = self.bytes().saturating_add(bytes);
        let limit = self.budget.limit_for(total);
        if total > limit {
            let reason = format!(
                "the request needs more than this server's memory for requests, {} MiB: give the server more memory",
                limit >> 20
            );
            return Err(Failure::not_applied(Code::TooLarge, reason).over_limit(limit as u64));
        }
        self.grow(bytes)
    }

    /// Reserves `bytes` more for a purpose that can do without, if the pool is at most half full.
    pub(crate) fn grow_if_ample(&self, bytes: usize) -> bool {
        self.budget.held.load(Ordering::Relaxed) <= self.budget.limit() / 2 && self.grow(bytes).is_ok()
    }

    /// Counts `bytes` more that are already in use, even if that overdraws the budget.
    pub(crate) fn overdraw(&self, bytes: usize) {
        self.budget.held.fetch_add(bytes, Ordering::Relaxed);
        self.add(bytes);
    }

    fn add(&self, bytes: usize) {
        let (budget, total) = (&self.budget, self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes);
        if total > budget.limit() / LISTED_DIVISOR && !self.is_listed.swap(true, Ordering::Relaxed) {
            budget
                .holders()
                .by_address
                .insert(self.this.as_ptr().addr(), (Instant::now(), self.this.clone()));
        }
    }

    /// Like [`Self::grow`], but waits until enough memory is free, for at most `timeout_after`. Waiters are served in
    /// order.
    ///
    /// # Errors
    /// Fails as [`Self::grow`] does.
    pub(crate) async fn grow_within(&self, bytes: usize, timeout_after: Duration) -> Result<(), Failure> {
        let (grown, total) = (self.grow(bytes), self.bytes().saturating_add(bytes));
        if grown.is_ok() || total > self.budget.limit_for(total) {
            return grown;
        }
        let waited = timeout(timeout_after, async {
            let _first = self.budget.queue.lock().await;
            while self.grow(bytes).is_err() {
                // A holder can become stalled without any event.
                let _timed_out = timeout(SEARCH_INTERVAL, self.budget.released.notified()).await;
            }
        });
        // Boxed, so that the future of a request that need not wait is small.
        Box::pin(waited).await.or(grown)
    }

    /// Whether others are waiting in [`Self::grow_within`].
    pub(crate) fn has_waiters(&self) -> bool {
        self.budget.queue.try_lock().is_err()
    }

    /// Waits until those are served.
    pub(crate) async fn yield_to_waiters(&self) {
        drop(self.budget.queue.lock().await);
    }

    /// Changes the reservation to `bytes` in total.
    ///
    /// # Errors
    /// Fails as [`Self::grow`] does.
    pub(crate) fn hold(&self, bytes: usize) -> Result<(), Failure> {
        let held = self.bytes();
        self.shrink(held.saturating_sub(bytes));
        self.grow(bytes.saturating_sub(held))
    }

    /// Releases `bytes` of the reservation, or what is left of it after it gave way.
    pub(crate) fn shrink(&self, bytes: usize) {
        let less = |held: usize| Some(held.saturating_sub(bytes));
        let (Ok(held) | Err(held)) = self.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, less);
        self.budget.release(held.min(bytes));
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if *self.is_listed.get_mut() {
            self.budget.holders().by_address.remove(&self.this.as_ptr().addr());
        }
        self.budget.release(*self.bytes.get_mut());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_memory_can_be_reserved_again() {
        let budget = Budget::new(10);
        let (first, second) = (budget.share(&Arc::default()), budget.share(&Arc::default()));
        assert_eq!(first.grow(6), Ok(()));
        let refused = second.grow(5).unwrap_err();
        assert_eq!((refused.code, refused.limit), (Code::Overloaded, Some(10)));
        assert!(second.grow(usize::MAX).is_err());
        first.shrink(1);
        assert_eq!(second.grow(5), Ok(()));
        assert!(first.hold(6).is_err());
        assert_eq!((first.hold(1), second.hold(9)), (Ok(()), Ok(())));
        drop((first, second));
        assert_eq!(budget.share(&Arc::default()).grow(10), Ok(()));
    }

    #[tokio::test]
    async fn waiters_are_served_in_order() {
        const TIMEOUT: Duration = Duration::from_secs(60);
        let budget = Budget::new(10);
        let [held, first, second] = [(); 3].map(|()| budget.share(&Arc::default()));
        held.grow(10).unwrap();
        assert_eq!(first.grow_within(6, Duration::ZERO).await.unwrap_err().code, Code::Overloaded);
        let release = async {
            tokio::task::yield_now().await;
            held.shrink(5);
            tokio::task::yield_now().await;
            assert_eq!(budget.free(), 5, "the second waiter does not overtake the first");
            held.shrink(5);
        };
        let (first, second, ()) =
            tokio::join!(first.grow_within(6, TIMEOUT), second.grow_within(4, TIMEOUT), release);
        assert_eq!((first, second, budget.free()), (Ok(()), Ok(()), 0));
    }

    #[tokio::test]
    async fn old_holders_give_way_although_the_pool_has_room() {
        let budget = Budget::new(9);
        let [old, busy, young] = [(); 3].map(|()| budget.share(&Arc::default()));
        [&old, &busy].into_iter().for_each(|holder| holder.grow(1).unwrap());
        tokio::time::sleep(Duration::from_millis(1)).await;
        let between = Instant::now();
        young.grow(1).unwrap();
        let mut stalls = [&old, &young].map(|it| Box::pin(it.stall.wait_for(std::future::pending::<()>())));
        for stall in &mut stalls {
            assert!(futures::poll!(stall).is_pending());
        }
        budget.reclaim_older(between);
        assert_eq!([&old, &busy, &young].map(|holder| holder.bytes()), [0, 1, 1]);
        assert_eq!(stalls[0].as_mut().await.unwrap_err().code, Code::Overloaded);
    }

    #[tokio::test]
    async fn only_the_longest_stalled_holder_gives_way() {
        let budget = Budget::new(9);
        let [first, second, busy, waiter] = [(); 4].map(|()| budget.share(&Arc::default()));
        [&first, &second, &busy].into_iter().for_each(|holder| holder.grow(3).unwrap());
        let began = Instant::now();
        let [mut first_stall, mut second_stall] =
            [&first, &second].map(|holder| Box::pin(holder.stall.wait_for(std::future::pending::<()>())));
        for stall in [&mut first_stall, &mut second_stall] {
            assert!(futures::poll!(stall).is_pending());
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        waiter.grow_within(3, Duration::from_secs(60)).await.unwrap();
        assert!(began.elapsed() >= STALLED_AFTER);
        assert!(futures::poll!(first_stall).is_ready() && futures::poll!(second_stall).is_pending());
        first.shrink(3);
        assert_eq!(budget.free(), 0, "what it held is released once");
    }

    #[tokio::test]
    async fn a_holder_with_a_grace_time_gives_way_early_only_if_it_is_urgent() {
        let budget = Budget::new(1);
        let (holder, client) = (budget.share(&Stall::with_grace(Duration::MAX)), Arc::new(Notify::new()));
        holder.grow(1).unwrap();
        holder.stall.begin(Arc::<Notify>::downgrade(&client));
        tokio::time::sleep(STALLED_AFTER).await;
        assert!(!budget.reclaim());
        tokio::time::sleep(SEARCH_INTERVAL).await;
        assert!(budget.reclaim_urgently());
    }

    #[test]
    fn while_memory_is_short_only_the_largest_and_small_reservations_grow() {
        let budget = Budget::new(16 << 20);
        let [first, second, small] = [(); 3].map(|()| budget.share(&Arc::default()));
        assert_eq!((first.grow(3 << 20), second.grow(2 << 20)), (Ok(()), Ok(())));
        budget.set_short(true);
        assert_eq!([second.grow(1), first.grow(1), small.grow(1)].map(|it| it.is_ok()), [false, true, true]);
        drop(first);
        assert_eq!(second.hold(15 << 20), Ok(()));
    }

    #[test]
    fn at_the_memory_limit_only_large_holders_with_slow_clients_give_way() {
        let budget = Budget::new(16 << 20);
        let [slow, small, fast] = [(); 3].map(|()| budget.share(&Arc::default()));
        assert!(slow.grow(1 << 20).and(small.grow(1000)).and(fast.grow(1 << 20)).is_ok());
        let client = Arc::new(Notify::new());
        [&slow, &small].into_iter().for_each(|it| it.stall.begin(Arc::<Notify>::downgrade(&client)));
        let stalled = Instant::now();
        while Instant::now() == stalled {}
        fast.stall.begin(Arc::<Notify>::downgrade(&client));
        budget.reclaim_large(stalled + SLOW_AFTER);
        assert_eq!([&slow, &small, &fast].map(|holder| holder.bytes()), [0, 1000, 1 << 20]);
    }

    #[test]
    fn large_reservations_leave_room_for_small_ones() {
        let budget = Budget::new(64 << 20);
        let share = || budget.share(&Arc::default());
        let large = share();
        large.grow(budget.free()).unwrap();
        assert!(large.grow(1).is_err() && share().grow(SMALL_BYTES_MAX + 1).is_err());
        assert_eq!(share().grow(SMALL_BYTES_MAX), Ok(()));
    }
}
