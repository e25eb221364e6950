//! Limits the encoded size of requests. Every request whose keys and values are within their limit fits.
//!
//! The documented limit counts keys and values only ([`RequestLimits::request_bytes_max`]). It is checked after
//! decoding, and is thus the same for all encodings. The limits here apply to the bytes that are read before decoding.

use connectrpc::{CodecFormat, Limits, RequestProtocol};
use raftmap_state::validate::RequestLimits;

/// Encoded size of each key, condition and operation besides its bytes: lengths and numbers; in JSON also field names,
/// and possibly indentation.
const ITEM_BYTES: usize = 64;
const TEXT_ITEM_BYTES: usize = 256;

/// Encoded size of a request besides its items: ID, session, and the frame in a pipeline.
const BASE_BYTES: usize = 2 << 10;

/// The most that an item takes when it is decoded, and the most commas that it has in JSON.
const DECODED_ITEM_BYTES: usize = 512;
const ITEM_COMMAS: usize = 8;
/// The items that a request may have besides its operations, such as its ranges.
const OTHER_ITEMS: usize = 8 << 10;

const COMMIT: &str = "raftmap.v1.LargeKeys/Commit";

/// Maximum sizes of requests, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EncodedSizes {
    binary: usize,
    text: usize,
    keys_and_values: usize,
    /// The same for imports.
    imported: usize,
    items: usize,
}

/// Size limit of one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SizeLimit {
    /// Limit for the encoded message.
    pub(crate) encoded_bytes: usize,
    /// The limit that errors mention.
    pub(crate) stated_bytes: usize,
    /// An empty item is tiny, but decoding a million of them would hold up all clients of the thread.
    items: usize,
    is_text: bool,
}

impl EncodedSizes {
    pub(crate) fn new(limits: &RequestLimits) -> Self {
        let keys_and_values = limits.request_bytes_max;
        let items = |item_bytes| limits.operations_max.saturating_mul(item_bytes).saturating_add(BASE_BYTES);
        // Base64 adds a third. The rest is for encoders that escape its slashes.
        let base64 = keys_and_values.saturating_add(keys_and_values / 2);
        Self {
            binary: keys_and_values.saturating_add(items(ITEM_BYTES)),
            text: base64.saturating_add(items(TEXT_ITEM_BYTES)),
            keys_and_values,
            imported: limits.of_imports().request_bytes_max,
            items: limits.operations_max.saturating_add(OTHER_ITEMS),
        }
    }

    /// The limit for a request in this protocol.
    pub(crate) fn of(&self, protocol: Option<RequestProtocol>) -> SizeLimit {
        self.of_format(is_binary(protocol))
    }

    /// The limit for the call at `path`. JSON is never larger than usual, because nothing limits its decoded size.
    pub(crate) fn of_call(&self, path: &str, protocol: Option<RequestProtocol>) -> SizeLimit {
        if path == COMMIT && is_binary(protocol) {
            return SizeLimit {
                encoded_bytes: self.imported.saturating_add(BASE_BYTES),
                stated_bytes: self.imported,
                ..self.of(protocol)
            };
        }
        self.of(protocol)
    }

    /// The limit for a request in protobuf, or else in JSON.
    pub(crate) fn of_format(&self, is_binary: bool) -> SizeLimit {
        let encoded_bytes = if is_binary { self.binary } else { self.text };
        SizeLimit {
            encoded_bytes,
            stated_bytes: self.keys_and_values,
            items: self.items,
            is_text: !is_binary,
        }
    }
}

fn is_binary(protocol: Option<RequestProtocol>) -> bool {
    protocol.is_some_and(|protocol| protocol.codec_format == CodecFormat::Proto && !protocol.is_text_mode)
}

impl SizeLimit {
    /// The limit for a message without keys and values.
    pub(crate) fn exact(bytes: usize) -> Self {
        Self { encoded_bytes: bytes, stated_bytes: bytes, items: bytes, is_text: false }
    }

    /// Whether a message in JSON has more items than any valid one. Keys and values are in base64, which has no commas.
    pub(crate) fn has_too_many_items(self, message: &[u8]) -> bool {
        let commas_max = self.items.saturating_mul(ITEM_COMMAS);
        self.is_text
            && message.len() > commas_max
            && message.iter().filter(|byte| **byte == b',').nth(commas_max).is_some()
    }

    /// Converts the limit for `connectrpc`, which reads the messages of streams itself. A message of a pipeline has
    /// several requests.
    pub(crate) fn of_streams(self, is_pipeline: bool) -> Limits {
        let bytes_max = self.encoded_bytes;
        // A body also contains the prefixes of its messages.
        let body_bytes_max = bytes_max.saturating_add(BASE_BYTES);
        let limits =
            Limits::default().with_max_request_body_size(body_bytes_max).with_max_message_size(bytes_max);
        let least_bytes = if is_pipeline { limits.element_memory_limit() } else { 0 };
        limits.with_element_memory_limit(self.items.saturating_mul(DECODED_ITEM_BYTES).max(least_bytes))
    }
}

#[cfg(test)]
mod tests {
    use buffa::Message as _;
    use bytes::Bytes;
    use connectrpc::Protocol;
    use raftmap_proto::v1;

    use super::*;

    fn limit(sizes: &EncodedSizes, content_type: &'static str) -> usize {
        sizes.of(Protocol::detect_from_content_type(content_type)).encoded_bytes
    }

    /// The largest request within the limits: the maximum number of operations, with the maximum size of keys and
    /// values.
    fn largest(limits: &RequestLimits) -> v1::TxnRequest {
        let value_bytes = limits.request_bytes_max / limits.operations_max - 8;
        let operation = |number: usize| {
            let put = v1::PutEntry {
                key: Bytes::from(format!("{number:08}")),
                value: Bytes::from(vec![b'v'; value_bytes]),
                ttl_ms: u64::MAX,
            };
            v1::Operation { operation: Some(v1::operation::Operation::Put(put)) }
        };
        let session =
            v1::SessionTag { session_id: u64::MAX, sequence: u64::MAX, acknowledged_below: u64::MAX };
        v1::TxnRequest {
            request_id: "\u{1}".repeat(128),
            session: session.into(),
            then: (0..limits.operations_max).map(operation).collect(),
            ..Default::default()
        }
    }

    #[test]
    fn requests_within_the_limits_fit_in_every_encoding() {
        for operations_max in [1, 4, 1000] {
            let limits = RequestLimits { operations_max, ..RequestLimits::default() };
            let sizes = EncodedSizes::new(&limits);
            let request = largest(&limits);
            let binary = request.encode_to_vec().len();
            assert!(binary <= limit(&sizes, "application/grpc"), "{operations_max}: {binary}");
            assert!(binary * 4 / 3 + 4 <= limit(&sizes, "application/grpc-web-text"), "{operations_max}");
            let json = serde_json::to_string_pretty(&request).unwrap().len();
            for content_type in ["application/json", "application/connect+json"] {
                assert!(json <= limit(&sizes, content_type), "{operations_max}: {json}");
            }
        }
    }
}
