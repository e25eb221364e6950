//! Counts the keys of a range.

use futures::{StreamExt, TryStreamExt};
use raftmap_proto::v1::{CountRequest, CountResponse, ScanRequest};

use crate::error::Error;
use crate::messages::Messages;
use crate::retry::Failed;
use crate::scan::Scan;

/// The result of [`Scan::count`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Count {
    /// The number of keys.
    pub keys: u64,
    /// The revision at which they were counted.
    pub revision: u64,
}

impl Scan<'_> {
    /// Returns the number of keys in place of the entries. The server counts them, at one revision. That takes time in
    /// proportion to their number, so the timeout applies only while the server makes no progress.
    ///
    /// # Errors
    /// If no server responds in time.
    pub async fn count(self) -> Result<Count, Error> {
        let ScanRequest { request_id, start, end, limit, consistency, min_revision, map, .. } =
            self.request();
        if limit > 0 {
            return self.count_pages().await;
        }
        let request = CountRequest { request_id, start, end, consistency, min_revision, map };
        let timeout = self.client.timeouts(self.timeout).call;
        let _opening = self.opening().await?;
        let (mut attempts, mut is_repeated) = (self.client.attempts(self.timeout)?, false);
        loop {
            let failed = match attempts.open(&request, self.freshness.target(), timeout).await {
                Ok(counts) => match last_of(counts).await {
                    Ok(count) => return Ok(count),
                    Err(failed) => {
                        // The count may have used up the timeout while it made progress, so its first retry gets a new one.
                        if !std::mem::replace(&mut is_repeated, true) {
                            attempts = self.client.attempts(self.timeout)?;
                        }
                        failed.without_effect()
                    }
                },
                Err(failed) => failed,
            };
            attempts.retry(&failed).await?;
        }
    }

    /// Counts the keys of a scan, because `Ranges/Count` takes no limit.
    async fn count_pages(mut self) -> Result<Count, Error> {
        self.request.elements = false;
        let add = async |sum: Count, page: crate::scan::Page| {
            Ok(Count { keys: sum.keys + page.entries.len() as u64, revision: page.revision })
        };
        self.keys_only().await?.try_fold(Count::default(), add).await
    }
}

async fn last_of(mut counts: Messages<CountResponse>) -> Result<Count, Failed> {
    while let Some(count) = counts.next().await {
        if let CountResponse { keys, revision, done: true, .. } = count? {
            return Ok(Count { keys, revision });
        }
    }
    Err(Failed::lost(counts.server().name(), "the count was interrupted"))
}
