//! Applies a [transaction of blocks](crate::PackedTxn), with only one block decoded at a time.

use super::{AnswerSize, MapStep, WriteError};
use crate::engine::Engine;
use crate::error::StateError;
use crate::format::Block;
use crate::large::EarlierRows;
use crate::limits::ANSWER_BASE_BYTES;
use crate::model::answer::{Answer, OperationResult, Refusal, TxnAnswer};
use crate::model::map_name::DEFAULT_MAP;
use crate::model::request::Operation;
use crate::rows::overlay::Overlay;

/// The results of the operations so far.
struct Results {
    count: u32,
    kept: Vec<OperationResult>,
    /// `None` if the transaction returns no results.
    size: Option<AnswerSize>,
}

impl<E: Engine> MapStep<'_, '_, E> {
    /// Applies the blocks that `next` returns. If a condition fails or an operation is refused, the map does not change.
    /// See [`crate::Commit::answer_bytes_max`].
    pub(crate) fn write_blocks<'r>(
        &mut self,
        answer_bytes_max: Option<u32>,
        mut next: impl FnMut(&mut Overlay<'_, E>) -> Result<Option<(Block, Option<EarlierRows<'r>>)>, StateError>,
    ) -> Result<Result<Answer, Refusal>, StateError> {
        let (before, revision) = (self.overlay.mark(), self.index);
        let size = answer_bytes_max.map(|limit| AnswerSize { bytes: ANSWER_BASE_BYTES, limit: limit.into() });
        let mut results = Results { count: 0, kept: Vec::new(), size };
        let answer = |succeeded, results| Ok(Answer::Txn(TxnAnswer { revision, succeeded, results }));
        while let Some((block, earlier)) = next(self.overlay)? {
            let result = match self.write_block(block, earlier, &mut results) {
                Ok(true) => {
                    self.overlay.fold_digest(before);
                    continue;
                }
                Ok(false) => answer(false, Vec::new()),
                Err(WriteError::Refused(refusal)) => Err(refusal),
                Err(WriteError::Failed(error)) => return Err(error),
            };
            self.overlay.roll_back(before);
            return Ok(result);
        }
        Ok(answer(true, results.kept))
    }

    /// Returns whether its conditions hold.
    fn write_block(
        &mut self,
        block: Block,
        mut earlier: Option<EarlierRows<'_>>,
        results: &mut Results,
    ) -> Result<bool, WriteError> {
        let mut row_of = |key: &[u8]| earlier.as_mut()?.next(key);
        match block {
            Block::Conditions(conditions) => {
                for condition in &conditions {
                    self.earlier_row.set(row_of(&condition.key));
                    if !self.holds(condition)? {
                        return Ok(false);
                    }
                }
            }
            Block::Operations(operations) => {
                for operation in operations {
                    self.earlier_row.set(row_of(operation.key()));
                    // A draft sends the sum of its commands' changes, which may leave the row as it is.
                    if results.size.is_none()
                        && !matches!(operation, Operation::Get(_) | Operation::Publish(_))
                    {
                        self.tracker.note(self.name, operation.key(), self.index);
                    }
                    let result = self.operate(operation, results.count)?;
                    results.count = results.count.saturating_add(1);
                    if let Some(size) = &mut results.size {
                        size.result(result.record())?;
                        results.kept.push(result);
                    }
                }
            }
            Block::Before(deadline_ms) => return Ok(self.expiry.reached_ms() < deadline_ms),
            Block::Messages(messages) => {
                messages.into_iter().for_each(|it| self.overlay.publish(&DEFAULT_MAP, it.key, it.value));
            }
            Block::Write(_) => return Err(StateError::Inconsistent("a transaction contains a write").into()),
        }
        Ok(true)
    }
}
