//! Stores the parts of large writes, until they are committed or abandoned.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};
use raftmap_raft::LogIndex;

use crate::engine::{Engine, Snapshot};
use crate::error::StateError;
use crate::format::{MapRow, StageRow, table};
use crate::model::command::{Part, StageId};
use crate::model::expiry_time::ExpiryTime;
use crate::rows::overlay::Overlay;

/// The rows of all stages. There are only as many as writes in progress.
pub(crate) struct Stages(BTreeMap<StageId, StageRow>);

fn part_key(stage: &StageRow, nth: u32) -> Bytes {
    table::map_key(stage.elements, &nth.to_be_bytes())
}

impl Stages {
    pub(crate) fn load(snapshot: &impl Snapshot) -> Result<Self, StateError> {
        let mut stages = BTreeMap::new();
        for row in snapshot.range(&table::STAGES_SPAN.0, &table::STAGES_SPAN.1) {
            let (key, value) = row?;
            stages.insert(table::decode_stage_key(&key)?, StageRow::decode(value)?);
        }
        Ok(Self(stages))
    }

    /// Stores a part. Returns whether it is new.
    pub(crate) fn add<E: Engine>(
        &mut self,
        overlay: &mut Overlay<'_, E>,
        part: &Part,
        index: LogIndex,
        log_time_ms: u64,
    ) -> Result<bool, StateError> {
        let mut stage = match self.0.get(&part.stage) {
            Some(stage) => *stage,
            None => {
                StageRow { elements: overlay.allocate_elements_id()?, deadline_ms: 0, received: 0, last: 0 }
            }
        };
        let key = part_key(&stage, part.nth);
        let is_new = overlay.get(&key)?.is_none();
        if is_new {
            let head = MapRow { revision: index, deadline_ms: None, elements: None, value: Bytes::new() };
            let row = overlay.encode(head.bytes() + 1 + part.bytes.len(), |out| {
                head.put(out);
                out.put_u8(part.ends_block.into());
                out.put_slice(&part.bytes);
            });
            overlay.set(key, row);
            (stage.received, stage.last) = (stage.received + 1, stage.last.max(part.nth));
        }
        stage.deadline_ms = log_time_ms.saturating_add(part.keep_ms);
        overlay.set(table::stage_key(part.stage), stage.encode());
        self.0.insert(part.stage, stage);
        Ok(is_new)
    }

    /// The stage, if it has exactly this many parts and none is missing.
    pub(crate) fn complete(&self, id: StageId, parts: u32) -> Option<StageRow> {
        self.0.get(&id).copied().filter(|stage| stage.received == parts && stage.last < parts)
    }

    /// Reads the block that starts in the part `next`, and moves `next` past it.
    pub(crate) fn read_block<E: Engine>(
        overlay: &Overlay<'_, E>,
        stage: &StageRow,
        next: &mut u32,
    ) -> Result<Bytes, StateError> {
        let mut joined = Vec::new();
        loop {
            let row = overlay.get(&part_key(stage, *next))?.map(MapRow::decode).transpose()?;
            let piece = row.map(|row| row.value).filter(|value| !value.is_empty());
            let mut piece = piece.ok_or(StateError::Inconsistent("a part of a large write is missing"))?;
            *next += 1;
            let ends_block = piece.get_u8() != 0;
            if ends_block && joined.is_empty() {
                return Ok(piece);
            }
            joined.extend_from_slice(&piece);
            if ends_block {
                return Ok(joined.into());
            }
        }
    }

    pub(crate) fn remove<E: Engine>(&mut self, overlay: &mut Overlay<'_, E>, id: StageId) {
        if let Some(stage) = self.0.remove(&id) {
            overlay.remove(table::stage_key(id));
            overlay.drop_elements(Some(stage.elements));
        }
    }

    pub(crate) fn earliest_ms(&self) -> Option<u64> {
        self.0.values().map(|stage| stage.deadline_ms).min()
    }

    /// The first stage whose time is over.
    pub(crate) fn abandoned(&self, expiry: ExpiryTime) -> Option<StageId> {
        self.0.iter().find(|(_, stage)| stage.deadline_ms <= expiry.reached_ms()).map(|(id, _)| *id)
    }
}
