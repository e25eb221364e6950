//! Transactions of the Rust client, on the maps of the Redis databases.

use std::collections::BTreeMap;
use std::time::Instant;

use raftmap_client::typed::Transaction;
use raftmap_client::{Client, Map, MapError};
use raftmap_lincheck::transactions::Mark;

use super::marks::Marks;
use super::plan::{MAPS, Planned, Reply, Via};
use super::recorder::Recorder;
use crate::error::Failure;
use crate::redis_session::{Call, Outcome};

pub(super) type Lists = Map<String, Vec<Mark>>;

/// Returns the error of the call, if faults can explain it.
pub(super) async fn run_and_record(
    number: u64,
    client: &Client,
    via: Via,
    steps: &[Planned],
    recorder: &Recorder,
) -> Result<Option<raftmap_client::Error>, Failure> {
    let maps: [Lists; 2] = MAPS.map(|name| client.typed_with(name, Marks));
    let mut attempts = 0;
    let began = Instant::now();
    let result = if via == Via::OneMap {
        let keys = steps.iter().map(|step| step.key.clone()).collect::<Vec<_>>();
        let transact = maps[steps[0].database].transact(keys, |lists| {
            attempts += 1;
            Ok(run_on_lists(steps, lists))
        });
        transact.await
    } else {
        let transaction = client.transaction(|transaction| {
            attempts += 1;
            run_in_transaction(steps, &maps, transaction)
        });
        transaction.await
    };
    let ended = Instant::now();
    let (outcome, error) = outcome_of(result)?;
    recorder.record(number, via, steps, Call { began, ended, outcome });
    recorder.record_attempts(attempts);
    Ok(error)
}

/// Also returns the error of the call, if faults can explain it.
pub(super) fn outcome_of<T>(
    result: Result<T, MapError>,
) -> Result<(Outcome<T>, Option<raftmap_client::Error>), Failure> {
    match result {
        Ok(replies) => Ok((Outcome::Done(replies), None)),
        Err(MapError::Call(error)) if error.maybe_applied() => Ok((Outcome::Unknown, Some(error))),
        Err(MapError::Call(error)) => Ok((Outcome::NotApplied, Some(error))),
        Err(error) => Err(Failure::Transactions(format!("have read a wrong value: {error}"))),
    }
}

fn run_on_lists(steps: &[Planned], lists: &mut BTreeMap<String, Vec<Mark>>) -> Vec<Reply> {
    let replies = steps.iter().map(|step| step.run(lists.entry(step.key.clone()).or_default())).collect();
    // A read must not create its key.
    lists.retain(|_, list| !list.is_empty());
    replies
}

async fn run_in_transaction(
    steps: &[Planned],
    maps: &[Lists],
    transaction: Transaction,
) -> Result<Vec<Reply>, MapError> {
    let mut replies = Vec::new();
    for step in steps {
        replies.push(run_step(step, maps, &transaction).await?);
    }
    Ok(replies)
}

pub(super) async fn run_step(
    step: &Planned,
    maps: &[Lists],
    transaction: &Transaction,
) -> Result<Reply, MapError> {
    let map = &maps[step.database];
    let mut list = transaction.get(map, &step.key).await?.unwrap_or_default();
    let reply = step.run(&mut list);
    if step.mark.is_some() {
        transaction.insert(map, &step.key, &list)?;
    }
    Ok(reply)
}
