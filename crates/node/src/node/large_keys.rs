//! Carries out the calls of the service `LargeKeys`.

use std::num::NonZeroU64;
use std::time::Instant;

use bytes::Bytes;
use raftmap_proto::v1;
use raftmap_raft::LogIndex;
use raftmap_state::validate::InvalidRequest;
use raftmap_state::{ElementsId, PackedTxn, StateError, WHOLE_HASH_BYTES_MAX, WriteRequest};

use super::Node;
use super::state_view::StateView;
use crate::api::{Checked, Failure, FailureOutcome, GetValueInput, WriteInput, by_deadline};

/// How many elements a preview has, and how much of each name and value.
const ELEMENTS_MAX: usize = 100;
const ELEMENT_BYTES_MAX: usize = 1 << 10;
/// Elements can only be read whole, so a preview ends after this much.
const READ_BYTES_MAX: usize = 32 << 20;

impl Node {
    pub(super) async fn commit_checked(
        &self,
        write: Checked<WriteInput>,
    ) -> Result<Option<LogIndex>, Failure> {
        let map = write.map().clone();
        let WriteInput { request: WriteRequest::Txn(txn), call, .. } = write.into_inner() else {
            return Err(InvalidRequest::Unset { field: "then" }.into());
        };
        let mut packed = PackedTxn::default();
        txn.conditions.into_iter().for_each(|condition| packed.when(&condition));
        txn.then.into_iter().for_each(|operation| packed.then(&operation));
        self.admit_long_keys(&map, packed.long_keys().to_vec(), Some(call.deadline)).await?;
        let commit = self.commit(&map, packed, call.deadline.saturating_duration_since(Instant::now()));
        by_deadline(call.deadline, FailureOutcome::Unknown, Box::pin(commit)).await
    }

    pub(super) async fn preview(
        &self,
        get: Checked<GetValueInput>,
        ranges: Vec<v1::KeyRange>,
    ) -> Result<v1::PreviewResponse, Failure> {
        let (map, limits) = (get.map().clone(), self.shared.limits);
        let GetValueInput { get, options, call } = get.into_inner();
        let (deadline, request_id) = (call.deadline, call.request_id.clone());
        let view = self.open_state(options, call).await?;
        let read = move || -> Result<v1::PreviewResponse, StateError> {
            let Some((record, id)) = view.get(view.map(&map)?, &get.keys[0])? else {
                return Ok(v1::PreviewResponse { request_id, ..v1::PreviewResponse::default() });
            };
            let bytes = record.value.len();
            let too_large_for_put =
                bytes > limits.value_bytes_max || record.key.len() + bytes > limits.request_bytes_max;
            let entry = v1::Entry {
                key: record.key,
                value: if too_large_for_put {
                    beginning(&record.value, WHOLE_HASH_BYTES_MAX)
                } else {
                    record.value
                },
                revision: record.revision.0,
                expires_at_ms: record.expires_at_ms.map_or(0, NonZeroU64::get),
            };
            Ok(v1::PreviewResponse {
                request_id,
                entry: entry.into(),
                value_bytes: bytes as u64,
                too_large_for_put,
                has_elements: id.is_some(),
                elements: id.map(|id| first_elements(&view, id, &ranges)).transpose()?.unwrap_or_default(),
            })
        };
        self.read_rows(ELEMENTS_MAX, deadline, read).await?.map_err(|error| self.state_failed(error))
    }
}

fn first_elements(
    view: &StateView,
    id: ElementsId,
    ranges: &[v1::KeyRange],
) -> Result<Vec<v1::ElementPreview>, StateError> {
    let (mut elements, mut read_bytes) = (Vec::new(), 0);
    for range in ranges.iter().filter(|range| range.start < range.end) {
        for element in view.elements(id, (&range.start[..], &range.end[..]), false)? {
            let (name, value) = element?;
            elements.push(v1::ElementPreview {
                name: beginning(&name, ELEMENT_BYTES_MAX),
                value: beginning(&value, ELEMENT_BYTES_MAX),
                name_bytes: name.len() as u64,
                value_bytes: value.len() as u64,
            });
            read_bytes += value.len();
            if elements.len() == ELEMENTS_MAX || read_bytes >= READ_BYTES_MAX {
                return Ok(elements);
            }
        }
    }
    Ok(elements)
}

/// A copy, because a slice would keep all bytes in memory.
fn beginning(bytes: &[u8], bytes_max: usize) -> Bytes {
    Bytes::copy_from_slice(&bytes[..bytes.len().min(bytes_max)])
}
