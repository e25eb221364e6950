//! Unions, intersections and differences of sets and of sorted sets.

use bytes::Bytes;
use foldhash::fast::RandomState;
use indexmap::map::{Entry, IndexMap};

use super::collections::{ELEMENT_BYTES, Elements, at_least, collect, names, pairs};
use super::definition::Outcome;
use super::sets::members_reply;
use super::words::{is, number};
use crate::collection::Kind::{Set, SortedSet};
use crate::collection::{Collection, Kind, decode_score, encode_score};
use crate::draft::Draft;
use crate::memory::meter;
use crate::number::parse_double;
use crate::refusal::{Refusal, SYNTAX};
use crate::reply::Reply;
use crate::source::Pairs;

const NEGATIVE_LIMIT: &str = "ERR LIMIT can't be negative";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operator {
    Union,
    Intersection,
    Difference,
}

/// How the scores of a member in several inputs are combined.
#[derive(Clone, Copy)]
enum Aggregate {
    Sum,
    Min,
    Max,
}

/// An operation with its inputs and options.
struct Query<'a> {
    operator: Operator,
    keys: &'a [Bytes],
    /// One for each key.
    weights: Vec<f64>,
    aggregate: Aggregate,
    with_scores: bool,
    /// An intersection stops after this many members.
    limit: usize,
}

/// As in Redis, `inf + -inf` and `inf * 0` are 0, not NaN.
fn or_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

impl<'a> Query<'a> {
    fn new(operator: Operator, keys: &'a [Bytes]) -> Self {
        let weights = vec![1.0; keys.len()];
        Self { operator, keys, weights, aggregate: Aggregate::Sum, with_scores: false, limit: usize::MAX }
    }

    /// Parses the number of keys, the keys, and the options among `allowed`.
    fn parse(
        operator: Operator,
        words: &'a [Bytes],
        command: &str,
        allowed: &[&str],
    ) -> Result<Self, Refusal> {
        let no_keys =
            || Refusal(format!("ERR at least 1 input key is needed for '{command}' command").into());
        let count =
            usize::try_from(number(&words[0])?).ok().filter(|count| *count > 0).ok_or_else(no_keys)?;
        let (keys, options) = words[1..].split_at_checked(count).ok_or(SYNTAX)?;
        Self::new(operator, keys).with_options(options, allowed)
    }

    fn with_options(mut self, mut rest: &[Bytes], allowed: &[&str]) -> Result<Self, Refusal> {
        let is_weighted = self.operator != Operator::Difference;
        while let Some((option, values)) = rest.split_first() {
            let name = allowed.iter().find(|name| is(option, name));
            rest = match (name.copied(), values) {
                (Some("WEIGHTS"), _) if is_weighted => {
                    let (weights, rest) = values.split_at_checked(self.keys.len()).ok_or(SYNTAX)?;
                    let weights = weights.iter().map(|weight| parse_double(weight)).collect::<Option<_>>();
                    self.weights = weights.ok_or(Refusal::new("ERR weight value is not a float"))?;
                    rest
                }
                (Some("AGGREGATE"), [value, rest @ ..]) if is_weighted => {
                    let all = [("SUM", Aggregate::Sum), ("MIN", Aggregate::Min), ("MAX", Aggregate::Max)];
                    self.aggregate = all.into_iter().find(|(name, _)| is(value, name)).ok_or(SYNTAX)?.1;
                    rest
                }
                (Some("WITHSCORES"), rest) => {
                    self.with_scores = true;
                    rest
                }
                (Some("LIMIT"), [value, rest @ ..]) => {
                    self.limit = Some(at_least(0, value, NEGATIVE_LIMIT)?)
                        .filter(|limit| *limit > 0)
                        .unwrap_or(usize::MAX);
                    rest
                }
                _ => return Err(SYNTAX),
            };
        }
        Ok(self)
    }

    /// The weighted score of an element of the `nth` input. Members of sets have the score 1.
    fn score(&self, nth: usize, input: &Collection, value: &[u8]) -> f64 {
        or_zero(self.weights[nth] * if input.kind() == Set { 1.0 } else { decode_score(value) })
    }

    fn aggregate(&self, one: f64, other: f64) -> f64 {
        match self.aggregate {
            Aggregate::Sum => or_zero(one + other),
            Aggregate::Min => one.min(other),
            Aggregate::Max => one.max(other),
        }
    }

    /// The inputs for a result of this type. Sorted sets can have sets as inputs.
    fn inputs<'d>(&self, draft: &'d mut Draft, kind: Kind) -> Result<Vec<&'d Collection>, Refusal> {
        self.keys.iter().try_for_each(|key| draft.load(key, &[Set, kind]))?;
        Ok(self.keys.iter().map(|key| draft.loaded(key)).collect())
    }

    fn intersection(&self, inputs: &[&Collection]) -> impl Iterator<Item = (Bytes, f64)> {
        let smallest =
            inputs.iter().min_by_key(|input| input.len()).into_iter().flat_map(|input| input.iter());
        let in_all = smallest.filter_map(|(member, _)| {
            let score =
                |(nth, input): (usize, &&Collection)| Some(self.score(nth, input, &input.get(&member)?));
            let mut scores = inputs.iter().enumerate().map(score);
            let first = scores.next()??;
            let score = scores.try_fold(first, |total, score| Some(self.aggregate(total, score?)))?;
            Some((member, score))
        });
        in_all.take(self.limit)
    }

    /// The number of members of an intersection.
    fn count(&self, draft: &mut Draft, kind: Kind) -> Outcome {
        Ok(Reply::count(self.intersection(&self.inputs(draft, kind)?).count()))
    }

    /// The elements of the result, which has this type. A union calls `check` with the size of each new member.
    fn elements<'i>(
        &'i self,
        inputs: &'i [&'i Collection],
        kind: Kind,
        check: impl FnMut(usize) -> Result<(), Refusal>,
    ) -> Result<Pairs<'i>, Refusal> {
        let element =
            move |(member, score)| (member, if kind == Set { Bytes::new() } else { encode_score(score) });
        Ok(match self.operator {
            Operator::Union => Box::new(self.union(inputs, check)?.into_iter().map(element)),
            Operator::Intersection => Box::new(self.intersection(inputs).map(element)),
            Operator::Difference => {
                let only_first = inputs[0]
                    .iter()
                    .filter(move |(member, _)| inputs[1..].iter().all(|input| !input.contains(member)));
                Box::new(
                    only_first
                        .map(move |(member, value)| element((member, self.score(0, inputs[0], &value)))),
                )
            }
        })
    }

    /// The result, for a reply.
    fn run(&self, draft: &mut Draft, kind: Kind) -> Result<Elements, Refusal> {
        let (limit, inputs, mut bytes) = (draft.reply_limit(), self.inputs(draft, kind)?, 0);
        collect(
            limit,
            self.elements(&inputs, kind, |member_bytes| {
                bytes += ELEMENT_BYTES + member_bytes;
                limit.admit(bytes)
            })?,
        )
    }

    /// Replaces a key by the result. The limit of a write applies, not that of a reply.
    fn store(&self, draft: &mut Draft, kind: Kind, key: &Bytes) -> Outcome {
        self.inputs(draft, kind)?;
        let (inputs, mut bytes) = (Vec::from_iter(self.keys.iter().map(|key| draft.loaded(key))), 0);
        let elements = self.elements(&inputs, kind, |member_bytes| {
            bytes += ELEMENT_BYTES + member_bytes;
            draft.limits().check_write(bytes).and_then(|()| meter::collect(bytes))
        })?;
        let result = draft.build(kind, elements)?;
        let [of_sets, of_sorted_sets] = match self.operator {
            Operator::Union => ["sunionstore", "zunionstore"],
            Operator::Intersection => ["sinterstore", "zinterstore"],
            Operator::Difference => ["sdiffstore", "zdiffstore"],
        };
        Ok(Reply::count(draft.store(key, result, if kind == Set { of_sets } else { of_sorted_sets })))
    }

    fn union(
        &self,
        inputs: &[&Collection],
        mut check: impl FnMut(usize) -> Result<(), Refusal>,
    ) -> Result<IndexMap<Bytes, f64, RandomState>, Refusal> {
        let mut union = IndexMap::<Bytes, f64, RandomState>::default();
        for (nth, input) in inputs.iter().enumerate() {
            for (member, value) in input.iter() {
                let score = self.score(nth, input, &value);
                match union.entry(member) {
                    Entry::Occupied(mut total) => *total.get_mut() = self.aggregate(*total.get(), score),
                    Entry::Vacant(new) => {
                        check(new.key().len())?;
                        new.insert(score);
                    }
                }
            }
        }
        Ok(union)
    }
}

pub(super) fn of_sets(draft: &mut Draft, words: &[Bytes], operator: Operator) -> Outcome {
    Query::new(operator, words).run(draft, Set).map(members_reply)
}

pub(super) fn store_sets(draft: &mut Draft, words: &[Bytes], operator: Operator) -> Outcome {
    Query::new(operator, &words[1..]).store(draft, Set, &words[0])
}

pub(super) fn count_of_sets(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let count = at_least(1, &words[0], "ERR numkeys should be greater than 0")?;
    let too_few = Refusal::new("ERR Number of keys can't be greater than number of args");
    let (keys, options) = words[1..].split_at_checked(count).ok_or(too_few)?;
    let query = Query::new(Operator::Intersection, keys).with_options(options, &["LIMIT"])?;
    query.count(draft, Set)
}

pub(super) fn of_sorted_sets(
    draft: &mut Draft,
    words: &[Bytes],
    operator: Operator,
    command: &str,
) -> Outcome {
    let query = Query::parse(operator, words, command, &["WEIGHTS", "AGGREGATE", "WITHSCORES"])?;
    let mut members = query.run(draft, SortedSet)?;
    members.sort_unstable_by(|one, other| (&one.1, &one.0).cmp(&(&other.1, &other.0)));
    Ok(if query.with_scores { Reply::Pairs(pairs(SortedSet, members)) } else { Reply::Array(names(members)) })
}

pub(super) fn store_sorted_sets(
    draft: &mut Draft,
    words: &[Bytes],
    operator: Operator,
    command: &str,
) -> Outcome {
    Query::parse(operator, &words[1..], command, &["WEIGHTS", "AGGREGATE"])?
        .store(draft, SortedSet, &words[0])
}

pub(super) fn count_of_sorted_sets(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let query = Query::parse(Operator::Intersection, words, "zintercard", &["LIMIT"])?;
    query.count(draft, SortedSet)
}
