//! Asks the cluster whether it takes the largest keys and values of a file, before anything is written.
//!
//! Servers reveal their limits only in refusals. So a *probe* sends a transaction with a key and a value of the sizes
//! in question. It also deletes the empty key, which is invalid, so it is never applied. Servers check sizes first, so
//! the error shows whether they fit.

use std::time::{SystemTime, UNIX_EPOCH};

use raftmap_client::{Client, Code, Expected, Operation};
use raftmap_state::internal::is_timer;
use raftmap_state::validate::{RequestLimits, VALUE_BYTES_CEILING};

use super::collection::is_large;
use crate::exit::Failure;
use crate::import::lines::Line;

/// The size of a key and of its value, and the number of their line.
#[derive(Clone, Copy, Default)]
struct Sizes {
    key_bytes: usize,
    value_bytes: usize,
    number: u64,
}

/// The lines that come closest to each limit.
#[derive(Default)]
pub(crate) struct Largest {
    key: Sizes,
    value: Sizes,
    /// Of those that go in a large write, which has its own limit.
    large_value: Sizes,
}

impl Largest {
    pub(crate) fn add(&mut self, line: &Line) {
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        if is_timer(&line.key) || line.expires_at_ms.is_some_and(|at_ms| u128::from(at_ms) <= now_ms) {
            return;
        }
        let sizes = Sizes { key_bytes: line.key.len(), value_bytes: line.value.len(), number: line.number };
        if sizes.key_bytes > self.key.key_bytes {
            self.key = Sizes { value_bytes: 0, ..sizes };
        }
        let largest = if is_large(sizes.value_bytes) { &mut self.large_value } else { &mut self.value };
        if sizes.value_bytes > largest.value_bytes {
            *largest = sizes;
        }
    }

    /// The refusal of the first line that is too large. The import itself reports other failures.
    pub(crate) async fn refusal(&self, client: &Client) -> Option<Failure> {
        let ordinary_bytes_max = RequestLimits::default().value_bytes_max;
        let mut value_bytes = self.value.value_bytes.max(self.large_value.value_bytes);
        if is_large(value_bytes) && value_bytes <= VALUE_BYTES_CEILING {
            // Large writes are limited only where ordinary ones have less than the default.
            value_bytes = ordinary_bytes_max;
        }
        // Probe the largest key and value together. If they fit, `?` returns `None`. Otherwise, find the line to report.
        too_large(client, Sizes { value_bytes, ..self.key }).await?;
        for sizes in [self.key, self.value, self.large_value] {
            if let Some(reason) = too_large(client, sizes).await {
                return Some(Failure::Usage(format!(
                    "line {}: {reason}\nNothing was written.",
                    sizes.number
                )));
            }
        }
        None
    }
}

/// Sends a probe. Returns why the sizes are too large; `None` if they fit, or if the probe fails for another reason.
async fn too_large(client: &Client, sizes: Sizes) -> Option<String> {
    let Sizes { key_bytes, value_bytes, .. } = Some(sizes).filter(|sizes| sizes.key_bytes > 0)?;
    if value_bytes > VALUE_BYTES_CEILING {
        return Some(format!(
            "the value has {value_bytes} bytes, but the limit of imports is {VALUE_BYTES_CEILING}"
        ));
    }
    let txn = client.txn().when(vec![b'k'; key_bytes], Expected::Value(vec![0; value_bytes].into()));
    let txn = txn.then(Operation::delete(""));
    let error =
        if is_large(value_bytes) { txn.commit_large(value_bytes).await.err() } else { txn.await.err() }?;
    (error.cause().code == Some(Code::TOO_LARGE)).then(|| error.cause().reason.clone())
}
