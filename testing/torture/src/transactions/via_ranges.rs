//! Transactions of the Rust client that scan, count and add.

use std::num::NonZeroUsize;
use std::ops::Range;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use raftmap_client::typed::Transaction;
use raftmap_client::{Client, Map, MapError};
use raftmap_lincheck::transactions::{List, Step};

use super::marks::Marks;
use super::plan::{self, MAPS, Via};
use super::range_plan::{Action, COUNTERS_DATABASE, SLOTS_DATABASE};
use super::recorder::Recorder;
use super::via_typed_maps::{Lists, outcome_of, run_step};
use crate::error::Failure;
use crate::redis_session::Call;

/// Returns the error of the call, if faults can explain it.
pub(super) async fn run_and_record(
    number: u64,
    client: &Client,
    actions: &[Action],
    recorder: &Recorder,
) -> Result<Option<raftmap_client::Error>, Failure> {
    let lists: &[Lists] = &MAPS.map(|name| client.typed_with(name, Marks));
    let counters = &client.typed(MAPS[COUNTERS_DATABASE]);
    // The key of a slot depends on what was read. Only the last complete run can have been applied.
    let last_steps = &Mutex::new(Vec::new());
    let (mut attempts, began) = (0, Instant::now());
    let transaction = client.transaction(|transaction| {
        attempts += 1;
        async move {
            let mut run = Run { transaction, lists, counters, steps: Vec::new() };
            for action in actions {
                run.act(action).await?;
            }
            *last_steps.lock().unwrap_or_else(PoisonError::into_inner) = run.steps;
            Ok(())
        }
    });
    let (outcome, error) = outcome_of(transaction.await)?;
    let call = Call { began, ended: Instant::now(), outcome };
    let steps = last_steps.lock().unwrap_or_else(PoisonError::into_inner).clone();
    recorder.record_steps(number, Via::Ranges, steps, &call);
    recorder.record_attempts(attempts);
    Ok(error)
}

struct Run<'a> {
    transaction: Transaction,
    lists: &'a [Lists],
    counters: &'a Map<String, i64>,
    steps: Vec<Step>,
}

fn recorded_range(database: usize, range: &Range<String>) -> Range<String> {
    plan::recorded_key(database, &range.start)..plan::recorded_key(database, &range.end)
}

impl Run<'_> {
    async fn act(&mut self, action: &Action) -> Result<(), MapError> {
        let step = match action {
            Action::OnList(planned) => {
                planned.recorded(Some(run_step(planned, self.lists, &self.transaction).await?))
            }
            Action::Scan { database, range, limit, reverse } => {
                return self.scan(*database, range, *limit, *reverse).await.map(drop);
            }
            Action::Book { slots, mark, counts } => {
                let next = self.next_slot(slots, *counts).await?;
                let key = format!("{}{next:03}-{mark}", slots.start);
                self.transaction.insert(&self.lists[SLOTS_DATABASE], &key, &vec![*mark])?;
                Step::Append { key: plan::recorded_key(SLOTS_DATABASE, &key), mark: *mark, length: Some(1) }
            }
            Action::Add { key, amount } => {
                self.transaction.add(self.counters, key, *amount)?;
                Step::Add { key: plan::recorded_key(COUNTERS_DATABASE, key), amount: amount.cast_unsigned() }
            }
            Action::Sum { key } => {
                let sum = self.transaction.get(self.counters, key).await?.unwrap_or(0);
                Step::Sum { key: plan::recorded_key(COUNTERS_DATABASE, key), sum: Some(sum.cast_unsigned()) }
            }
        };
        self.steps.push(step);
        Ok(())
    }

    async fn next_slot(&mut self, slots: &Range<String>, counts: bool) -> Result<usize, MapError> {
        if counts {
            let count =
                self.transaction.scan(&self.lists[SLOTS_DATABASE]).range(slots.clone()).count().await?;
            self.steps.push(Step::Count { range: recorded_range(SLOTS_DATABASE, slots), count: Some(count) });
            return Ok(count);
        }
        let last = self.scan(SLOTS_DATABASE, slots, Some(NonZeroUsize::MIN), true).await?;
        // The checkers refuse a key that nobody has written.
        let number = |key: String| key.rsplit('-').nth(1)?.parse::<usize>().ok();
        Ok(last.and_then(number).map_or(0, |last| last + 1))
    }

    /// Returns the last key that it has found.
    async fn scan(
        &mut self,
        database: usize,
        range: &Range<String>,
        limit: Option<NonZeroUsize>,
        reverse: bool,
    ) -> Result<Option<String>, MapError> {
        let mut scan = self.transaction.scan(&self.lists[database]).range(range.clone());
        if let Some(limit) = limit {
            scan = scan.limit(limit.get());
        }
        let mut entries = if reverse { scan.reverse() } else { scan }.iter();
        let mut lists = Vec::new();
        while let Some((key, marks)) = entries.try_next().await? {
            lists.push(List { key: plan::recorded_key(database, &key), marks });
        }
        let last = lists.last().map(|list| list.key.clone());
        self.steps.push(Step::Scan {
            range: recorded_range(database, range),
            limit,
            reverse,
            lists: Some(lists),
        });
        Ok(last)
    }
}
