//! `SORT` and `SORT_RO`.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;

use super::collections::ELEMENT_BYTES;
use super::definition::Outcome;
use super::sets::order_integers;
use super::words::{bulk, is, number};
use crate::collection::{Kind, LAST_POSITION, List, Structure, Type};
use crate::draft::{Draft, Expires};
use crate::limits::ReplyLimit;
use crate::notification::Class;
use crate::number::parse_double;
use crate::refusal::{Refusal, SYNTAX};
use crate::reply::Reply;

const NOT_A_SCORE: Refusal = Refusal::new("ERR One or more scores can't be converted into double");
const SET: Type = Type::Collection(Kind::Set);
const SORTED_SET: Type = Type::Collection(Kind::SortedSet);

/// Where `BY` or `GET` finds the value for an element.
#[derive(Clone, Copy)]
enum Pattern<'a> {
    Element,
    /// A pattern without `*` finds nothing.
    Constant,
    /// The element takes the place of the first `*`. A field follows `->`.
    Key {
        prefix: &'a [u8],
        suffix: &'a [u8],
        field: Option<&'a [u8]>,
    },
}

impl<'a> Pattern<'a> {
    fn parse(word: &'a [u8]) -> Self {
        let Some(star) = word.iter().position(|byte| *byte == b'*') else {
            return if word == b"#" { Self::Element } else { Self::Constant };
        };
        let (prefix, rest) = (&word[..star], &word[star + 1..]);
        match rest.windows(2).position(|pair| pair == b"->").filter(|arrow| arrow + 2 < rest.len()) {
            Some(arrow) => Self::Key { prefix, suffix: &rest[..arrow], field: Some(&rest[arrow + 2..]) },
            None => Self::Key { prefix, suffix: rest, field: None },
        }
    }

    /// A key of another type counts as missing.
    fn find(self, draft: &mut Draft, element: &Bytes) -> Result<Option<Bytes>, Refusal> {
        let (key, field) = match self {
            Self::Element => return Ok(Some(element.clone())),
            Self::Constant => return Ok(None),
            Self::Key { prefix, suffix, field } => (Bytes::from([prefix, element, suffix].concat()), field),
        };
        draft.admit_computed_key(&key)?;
        let value = match (draft.kind(&key), field) {
            (Some(Type::String), None) => draft.string(&key)?,
            (Some(Type::Collection(Kind::Hash)), Some(field)) => {
                draft.collection(&key, Kind::Hash)?.get(field)
            }
            _ => None,
        };
        // A copy, since a slice would keep the whole hash or block in memory.
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }
}

/// Counts what the command keeps in memory: elements, weights and results.
struct Collected {
    limit: ReplyLimit,
    bytes: usize,
}

impl Collected {
    fn add(&mut self, value: Option<&Bytes>) -> Result<(), Refusal> {
        self.bytes += ELEMENT_BYTES + value.map_or(0, Bytes::len);
        self.limit.admit(self.bytes)
    }

    fn all(&mut self, elements: impl Iterator<Item = Bytes>) -> Result<Vec<Bytes>, Refusal> {
        elements.map(|element| self.add(Some(&element)).map(|()| element)).collect()
    }
}

#[derive(Default)]
struct Sort<'a> {
    by: Option<Pattern<'a>>,
    /// Whether some `BY` has no `*`.
    keeps_order: bool,
    is_alpha: bool,
    is_descending: bool,
    offset: usize,
    count: Option<usize>,
    gets: Vec<Pattern<'a>>,
    target: Option<&'a Bytes>,
}

impl<'a> Sort<'a> {
    fn parse(mut options: &'a [Bytes], may_store: bool) -> Result<Self, Refusal> {
        let mut sort = Self::default();
        while let Some(option) = options.split_off_first() {
            let mut values = |count| options.split_off(..count).ok_or(SYNTAX);
            if is(option, "ASC") || is(option, "DESC") {
                sort.is_descending = is(option, "DESC");
            } else if is(option, "ALPHA") {
                sort.is_alpha = true;
            } else if is(option, "LIMIT") {
                let limit = values(2)?;
                sort.offset = usize::try_from(number(&limit[0])?).unwrap_or(0);
                sort.count = usize::try_from(number(&limit[1])?).ok();
            } else if is(option, "BY") {
                let by = Pattern::parse(&values(1)?[0]);
                sort.keeps_order |= !matches!(by, Pattern::Key { .. });
                sort.by = Some(by);
            } else if is(option, "GET") {
                sort.gets.push(Pattern::parse(&values(1)?[0]));
            } else if is(option, "STORE") && may_store {
                sort.target = Some(&values(1)?[0]);
            } else {
                return Err(SYNTAX);
            }
        }
        Ok(sort)
    }

    /// The places that `LIMIT` selects.
    fn places(&self, len: usize) -> Range<usize> {
        let start = self.offset.min(len);
        start..self.count.map_or(len, |count| start.saturating_add(count).min(len))
    }

    /// The selected elements in their order. Of a list or sorted set that keeps its order, it reads no others.
    fn select(
        &self,
        draft: &mut Draft,
        key: &Bytes,
        collected: &mut Collected,
    ) -> Result<Vec<Bytes>, Refusal> {
        let places = |len| if self.keeps_order { self.places(len) } else { 0..len };
        let reverse = self.keeps_order && self.is_descending;
        let mut elements = match draft.structure(key, |kind| [Type::List, SET, SORTED_SET].contains(&kind))? {
            Some(Structure::List(list)) => {
                let (len, Range { start, end }) = (list.len(), places(list.len()));
                collected
                    .all(list.range(if reverse { len - end..len - start } else { start..end }, reverse))?
            }
            Some(Structure::Collection(set)) if set.kind() == Kind::SortedSet => {
                let places = places(set.len());
                let members = set.range((&[], LAST_POSITION), reverse, places.start).take(places.len());
                collected.all(members.map(|(member, _)| member))?
            }
            Some(Structure::Collection(set)) => {
                let mut members = collected.all(set.iter().map(|(member, _)| member))?;
                order_integers(&mut members, |member| member);
                members
            }
            _ => Vec::new(),
        };
        if !self.keeps_order {
            elements = self.order(draft, elements, collected)?;
        } else if draft.kind(key) != Some(SET) {
            return Ok(elements);
        }
        let places = self.places(elements.len());
        elements.truncate(places.end);
        elements.drain(..places.start);
        Ok(elements)
    }

    /// Elements with equal numbers are ordered by their bytes. Those with equal texts stay in their order.
    fn order(
        &self,
        draft: &mut Draft,
        elements: Vec<Bytes>,
        collected: &mut Collected,
    ) -> Result<Vec<Bytes>, Refusal> {
        let by = self.by.unwrap_or(Pattern::Element);
        if self.is_alpha {
            let weigh = |element: &Bytes| match by {
                Pattern::Element => Ok(Some(element.clone())),
                _ => by.find(draft, element).and_then(|text| collected.add(text.as_ref()).map(|()| text)),
            };
            return self.order_by(elements, weigh, |one, other| one.0.cmp(&other.0));
        }
        let weigh = |element: &Bytes| {
            by.find(draft, element)?.map_or(Ok(0.0), |digits| parse_double(&digits).ok_or(NOT_A_SCORE))
        };
        self.order_by(elements, weigh, |one, other| one.partial_cmp(other).unwrap_or(Ordering::Equal))
    }

    fn order_by<W>(
        &self,
        elements: Vec<Bytes>,
        mut weigh: impl FnMut(&Bytes) -> Result<W, Refusal>,
        compare: impl Fn(&(W, Bytes), &(W, Bytes)) -> Ordering,
    ) -> Result<Vec<Bytes>, Refusal> {
        let mut weighed = Vec::with_capacity(elements.len());
        for element in elements {
            weighed.push((weigh(&element)?, element));
        }
        weighed
            .sort_by(|one, other| if self.is_descending { compare(other, one) } else { compare(one, other) });
        Ok(weighed.into_iter().map(|(_, element)| element).collect())
    }

    /// The values of all `GET` for each element.
    fn get(
        &self,
        draft: &mut Draft,
        elements: Vec<Bytes>,
        collected: &mut Collected,
    ) -> Result<Vec<Option<Bytes>>, Refusal> {
        if self.gets.is_empty() {
            return Ok(elements.into_iter().map(Some).collect());
        }
        let mut values = Vec::new();
        for element in elements {
            for pattern in &self.gets {
                let value = pattern.find(draft, &element)?;
                collected.add(value.as_ref())?;
                values.push(value);
            }
        }
        Ok(values)
    }
}

/// Replaces a key by a list of the values, or deletes it if there are none. A missing value becomes an empty item.
fn store(draft: &mut Draft, key: &Bytes, values: Vec<Option<Bytes>>) -> Outcome {
    let count = values.len();
    if count == 0 {
        draft.delete_and_notify(key);
        return Ok(Reply::Integer(0));
    }
    let mut list = List::new();
    for item in values.into_iter().map(Option::unwrap_or_default) {
        draft.reserve(1, item.len())?;
        list.push(false, item);
    }
    draft.store_structure(key, Structure::List(list), Expires::Never);
    draft.notify(Class::List, "sortstore", key);
    Ok(Reply::count(count))
}

pub(super) fn sort(draft: &mut Draft, words: &[Bytes], may_store: bool) -> Outcome {
    let (key, mut sort) = (&words[0], Sort::parse(&words[1..], may_store)?);
    // A set has no order to keep. As in Redis, what is stored or given to a script still gets a definite one.
    if sort.keeps_order && (sort.target.is_some() || draft.is_in_script()) && draft.kind(key) == Some(SET) {
        sort = Sort { by: None, keeps_order: false, is_alpha: true, ..sort };
    }
    let mut collected = Collected { limit: draft.reply_limit(), bytes: 0 };
    let elements = sort.select(draft, key, &mut collected)?;
    let values = sort.get(draft, elements, &mut collected)?;
    match sort.target {
        Some(target) => store(draft, target, values),
        None => Ok(Reply::Array(values.into_iter().map(bulk).collect())),
    }
}
