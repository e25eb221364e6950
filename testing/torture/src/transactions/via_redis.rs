//! Transactions of Redis clients. Each uses one database.

use std::thread::sleep;

use redis::{Connection, RedisResult, Value, cmd};

use super::marks::{self, MARK_BYTES};
use super::plan::{Planned, Reply, Via};
use super::recorder::Recorder;
use crate::error::Failure;
use crate::redis_session::{Call, Outcome, Session, transaction};

/// Each key has an argument: the mark to append, or an empty one for a read.
const SCRIPT: &str = "
local replies = {}
for nth, key in ipairs(KEYS) do
  if ARGV[nth] == '' then
    replies[nth] = redis.call('GET', key)
  else
    replies[nth] = redis.call('APPEND', key, ARGV[nth])
  end
end
return replies";

pub(super) fn work(number: u64, mut session: Session, recorder: &Recorder) -> Result<(), Failure> {
    while session.goes_on() {
        let via = [Via::Multi, Via::Watch, Via::Script][session.rng.usize(..3)];
        let steps = recorder.draw(via, &mut session.rng);
        let failed = |reason| Failure::Redis(format!("{via} with {steps:?}: {reason}"));
        let Call { began, ended, outcome } =
            session.call(|redis| send(redis, via, &steps)).map_err(failed)?;
        let outcome = match outcome {
            Outcome::Done(Some(values)) => Outcome::Done(replies(&steps, &values).map_err(failed)?),
            Outcome::Done(None) | Outcome::NotApplied => Outcome::NotApplied,
            Outcome::Unknown => Outcome::Unknown,
        };
        recorder.record(number, via, &steps, Call { began, ended, outcome });
        sleep(recorder.pause(&mut session.rng));
    }
    Ok(())
}

/// Returns a value for each step, or `None` if a watched key has changed.
fn send(redis: &mut Connection, via: Via, steps: &[Planned]) -> RedisResult<Option<Vec<Value>>> {
    // A call that failed before its `EXEC` has left its keys watched.
    redis::pipe().cmd("UNWATCH").cmd("SELECT").arg(steps[0].database).exec(redis)?;
    if via == Via::Script {
        return evaluate(redis, steps).map(Some);
    }
    let watched = steps.iter().take_while(|step| via == Via::Watch && step.mark.is_none());
    let mut values = Vec::new();
    for step in watched {
        cmd("WATCH").arg(&step.key).exec(redis)?;
        values.push(cmd("GET").arg(&step.key).query(redis)?);
    }
    let mut queued = redis::pipe();
    for step in &steps[values.len()..] {
        match step.mark {
            None => queued.cmd("GET").arg(&step.key),
            Some(mark) => queued.cmd("APPEND").arg(&step.key).arg(marks::encode(mark)),
        };
    }
    let executed: Option<Vec<Value>> = transaction(redis, &queued)?;
    Ok(executed.map(|executed| [values, executed].concat()))
}

fn evaluate(redis: &mut Connection, steps: &[Planned]) -> RedisResult<Vec<Value>> {
    let is_read_only = steps.iter().all(|step| step.mark.is_none());
    let keys: Vec<&str> = steps.iter().map(|step| step.key.as_str()).collect();
    let marks: Vec<String> =
        steps.iter().map(|step| step.mark.map(marks::encode).unwrap_or_default()).collect();
    cmd(if is_read_only { "EVAL_RO" } else { "EVAL" })
        .arg(SCRIPT)
        .arg(keys.len())
        .arg(keys)
        .arg(marks)
        .query(redis)
}

fn replies(steps: &[Planned], values: &[Value]) -> Result<Vec<Reply>, String> {
    let unexpected = || format!("an unexpected response: {values:?}");
    if values.len() != steps.len() {
        return Err(unexpected());
    }
    let reply = |(step, value): (&Planned, &Value)| match (step.mark, value) {
        (None, Value::Nil) => Ok(Reply::Marks(Vec::new())),
        (None, Value::BulkString(stored)) => marks::decode(stored).map(Reply::Marks),
        (Some(_), Value::Int(bytes)) => match usize::try_from(*bytes) {
            Ok(bytes) if bytes.is_multiple_of(MARK_BYTES) => Ok(Reply::Length(bytes / MARK_BYTES)),
            _ => Err(unexpected()),
        },
        _ => Err(unexpected()),
    };
    steps.iter().zip(values).map(reply).collect()
}
