//! Transactions, and compare-and-swap, which is a transaction with one condition.

use std::time::Duration;

use bytes::Bytes;
use raftmap_proto::v1;
use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::tagged_response::Response;
use raftmap_proto::v1::{
    AddEntry, ElementsEntry, ExpireAtEntry, ExtendEntry, PublishEntry, PutEntry, RenameEntry, TxnRequest,
    condition, operation,
};

use crate::call::{into_future, timeout_option, unexpected_write_answer};
use crate::client::Client;
use crate::clock::Moment;
use crate::entry::Entry;
use crate::error::Error;
use crate::timeouts::TIMEOUT_MAX;
use crate::write::ttl_ms;

/// What a condition expects of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expected {
    /// The key is absent.
    Absent,
    /// The key is present, with any value.
    Present,
    /// The key was last set by the write with this revision.
    Revision(u64),
    /// The key is present and has this value.
    Value(Bytes),
    /// The key is present and expires at this cluster time (milliseconds since the Unix epoch); `None`: it never
    /// expires.
    ExpiresAt(Option<u64>),
}

impl Expected {
    pub(crate) fn into_proto(self, key: Bytes) -> v1::Condition {
        let expected = match self {
            Self::Absent => condition::Expected::Exists(false),
            Self::Present => condition::Expected::Exists(true),
            Self::Revision(revision) => condition::Expected::Revision(revision),
            Self::Value(value) => condition::Expected::Value(value),
            Self::ExpiresAt(time_ms) => condition::Expected::ExpiresAtMs(time_ms.unwrap_or(0)),
        };
        v1::Condition { key, expected: Some(expected) }
    }
}

/// One operation of a transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct Operation(operation::Operation);

impl Operation {
    pub(crate) fn into_proto(self) -> v1::Operation {
        v1::Operation { operation: Some(self.0) }
    }

    /// Sets a key that never expires.
    pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self(operation::Operation::Put(PutEntry { key: key.into(), value: value.into(), ttl_ms: 0 }))
    }

    /// Sets a key that expires after `ttl`, in cluster time.
    ///
    /// ```no_run
    /// # async fn example(client: raftmap_client::Client) -> Result<(), raftmap_client::Error> {
    /// use std::time::Duration;
    ///
    /// use raftmap_client::{Expected, Operation};
    ///
    /// let answer = client
    ///     .txn()
    ///     .when("lock/printer", Expected::Absent)
    ///     .then(Operation::put_with_ttl("lock/printer", "ann", Duration::from_secs(30)))
    ///     .await?;
    /// println!("locked: {}", answer.succeeded);
    /// # Ok(()) }
    /// ```
    pub fn put_with_ttl(key: impl Into<Bytes>, value: impl Into<Bytes>, ttl: Duration) -> Self {
        let entry = PutEntry { key: key.into(), value: value.into(), ttl_ms: ttl_ms(ttl) };
        Self(operation::Operation::Put(entry))
    }

    /// Sets a key that expires after `ttl_ms` milliseconds of cluster time; 0 means never.
    pub fn put_expiring(key: impl Into<Bytes>, value: impl Into<Bytes>, ttl_ms: u64) -> Self {
        Self(operation::Operation::Put(PutEntry { key: key.into(), value: value.into(), ttl_ms }))
    }

    /// Deletes a key.
    pub fn delete(key: impl Into<Bytes>) -> Self {
        Self(operation::Operation::Delete(key.into()))
    }

    /// Sets a key to expire after `ttl` from now, in cluster time. The value and its revision stay the same, so a lock
    /// keeps its token when it is renewed this way. An absent key stays absent, and the result then has no entry.
    pub fn extend(key: impl Into<Bytes>, ttl: Duration) -> Self {
        Self(operation::Operation::Extend(ExtendEntry { key: key.into(), ttl_ms: ttl_ms(ttl) }))
    }

    /// Sets a key to expire at a cluster time, in milliseconds since the Unix epoch. If that has passed, the key is
    /// gone immediately.
    pub fn expire_at(key: impl Into<Bytes>, time_ms: u64) -> Self {
        // Servers do not accept 0 as a time. 1 is in the past too, so it has the intended effect.
        Self(operation::Operation::ExpireAt(ExpireAtEntry { key: key.into(), time_ms: time_ms.max(1) }))
    }

    /// Moves the value and the expiry time of a key to the key `to`, which is replaced. If the key is absent, nothing
    /// happens.
    pub fn rename(key: impl Into<Bytes>, to: impl Into<Bytes>) -> Self {
        Self(operation::Operation::Rename(RenameEntry { key: key.into(), to: to.into() }))
    }

    /// Sets the value of a key and applies `changes` to its elements. Elements are extra rows of a key, in which the
    /// Redis port stores a large hash, set or sorted set. The key keeps its expiry time and its other elements. Use it
    /// to write what [`Scan::elements`](crate::Scan::elements) returns.
    pub fn elements(key: impl Into<Bytes>, value: impl Into<Bytes>, changes: Bytes) -> Self {
        Self(operation::Operation::Elements(ElementsEntry { key: key.into(), value: value.into(), changes }))
    }

    /// Removes the expiry time of a key. The value and its revision stay the same.
    pub fn persist(key: impl Into<Bytes>) -> Self {
        Self(operation::Operation::Extend(ExtendEntry { key: key.into(), ttl_ms: 0 }))
    }

    /// Adds `amount` to the number in a key, which holds it as decimal digits. An absent key counts as 0. The entry of
    /// the result has the sum. The whole transaction fails and changes nothing if the value is not a number or the sum
    /// does not fit in 64 bits.
    ///
    /// ```no_run
    /// # async fn example(client: raftmap_client::Client) -> Result<(), raftmap_client::Error> {
    /// use raftmap_client::Operation;
    ///
    /// let answer = client.txn().then(Operation::add("visits", 1)).await?;
    /// println!("visits: {:?}", answer.results[0].entry.as_ref().map(|entry| &entry.value));
    /// # Ok(()) }
    /// ```
    pub fn add(key: impl Into<Bytes>, amount: i64) -> Self {
        Self(operation::Operation::Add(AddEntry { key: key.into(), amount }))
    }

    /// Sends a message to clients that [watch](Client::watch) a key and [requested messages](crate::Watch::messages).
    /// They receive the transaction's changes first. The message is not stored: watches that start later do not receive
    /// it.
    pub fn publish(key: impl Into<Bytes>, message: impl Into<Bytes>) -> Self {
        Self(operation::Operation::Publish(PublishEntry { key: key.into(), value: message.into() }))
    }

    /// Reads a key, as changed by the previous operations of the transaction.
    pub fn get(key: impl Into<Bytes>) -> Self {
        Self(operation::Operation::Get(key.into()))
    }
}

/// The result of one operation of a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OperationResult {
    /// For a get or an extension, the entry, if present. For an addition, the entry with the sum.
    pub entry: Option<Entry>,
    /// For a delete, whether the key was present.
    pub deleted: bool,
    /// For a put or a delete, the previous entry, if present.
    pub previous: Option<Entry>,
}

/// The result of a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnAnswer {
    /// The revision of the transaction: its index in the replicated log.
    pub revision: u64,
    /// Whether all conditions held, so that the [`Txn::then`] operations ran. Otherwise the [`Txn::otherwise`]
    /// operations ran.
    pub succeeded: bool,
    /// The result of each operation that ran, in order.
    pub results: Vec<OperationResult>,
}

/// The result of a compare-and-swap. If the key was not as expected, that is not an [`Error`]: the call returns
/// [`Swap::Refused`].
///
/// ```no_run
/// # async fn example(client: raftmap_client::Client) -> Result<(), raftmap_client::Error> {
/// use raftmap_client::{Expected, Swap};
///
/// match client.compare_and_swap("greeting", Expected::Value("hello".into()), "hi").await? {
///     Swap::Done { revision } => println!("swapped at revision {revision}"),
///     Swap::Refused { current } => println!("not swapped, there is {current:?}"),
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "the key may not have been as expected, and then nothing was written"]
pub enum Swap {
    /// The key was as expected and now has the new value.
    Done {
        /// The revision of the write.
        revision: u64,
    },
    /// The key was not as expected and has not changed.
    Refused {
        /// The current entry; `None` if the key is absent.
        current: Option<Entry>,
    },
}

impl Client {
    /// Creates a transaction. Add conditions and operations, then await it.
    pub fn txn(&self) -> Txn<'_> {
        let request = TxnRequest { map: self.map_name().to_string(), ..TxnRequest::default() };
        Txn { client: self, request, wait: Duration::ZERO, timeout: None }
    }

    /// The same as [`Self::txn`], under the name that it has in the clients for Python and JavaScript.
    pub fn transact(&self) -> Txn<'_> {
        self.txn()
    }

    /// Sets `key` to `value` if the key is as expected. The new value never expires.
    pub fn compare_and_swap(
        &self,
        key: impl Into<Bytes>,
        expected: Expected,
        value: impl Into<Bytes>,
    ) -> CompareAndSwap<'_> {
        let key = key.into();
        let txn = self
            .txn()
            .when(key.clone(), expected)
            .then(Operation::put(key.clone(), value))
            .otherwise(Operation::get(key));
        CompareAndSwap { txn }
    }
}

/// An atomic transaction. If all conditions hold, the [`Self::then`] operations run, otherwise the [`Self::otherwise`]
/// operations. Await it to run it.
#[must_use = "a call runs once it is awaited"]
pub struct Txn<'a> {
    client: &'a Client,
    request: TxnRequest,
    wait: Duration,
    timeout: Option<Duration>,
}

impl Txn<'_> {
    timeout_option!();

    /// Sends the conditions and `then`, which have about `bytes` bytes, as `LargeKeys/Commit`. They must be safe to
    /// repeat. Returns whether the conditions held.
    ///
    /// # Errors
    /// Like any write: [`Error::NotApplied`] or [`Error::OutcomeUnknown`].
    #[doc(hidden)]
    pub async fn commit_large(self, bytes: usize) -> Result<bool, Error> {
        let TxnRequest { request_id, conditions, then, map, .. } = self.request;
        let request = v1::CommitRequest { request_id, conditions, then, map };
        Ok(self.client.call_with_size(request, bytes).await?.succeeded)
    }

    /// Waits until all conditions hold, for at most `wait`, which is added to the timeout. If they did not hold in that
    /// time, `succeeded` is false in the result. [`Self::otherwise`] cannot be combined with this.
    ///
    /// ```no_run
    /// # async fn example(client: raftmap_client::Client) -> Result<(), raftmap_client::Error> {
    /// use std::time::Duration;
    ///
    /// use raftmap_client::{Expected, Operation};
    ///
    /// let job = client.txn().when("job", Expected::Present).then(Operation::delete("job"));
    /// let answer = job.wait(Duration::from_secs(60)).await?;
    /// println!("took {:?}", answer.results);
    /// # Ok(()) }
    /// ```
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    /// Adds a condition.
    pub fn when(mut self, key: impl Into<Bytes>, expected: Expected) -> Self {
        self.request.conditions.push(expected.into_proto(key.into()));
        self
    }

    /// Adds an operation that runs if all conditions hold.
    pub fn then(mut self, operation: Operation) -> Self {
        self.request.then.push(operation.into_proto());
        self
    }

    /// Adds an operation that runs if a condition does not hold.
    pub fn otherwise(mut self, operation: Operation) -> Self {
        self.request.otherwise.push(operation.into_proto());
        self
    }

    /// Sets its conditions, and the operations for the case that they hold.
    pub(crate) fn with_changes(mut self, changes: v1::MapChanges) -> Self {
        (self.request.conditions, self.request.then) = (changes.conditions, changes.then);
        self
    }

    async fn run(self) -> Result<TxnAnswer, Error> {
        if !self.wait.is_zero() {
            return Box::pin(self.run_waiting()).await;
        }
        let branches = [self.request.otherwise.len(), self.request.then.len()];
        let mut request = Request::Txn(self.request);
        answer(self.client.write(&mut request, self.timeout).await?, branches)
    }

    /// Waits for a limited time at one server, then asks again: a server that is cut off from the others would never
    /// notice a change.
    async fn run_waiting(self) -> Result<TxnAnswer, Error> {
        let until = Moment::now() + self.wait.min(TIMEOUT_MAX);
        let branches = [self.request.otherwise.len(), self.request.then.len()];
        loop {
            let wait = until.left().min(SERVER_WAIT_MAX);
            let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
            let mut request = Request::Txn(TxnRequest { wait_ms, ..self.request.clone() });
            let response = self.client.write_waiting(&mut request, wait, self.timeout).await?;
            let answer = answer(response, branches)?;
            if answer.succeeded || until.left().is_zero() {
                return Ok(answer);
            }
        }
    }
}

/// The longest wait at one server.
const SERVER_WAIT_MAX: Duration = Duration::from_secs(20);

/// Converts the response. `branches` has the number of operations in `otherwise` and in `then`.
fn answer(response: Response, branches: [usize; 2]) -> Result<TxnAnswer, Error> {
    let Response::Txn(txn) = response else { return Err(unexpected_write_answer()) };
    if txn.results.len() != branches[usize::from(txn.succeeded)] {
        return Err(unexpected_write_answer());
    }
    let results = txn.results.into_iter().map(|result| OperationResult {
        entry: result.entry.into_option().map(Entry::detached),
        deleted: result.deleted,
        previous: result.previous.into_option().map(Entry::detached),
    });
    Ok(TxnAnswer { revision: txn.revision, succeeded: txn.succeeded, results: results.collect() })
}

into_future!(Txn::run -> TxnAnswer);

/// A compare-and-swap. Await it to run it.
#[must_use = "a call runs once it is awaited"]
pub struct CompareAndSwap<'a> {
    txn: Txn<'a>,
}

impl CompareAndSwap<'_> {
    /// Sets the timeout of this call, retries included. The default is that of the client.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.txn = self.txn.timeout(timeout);
        self
    }

    /// Makes the new value expire after `ttl`.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        if let [v1::Operation { operation: Some(operation::Operation::Put(put)) }] =
            &mut self.txn.request.then[..]
        {
            put.ttl_ms = ttl_ms(ttl);
        }
        self
    }

    async fn run(self) -> Result<Swap, Error> {
        let answer = self.txn.run().await?;
        if answer.succeeded {
            return Ok(Swap::Done { revision: answer.revision });
        }
        let current = answer.results.into_iter().next().and_then(|result| result.entry);
        Ok(Swap::Refused { current })
    }
}

into_future!(CompareAndSwap::run -> Swap);
