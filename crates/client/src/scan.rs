//! Scans: the entries of a key range, all at one revision, as pages or one by one.

use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt};
use raftmap_proto::v1::failure::Code;
use raftmap_proto::v1::{ScanRequest, ScanResponse};
use tokio::sync::SemaphorePermit;

use crate::call::{Running, freshness_options, into_future, timeout_option};
use crate::calls::Read;
use crate::client::Client;
use crate::entry::Entry;
use crate::error::{Cause, Error};
use crate::messages::Messages;
use crate::network::{PAGE_BYTES_MAX, Progress, SMALL_PAGE_BYTES};
use crate::read::Freshness;
use crate::retry::{Failed, Next};

/// A size for a semaphore with which a program limits its own scans; the client itself does not limit open scans.
pub const SCANS_MAX: usize = 8;

impl Client {
    /// Scans all entries in key order, or a part of them if [`Scan::prefix`], [`Scan::start`] or [`Scan::end`] are
    /// used. The scan is linearizable, unless [`Scan::stale`] is set.
    pub fn scan(&self) -> Scan<'_> {
        let request = ScanRequest { map: self.map_name().to_string(), ..ScanRequest::default() };
        let (freshness, first_page_bytes) = (Freshness::default(), PAGE_BYTES_MAX);
        Scan { client: self, request, freshness, timeout: None, resumes: false, first_page_bytes }
    }
}

/// The first key after all keys that begin with `prefix`; `None` if there is none.
pub(crate) fn end_of_prefix(prefix: &[u8]) -> Option<Bytes> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    let mut end = BytesMut::from(&prefix[..=last]);
    end[last] += 1;
    Some(end.freeze())
}

/// A scan that has not started. Await it to start it. This fails if no server returns a first page in time.
#[must_use = "a call runs once it is awaited"]
pub struct Scan<'a> {
    pub(crate) client: &'a Client,
    pub(crate) request: ScanRequest,
    pub(crate) freshness: Freshness,
    pub(crate) timeout: Option<Duration>,
    resumes: bool,
    first_page_bytes: u32,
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

    /// If the server fails, continues after the last key at another one. The rest is then from a later revision. This
    /// cannot be combined with [`Self::elements`].
    pub fn resume(mut self) -> Self {
        self.resumes = true;
        self
    }

    pub(crate) fn request(&self) -> ScanRequest {
        let Freshness { consistency, min_revision } = self.freshness;
        ScanRequest { consistency: consistency.into(), min_revision, ..self.request.clone() }
    }

    /// Begins with a small page. This is not the default, because a caller of [`Pages::next_page`] may expect a short
    /// range in one page.
    pub(crate) fn for_single_entries(self) -> Self {
        Self { first_page_bytes: SMALL_PAGE_BYTES, ..self }
    }

    /// Opens the scan at a server and waits for the first page. Until that has arrived, the scan can still move to
    /// another server, because it is not yet bound to one server's snapshot.
    async fn open(self) -> Result<Pages, Error> {
        if self.resumes && self.request.elements {
            return Err(Error::not_applied(Code::INVALID, "a scan with elements cannot resume"));
        }
        let opening = self.opening().await?;
        let (request, progress, target) = (self.request(), Progress::default(), self.freshness.target());
        let page_timeout = self.client.timeouts(self.timeout).call;
        let read = Read { scan: &request, first_page_bytes: self.first_page_bytes, progress: &progress };
        let pages = self.client.open(&read, target, self.timeout, page_timeout).await?;
        drop(opening);
        let Self { client, freshness, timeout, resumes, .. } = self;
        let may_resume = !request.elements;
        let rest = resumes.then(|| Box::new(Rest { client: client.clone(), request, freshness, timeout }));
        Ok(Pages { pages, progress, state: State::Reading, rest, may_resume })
    }

    /// Waits behind the client's other scans that have no page yet, and its counts.
    pub(crate) async fn opening(&self) -> Result<Option<SemaphorePermit<'_>>, Error> {
        let Some(openings) = self.client.servers().openings() else { return Ok(None) };
        let permit = tokio::time::timeout(self.client.timeouts(self.timeout).call, openings.acquire()).await;
        permit.map(Result::ok).map_err(|_| {
            let reason =
                "this call has waited for its whole timeout behind other scans and counts of this client";
            Error::not_applied(Code::OVERLOADED, reason)
        })
    }
}

/// What is left of a scan that resumes.
struct Rest {
    client: Client,
    request: ScanRequest,
    freshness: Freshness,
    timeout: Option<Duration>,
}

impl Rest {
    fn skip(&mut self, page: &ScanResponse) {
        self.freshness.min_revision = page.revision;
        let Some(last) = page.entries.last() else { return };
        match self.request.reverse {
            true => self.request.end = Bytes::copy_from_slice(&last.key),
            false => self.request.start = [&last.key[..], &[0]].concat().into(),
        }
        // The page that exhausts a limit is the last one, so 0 still means that there is none.
        self.request.limit =
            self.request.limit.saturating_sub(u32::try_from(page.entries.len()).unwrap_or(u32::MAX));
    }

    fn open(self) -> Running<'static, Pages> {
        let Self { client, request, freshness, timeout } = self;
        Box::pin(
            async move { Scan { request, freshness, timeout, resumes: true, ..client.scan() }.open().await },
        )
    }
}

into_future!(Scan::open -> Pages);

/// Some entries of a scan, in scan order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The revision of the scan, which is the same for all pages.
    pub revision: u64,
    /// The entries. They share memory: copy those that you keep for long.
    pub entries: Vec<Entry>,
}

/// A running scan. Read its pages with [`Self::next_page`] or as a [`Stream`], or its entries with [`Self::entries`].
/// It keeps a snapshot open on its server until it is dropped, or for an hour after its last page or entry was taken.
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
    progress: Progress,
    state: State,
    rest: Option<Box<Rest>>,
    may_resume: bool,
}

enum State {
    Reading,
    /// The mutex is never locked. It makes this type `Sync`.
    Resuming(Mutex<Running<'static, Pages>>),
    Done {
        more: bool,
    },
    Failed(Error),
}

impl Pages {
    /// Returns the next page, or `None` after the last one.
    ///
    /// # Errors
    /// If the server failed, closed the snapshot ([`Code::SCAN_LOST`]) or the connection was lost. The scan then ends,
    /// because no other server can continue it at the same revision. To continue at a later revision, use
    /// [`Scan::resume`].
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

    fn accept(&mut self, page: ScanResponse) -> Page {
        self.rest.iter_mut().for_each(|rest| rest.skip(&page));
        if page.done {
            self.state = State::Done { more: page.more };
        }
        Page { revision: page.revision, entries: page.entries.into_iter().map(Entry::shared).collect() }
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
        let error = loop {
            match &mut self.state {
                State::Reading => {}
                State::Resuming(opening) => {
                    match ready!(opening.get_mut().unwrap_or_else(PoisonError::into_inner).as_mut().poll(cx))
                    {
                        Ok(resumed) => *self = resumed,
                        Err(error) => break error,
                    }
                }
                State::Done { .. } | State::Failed(_) => return Poll::Ready(None),
            }
            let message = ready!(self.pages.poll_next_unpin(cx));
            let interrupted = || Err(Failed::lost(self.pages.server().name(), "the scan was interrupted"));
            let failed = match message.unwrap_or_else(interrupted) {
                Ok(page) => return Poll::Ready(Some(Ok(self.accept(page)))),
                Err(failed) => failed,
            };
            // Renewed credentials are tried when the scan is opened again.
            let may_pass = failed.next != Next::End
                || matches!(failed.cause.code, Some(Code::SCAN_LOST | Code::UNAUTHENTICATED));
            match self.rest.take().filter(|_| may_pass) {
                Some(rest) => self.state = State::Resuming(Mutex::new(rest.open())),
                None => {
                    let mut cause = Cause { attempts: 1, ..*failed.cause };
                    if may_pass && self.may_resume {
                        cause
                            .reason
                            .push_str("; with the option `resume`, a scan continues at a later revision");
                    }
                    break Error::NotApplied(Box::new(cause));
                }
            }
        };
        self.state = State::Failed(error.clone());
        Poll::Ready(Some(Err(error)))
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
                self.pages.progress.note();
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
