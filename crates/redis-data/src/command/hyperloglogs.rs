//! `PFADD`, `PFCOUNT` and `PFMERGE`.

use bytes::Bytes;

use super::definition::Outcome;
use super::strings::replace;
use crate::draft::Draft;
use crate::hyperloglog::HyperLogLog;
use crate::refusal::Refusal;
use crate::reply::{OK, Reply};

fn read(draft: &mut Draft, key: &Bytes) -> Result<Option<HyperLogLog>, Refusal> {
    draft.string(key)?.as_deref().map(HyperLogLog::decode).transpose()
}

fn write(draft: &mut Draft, key: &Bytes, sketch: HyperLogLog) -> Result<(), Refusal> {
    let value = sketch.encode();
    draft.limits().check_value(value.len())?;
    replace(draft, key, value.into(), "pfadd");
    Ok(())
}

fn union(draft: &mut Draft, keys: &[Bytes]) -> Result<HyperLogLog, Refusal> {
    let mut union = read(draft, &keys[0])?.unwrap_or_default();
    for key in &keys[1..] {
        union.merge(&read(draft, key)?.unwrap_or_default());
    }
    Ok(union)
}

pub(super) fn add(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let before = read(draft, &words[0])?;
    let (mut is_changed, mut sketch) = (before.is_none(), before.unwrap_or_default());
    for element in &words[1..] {
        is_changed |= sketch.add(element);
    }
    if is_changed {
        write(draft, &words[0], sketch)?;
    }
    Ok(Reply::bool(is_changed))
}

pub(super) fn count(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    Ok(Reply::Integer(union(draft, words)?.count()))
}

pub(super) fn merge(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let union = union(draft, words)?;
    write(draft, &words[0], union).map(|()| OK)
}
