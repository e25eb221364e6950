//! Puts events into responses.

use buffa::Message;
use raftmap_etcd_proto::etcdserverpb::WatchResponse;
use raftmap_etcd_proto::mvccpb::{self, event::EventType};
use raftmap_state::versioned::{Event, KeyValue, Page};

use crate::encoding::format::key_value;

/// The size of a fragment, unless it has only one event. Clients accept 4 MiB by default.
const FRAGMENT_BYTES_MAX: usize = 1 << 20;

/// About how much memory the responses for a page take.
pub(super) fn bytes(page: &Page) -> usize {
    let Page::Events(events) = page else { return 0 };
    let rows = events.iter().flat_map(|event| [&event.current].into_iter().chain(&event.previous));
    rows.map(|row| size_of::<KeyValue>() + row.key.len() + row.value.len()).sum()
}

/// Copies of `empty` with the events: one, or several if they are large and the client can join fragments.
pub(super) fn responses(
    empty: &WatchResponse,
    events: Vec<Event>,
    has_fragments: bool,
) -> Vec<WatchResponse> {
    let (mut fragments, mut last, mut bytes) = (Vec::new(), empty.clone(), 0);
    for event in events.into_iter().map(message) {
        let event_bytes = if has_fragments { event.encoded_len() as usize } else { 0 };
        if bytes > 0 && bytes + event_bytes > FRAGMENT_BYTES_MAX {
            fragments.push(WatchResponse { fragment: true, ..std::mem::replace(&mut last, empty.clone()) });
            bytes = 0;
        }
        bytes += event_bytes;
        last.events.push(event);
    }
    fragments.push(last);
    fragments
}

fn message(event: Event) -> mvccpb::Event {
    let kind = if event.is_deletion() { EventType::DELETE } else { EventType::PUT };
    mvccpb::Event {
        r#type: kind.into(),
        kv: key_value(event.current).into(),
        prev_kv: event.previous.map(key_value).into(),
    }
}
