//! Carries out `Collections/Decode`: turns a Redis collection into the lines that the console shows.
//!
//! It reads no state. A large collection has its items in separate rows, the *elements* of its key. The console's page
//! sends the key's value, and receives the ranges of rows with the first items. It reads them with its user's rights,
//! and calls again with these rows. So `raftmap console` can decode by itself, whatever version the servers have.

use bytes::{Buf, Bytes};
use raftmap_proto::v1::{DecodeRequest, DecodeResponse, ElementPreview, ItemLine, ItemPart, KeyRange};
use raftmap_state::redis::codec::take_len;
use raftmap_state::redis::header::{self, Head, ListHeader};
use raftmap_state::redis::kind::{HEADER_BYTES, Kind, Layout, Type, parse_header};
use raftmap_state::redis::row::{ITEMS, LONG_MEMBERS, ORDER};
use raftmap_state::redis::score::{SCORE_BYTES, decode_score};

const LINES_MAX: usize = 100;
const PART_BYTES_MAX: usize = 1 << 10;
const SORTED_SET: Type = Type::Collection(Kind::SortedSet);

/// `None` if the value is not a collection, or is malformed.
pub fn decode(DecodeRequest { value, elements }: &DecodeRequest) -> Option<DecodeResponse> {
    let (kind, layout) = parse_header(value)?;
    let (mut length, mut lines, mut ranges) = (0, Vec::new(), Vec::new());
    if layout == Layout::Inline {
        let rest = &mut whole(value.slice(HEADER_BYTES..));
        while rest.bytes > 0 {
            let first = take_string(rest)?;
            let second = if kind == Type::List { ItemPart::default() } else { take_string(rest)? };
            lines.extend((length < LINES_MAX).then(|| line(item(kind, length, first, second))));
            length += 1;
        }
    } else {
        length = header::len(value)?;
        if length > 0 && elements.is_empty() {
            ranges = ranges_of_items(kind, layout, value)?;
        }
        // An item has two rows at most.
        let elements = &elements[..elements.len().min(2 * LINES_MAX)];
        let items = elements.iter().filter(|element| element.name.first() != Some(&LONG_MEMBERS));
        for (index, element) in items.take(LINES_MAX).enumerate() {
            let parts = item_in_row(kind, index, element, elements, &mut ranges);
            lines.push(line(parts.unwrap_or_else(|| vec![whole("malformed element")])));
        }
    }
    let kind = if kind == SORTED_SET { "sorted set" } else { kind.name() }.to_owned();
    Some(DecodeResponse { kind, length: length as u64, lines, ranges })
}

fn row(first_byte: u8, rest: &[u8]) -> Bytes {
    [&[first_byte], rest].concat().into()
}

/// The rows of the first items, in their order. Removed items can still have rows, which are left out.
fn ranges_of_items(kind: Type, layout: Layout, value: &Bytes) -> Option<Vec<KeyRange>> {
    let items_from = |first: &[u8]| vec![KeyRange { start: row(ITEMS, first), end: row(ITEMS + 1, &[]) }];
    Some(match kind {
        Type::Stream => items_from(&Head::decode(value)?.0.first_id.to_be_bytes()),
        Type::List => {
            let ListHeader { runs, unswept, .. } = ListHeader::decode(value)?;
            let (runs, unswept) = (runs.into_iter().map(|run| run.positions), unswept?);
            // Stop at the first run of positions in which removed items may still have rows.
            let swept = runs.take_while(|run| run.start.max(unswept.start) >= run.end.min(unswept.end));
            let name = |position: u64| row(ITEMS, &position.to_be_bytes());
            swept.take(LINES_MAX).map(|run| KeyRange { start: name(run.start), end: name(run.end) }).collect()
        }
        SORTED_SET => {
            let hidden = if layout.is_extended() { header::hidden_ranges(value)? } else { Vec::new() };
            let starts = [row(ORDER, &[])].into_iter().chain(hidden.iter().map(|it| row(ORDER, &it.end)));
            let ends = hidden.iter().map(|it| row(ORDER, &it.start)).chain([row(ORDER + 1, &[])]);
            starts.zip(ends).take(LINES_MAX).map(|(start, end)| KeyRange { start, end }).collect()
        }
        _ => items_from(&[]),
    })
}

/// A long member of a sorted set is in a second row. If `all` lack that row, it is added to `missing`.
fn item_in_row(
    kind: Type,
    index: usize,
    element: &ElementPreview,
    all: &[ElementPreview],
    missing: &mut Vec<KeyRange>,
) -> Option<Vec<ItemPart>> {
    let value_of = |it: &ElementPreview| ItemPart { beginning: it.value.clone(), bytes: it.value_bytes };
    let mut name = ItemPart { beginning: element.name.clone(), bytes: element.name_bytes };
    let mut value = value_of(element);
    value.beginning.truncate(PART_BYTES_MAX);
    let _first_byte = take(&mut name, 1)?;
    match kind {
        Type::List => Some(item(kind, index, value, ItemPart::default())),
        Type::Stream => stream_entry(name.beginning, value),
        SORTED_SET => {
            let score = take(&mut name, SCORE_BYTES)?;
            if value.bytes > 0 {
                let start = row(LONG_MEMBERS, &value.beginning);
                name = all.iter().find(|it| it.name == start).map(value_of).unwrap_or_else(|| {
                    missing.push(KeyRange { end: [&start[..], &[0]].concat().into(), start });
                    whole("…")
                });
            }
            Some(item(kind, index, name, score))
        }
        _ => Some(item(kind, index, take_string(&mut value)?, value)),
    }
}

fn item(kind: Type, index: usize, name: ItemPart, value: ItemPart) -> Vec<ItemPart> {
    match kind {
        Type::List => vec![whole(format!("{index}  ")), name],
        SORTED_SET => {
            let score = decode_score(&value.beginning);
            let is_short = score == 0.0 || (1e-6..1e21).contains(&score.abs());
            vec![whole(if is_short { format!("{score}  ") } else { format!("{score:e}  ") }), name]
        }
        Type::Collection(Kind::Hash) => vec![name, whole(": "), value],
        _ => vec![name],
    }
}

fn stream_entry(mut id: Bytes, mut fields: ItemPart) -> Option<Vec<ItemPart>> {
    let mut parts = vec![whole(format!("{}-{}", id.try_get_u64().ok()?, id.try_get_u64().ok()?))];
    for _ in 0..take_number(&mut fields)? / 2 {
        match take_string(&mut fields).zip(take_string(&mut fields)) {
            Some((name, value)) => parts.extend([whole("  "), name, whole(": "), value]),
            None => return Some([parts, vec![whole("  …")]].concat()),
        }
    }
    Some(parts)
}

fn line(mut parts: Vec<ItemPart>) -> ItemLine {
    parts.iter_mut().for_each(|part| part.beginning.truncate(PART_BYTES_MAX));
    ItemLine { parts }
}

fn whole(bytes: impl Into<Bytes>) -> ItemPart {
    let beginning: Bytes = bytes.into();
    ItemPart { bytes: beginning.len() as u64, beginning }
}

/// Splits off the first `len` bytes. A part has its full size in `bytes`, but may hold only its `beginning`.
fn take(rest: &mut ItemPart, len: usize) -> Option<ItemPart> {
    rest.bytes = rest.bytes.checked_sub(len as u64)?;
    Some(ItemPart { beginning: rest.beginning.split_to(len.min(rest.beginning.len())), bytes: len as u64 })
}

fn take_number(rest: &mut ItemPart) -> Option<usize> {
    take_len(&mut take(rest, size_of::<u32>())?.beginning)
}

fn take_string(rest: &mut ItemPart) -> Option<ItemPart> {
    take_number(rest).and_then(|len| take(rest, len))
}

#[cfg(test)]
mod tests {
    use raftmap_state::redis::score::encode_score;

    use super::*;

    #[test]
    fn a_timestamp_as_a_score_has_no_exponent() {
        for (score, shown) in [(1.7e18, "1700000000000000000  "), (0.00005, "0.00005  "), (1e300, "1e300  ")]
        {
            assert_eq!(
                item(SORTED_SET, 0, whole("job"), whole(encode_score(score).to_vec()))[0].beginning,
                shown
            );
        }
    }

    /// Any client can send any bytes, and a panic would end the server.
    #[test]
    fn malformed_values_give_few_lines_or_none() {
        let (mut rng, mut decoded) = (fastrand::Rng::with_seed(1), 0);
        // Mostly zeros, so that lengths are often small.
        let noise = |rng: &mut fastrand::Rng| -> Vec<u8> {
            (0..rng.usize(..160)).map(|_| [1, 5, 255].get(rng.usize(..16)).copied().unwrap_or(0)).collect()
        };
        for _ in 0..10_000 {
            let kind = ["hash", "set ", "zset", "list", "strm"][rng.usize(..5)];
            let value =
                [format!("\0raftmap {kind} {}\0", rng.u8(1..5)).into_bytes(), noise(&mut rng)].concat();
            let elements = (0..rng.usize(..3)).map(|_| ElementPreview {
                name: noise(&mut rng).into(),
                name_bytes: rng.u64(..200),
                value: noise(&mut rng).into(),
                value_bytes: rng.u64(..200),
            });
            if let Some(response) =
                decode(&DecodeRequest { value: value.into(), elements: elements.collect() })
            {
                assert!(response.lines.len() <= LINES_MAX && response.ranges.len() <= LINES_MAX);
                decoded += 1;
            }
        }
        assert!(decoded > 1000, "only {decoded} values were decoded");
    }
}
