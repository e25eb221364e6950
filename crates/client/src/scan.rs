//! Scans: the entries of a key range, all at one revision, as pages or one by one.

use std::future::IntoFuture;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt};
use raftmap_proto::v1::failure::Code;
use raftmap_proto::v1::{ScanRequest, ScanResponse};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::call::{Running, freshness_options, timeout_option};
use crate::client::Client;
use crate::entry::Entry;
use crate::error::{Cause, Error};
use crate::messages::Messages;
use crate::network::SCANS_MAX;
use crate::read::Freshness;
use crate::retry::Failed;

impl Client {
    /// Scans all entries in key order, or a part of them if [`Scan::prefix`], [`Scan::start`] or [`Scan::end`] are
    /// used. The scan is linearizable, unless [`Scan::stale`] is set.
    pub fn scan(&self) -> Scan<'_> {
        let request = ScanRequest { map: self.map_name().to_string(), ..ScanRequest::default() };
        Scan { client: self, request, freshness: Freshness::default(), timeout: None }
    }
}

/// The first key after all keys that begin with `prefix`; `None` if there is none.
pub(crate) fn end_of_prefix(prefix: &[u8]) -> Option<Bytes> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    let mut end = BytesMut::from(&prefix[..=last]);
    end[last] += 1;
    Some(end.freeze())
}

/// A scan that has not started. Await it to start it. This fails if no server returns a first page in time, or if
/// [`SCANS_MAX`] scans are already open.
#[must_use = "a call runs once it is awaited"]
pub struct Scan<'a> {
    client: &'a Client,
    request: ScanRequest,
    freshness: Freshness,
    timeout: Option<Duration>,
}

impl Scan<'_> {
    timeout_option!();
    freshness_options!();

    /// Sets the start key, inclusive.
    pub fn start(mut self, key: impl Into<Bytes>) -> Self {
        self.request.start = key.into();
        self
    }

    /// Sets the end key, exclusive.
    pub fn end(mut self, key: impl Into<Bytes>) -> Self {
        self.request.end = key.into();
        self
    }

    /// Sets the range to the keys that begin with `prefix`.
    pub fn prefix(mut self, prefix: impl Into<Bytes>) -> Self {
        self.request.start = prefix.into();
        self.request.end = end_of_prefix(&self.request.start).unwrap_or_default();
        self
    }

    /// Sets the maximum number of entries. The default is 0: no limit.
    pub fn limit(mut self, entries: u32) -> Self {
        self.request.limit = entries;
        self
    }

    /// Returns the entries in descending key order.
    pub fn reverse(mut self) -> Self {
        self.request.reverse = true;
        self
    }

    /// Omits the values.
    pub fn keys_only(mut self) -> Self {
        self.request.keys_only = true;
        self
    }

    /// Also returns the elements in which the Redis port stores large collections, to copy them. After a key with
    /// elements, entries with that key and revision 0 follow. Their values are changes for
    /// [`Operation::elements`](crate::Operation::elements). This cannot be combined with a limit or with keys only.
    pub fn elements(mut self) -> Self {
        self.request.elements = true;
        self
    }

    /// Like awaiting the scan, but waits within its timeout if too many are open.
    pub(crate) async fn open_in_turn(self) -> Result<Pages, Error> {
        let Some(scans) = self.client.servers().scans() else { return self.open_with(None).await };
        let permit = tokio::time::timeout(self.client.timeouts(self.timeout).call, scans.acquire_owned());
        let permit = permit.await.ok().and_then(Result::ok).ok_or_else(too_many_scans)?;
        self.open_with(Some(permit)).await
    }

    async fn open(self) -> Result<Pages, Error> {
        let permit = self.client.servers().scans().map(Semaphore::try_acquire_owned).transpose();
        self.open_with(permit.map_err(|_| too_many_scans())?).await
    }

    /// Opens the scan at a server and waits for the first page. Until that has arrived, the scan can still move to
    /// another server, because it is not yet bound to one server's snapshot.
    async fn open_with(mut self, permit: Option<OwnedSemaphorePermit>) -> Result<Pages, Error> {
        self.request.consistency = self.freshness.consistency.into();
        self.request.min_revision = self.freshness.min_revision;
        let page_timeout = self.client.timeouts(self.timeout).call;
        let target = self.freshness.target();
        let pages = self.client.open(&self.request, target, self.timeout, page_timeout).await?;
        Ok(Pages { pages, state: State::Reading, _permit: permit })
    }
}

impl<'a> IntoFuture for Scan<'a> {
    type Output = Result<Pages, Error>;
    type IntoFuture = Running<'a, Pages>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.open())
    }
}

fn too_many_scans() -> Error {
    Error::NotApplied(Box::new(Cause {
        reason: format!(
            "this client has {SCANS_MAX} open scans, which is the limit: finish or drop one first"
        ),
        code: Some(Code::OVERLOADED),
        limit: SCANS_MAX as u64,
        ..Cause::default()
    }))
}

/// Some entries of a scan, in scan order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The revision of the scan, which is the same for all pages.
    pub revision: u64,
    /// The entries. They share memory: copy those that you keep for long.
    pub entries: Vec<Entry>,
}

/// A running scan. Read its pages with [`Self::next_page`] or as a [`Stream`], or its entries with [`Self::entries`].
/// Until it is dropped, it counts towards [`SCANS_MAX`] and keeps a snapshot open on its server, so read it without
/// long pauses.
///
/// ```no_run
/// # async fn example(client: raftmap_client::Client) -> Result<(), raftmap_client::Error> {
/// use futures::TryStreamExt;
///
/// let mut pages = client.scan().prefix("user/").await?;
/// while let Some(page) = pages.try_next().await? {
///     println!("{} entries at revision {}", page.entries.len(), page.revision);
/// }
/// # Ok(()) }
/// ```
pub struct Pages {
    pages: Messages<ScanResponse>,
    state: State,
    _permit: Option<OwnedSemaphorePermit>,
}

enum State {
    Reading,
    Done { more: bool },
    Failed(Error),
}

impl Pages {
    /// Returns the next page, or `None` after the last one.
    ///
    /// # Errors
    /// If the server failed, closed the snapshot ([`Code::SCAN_LOST`]) or the connection was lost. The scan then ends,
    /// because no other server can continue it at the same revision. To continue at a later revision, start a new scan
    /// after the last key received.
    pub async fn next_page(&mut self) -> Result<Option<Page>, Error> {
        match &self.state {
            State::Failed(error) => Err(error.clone()),
            _ => self.next().await.transpose(),
        }
    }

    /// Returns the entries one by one. The entries of a page share memory: copy those that you keep for long.
    ///
    /// ```no_run
    /// # async fn example(client: raftmap_client::Client) -> Result<(), raftmap_client::Error> {
    /// use futures::TryStreamExt;
    ///
    /// let mut entries = client.scan().prefix("user/").await?.entries();
    /// while let Some(entry) = entries.try_next().await? {
    ///     println!("{:?} is {:?}", entry.key, entry.value);
    /// }
    /// # Ok(()) }
    /// ```
    pub fn entries(self) -> Entries {
        Entries { pages: self, page: Vec::new().into_iter() }
    }

    /// After the last page, returns whether [`Scan::limit`] left out further entries.
    pub fn more(&self) -> bool {
        matches!(self.state, State::Done { more: true })
    }
}

/// The stream ends after the last page or an error; see [`Pages::next_page`].
impl Stream for Pages {
    type Item = Result<Page, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if !matches!(self.state, State::Reading) {
            return Poll::Ready(None);
        }
        let interrupted =
            |pages: &Self| Err(Failed::lost(pages.pages.server().name(), "the scan was interrupted"));
        let message = ready!(self.pages.poll_next_unpin(cx)).unwrap_or_else(|| interrupted(&self));
        Poll::Ready(Some(match message {
            Ok(ScanResponse { revision, entries, done, more, .. }) => {
                if done {
                    self.state = State::Done { more };
                }
                Ok(Page { revision, entries: entries.into_iter().map(Entry::shared).collect() })
            }
            Err(failed) => {
                let error = Error::NotApplied(Box::new(Cause { attempts: 1, ..*failed.cause }));
                self.state = State::Failed(error.clone());
                Err(error)
            }
        }))
    }
}

/// The entries of a scan as a [`Stream`], which ends after the last entry or an error. Created by [`Pages::entries`].
pub struct Entries {
    pages: Pages,
    /// The remaining entries of the current page.
    page: std::vec::IntoIter<Entry>,
}

impl Stream for Entries {
    type Item = Result<Entry, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(entry) = self.page.next() {
                return Poll::Ready(Some(Ok(entry)));
            }
            match ready!(self.pages.poll_next_unpin(cx)) {
                Some(Ok(page)) => self.page = page.entries.into_iter(),
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => return Poll::Ready(None),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_before_the_next_key_that_lacks_it() {
        assert_eq!(end_of_prefix(b"user/"), Some(Bytes::from_static(b"user0")));
        assert_eq!(end_of_prefix(b"a\xff\xff"), Some(Bytes::from_static(b"b")));
        assert_eq!(end_of_prefix(b"\xff"), None);
        assert_eq!(end_of_prefix(b""), None);
    }
}
