//! Creates all objects, each with a call of its own.

use std::cell::{Cell, RefCell};
use std::time::Instant;

use futures::future::try_join_all;
use serde_json::json;

use super::grpc::Servers;
use super::objects::{Objects, write};
use super::report::{Report, percentiles};
use super::setup::Setup;
use super::usage::Usage;
use crate::bench::latencies::Calls;
use crate::exit::Failure;

pub(super) async fn measure(setup: &Setup) -> Result<Report, Failure> {
    let servers = Servers::connect(&setup.endpoints).await?;
    let (next, calls) = (Cell::new(0), RefCell::new(Calls::default()));
    let (usage, began) = (Usage::start(&setup.pids), Instant::now());
    try_join_all((0..setup.clients).map(|_| create_next(&setup.objects, &servers, &next, &calls))).await?;
    let calls = calls.into_inner();
    let (count, rate) = (calls.count(), calls.per_second(began.elapsed()));
    let mut report = Report::default();
    report.add(
        format!("{count} creates, {rate:.0} per second, {}", percentiles(&calls)),
        json!({ "creates": calls.json(began.elapsed()) }),
    );
    usage.finish(count, "create", &mut report);
    Ok(report)
}

/// Creates one object after the other, until none is left.
async fn create_next(
    objects: &Objects,
    servers: &Servers,
    next: &Cell<usize>,
    calls: &RefCell<Calls>,
) -> Result<(), Failure> {
    while next.get() < objects.count() {
        let (object, sent) = (next.replace(next.get() + 1), Instant::now());
        let key = objects.key(object);
        if write(servers, key.clone(), objects.value(object), 0).await?.is_none() {
            return Err(Failure::Failed(format!("{} exists: use an empty store", key.escape_ascii())));
        }
        calls.borrow_mut().record(sent.elapsed());
    }
    Ok(())
}
