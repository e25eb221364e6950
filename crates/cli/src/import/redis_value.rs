//! Values of Redis, and the JSON lines that store them as the Redis port does.

use bytes::Bytes;
use data_encoding::BASE64;
use raftmap_redis::{Kind, SORTED_MEMBER_BYTES_MAX, encode_collection, encode_score};
use raftmap_state::ElementChanges;
use serde_json::{Value, json};

use super::left_out::LeftOut;

/// The maximum size of the elements in one line, which is one request. A single element can be larger.
const LINE_BYTES_MAX: usize = 64 << 10;
/// The overhead of a row, in addition to the name and the value of its element.
const ELEMENT_BYTES: usize = 4;

pub(super) enum RedisValue {
    String(Vec<u8>),
    Hash(Vec<(Vec<u8>, Vec<u8>)>),
    Set(Vec<Vec<u8>>),
    SortedSet(Vec<(Vec<u8>, f64)>),
}

impl RedisValue {
    /// The lines of a key with this value. If the map cannot store it, there are none, and it is added to `left_out`.
    pub(super) fn lines(self, key: &[u8], expires_at_ms: Option<u64>, left_out: &mut LeftOut) -> Vec<Value> {
        let Some((value, elements)) = self.encode(key, left_out) else { return Vec::new() };
        let mut entry = json!({ "key_base64": BASE64.encode(key), "value_base64": BASE64.encode(&value) });
        if let Some(time_ms) = expires_at_ms {
            entry["expires_at_ms"] = time_ms.into();
        }
        let mut lines = vec![entry];
        let mut elements = elements.iter().flat_map(ElementChanges::iter).peekable();
        while let Some(first) = elements.next() {
            let size =
                |(name, value): &(Bytes, Option<Bytes>)| name.len() + value.as_ref().map_or(0, Bytes::len);
            let mut bytes = size(&first);
            let fitting = std::iter::from_fn(|| {
                elements.next_if(|element| {
                    bytes += size(element);
                    bytes <= LINE_BYTES_MAX
                })
            });
            let changes = ElementChanges::new(std::iter::once(first).chain(fitting));
            lines.push(json!({ "elements_base64": BASE64.encode(changes.bytes()) }));
        }
        lines
    }

    fn encode(self, key: &[u8], left_out: &mut LeftOut) -> Option<(Bytes, Option<ElementChanges>)> {
        let (kind, elements): (Kind, Vec<(Bytes, Bytes)>) = match self {
            Self::String(value) => {
                return left_out.accepts_size(key, value.len()).then(|| (value.into(), None));
            }
            Self::Hash(fields) => {
                (Kind::Hash, fields.into_iter().map(|(field, value)| (field.into(), value.into())).collect())
            }
            Self::Set(members) => {
                (Kind::Set, members.into_iter().map(|member| (member.into(), Bytes::new())).collect())
            }
            Self::SortedSet(members) => {
                if members
                    .iter()
                    .any(|(member, score)| member.len() > SORTED_MEMBER_BYTES_MAX || score.is_nan())
                {
                    left_out.add("with a member that is too long, or whose score is not a number", key);
                    return None;
                }
                (
                    Kind::SortedSet,
                    members.into_iter().map(|(member, score)| (member.into(), encode_score(score))).collect(),
                )
            }
        };
        let largest = elements.iter().map(|(name, value)| ELEMENT_BYTES + name.len() + value.len()).max();
        left_out.accepts_size(key, largest.unwrap_or(0)).then(|| encode_collection(kind, elements))
    }
}
