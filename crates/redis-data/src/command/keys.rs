//! Commands on keys of any type.

use bytes::Bytes;

use super::definition::Outcome;
use super::help::help;
use super::words::{is, number};
use crate::collection::Type;
use crate::draft::Draft;
use crate::notification::Class;
use crate::refusal::{NO_SUCH_KEY, Refusal, SYNTAX};
use crate::reply::{OK, Reply};
use crate::source::database_of;
use crate::topic::TopicKind;

pub(super) fn del(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    Ok(Reply::count(words.iter().filter(|key| draft.delete_and_notify(key)).count()))
}

pub(super) fn exists(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    Ok(Reply::count(words.iter().filter(|key| draft.exists(key)).count()))
}

pub(super) fn type_of(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    Ok(Reply::Status(draft.kind(&words[0]).map_or("none", Type::name).into()))
}

pub(super) fn rename(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    if !draft.exists(&words[0]) {
        return Err(NO_SUCH_KEY);
    }
    draft.rename(&words[0], &words[1]);
    if words[0] != words[1] {
        // To Redis, the target is new even if it replaces a key.
        draft.notify_created(&words[1]);
        draft.notify(Class::Generic, "rename_from", &words[0]);
        draft.notify(Class::Generic, "rename_to", &words[1]);
    }
    Ok(OK)
}

pub(super) fn rename_new(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let exists = draft.exists(&words[0]);
    if exists && draft.exists(&words[1]) {
        return Ok(Reply::Integer(0));
    }
    rename(draft, words).map(|_| Reply::Integer(1))
}

pub(super) fn copy(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    let (mut replaces, mut options) = (false, words[2..].iter());
    while let Some(option) = options.next() {
        if is(option, "REPLACE") {
            replaces = true;
        } else if is(option, "DB") {
            if database_of(options.next().ok_or(SYNTAX)?)? != draft.database() {
                return Err(Refusal::new("ERR COPY to another database is not supported"));
            }
        } else {
            return Err(SYNTAX);
        }
    }
    if words[0] == words[1] {
        return Err(Refusal("ERR source and destination objects are the same".into()));
    }
    if !draft.exists(&words[0]) || (!replaces && draft.exists(&words[1])) {
        return Ok(Reply::Integer(0));
    }
    draft.copy(&words[0], &words[1])?;
    draft.notify_created(&words[1]);
    draft.notify(Class::Generic, "copy_to", &words[1]);
    Ok(Reply::Integer(1))
}

pub(super) fn publish(draft: &mut Draft, words: &[Bytes], kind: TopicKind) -> Outcome {
    draft.publish_to(&kind.named(words[0].clone()), &words[1]).map(Reply::count)
}

/// `MEMORY USAGE`: about the bytes of a key and its data, which are on disk.
pub(super) fn memory(draft: &mut Draft, words: &[Bytes]) -> Outcome {
    if let Some(help) = help("memory", words) {
        return Ok(help);
    }
    match words {
        [usage, _] if is(usage, "USAGE") => {}
        [usage, _, samples, count] if is(usage, "USAGE") && is(samples, "SAMPLES") => _ = number(count)?,
        _ => return Err(Refusal::new("ERR only MEMORY USAGE is supported")),
    }
    let bytes = match draft.string_bytes(&words[1]) {
        Ok(bytes) => bytes,
        Err(_) => draft.structure(&words[1], |_| true)?.map(|structure| structure.estimated_bytes()),
    };
    Ok(bytes.map_or(Reply::Null, |bytes| Reply::count(bytes.saturating_add(words[1].len()))))
}
