//! Writes the parts of an import to the cluster.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use raftmap_client::{Client, Code, Error};
use raftmap_proto::v1::ImportEtcdRequest;
use raftmap_state::versioned::REVISION_GAP;

use super::copy::Sizes;
use super::parts::Part;
use crate::exit::{Failure, is_unanswered};

/// How many revisions to try, each [`REVISION_GAP`] above the last. A map that was emptied after an import of the same
/// source is above the first.
const GAPS_MAX: i64 = 32;

/// How long to repeat a request that gets no response, and the pause between two attempts.
const RETRY_TIME: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

const EMPTY_THE_MAP: &str = "Stop the clients of raftmap's etcd port. Empty the map with \
                             `etcdctl del \"\" --prefix` on that port (not on the source), and run the import again.";

/// The versioned map, during an import.
pub(super) struct Target<'a> {
    client: &'a Client,
    /// The revision that the map has from now on.
    pub(super) revision: i64,
    pub(super) sizes: Sizes,
    /// The number of parts so far. They are sent one after the other.
    parts: AtomicU64,
}

impl<'a> Target<'a> {
    /// Sets the revision of the map, or finds it set by an earlier run that can be continued.
    pub(super) async fn begin(
        client: &'a Client,
        source_revision: i64,
        sizes: Sizes,
    ) -> Result<Self, Failure> {
        for gaps in 1..=GAPS_MAX {
            let revision = source_revision.saturating_add(gaps * REVISION_GAP);
            let target = Self { client, revision, sizes, parts: AtomicU64::new(0) };
            match target.send(Part::default()).await {
                Ok(()) => return Ok(target),
                Err(error) if is_in_use(&error) => {}
                Err(error) => return Err(target.failure(error)),
            }
        }
        Err(Failure::Failed(format!(
            "the map etcd is in use: it has keys, or a far higher revision than the source\n{EMPTY_THE_MAP}"
        )))
    }

    pub(super) async fn write(&self, part: Part) -> Result<(), Failure> {
        self.send(part).await.map_err(|error| self.failure(error).after_a_write())
    }

    async fn send(&self, Part { leases, entries }: Part) -> Result<(), Error> {
        let (revision, part) = (self.revision, self.parts.fetch_add(1, Ordering::Relaxed));
        let request = ImportEtcdRequest { revision, part, leases, entries, ..Default::default() };
        with_retries(async || self.client.import_etcd(request.clone()).await).await
    }

    pub(super) fn failure(&self, error: Error) -> Failure {
        let cause = error.cause();
        let too_large = |what: &str, bytes: usize, option: &str| {
            Failure::Usage(format!(
                "{what} has {bytes} bytes, but the cluster's limit is {}\nThe import is incomplete. Start all servers \
                 with {option} {bytes} or more, or delete such keys in etcd. Then run the import again.",
                cause.limit
            ))
        };
        let is_too_large = cause.code == Some(Code::TOO_LARGE);
        match () {
            () if is_too_large && cause.field == "key" => {
                too_large("the longest key", self.sizes.key_bytes_max, "--key-bytes-max")
            }
            () if is_too_large && (1..self.sizes.entry_bytes_max as u64).contains(&cause.limit) => {
                let option = "--request-bytes-max (in place of etcd: --max-request-bytes)";
                too_large("the largest key with its value", self.sizes.entry_bytes_max, option)
            }
            () if is_too_large => Failure::Usage(format!(
                "{cause}\nThe import is incomplete. Start all servers with the default limits, and run it again."
            )),
            () if is_in_use(&error) || lacks_lease(&error) => Failure::Failed(format!(
                "the map etcd has changed during the import: a client wrote to it, or a lease expired\n{EMPTY_THE_MAP}"
            )),
            () if matches!(error, Error::OutcomeUnknown(_)) => {
                Failure::OutcomeUnknown(format!("{error}\nThe import is incomplete: run it again."))
            }
            () => error.into(),
        }
    }
}

/// Repeats a request until the cluster has recovered from the loss of a server.
pub(super) async fn with_retries<T>(request: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
    let is_temporary = |error: &Error| {
        matches!(error, Error::OutcomeUnknown(_))
            || is_unanswered(error.cause())
            || error.cause().code == Some(Code::SCAN_LOST)
    };
    let began = Instant::now();
    loop {
        match request().await {
            Err(error) if is_temporary(&error) && began.elapsed() < RETRY_TIME => {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            result => return result,
        }
    }
}

fn is_in_use(error: &Error) -> bool {
    is_rejection(error, "part")
}

fn lacks_lease(error: &Error) -> bool {
    is_rejection(error, "entries.lease")
}

fn is_rejection(error: &Error, field: &str) -> bool {
    error.cause().code == Some(Code::INVALID) && error.cause().field == field
}
