//! Applies a [transaction of blocks](crate::PackedTxn), with only one block decoded at a time.

use super::{MapStep, WriteError};
use crate::answer::{Answer, Refusal, TxnAnswer};
use crate::engine::Engine;
use crate::error::StateError;
use crate::format::Block;
use crate::large::EarlierRows;
use crate::overlay::Overlay;

impl<E: Engine> MapStep<'_, '_, E> {
    /// Applies the blocks that `next` returns. If a condition fails or an operation is refused, the map does not change.
    pub(crate) fn write_blocks<'r>(
        &mut self,
        mut next: impl FnMut(&mut Overlay<'_, E>) -> Result<Option<(Block, Option<EarlierRows<'r>>)>, StateError>,
    ) -> Result<Result<Answer, Refusal>, StateError> {
        let (before, revision, mut operations) = (self.overlay.mark(), self.index, 0);
        let answer = |succeeded| Ok(Answer::Txn(TxnAnswer { revision, succeeded, results: Vec::new() }));
        while let Some((block, earlier)) = next(self.overlay)? {
            let result = match self.write_block(block, earlier, &mut operations) {
                Ok(true) => {
                    self.overlay.fold_digest(before);
                    continue;
                }
                Ok(false) => answer(false),
                Err(WriteError::Refused(refusal)) => Err(refusal),
                Err(WriteError::Failed(error)) => return Err(error),
            };
            self.overlay.roll_back(before);
            return Ok(result);
        }
        Ok(answer(true))
    }

    /// Returns whether its conditions hold. `nth` counts the operations of all blocks.
    fn write_block(
        &mut self,
        block: Block,
        mut earlier: Option<EarlierRows<'_>>,
        nth: &mut u32,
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
                    self.operate(operation, *nth)?;
                    *nth = nth.saturating_add(1);
                }
            }
            Block::Write(_) => return Err(StateError::Inconsistent("a transaction contains a write").into()),
        }
        Ok(true)
    }
}
