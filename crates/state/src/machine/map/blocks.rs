//! Applies a [transaction of blocks](crate::PackedTxn), with only one block decoded at a time, and the parts of a
//! transaction over several maps.

use super::{AnswerSize, MapStep, WriteError};
use crate::engine::Engine;
use crate::error::StateError;
use crate::format::{Block, SPLICED_BYTES_MAX, Splice, table};
use crate::large::EarlierRows;
use crate::limits::ANSWER_BASE_BYTES;
use crate::model::answer::{Answer, OperationResult, Refusal, TxnAnswer};
use crate::model::map_name::DEFAULT_MAP;
use crate::model::request::Operation;
use crate::rows::overlay::Overlay;
use crate::rows::whole_hash::Joiner;

/// The results of the operations so far.
pub(crate) struct Results {
    count: u32,
    kept: Vec<OperationResult>,
    /// `None` if the transaction returns no results.
    size: Option<AnswerSize>,
    /// That of the previous part, since its limit is for the whole entry.
    joiner: Option<Joiner>,
}

impl Results {
    pub(crate) fn new(answer_bytes_max: Option<u32>) -> Self {
        let size = answer_bytes_max.map(|limit| AnswerSize { bytes: ANSWER_BASE_BYTES, limit: limit.into() });
        Self { count: 0, kept: Vec::new(), size, joiner: None }
    }

    fn add(&mut self, result: OperationResult) -> Result<(), WriteError> {
        self.count = self.count.saturating_add(1);
        if let Some(size) = &mut self.size {
            size.result(result.record())?;
            self.kept.push(result);
        }
        Ok(())
    }

    pub(crate) fn into_kept(self) -> Vec<OperationResult> {
        self.kept
    }
}

impl<E: Engine> MapStep<'_, '_, E> {
    /// Runs the operations of a [part](crate::MapTxn). If one is refused, the caller must roll back.
    pub(crate) fn operate_all(
        &mut self,
        operations: Vec<Operation>,
        results: &mut Results,
    ) -> Result<Result<(), Refusal>, StateError> {
        self.joiner = results.joiner.take().unwrap_or_else(|| Joiner::new(self.level));
        let done = operations.into_iter().try_for_each(|operation| {
            match self.operate(operation, results.count)? {
                result @ (OperationResult::Got(_) | OperationResult::Added(_)) => results.add(result),
                _ => results.add(OperationResult::Done),
            }
        });
        results.joiner = Some(std::mem::take(&mut self.joiner));
        match done {
            Ok(()) => Ok(Ok(())),
            Err(WriteError::Refused(refusal)) => Ok(Err(refusal)),
            Err(WriteError::Failed(error)) => Err(error),
        }
    }

    /// Applies the blocks that `next` returns. If a condition fails or an operation is refused, the map does not change.
    /// See [`crate::Commit::answer_bytes_max`].
    pub(crate) fn write_blocks<'r>(
        &mut self,
        answer_bytes_max: Option<u32>,
        mut next: impl FnMut(&mut Overlay<'_, E>) -> Result<Option<(Block, Option<EarlierRows<'r>>)>, StateError>,
    ) -> Result<Result<Answer, Refusal>, StateError> {
        let (before, revision) = (self.overlay.mark(), self.index);
        let mut results = Results::new(answer_bytes_max);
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
                    self.write_operation(operation, results)?;
                }
            }
            Block::Splices(splices) => {
                for splice in &splices {
                    let Some(put) = self.spliced(splice)? else { return Ok(false) };
                    self.write_operation(put, results)?;
                }
            }
            Block::Before(deadline_ms) => return Ok(self.expiry.reached_ms() < deadline_ms),
            Block::Messages(messages) => {
                messages.into_iter().for_each(|it| self.overlay.publish(&DEFAULT_MAP, it.key, it.value));
            }
            Block::Write(_) | Block::Maps(_) => {
                return Err(StateError::Inconsistent("a transaction contains another write").into());
            }
        }
        Ok(true)
    }

    fn write_operation(&mut self, operation: Operation, results: &mut Results) -> Result<(), WriteError> {
        // A draft sends the sum of its commands' changes, which may leave the row as it is.
        if results.size.is_none() && !matches!(operation, Operation::Get(_) | Operation::Publish(_)) {
            self.tracker.note(self.name, operation.key(), self.index);
        }
        let result = self.operate(operation, results.count)?;
        results.add(result)
    }

    /// The put that a splice stands for. `None`: the key has no value that it fits.
    fn spliced(&self, splice: &Splice) -> Result<Option<Operation>, StateError> {
        let head = self.live_head(&table::map_key(self.id, &splice.key))?;
        let Some(head) = head.filter(|head| head.value_bytes() <= SPLICED_BYTES_MAX) else { return Ok(None) };
        Ok(splice.onto(&self.overlay.row_of(head)?.value))
    }
}
