//! Limits the large results of writes that are on their way to a port.
//!
//! The state machine cannot wait for clients, and builds results faster than a port encodes them. They pass through
//! several queues, so each is followed by one of its values: it has arrived when that is dropped.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftmap_raft::Outcome;
use raftmap_replica::{Failure, Reason};
use raftmap_state::limits::answer_bytes;
use raftmap_state::{Answer, OperationResult, Record};

const UNCOUNTED_BYTES_MAX: u64 = 16 << 10;
/// They may take this part of the server's memory.
const MEMORY_DIVISOR: u64 = 8;
/// A result counts at most for so long, since a program that calls the node itself may keep its values.
const COUNTED_FOR: Duration = Duration::from_secs(10);

pub(super) struct LargeAnswers {
    bytes_max: u64,
    /// Oldest first.
    sent: VecDeque<Sent>,
    bytes: u64,
}

struct Sent {
    value: Weak<()>,
    bytes: u64,
    at: Instant,
}

struct FollowedValue {
    value: Bytes,
    _alive: Arc<()>,
}

impl AsRef<[u8]> for FollowedValue {
    fn as_ref(&self) -> &[u8] {
        &self.value
    }
}

impl LargeAnswers {
    pub(super) fn new(memory_bytes: usize) -> Self {
        Self { bytes_max: memory_bytes as u64 / MEMORY_DIVISOR, sent: VecDeque::new(), bytes: 0 }
    }

    /// Counts a result, or drops it as a full port would. A retry with a session then gets the stored one.
    pub(super) fn admit(&mut self, mut answer: Answer) -> Result<Answer, Failure> {
        let bytes = answer_bytes(&answer);
        if bytes <= UNCOUNTED_BYTES_MAX {
            return Ok(answer);
        }
        let Some(record) = largest_record(&mut answer) else { return Ok(answer) };
        let (now, limit) = (Instant::now(), self.bytes_max);
        let counts = |sent: &Sent| sent.value.strong_count() > 0 && now < sent.at + COUNTED_FOR;
        while let Some(arrived) = self.sent.pop_front_if(|sent| !counts(sent)) {
            self.bytes -= arrived.bytes;
        }
        if self.bytes >= limit {
            self.sent.retain(counts);
            self.bytes = self.sent.iter().map(|sent| sent.bytes).sum();
        }
        if self.bytes >= limit {
            return Err(Failure {
                reason: Reason::Overloaded { limit },
                outcome: Outcome::Unknown,
                leader: None,
            });
        }
        let alive = Arc::new(());
        self.sent.push_back(Sent { value: Arc::downgrade(&alive), bytes, at: now });
        self.bytes += bytes;
        record.value =
            Bytes::from_owner(FollowedValue { value: std::mem::take(&mut record.value), _alive: alive });
        Ok(answer)
    }
}

/// Stops counting a result that an embedding program gets, and may keep.
pub(crate) fn uncounted(mut answer: Answer) -> Answer {
    if answer_bytes(&answer) > UNCOUNTED_BYTES_MAX
        && let Some(record) = largest_record(&mut answer)
    {
        record.value = Bytes::copy_from_slice(&record.value);
    }
    answer
}

fn largest_record(answer: &mut Answer) -> Option<&mut Record> {
    let size = |record: &&mut Record| record.value.len();
    match answer {
        Answer::Put(put) => put.previous.iter_mut().flatten().max_by_key(size),
        Answer::Delete(delete) => delete.previous.iter_mut().flatten().max_by_key(size),
        Answer::Txn(txn) => txn.results.iter_mut().filter_map(stored_record).max_by_key(size),
        _ => None,
    }
}

fn stored_record(result: &mut OperationResult) -> Option<&mut Record> {
    match result {
        OperationResult::Got(record)
        | OperationResult::Put { previous: record }
        | OperationResult::Deleted { previous: record }
        | OperationResult::Extended(record) => record.as_mut(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use raftmap_raft::LogIndex;
    use raftmap_state::TxnAnswer;

    use super::*;

    #[test]
    fn a_result_counts_until_it_is_dropped_or_given_to_an_embedding_program() {
        let record = Record { value: vec![7; 1 << 20].into(), ..Record::default() };
        let results = vec![OperationResult::Got(Some(record))];
        let answer = Answer::Txn(TxnAnswer { revision: LogIndex(1), succeeded: true, results });
        let mut answers = LargeAnswers::new(8 << 20);
        let on_its_way = answers.admit(answer.clone()).unwrap();
        assert_eq!(answers.admit(answer.clone()).unwrap_err().outcome, Outcome::Unknown);
        let kept = uncounted(on_its_way);
        drop(answers.admit(answer.clone()).unwrap());
        assert_eq!([&kept, &answers.admit(answer.clone()).unwrap()], [&answer; 2]);
    }
}
