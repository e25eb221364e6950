//! Deletes keys whose values are lost, so that the others can be saved.

use bytes::Bytes;
use raftmap_raft::{Entry, Payload};

use super::StateMachine;
use crate::engine::Engine;
use crate::error::StateError;
use crate::model::command::{Body, Command, Write};
use crate::model::map_name::MapName;
use crate::model::request::{Delete, WriteRequest};
use crate::model::versioned::request::{Keys, Operation, Request, Txn};
use crate::versioned;

impl<E: Engine> StateMachine<E> {
    /// Applies an entry that is in no log, and deletes a key whose value is lost. Returns whether it was deleted.
    ///
    /// # Errors
    /// If the engine fails.
    pub fn delete_lost(&mut self, map: MapName, key: Bytes) -> Result<bool, StateError> {
        let (map, request) = if map == MapName::versioned() {
            let request =
                Request::Txn(Txn { then: vec![Operation::Delete(Keys::One(key))], ..Txn::default() });
            (
                MapName::default(),
                WriteRequest::Versioned(Box::new(versioned::Write { request, history_seconds: 0 })),
            )
        } else {
            (map, WriteRequest::Delete(Delete { keys: vec![key], return_previous: false }))
        };
        let body = Body::Write(Write { map, request, session: None, answer_bytes_max: u32::MAX });
        let payload = Payload::Command(Command { stamped_time_ms: None, trace: None, body }.encode());
        let last = self.applied();
        let outcomes = self.apply(&[Entry { term: last.term, index: last.index.next(), payload }])?;
        Ok(outcomes.iter().all(|outcome| outcome.result.is_ok()))
    }
}
