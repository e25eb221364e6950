//! A lock that clients take, and the data that it protects: no client may write with an old fencing token after another
//! client has received a newer one.

use std::collections::BTreeSet;
use std::num::NonZeroU64;

use bytes::Bytes;
use fastrand::Rng;
use raftmap_raft::LogIndex;
use raftmap_state::{Condition, Expected, ExtendEntry, Operation, PutEntry, Txn, TxnAnswer, WriteRequest};

use crate::oracle::{Checked, broken};

const LOCK: Bytes = Bytes::from_static(b"lock");
const GUARDED: Bytes = Bytes::from_static(b"guarded");

/// An action of a client, with its fencing token.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    Take,
    Renew(u64),
    Write(u64),
    Release,
}

/// The tokens and writes that clients were granted.
#[derive(Default)]
pub(crate) struct Locks {
    tokens: BTreeSet<u64>,
    /// The tokens and revisions of protected writes.
    writes: Vec<(u64, u64)>,
}

/// Draws the next action of a client that has this token, or none.
pub(crate) fn draw(token: Option<u64>, rng: &mut Rng) -> (Step, WriteRequest) {
    // Clients can be paused for longer than this.
    let ttl_ms = NonZeroU64::new(rng.u64(100..3_000));
    let put = |key, ttl_ms| Operation::Put(PutEntry { key, value: Bytes::from_static(b"1"), ttl_ms });
    let (step, expected, then) = match (token, rng.u32(..6)) {
        (None, _) => (Step::Take, Expected::Exists(false), put(LOCK, ttl_ms)),
        (Some(token), 0) => (Step::Release, has_token(token), Operation::Delete(LOCK)),
        (Some(token), 1 | 2) => {
            (Step::Renew(token), has_token(token), Operation::Extend(ExtendEntry { key: LOCK, ttl_ms }))
        }
        (Some(token), _) => (Step::Write(token), has_token(token), put(GUARDED, None)),
    };
    let conditions = vec![Condition { key: LOCK, expected }];
    let txn = Txn { conditions, then: vec![then], ..Txn::default() };
    // Some attempts imitate servers of earlier versions, which check the conditions first and then forward an
    // `AwaitedTxn`.
    let awaited = matches!(step, Step::Take) && rng.u32(..4) == 0;
    (step, if awaited { WriteRequest::AwaitedTxn(txn) } else { WriteRequest::Txn(txn) })
}

fn has_token(token: u64) -> Expected {
    Expected::Revision(LogIndex(token))
}

impl Locks {
    /// Records a response, and returns the token that the client has afterwards.
    pub(crate) fn record(&mut self, step: Step, response: &TxnAnswer) -> Option<u64> {
        if !response.succeeded {
            return None;
        }
        match step {
            Step::Take => {
                self.tokens.insert(response.revision.0);
                Some(response.revision.0)
            }
            Step::Write(token) => {
                self.writes.push((token, response.revision.0));
                Some(token)
            }
            Step::Renew(token) => Some(token),
            Step::Release => None,
        }
    }

    pub(crate) fn check(&self) -> Checked {
        for (token, revision) in &self.writes {
            if let Some(newer) = self.tokens.range(token + 1..*revision).next() {
                return broken!(
                    "fencing: a write at {revision} was guarded by the token {token}, but {newer} was given out before"
                );
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_after_a_newer_token_is_detected() {
        let response =
            |revision| TxnAnswer { revision: LogIndex(revision), succeeded: true, ..TxnAnswer::default() };
        let mut locks = Locks::default();
        assert_eq!(locks.record(Step::Take, &response(3)), Some(3));
        assert_eq!(locks.record(Step::Write(3), &response(5)), Some(3));
        assert_eq!(locks.record(Step::Take, &response(7)), Some(7));
        assert_eq!(locks.check(), Ok(()));
        locks.record(Step::Write(3), &response(9));
        assert!(locks.check().unwrap_err().0.contains("fencing"));
    }
}
