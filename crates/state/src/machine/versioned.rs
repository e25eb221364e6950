//! Applies writes to the versioned map.

use super::{StateMachine, Step};
use crate::engine::Engine;
use crate::error::StateError;
use crate::model::answer::{Answer, Refusal};
use crate::model::request::SessionTag;
use crate::model::versioned::request::Write;

impl<E: Engine> StateMachine<E> {
    /// Applies a write that its session has admitted. `tag` includes the hash of the request.
    pub(super) fn apply_versioned(
        &mut self,
        step: &mut Step<'_, '_, E>,
        write: &Write,
        tag: Option<(SessionTag, u128)>,
    ) -> Result<Result<Answer, Refusal>, StateError> {
        let before = step.overlay.mark();
        let (answer, update) = self.versioned.write(step.overlay, write, step.index, step.log_time_ms)?;
        let result = Ok(Answer::Versioned(Box::new(answer)));
        if let Some((tag, hash)) = tag
            && let Err(refusal) = self.keep_result(step.overlay, tag, hash, &result)?
        {
            step.overlay.roll_back(before);
            return Ok(Err(refusal));
        }
        if let Some(update) = update {
            self.versioned.keep(update);
        }
        Ok(result)
    }
}
