//! Reads a range at the pace of its caller.

use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::{Stream, stream};
use raftmap_state::{KeyCount, ScanAnswer};

use super::failure::Failure;

/// A long count reports this often, so that its client knows that the server still works.
const COUNT_REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// One page of a scan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScanPage {
    /// The entries, and whether the range contains more.
    pub answer: ScanAnswer,
    /// Whether this is the last page, because the end of the range or the scan's limit is reached.
    pub last: bool,
}

/// A position in a range. It holds a snapshot until it is dropped.
pub trait Cursor: Send {
    /// Reads the next entries: as many as fit into `bytes_max`, but at least one.
    fn page(&mut self, bytes_max: u32) -> BoxFuture<'_, Result<ScanPage, Failure>>;

    /// Counts some further keys, in place of a page. Returns the sum so far.
    fn count(&mut self) -> BoxFuture<'_, Result<KeyCount, Failure>>;

    /// Whether the disk is nearly full while snapshots keep replaced data on it.
    fn holds_needed_space(&mut self) -> BoxFuture<'_, bool>;
}

impl dyn Cursor {
    /// All pages, with these sizes. The stream ends after the last page or a failure.
    pub(crate) fn pages(
        self: Box<Self>,
        sizes: impl Iterator<Item = u32> + Send,
    ) -> impl Stream<Item = Result<ScanPage, Failure>> + Send {
        stream::unfold(Some((self, sizes)), async |rest| {
            let (mut cursor, mut sizes) = rest?;
            let page = cursor.page(sizes.next()?).await;
            let rest = page.as_ref().is_ok_and(|page| !page.last).then_some((cursor, sizes));
            Some((page, rest))
        })
    }

    /// The sums of a count. The stream ends after the one that is done, or a failure.
    pub(crate) fn counts(self: Box<Self>) -> impl Stream<Item = Result<KeyCount, Failure>> + Send {
        stream::unfold(Some(self), async |cursor| {
            let (mut cursor, began) = (cursor?, Instant::now());
            loop {
                match cursor.count().await {
                    Ok(count) if !count.is_done && began.elapsed() < COUNT_REPORT_INTERVAL => {}
                    Ok(count) if !count.is_done => return Some((Ok(count), Some(cursor))),
                    last => return Some((last, None)),
                }
            }
        })
    }
}
