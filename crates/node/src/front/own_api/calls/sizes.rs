//! The size of a response for the memory budget: keys, values and texts, and a fixed amount for each item.
//! The encoded message is never larger.

use raftmap_proto::v1;
use raftmap_proto::v1::tagged_response::Response;

/// Size of a message, and of each of its items, besides keys, values and texts. It exceeds what the encoding needs for
/// numbers and lengths.
const ITEM_BYTES: usize = 64;

/// A message whose size is counted while it is in memory.
pub(crate) trait Counted {
    /// The counted size.
    fn counted_bytes(&self) -> usize;
}

impl Counted for Response {
    fn counted_bytes(&self) -> usize {
        match self {
            Self::Get(get) => get.counted_bytes(),
            Self::Put(put) => put.counted_bytes(),
            Self::Delete(delete) => delete.counted_bytes(),
            Self::Txn(txn) => txn.counted_bytes(),
            Self::DropMap(dropped) => dropped.counted_bytes(),
            Self::Failure(failure) => {
                ITEM_BYTES + failure.reason.len() + failure.leader.len() + failure.field.len()
            }
        }
    }
}

impl Counted for v1::GetResponse {
    fn counted_bytes(&self) -> usize {
        ITEM_BYTES + self.request_id.len() + results(&self.results)
    }
}

impl Counted for v1::MultiGetResponse {
    fn counted_bytes(&self) -> usize {
        ITEM_BYTES + self.request_id.len() + results(&self.results)
    }
}

impl Counted for v1::RangeGetResponse {
    fn counted_bytes(&self) -> usize {
        ITEM_BYTES * (1 + self.ranges.len()) + self.request_id.len() + results(&self.results)
    }
}

impl Counted for v1::MultiCommitResponse {
    fn counted_bytes(&self) -> usize {
        ITEM_BYTES + self.request_id.len() + results(&self.results)
    }
}

impl Counted for v1::PutResponse {
    fn counted_bytes(&self) -> usize {
        ITEM_BYTES + self.request_id.len() + results(&self.previous)
    }
}

impl Counted for v1::DeleteResponse {
    fn counted_bytes(&self) -> usize {
        ITEM_BYTES + self.request_id.len() + results(&self.previous)
    }
}

impl Counted for v1::TxnResponse {
    fn counted_bytes(&self) -> usize {
        let result = |result: &v1::OperationResult| {
            optional(result.entry.as_option()) + optional(result.previous.as_option())
        };
        ITEM_BYTES + self.request_id.len() + self.results.iter().map(result).sum::<usize>()
    }
}

impl Counted for v1::DropMapResponse {
    fn counted_bytes(&self) -> usize {
        ITEM_BYTES + self.request_id.len()
    }
}

impl Counted for v1::MapsResponse {
    fn counted_bytes(&self) -> usize {
        ITEM_BYTES + self.request_id.len() + self.maps.iter().map(|map| ITEM_BYTES + map.len()).sum::<usize>()
    }
}

impl Counted for v1::ScanResponse {
    fn counted_bytes(&self) -> usize {
        ITEM_BYTES + self.request_id.len() + self.entries.iter().map(entry).sum::<usize>()
    }
}

impl Counted for v1::WatchResponse {
    fn counted_bytes(&self) -> usize {
        let change = |change: &v1::Change| ITEM_BYTES + optional(change.entry.as_option());
        ITEM_BYTES + self.next.len() + self.changes.iter().map(change).sum::<usize>()
    }
}

impl Counted for v1::OpenSessionResponse {
    fn counted_bytes(&self) -> usize {
        ITEM_BYTES + self.request_id.len()
    }
}

impl Counted for v1::MembersResponse {
    fn counted_bytes(&self) -> usize {
        let member = |member: &v1::Member| {
            ITEM_BYTES + member.client_address.len() + member.peer_address.len() + member.version.len()
        };
        let initial_member = |initial_member: &v1::MemberAddresses| {
            ITEM_BYTES + initial_member.client_address.len() + initial_member.peer_address.len()
        };
        ITEM_BYTES
            + self.request_id.len()
            + self.members.iter().map(member).sum::<usize>()
            + self.founding_members.iter().map(initial_member).sum::<usize>()
    }
}

impl Counted for v1::AddMemberResponse {
    fn counted_bytes(&self) -> usize {
        ITEM_BYTES + self.request_id.len()
    }
}

impl Counted for v1::SummaryResponse {
    fn counted_bytes(&self) -> usize {
        2 * ITEM_BYTES + self.request_id.len() + self.cluster.len() + self.backup_failure.len()
    }
}

impl Counted for v1::ChangeEtcdResponse {
    fn counted_bytes(&self) -> usize {
        ITEM_BYTES
            + self.request_id.len()
            + size_of::<i64>() * (self.missing_leases.len() + self.key_leases.len())
    }
}

impl Counted for v1::SettingsResponse {
    fn counted_bytes(&self) -> usize {
        let names = self.missing_users.iter().map(|name| ITEM_BYTES + name.len());
        ITEM_BYTES + self.request_id.len() + names.sum::<usize>()
    }
}

impl Counted for v1::TimeResponse {
    fn counted_bytes(&self) -> usize {
        ITEM_BYTES + self.request_id.len()
    }
}

impl Counted for v1::SwapEtcdResponse {
    fn counted_bytes(&self) -> usize {
        ITEM_BYTES + self.request_id.len()
    }
}

impl Counted for v1::ImportEtcdResponse {
    fn counted_bytes(&self) -> usize {
        ITEM_BYTES + self.request_id.len()
    }
}

impl Counted for v1::CommitResponse {
    fn counted_bytes(&self) -> usize {
        ITEM_BYTES + self.request_id.len()
    }
}

impl Counted for v1::DecodeResponse {
    fn counted_bytes(&self) -> usize {
        let parts = self.lines.iter().flat_map(|line| &line.parts).map(|it| ITEM_BYTES + it.beginning.len());
        let ranges = self.ranges.iter().map(|range| ITEM_BYTES + range.start.len() + range.end.len());
        ITEM_BYTES + parts.chain(ranges).sum::<usize>()
    }
}

impl Counted for v1::PreviewResponse {
    fn counted_bytes(&self) -> usize {
        let elements =
            self.elements.iter().map(|element| ITEM_BYTES + element.name.len() + element.value.len());
        ITEM_BYTES + self.request_id.len() + optional(self.entry.as_option()) + elements.sum::<usize>()
    }
}

impl Counted for v1::RemoveMemberResponse {
    fn counted_bytes(&self) -> usize {
        ITEM_BYTES + self.request_id.len()
    }
}

impl Counted for v1::StatusResponse {
    fn counted_bytes(&self) -> usize {
        let member = |member: &v1::MemberStatus| {
            2 * ITEM_BYTES + member.client_address.len() + member.version.len() + member.running_digest.len()
        };
        ITEM_BYTES + self.request_id.len() + self.members.iter().map(member).sum::<usize>()
    }
}

impl Counted for v1::OverviewResponse {
    fn counted_bytes(&self) -> usize {
        let sample = |sample: &v1::Sample| ITEM_BYTES + ITEM_BYTES * sample.lags.len();
        let server = |server: &v1::ServerView| {
            let status = server.status.as_option().map_or(0, Counted::counted_bytes);
            ITEM_BYTES + status + server.history.iter().map(sample).sum::<usize>()
        };
        ITEM_BYTES + self.request_id.len() + self.servers.iter().map(server).sum::<usize>()
    }
}

fn results(results: &[v1::GetResult]) -> usize {
    results.iter().map(|result| optional(result.entry.as_option())).sum()
}

fn optional(record: Option<&v1::Entry>) -> usize {
    record.map_or(ITEM_BYTES, entry)
}

fn entry(entry: &v1::Entry) -> usize {
    ITEM_BYTES + entry.key.len() + entry.value.len()
}

#[cfg(test)]
mod tests {
    use buffa::Message as _;
    use bytes::Bytes;

    use super::*;

    /// An entry with the largest numbers.
    fn largest_entry() -> v1::Entry {
        v1::Entry {
            key: Bytes::from(vec![b'k'; 300]),
            value: Bytes::from(vec![b'v'; 70_000]),
            revision: u64::MAX,
            expires_at_ms: u64::MAX,
        }
    }

    #[test]
    fn the_counted_size_is_never_below_the_encoded_size() {
        let request_id = "r".repeat(128);
        let result = v1::GetResult { entry: largest_entry().into() };
        let get = v1::GetResponse {
            request_id: request_id.clone(),
            revision: u64::MAX,
            results: vec![result.clone(), v1::GetResult::default()],
        };
        let both = v1::OperationResult {
            entry: largest_entry().into(),
            deleted: true,
            previous: largest_entry().into(),
        };
        let txn = v1::TxnResponse {
            request_id: request_id.clone(),
            revision: u64::MAX,
            succeeded: true,
            results: vec![both, v1::OperationResult::default()],
        };
        let scan = v1::ScanResponse {
            request_id,
            revision: u64::MAX,
            entries: vec![largest_entry(), v1::Entry::default()],
            done: true,
            more: true,
        };
        assert!(get.counted_bytes() >= get.encode_to_vec().len());
        assert!(txn.counted_bytes() >= txn.encode_to_vec().len());
        assert!(scan.counted_bytes() >= scan.encode_to_vec().len());
        let tagged = v1::TaggedResponse { tag: u64::MAX, response: Some(Response::Get(get.clone())) };
        assert!(Response::Get(get).counted_bytes() >= tagged.encode_to_vec().len());
    }
}
