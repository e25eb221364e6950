//! Locks and leader elections.
//!
//! A lock is a key with an expiry time, which its holder renews. The *token* of a lock is the revision of the write
//! that took it, so each holder has a higher token than the one before. Programs without this client can use the same
//! locks, because a lock is only that key.
//!
//! A holder regards its lock as lost before the servers let it expire. For example, with a lease time of 15 s, it takes
//! the lock at 0 s, and sends a renewal at 5 s. If that has not succeeded at 10 s, the lock counts as lost. No other
//! program gets it before 15 s, so the holder has 5 s to stop its work.
//!
//! Locks need no leases, with which one missed renewal would delete all keys that share a lease.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use raftmap_proto::v1::failure::Code;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::call::into_future;
use crate::client::Client;
use crate::clock::Moment;
use crate::error::{Cause, Error, quoted};
use crate::timeouts::TIMEOUT_MAX;
use crate::txn::{Expected, Operation, Txn};

/// The default lease time.
const TTL: Duration = Duration::from_secs(15);
/// The number of renewals per lease time.
const RENEWALS: u32 = 3;

impl Client {
    /// Creates a request for the lock `key`. Take it with [`LockRequest::acquire`] or [`LockRequest::try_acquire`].
    ///
    /// ```no_run
    /// # async fn example(client: raftmap_client::Client) -> Result<(), raftmap_client::Error> {
    /// use raftmap_client::Operation;
    ///
    /// let lock = client.lock("lock/printer").acquire().await?;
    /// // Written only if this program still holds the lock.
    /// let answer = lock.txn().then(Operation::put("printer/job", "42")).await?;
    /// assert!(answer.succeeded, "the lock was lost");
    /// lock.release().await?;
    /// # Ok(()) }
    /// ```
    pub fn lock(&self, key: impl Into<Bytes>) -> LockRequest<'_> {
        LockRequest { client: self, key: key.into(), value: None, ttl: TTL, wait: None }
    }

    /// Campaigns for leadership: waits until no other program holds `key`, and then takes it. Other programs read the
    /// leader from the key, which holds `value`, and [watch](Self::watch) it for changes.
    ///
    /// ```no_run
    /// # async fn example(client: raftmap_client::Client) -> Result<(), raftmap_client::Error> {
    /// let leadership = client.lead("leader/billing", "10.0.0.7:80").await?;
    /// tokio::select! {
    ///     () = leadership.lost() => println!("another program can lead now"),
    ///     () = async { /* what only the leader does */ } => leadership.release().await?,
    /// }
    /// # Ok(()) }
    /// ```
    pub fn lead(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> LockRequest<'_> {
        self.lock(key).value(value)
    }
}

/// A request for a lock. Awaiting it is the same as [`Self::acquire`].
#[must_use = "it is taken once it is acquired"]
pub struct LockRequest<'a> {
    client: &'a Client,
    key: Bytes,
    value: Option<Bytes>,
    ttl: Duration,
    wait: Option<Duration>,
}

impl LockRequest<'_> {
    /// Sets the value of the key while the lock is held, for other programs to read. The default is a random number.
    pub fn value(mut self, value: impl Into<Bytes>) -> Self {
        self.value = Some(value.into());
        self
    }

    /// Sets the lease time: how long the lock stays taken if this program fails. The default is 15 seconds. The lock is
    /// renewed after a third of it.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Sets how long [`Self::acquire`] waits for the lock. By default, it waits without limit.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wait = Some(wait);
        self
    }

    /// Takes the lock, and waits until it is free if necessary.
    ///
    /// # Errors
    /// With [`Code::DEADLINE`](crate::Code::DEADLINE) if the lock was not free in time, and with another code if the
    /// servers could not be reached or rejected the request.
    pub async fn acquire(self) -> Result<Lock, Error> {
        let (wait, key) = (self.wait, self.key.clone());
        match self.take(wait).await? {
            Some(lock) => Ok(lock),
            None => Err(not_free(&key, wait.unwrap_or_default())),
        }
    }

    /// Takes the lock if it is free. Returns `None` if it is not.
    ///
    /// # Errors
    /// If the servers could not be reached or rejected the request.
    pub async fn try_acquire(self) -> Result<Option<Lock>, Error> {
        self.take(Some(Duration::ZERO)).await
    }

    async fn take(self, wait: Option<Duration>) -> Result<Option<Lock>, Error> {
        let Self { client, key, value, ttl, .. } = self;
        let unique_value = value.is_none().then(|| Bytes::from(format!("{:016x}", fastrand::u64(..))));
        let value = value.or_else(|| unique_value.clone()).unwrap_or_default();
        let until = wait.map(|wait| Moment::now() + wait);
        let left = || until.map_or(TIMEOUT_MAX, Moment::left);
        // A waiting transaction needs a separate call, and most locks are free, so the first attempt does not wait. But
        // if the lock was contended last time, such an attempt would most likely fail and waste a write.
        let name = (Arc::clone(client.map_name()), key.clone());
        let mut wait_at_server = if client.contended().has(&name) { left() } else { Duration::ZERO };
        loop {
            let sent = Moment::now();
            let take = Operation::put_with_ttl(key.clone(), value.clone(), ttl);
            let mut attempt = Attempt { client, key: &key, unique_value: unique_value.clone() };
            let taken =
                client.txn().when(key.clone(), Expected::Absent).then(take).wait(wait_at_server).await;
            match taken {
                Ok(answer) if answer.succeeded => {
                    let held = Held { client: client.clone(), key: key.clone(), token: answer.revision, ttl };
                    // The lease began when the server applied the request, which may have been right after it was sent.
                    // If that is long ago, renew it.
                    let is_fresh = sent.elapsed() < ttl / RENEWALS;
                    let renewed = if is_fresh { Some(sent) } else { held.renew(Moment::now() + ttl).await };
                    attempt.unique_value = None;
                    if sent.elapsed() < UNCONTENDED_WITHIN {
                        client.contended().remove(&name);
                    }
                    if let Some(renewed) = renewed {
                        return Ok(Some(Lock::keep(held, renewed)));
                    }
                }
                Ok(_) => {
                    attempt.unique_value = None;
                    client.contended().add(&name);
                }
                Err(error) => {
                    if !error.maybe_applied() {
                        attempt.unique_value = None;
                    }
                    return Err(error);
                }
            }
            wait_at_server = left();
            if wait_at_server.is_zero() {
                return Ok(None);
            }
        }
    }
}

/// An acquisition that took less than this did not wait for another holder.
const UNCONTENDED_WITHIN: Duration = Duration::from_millis(5);

/// An attempt to take a lock. If it is dropped and may have succeeded, it deletes the key, so that an
/// abandoned lock does not block others.
struct Attempt<'a> {
    client: &'a Client,
    key: &'a Bytes,
    /// The value that this attempt writes, if no other attempt uses it: only then is it safe to delete the key. `None`
    /// once the outcome is known, or if the caller chose the value; an abandoned lock is then left to expire.
    unique_value: Option<Bytes>,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if let (Some(unique_value), Ok(runtime)) = (self.unique_value.take(), Handle::try_current()) {
            let (client, key) = (self.client.clone(), self.key.clone());
            runtime.spawn(async move {
                client
                    .txn()
                    .when(key.clone(), Expected::Value(unique_value))
                    .then(Operation::delete(key))
                    .await
            });
        }
    }
}

into_future!(LockRequest::acquire -> Lock);

fn not_free(key: &Bytes, wait: Duration) -> Error {
    Error::not_applied(Code::DEADLINE, format!("\"{}\" was not free within {wait:?}", key.escape_ascii()))
}

/// The identity and lease time of an acquired lock, which the lock shares with its renewal task.
#[derive(Clone)]
struct Held {
    client: Client,
    key: Bytes,
    token: u64,
    ttl: Duration,
}

impl Held {
    /// A transaction that is applied only while the lock is held.
    fn txn(&self) -> Txn<'_> {
        self.client.txn().when(self.key.clone(), Expected::Revision(self.token))
    }

    /// See [`Lock::end`].
    async fn end(&self, after: Option<Duration>) -> Result<bool, Error> {
        let key = self.key.clone();
        let operation = match after {
            Some(time) => Operation::extend(key, time),
            None => Operation::delete(key),
        };
        Ok(self.txn().then(operation).await?.succeeded)
    }

    /// The time until which the lock counts as held after a renewal that was sent at `renewed`. A third of the lease
    /// time remains for the program to stop what the lock protects.
    fn until(&self, renewed: Moment) -> Moment {
        renewed + self.ttl * (RENEWALS - 1) / RENEWALS
    }

    /// Renews the lock before `until`. Returns the time at which the successful renewal was sent, or `None` if the lock
    /// is lost.
    async fn renew(&self, until: Moment) -> Option<Moment> {
        loop {
            let sent = Moment::now();
            if sent >= until {
                return None;
            }
            let extend = Operation::extend(self.key.clone(), self.ttl);
            match self.txn().then(extend).timeout(until - sent).await {
                Ok(answer) => return answer.succeeded.then_some(sent),
                Err(_) => until.min(Moment::now() + RETRY_PAUSE).wait().await,
            }
        }
    }
}

/// Pause after a failed renewal. Even an error that ends a call may be temporary, for example while permissions are
/// changed.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The state of a lock's lease.
#[derive(Clone, Copy, Debug)]
struct Lease {
    /// When the last successful renewal was sent.
    renewed: Moment,
    /// Whether the lock was lost before the lease ended, or is not renewed any more.
    is_lost: bool,
}

/// A lock held by this program. It is renewed in the background until it is [released](Self::release), dropped or
/// [lost](Self::lost). Dropping it releases it in the background, but only [`Self::release`] can report a loss.
pub struct Lock {
    held: Held,
    lease: watch::Receiver<Lease>,
    renewing: JoinHandle<()>,
    is_released: bool,
    /// Whether the program has been told that the lock is lost.
    is_loss_seen: AtomicBool,
}

impl Lock {
    fn keep(held: Held, renewed: Moment) -> Self {
        let (sender, lease) = watch::channel(Lease { renewed, is_lost: false });
        let renewing = tokio::spawn(keep_renewed(held.clone(), sender));
        Self { held, lease, renewing, is_released: false, is_loss_seen: false.into() }
    }

    /// Returns the key of the lock.
    pub fn key(&self) -> &Bytes {
        &self.held.key
    }

    /// Returns the fencing token, which is higher for each new holder. Send it with every request to what the lock
    /// protects, and let that reject tokens lower than the highest one seen. This is the only protection from a program
    /// that was suspended and has not noticed yet that it lost the lock.
    pub fn token(&self) -> u64 {
        self.held.token
    }

    /// Creates a transaction that is applied only if the lock is still held. Otherwise, `succeeded` is false in its
    /// result.
    pub fn txn(&self) -> Txn<'_> {
        self.held.txn()
    }

    /// A client of the lock's map and cluster.
    pub(crate) fn client(&self) -> &Client {
        &self.held.client
    }

    /// Waits until the lock is lost or may be lost. The latter is the case when two thirds of the lease time have
    /// passed since the last successful renewal was sent. Time during which the machine was suspended counts.
    pub async fn lost(&self) {
        let mut lease = self.lease.clone();
        while !self.is_lost() {
            let until = self.held.until(lease.borrow_and_update().renewed);
            tokio::select! {
                // The sender is dropped with its runtime. Then the lock is not renewed any more.
                changed = lease.changed() => if changed.is_err() { break },
                () = until.wait() => {}
            }
        }
        self.is_loss_seen.store(true, Ordering::Relaxed);
    }

    /// Returns whether the lock is lost or may be lost; see [`Self::lost`]. The result is right even if the program's
    /// other tasks could not run or the machine was suspended.
    pub fn is_lost(&self) -> bool {
        let is_lost = self.may_be_lost();
        self.is_loss_seen.fetch_or(is_lost, Ordering::Relaxed) || is_lost
    }

    /// Like [`Self::is_lost`], without telling the program.
    fn may_be_lost(&self) -> bool {
        let lease = self.lease.borrow();
        lease.is_lost || self.held.until(lease.renewed) <= Moment::now()
    }

    /// The error that tells the program of the loss.
    pub(crate) fn report_loss(&self, consequence: &str) -> Error {
        self.is_loss_seen.store(true, Ordering::Relaxed);
        let reason = format!("the lock {} is lost, {consequence}", quoted(self.key()));
        Error::NotApplied(Box::new(Cause { reason, ..Cause::default() }))
    }

    /// The time at which the lease ends unless it is renewed. If the lock was lost, others may take it earlier.
    #[doc(hidden)]
    pub fn expires(&self) -> Moment {
        self.lease.borrow().renewed + self.held.ttl
    }

    /// Releases the lock, so that others can take it immediately.
    ///
    /// # Errors
    /// If the lock was lost, unless [`Self::lost`], [`Self::is_lost`] or [`Self::transaction`] has already said so. The
    /// work under the lock may then have overlapped with that of another holder.
    ///
    /// Also if the servers could not be reached or rejected the request. Then the lock stays taken until its lease ends.
    pub async fn release(self) -> Result<(), Error> {
        self.end_and_report(None).await
    }

    /// Lets the lock expire after `time`, even if this program exits before. It stays taken until then.
    ///
    /// # Errors
    /// Those of [`Self::release`].
    pub async fn release_after(self, time: Duration) -> Result<(), Error> {
        self.end_and_report(Some(time)).await
    }

    async fn end_and_report(mut self, after: Option<Duration>) -> Result<(), Error> {
        self.held.client.check_outside_closure()?;
        let may_be_lost = self.may_be_lost();
        let ended = self.end(after).await;
        // A token never returns, so a lock that the servers still had was held all the time.
        let is_lost = ended.as_ref().map_or(may_be_lost, |was_held| !was_held);
        if is_lost && !self.is_loss_seen.load(Ordering::Relaxed) {
            return Err(self.report_loss(UNNOTICED));
        }
        ended.map(drop)
    }

    /// Releases the lock now, or `after` a time. Returns whether it was still held.
    ///
    /// # Errors
    /// If the servers could not be reached or rejected the request.
    #[doc(hidden)]
    pub async fn end(&mut self, after: Option<Duration>) -> Result<bool, Error> {
        // A later renewal would replace the expiry time.
        self.renewing.abort();
        // A cancelled call must still release the lock, unless it is to stay.
        self.is_released = after.is_some();
        let ended = self.held.end(after).await;
        self.is_released = true;
        ended
    }
}

const UNNOTICED: &str = "so another program may have held it during this work: check what the work has done, and write \
                         through `Lock::transaction`";

async fn keep_renewed(held: Held, lease: watch::Sender<Lease>) {
    loop {
        let Lease { renewed, is_lost } = *lease.borrow();
        if is_lost {
            return;
        }
        let until = held.until(renewed);
        (renewed + held.ttl / RENEWALS).wait().await;
        let renewed = tokio::select! {
            renewed = held.renew(until) => renewed,
            () = until.wait() => None,
        };
        lease.send_modify(|lease| match renewed {
            // Once `is_lost` was true, it must not become false again.
            Some(renewed) if Moment::now() < until => lease.renewed = renewed,
            _ => lease.is_lost = true,
        });
    }
}

impl Drop for Lock {
    /// Releases the lock in the background, if the runtime still runs.
    fn drop(&mut self) {
        self.renewing.abort();
        if !self.is_released
            && let Ok(runtime) = Handle::try_current()
        {
            let (held, is_loss_seen) = (self.held.clone(), *self.is_loss_seen.get_mut());
            runtime.spawn(async move {
                if held.end(None).await == Ok(false) && !is_loss_seen {
                    tracing::warn!("the dropped lock {} was lost, {UNNOTICED}", quoted(&held.key));
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::sync::atomic::AtomicUsize;
    use std::time::Instant;

    use raftmap_proto::v1::tagged_request::Request;
    use raftmap_proto::v1::tagged_response::Response;
    use raftmap_proto::v1::{self, OpenSessionRequest, OpenSessionResponse, OperationResult, TxnResponse};

    use super::*;
    use crate::clock::tests::suspend;
    use crate::local_service::{LocalAnswer, LocalMessages, LocalService};

    const HOUR: Duration = Duration::from_secs(3600);
    const LONG: Duration = Duration::from_secs(60);

    /// A server that grants every lock and renewal. It counts the transactions.
    #[derive(Default)]
    struct Server {
        transactions: AtomicUsize,
        /// Whether it withholds its responses to renewals.
        withholds_renewals: watch::Sender<bool>,
        /// How long the first transaction waits for the lock.
        free_after: Duration,
    }

    impl Server {
        /// Waits until the server has received this many transactions.
        async fn received(&self, transactions: usize) {
            let all = async {
                while self.transactions.load(Ordering::Relaxed) < transactions {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            };
            tokio::time::timeout(LONG, all).await.expect("a renewal is due");
        }
    }

    fn never<T: 'static>() -> LocalAnswer<'static, T> {
        Box::pin(pending())
    }

    /// Implements calls that a lock does not make.
    macro_rules! unanswered {
        ($($method:ident($request:ty) -> $response:ty;)*) => {$(
            fn $method(&self, _: $request, _: Instant) -> LocalAnswer<'_, $response> {
                never()
            }
        )*};
    }

    impl LocalService for Server {
        fn ask(&self, request: Request, _: Instant) -> LocalAnswer<'_, Response> {
            let Request::Txn(txn) = request else { return never() };
            let is_first = self.transactions.fetch_add(1, Ordering::Relaxed) == 0;
            if is_first {
                suspend(self.free_after);
            }
            let mut withholds_renewals = self.withholds_renewals.subscribe();
            let results = vec![OperationResult::default(); txn.then.len()];
            let answer = TxnResponse { revision: 7, succeeded: true, results, ..TxnResponse::default() };
            Box::pin(async move {
                let _released =
                    withholds_renewals.wait_for(|withholds_renewals| is_first || !withholds_renewals).await;
                Ok(Response::Txn(answer))
            })
        }

        fn open_session(&self, _: OpenSessionRequest, _: Instant) -> LocalAnswer<'_, OpenSessionResponse> {
            Box::pin(ready(Ok(OpenSessionResponse { session_id: 1, max_in_flight: 8, ..Default::default() })))
        }

        fn read(
            &self,
            _: v1::ScanRequest,
            _: u32,
            _: Instant,
        ) -> LocalAnswer<'_, LocalMessages<v1::ScanResponse>> {
            never()
        }

        unanswered! {
            count(v1::CountRequest) -> LocalMessages<v1::CountResponse>;
            get_from_maps(v1::MultiGetRequest) -> v1::MultiGetResponse;
            take_turn(v1::TakeTurnRequest) -> v1::MultiGetResponse;
            commit_to_maps(v1::MultiCommitRequest) -> v1::MultiCommitResponse;
            get_with_ranges(v1::RangeGetRequest) -> v1::RangeGetResponse;
            commit_with_ranges(v1::RangeCommitRequest) -> v1::MultiCommitResponse;
            watch(v1::WatchRequest) -> LocalMessages<v1::WatchResponse>;
            maps(v1::MapsRequest) -> v1::MapsResponse;
            import_etcd(v1::ImportEtcdRequest) -> ();
            members(v1::MembersRequest) -> v1::MembersResponse;
            status(v1::StatusRequest) -> v1::StatusResponse;
            add_member(v1::AddMemberRequest) -> ();
            remove_member(v1::RemoveMemberRequest) -> ();
            backup(v1::BackupRequest) -> LocalMessages<v1::BackupResponse>;
        }

        fn stopped(&self) -> Option<String> {
            None
        }
    }

    async fn locked(server: &Arc<Server>, ttl: Duration) -> Lock {
        Client::local(Arc::clone(server) as Arc<dyn LocalService>).lock("l").ttl(ttl).await.unwrap()
    }

    #[tokio::test]
    async fn a_lock_that_expires_during_a_suspension_is_lost_at_once_and_not_renewed() {
        let server = Arc::new(Server::default());
        let lock = locked(&server, HOUR).await;
        assert!(!lock.is_lost());
        suspend(HOUR / 2);
        assert!(!lock.is_lost(), "it can be renewed");
        server.received(2).await;

        let lost = async { tokio::time::timeout(LONG, lock.lost()).await };
        let wake = async {
            // Gives `lost` time to start waiting.
            tokio::time::sleep(Duration::from_millis(50)).await;
            suspend(HOUR);
            assert!(lock.is_lost(), "it is lost before any other task runs");
        };
        assert!(tokio::join!(lost, wake).0.is_ok());
        tokio::time::timeout(LONG, async {
            while !lock.renewing.is_finished() {
                tokio::task::yield_now().await
            }
        })
        .await
        .expect("the renewal task ends");
        assert_eq!(server.transactions.load(Ordering::Relaxed), 2);
        assert!(lock.is_lost());
    }

    #[tokio::test]
    async fn a_lock_is_renewed_for_longer_than_its_lease_time() {
        let lock = locked(&Arc::default(), HOUR).await;
        let mut lease = lock.lease.clone();
        for _ in 0..2 * RENEWALS {
            suspend(HOUR / RENEWALS);
            tokio::time::timeout(LONG, lease.changed()).await.unwrap().unwrap();
            assert!(!lock.is_lost());
        }
    }

    #[tokio::test]
    async fn a_client_can_wait_for_a_lock_longer_than_its_lease_time() {
        let server = Arc::new(Server { free_after: 2 * HOUR, ..Server::default() });
        let lock = locked(&server, HOUR).await;
        assert!(!lock.is_lost());
        assert_eq!(server.transactions.load(Ordering::Relaxed), 2, "it is renewed at once");
    }

    #[tokio::test]
    async fn a_pending_renewal_does_not_extend_a_lease() {
        let server = Arc::new(Server::default());
        server.withholds_renewals.send_replace(true);
        let lock = locked(&server, HOUR).await;
        let wake = async {
            suspend(HOUR / 2);
            server.received(2).await;
            suspend(HOUR / 2);
        };
        let lost = async { tokio::time::timeout(LONG, lock.lost()).await };
        assert!(tokio::join!(lost, wake).0.is_ok());
        assert!(lock.is_lost());
    }

    #[tokio::test]
    async fn a_late_release_succeeds_if_the_servers_still_had_the_lock() {
        let lock = locked(&Arc::default(), HOUR).await;
        suspend(HOUR * 3 / 4);
        assert!(lock.may_be_lost());
        lock.release().await.unwrap();
    }

    /// The server may have renewed the lock as soon as the request was sent, so others may take it an hour after that.
    #[tokio::test]
    async fn a_lease_begins_when_its_renewal_is_sent() {
        let server = Arc::new(Server::default());
        server.withholds_renewals.send_replace(true);
        let lock = locked(&server, HOUR).await;
        suspend(HOUR / 2);
        server.received(2).await;
        suspend(HOUR / 10);
        let mut lease = lock.lease.clone();
        server.withholds_renewals.send_replace(false);
        tokio::time::timeout(LONG, lease.changed()).await.unwrap().unwrap();
        assert!(!lock.is_lost());
        suspend(HOUR / 2);
        assert!(!lock.is_lost());
        suspend(HOUR / 10);
        assert!(lock.is_lost(), "more than two thirds of its lease time have passed");
    }
}
