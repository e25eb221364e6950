//! Applies changes of [records](crate::rows::records).

use std::sync::Arc;

use bytes::Bytes;
use raftmap_raft::NodeId;

use super::{StateMachine, Step};
use crate::engine::Engine;
use crate::error::StateError;
use crate::format::{encode_record, table};
use crate::model::answer::{Answer, Refusal};
use crate::model::request::{Operation, SessionTag, Txn};
use crate::rows::overlay::Overlay;
use crate::rows::records::Records;

impl<E: Engine> StateMachine<E> {
    /// Applies a change that its session has admitted. `tag` includes the hash of the request.
    pub(super) fn apply_records(
        &mut self,
        step: &mut Step<'_, '_, E>,
        change: &Txn,
        tag: Option<(SessionTag, u128)>,
    ) -> Result<Result<Answer, Refusal>, StateError> {
        if !self.records.meet(&change.conditions) {
            return Ok(Err(Refusal::ConditionsFail));
        }
        if let Some((tag, hash)) = tag
            && let Err(refusal) = self.keep_result(step.overlay, tag, hash, &Ok(Answer::Done))?
        {
            return Ok(Err(refusal));
        }
        for operation in &change.then {
            match operation {
                Operation::Put(put) => {
                    step.overlay.set(table::record_key(&put.key), encode_record(step.index, &put.value));
                    // Copies, since they must not keep the buffer of the log entry in memory.
                    let [key, value] = [&put.key, &put.value].map(|bytes| Bytes::copy_from_slice(bytes));
                    Arc::make_mut(&mut self.records).0.insert(key, (step.index, value));
                }
                Operation::Delete(key) => self.delete_record(step.overlay, key),
                // No change of records has others.
                _ => {}
            }
        }
        Ok(Ok(Answer::Done))
    }

    pub(super) fn delete_records_of(&mut self, overlay: &mut Overlay<'_, E>, member: NodeId) {
        let prefix = Records::member_key(member, "");
        let keys: Vec<_> = self.records.below(&prefix).map(|(field, _)| [&prefix, field].concat()).collect();
        keys.iter().for_each(|key| self.delete_record(overlay, key));
    }

    fn delete_record(&mut self, overlay: &mut Overlay<'_, E>, key: &[u8]) {
        if Arc::make_mut(&mut self.records).0.remove(key).is_some() {
            overlay.remove(table::record_key(key));
        }
    }
}
