//! Groups lines into requests, and sends them to the cluster.

use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use raftmap_client::{Client, Error, Operation};
use raftmap_state::internal::needs_elements;

use super::collection::{Collection, CollectionError, is_large};
use super::in_flight::slow_link_hint;
use crate::client::cluster_time::ClusterTime;
use crate::exit::Failure;
use crate::import::lines::{Line, LineError};
use crate::import::progress::{Witness, Written};

/// The maximum number of lines in a request.
pub(crate) const BATCH_LINES_MAX: usize = 64;
/// The maximum size of the keys and values in a request. A single line may be larger.
pub(crate) const BATCH_BYTES_MAX: usize = 64 << 10;

/// The size of the keys and values.
pub(crate) fn bytes_of(batch: &[Line]) -> usize {
    batch
        .iter()
        .map(|line| line.key.len() + line.value.len() + line.elements.iter().map(Bytes::len).sum::<usize>())
        .sum()
}

/// Groups lines with distinct keys into requests.
pub(crate) struct Batches<I> {
    lines: I,
    next: Option<Line>,
}

impl<I> Batches<I> {
    pub(crate) fn of(lines: I) -> Self {
        Self { lines, next: None }
    }
}

impl<I: Iterator<Item = Result<Line, LineError>>> Iterator for Batches<I> {
    type Item = Result<Vec<Line>, LineError>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut batch: Vec<Line> = Vec::new();
        let mut bytes = 0;
        loop {
            let line = match self.next.take().map(Ok).or_else(|| self.lines.next()) {
                Some(Ok(line)) => line,
                Some(Err(error)) => return Some(Err(error)),
                None => break,
            };
            let line_bytes = bytes_of(std::slice::from_ref(&line));
            if !batch.is_empty() && (batch.len() == BATCH_LINES_MAX || bytes + line_bytes > BATCH_BYTES_MAX) {
                self.next = Some(line);
                break;
            }
            bytes += line_bytes;
            batch.push(line);
        }
        (!batch.is_empty()).then_some(Ok(batch))
    }
}

/// Writes lines with distinct keys.
///
/// # Errors
/// With the line that caused the failure, and what to do.
pub(in crate::import) async fn write_batch(
    client: &Client,
    time: ClusterTime,
    request: u64,
    batch: Vec<Line>,
) -> Result<Written, Failure> {
    let (lines, through) = (batch.len() as u64, batch.last().map_or(0, |line| line.number));
    let (permanent, others): (Vec<_>, Vec<_>) = batch
        .into_iter()
        .partition(|line| line.expires_at_ms.is_none() && !has_elements(line) && !is_large(line.value.len()));
    // A request has one expiry time for all its keys, so each expiring line needs its own request. So does each line
    // with elements or a large value.
    let writes = others.len() + usize::from(!permanent.is_empty());
    let each = try_join_all(others.iter().map(|line| put_alone(client, time, line)));
    let written = tokio::try_join!(put_permanent(client, &permanent), each);
    let (witness, was_written) =
        written.map_err(|failure| if writes > 1 { failure.after_a_write() } else { failure })?;
    let expired = was_written.iter().filter(|was_written| !**was_written).count() as u64;
    Ok(Written { request, lines, expired, through, witness })
}

async fn put_permanent(client: &Client, lines: &[Line]) -> Result<Option<Witness>, Failure> {
    // Any key is suitable. The shortest one keeps the progress file small.
    let Some(witness) = lines.iter().min_by_key(|line| line.key.len()) else { return Ok(None) };
    let entries = lines.iter().map(|line| (line.key.clone(), line.value.clone()));
    let error = match client.put_many(entries).await {
        Ok(written) => return Ok(Some(Witness::new(&witness.key, written.revision))),
        Err(error) => error,
    };
    // The request was rejected as a whole. Write the lines one by one to find out which one caused that.
    if matches!(Failure::from(error.clone()), Failure::Usage(_)) && lines.len() > 1 {
        let mut last = None;
        for line in lines {
            let written = client.put(line.key.clone(), line.value.clone()).await;
            let written = written.map_err(|error| match last {
                Some(_) => failure(&error, line).after_a_write(),
                None => failure(&error, line),
            })?;
            last = Some(Witness::new(&line.key, written.revision));
        }
        return Ok(last);
    }
    Err(failure(&error, &lines[0]))
}

/// Writes a line that expires, has elements or is large. Returns `false` if it has already expired.
/// The expiry time is sent as a TTL, so the stored one can be off by the duration of the request.
async fn put_alone(client: &Client, time: ClusterTime, line: &Line) -> Result<bool, Failure> {
    let now = Duration::from_millis(time.now_ms());
    let until = Duration::from_millis(line.expires_at_ms.unwrap_or(u64::MAX));
    let Some(ttl) = until.checked_sub(now).filter(|ttl| ttl.as_millis() > 0) else { return Ok(false) };
    let (key, value, ttl) = (line.key.clone(), line.value.clone(), line.expires_at_ms.map(|_| ttl));
    if has_elements(line) {
        return put_with_elements(client, line, ttl).await.map(|()| true);
    }
    let written = match (is_large(value.len()), ttl) {
        (false, None) => client.put(key, value).await.map(drop),
        (false, Some(ttl)) => client.put(key, value).ttl(ttl).await.map(drop),
        (true, ttl) => {
            let put = match ttl {
                None => Operation::put(key, value),
                Some(ttl) => Operation::put_with_ttl(key, value, ttl),
            };
            client.txn().then(put).commit_large(line.value.len()).await.map(drop)
        }
    };
    written.map(|()| true).map_err(|error| failure(&error, line))
}

fn has_elements(line: &Line) -> bool {
    !line.elements.is_empty() || needs_elements(&line.value)
}

async fn put_with_elements(client: &Client, line: &Line, ttl: Option<Duration>) -> Result<(), Failure> {
    let put = async {
        let (mut collection, key) = (Collection::new(client, line.key.clone()), line.key.clone());
        for part in &line.elements {
            collection.add(part.clone()).await?;
        }
        let expiry = match ttl {
            Some(ttl) => Operation::extend(key, ttl),
            None => Operation::persist(key),
        };
        collection.finish(line.value.clone(), expiry, None).await.map(drop)
    };
    put.await.map_err(|error| match error {
        CollectionError::Cluster(error) => failure(&error, line),
        error => Failure::Failed(format!("line {}: {error}\nRun the import again.", line.number)),
    })
}

fn failure(error: &Error, line: &Line) -> Failure {
    let message = format!("line {}: {error}{}", line.number, slow_link_hint(error));
    match Failure::from(error.clone()) {
        Failure::Usage(_) => Failure::Usage(format!(
            "{message}\nOther lines may have been written. Correct this one and run the import again."
        )),
        _ if error.maybe_applied() => Failure::OutcomeUnknown(format!(
            "{message}\nRun the import again: writing a line twice does no harm."
        )),
        Failure::Unanswered { maybe_applied, .. } => Failure::Unanswered {
            message: format!("{message}\nRun the import again once the cluster responds."),
            maybe_applied,
        },
        _ => Failure::Failed(format!("{message}\nRun the import again once this is repaired.")),
    }
}

#[cfg(test)]
mod tests {
    use raftmap_client::{Cause, Code};

    use super::*;
    use crate::import::lines::{Format, Lines};

    fn batches(text: &str) -> Vec<Vec<u64>> {
        let lines = Lines::new(text.as_bytes(), Format::Tsv);
        let batches = Batches::of(lines);
        batches.map(|batch| batch.unwrap().iter().map(|line| line.number).collect()).collect()
    }

    #[test]
    fn batches_respect_their_limits_and_contain_every_line() {
        let short: String = (0..150).map(|n| format!("k{n}\tv\n")).collect();
        let numbers = batches(&short);
        assert_eq!(numbers.iter().map(Vec::len).collect::<Vec<_>>(), [64, 64, 22]);
        assert_eq!(numbers.concat(), (1..=150).collect::<Vec<_>>());

        let large = "v".repeat(BATCH_BYTES_MAX);
        assert_eq!(batches(&format!("a\tv\nb\t{large}\nc\tv\n")), [[1], [2], [3]]);
    }

    #[test]
    fn the_exit_code_of_a_failed_line_is_that_of_its_write() {
        let line = Lines::new(&b"a\t1\n"[..], Format::Tsv).next().unwrap().unwrap();
        let code = |of: fn(Box<Cause>) -> Error, code| {
            let cause = Cause { code, ..Cause::default() };
            failure(&of(Box::new(cause)), &line).code()
        };
        for why in [None, Some(Code::DEADLINE), Some(Code::LEADERSHIP_LOST)] {
            assert_eq!((code(Error::NotApplied, why), code(Error::OutcomeUnknown, why)), (1, 3), "{why:?}");
        }
        assert_eq!(code(Error::NotApplied, Some(Code::TOO_LARGE)), 2);
    }
}
