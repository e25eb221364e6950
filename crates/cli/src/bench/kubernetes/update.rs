//! Renews node leases and updates pods while watches follow them, and compacts the history.
//!
//! The latency of a write counts from its scheduled time, and that of an event from when its write was sent. A rate counts
//! as reached if the run averaged 99 % of it, and no write failed or was skipped for being 10 s late.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::mem;
use std::rc::Rc;
use std::time::{Duration, Instant};

use clap::Args;
use raftmap_etcd_proto::etcdserverpb::{CompactionRequest, RangeRequest};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{interval_at, sleep, sleep_until, timeout};
use xxhash_rust::xxh3::xxh3_64;

use super::grpc::Servers;
use super::ledger::Change;
use super::list::list;
use super::objects::{LEASES, Objects, PODS, write};
use super::report::Report;
use super::setup::{STALL_TIMEOUT, Setup};
use super::tally::Tally;
use super::usage::Usage;
use super::watches::{self, Records};
use crate::exit::Failure;
use crate::io::output;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);
/// A write that is later than this is skipped. By then, a kubelet's next renewal is due.
const LATENESS_MAX: Duration = Duration::from_secs(10);
/// The share of the offered rate that counts as reached, since the last responses arrive after the end.
const REACHED_SHARE: f64 = 0.99;
const POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Args, Clone, Copy)]
pub(super) struct Update {
    /// Lease renewals per second
    #[arg(long, requires = "kubernetes", value_name = "PER_SECOND", default_value_t = 0)]
    renewals: u32,

    /// Pod updates per second; if both rates are 0, pods are updated as fast as possible
    #[arg(long, requires = "kubernetes", value_name = "PER_SECOND", default_value_t = 0)]
    updates: u32,

    /// Time between compactions, in seconds; the first is after half of it
    #[arg(long, requires = "kubernetes", value_name = "SECONDS", default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..))]
    compact_seconds: u32,
}

/// The state that all writers share.
struct Run {
    options: Update,
    setup: Setup,
    servers: Servers,
    began: Instant,
    /// The number of writes that writers have taken from the schedule.
    scheduled: Cell<u64>,
    /// The revision of each object; 0 while it is being written, and after its write has failed.
    revisions: Vec<Cell<i64>>,
    latest_revision: Cell<i64>,
    next_node: Cell<usize>,
    records: Rc<RefCell<Records>>,
}

impl Update {
    pub(super) async fn measure(self, setup: &Setup) -> Result<Report, Failure> {
        let servers = Servers::connect(&setup.endpoints).await?;
        let (revisions, revision) = Self::read_revisions(&servers, &setup.objects).await?;
        let records = Rc::new(RefCell::new(Records::default()));
        let watch_servers = Servers::connect(&setup.endpoints).await?;
        timeout(STALL_TIMEOUT, watches::start(&watch_servers, setup.objects, revision, &records))
            .await
            .map_err(|_| Failure::Failed(format!("the watches did not start within {STALL_TIMEOUT:?}")))??;
        let usage = Usage::start(&setup.pids);
        let run = Rc::new(Run {
            options: self,
            setup: setup.clone(),
            servers,
            began: Instant::now(),
            scheduled: Cell::new(0),
            revisions,
            latest_revision: Cell::new(revision),
            next_node: Cell::new(0),
            records,
        });
        let mut total = Tally::default();
        let took = tokio::select! {
            took = Rc::clone(&run).write_all() => took?,
            Err(failure) = run.show_progress(&mut total), if setup.progress => return Err(failure),
            never = run.compact() => match never {},
        };
        run.await_events().await;
        let mut records = run.records.borrow_mut();
        total.add(&records.tally);
        let mut report = self.report(&setup.objects, &total, took, mem::take(&mut records.ledger).close());
        usage.finish(total.writes().count(), "write", &mut report);
        Ok(report)
    }

    /// The revision of each object, and that of the store.
    async fn read_revisions(servers: &Servers, objects: &Objects) -> Result<(Vec<Cell<i64>>, i64), Failure> {
        let (revisions, mut revision) = (vec![Cell::new(0); objects.count()], 0);
        for prefix in [PODS, LEASES] {
            let request =
                RangeRequest { limit: 10_000, keys_only: true, revision, ..RangeRequest::default() };
            revision = list(servers, prefix, request, |found| {
                if let Some(object) = objects.with_key(&found.key) {
                    revisions[object].set(found.mod_revision);
                }
            })
            .await?;
        }
        match revisions.iter().position(|revision| revision.get() == 0) {
            None => Ok((revisions, revision)),
            Some(object) => Err(Failure::Failed(format!(
                "{} does not exist: run `create` with the same numbers first",
                objects.key(object).escape_ascii()
            ))),
        }
    }

    fn rate(&self) -> u64 {
        u64::from(self.renewals) + u64::from(self.updates)
    }

    fn report(&self, objects: &Objects, total: &Tally, took: Duration, violations: Option<String>) -> Report {
        let mut report = Report::default();
        report.add(format!("total of {:.0} s: {}", took.as_secs_f64(), total.text(took)), total.json(took));
        if let Some(error) = total.first_failure() {
            report.add(format!("first error: {error}"), json!({ "first_error": error }));
        }
        if self.rate() > 0 {
            let (offered, writes) = (f64::from(self.renewals) + f64::from(self.updates), total.writes());
            let achieved = writes.per_second(took);
            let faults = total.skipped + writes.failed + total.compactions.failed;
            let reached = achieved >= offered * REACHED_SHARE && faults == 0 && violations.is_none();
            let verdict = if reached { "reached" } else { "NOT reached" };
            report.add(
                format!("the rate was {verdict}: {achieved:.0} of {offered} writes per second"),
                json!({ "reached": reached }),
            );
        }
        if violations.is_none() {
            let watches = objects.namespaces.get() + 1;
            let text = format!(
                "no write had a conflict, and {watches} watches received exactly the changes, in order"
            );
            report.add(text, json!({ "watches": watches }));
        }
        report.failure = violations;
        report
    }
}

impl Run {
    /// Runs the writers to the end. Returns how long they took.
    async fn write_all(self: Rc<Self>) -> Result<Duration, Failure> {
        let mut writers = JoinSet::new();
        for _ in 0..self.setup.clients {
            writers.spawn_local(Rc::clone(&self).write_when_due());
        }
        timeout(self.setup.duration + LATENESS_MAX + STALL_TIMEOUT, writers.join_all())
            .await
            .map_err(|_| Failure::Failed(format!("a write had no response for {STALL_TIMEOUT:?}")))?;
        Ok(self.began.elapsed())
    }

    async fn write_when_due(self: Rc<Self>) {
        while let Some((due, is_renewal)) = self.next_write() {
            if due > Instant::now() {
                sleep_until(due.into()).await;
            }
            if let Some(object) = self.idle_object(due, is_renewal).await {
                self.write(object, due).await;
            } else {
                self.records.borrow_mut().tally.skipped += 1;
            }
        }
    }

    /// Takes the next write from the schedule: when it is due, and whether it is a renewal.
    fn next_write(&self) -> Option<(Instant, bool)> {
        let (rate, renewals) = (self.options.rate(), u64::from(self.options.renewals));
        let number = self.scheduled.replace(self.scheduled.get() + 1);
        let (after, is_renewal) = match rate {
            0 => (self.began.elapsed(), false),
            _ => {
                (Duration::from_micros(number * 1_000_000 / rate), number % rate * renewals % rate < renewals)
            }
        };
        (after < self.setup.duration).then(|| (self.began + after, is_renewal))
    }

    /// An object that is not being written: the next node's lease, or a random pod. `None` if the write is too late.
    async fn idle_object(&self, due: Instant, is_renewal: bool) -> Option<usize> {
        let Objects { pods, nodes, .. } = self.setup.objects;
        while due.elapsed() < LATENESS_MAX {
            let object = if is_renewal {
                pods.get() + self.next_node.replace((self.next_node.get() + 1) % nodes)
            } else {
                fastrand::usize(..pods.get())
            };
            if self.revisions[object].get() != 0 {
                return Some(object);
            }
            sleep(Duration::from_millis(1)).await;
        }
        None
    }

    async fn write(&self, object: usize, due: Instant) {
        let objects = &self.setup.objects;
        let (value, previous_revision) = (objects.value(object), self.revisions[object].take());
        let change = Change { object, previous_revision, value_hash: xxh3_64(&value) };
        let sent = Instant::now();
        let written = write(&self.servers, objects.key(object), value, previous_revision).await;
        let Records { ledger, tally } = &mut *self.records.borrow_mut();
        let calls = if objects.is_lease(object) { &mut tally.renewals } else { &mut tally.updates };
        match written {
            Ok(Some(revision)) => {
                calls.record(due.elapsed());
                self.revisions[object].set(revision);
                self.latest_revision.set(self.latest_revision.get().max(revision));
                if let Some(delay) = ledger.acknowledged(revision, change, sent) {
                    tally.events.record(delay);
                }
            }
            Ok(None) => ledger.violation(format!("a conflict at {}", objects.key(object).escape_ascii())),
            Err(error) => {
                calls.fail(error.to_string());
                ledger.failed(change);
            }
        }
    }

    /// Compacts to the revision of the previous compaction's time, as an API server does. Starting after half an interval puts a
    /// full compaction within a run of two intervals.
    async fn compact(&self) -> Infallible {
        let interval = Duration::from_secs(self.options.compact_seconds.into());
        let mut ticks = interval_at((self.began + interval / 2).into(), interval);
        let mut revision = self.latest_revision.get();
        loop {
            ticks.tick().await;
            let revision = mem::replace(&mut revision, self.latest_revision.get());
            let (request, sent) = (CompactionRequest { revision, physical: false }, Instant::now());
            let compacted = self.servers.call(&request).await;
            let compactions = &mut self.records.borrow_mut().tally.compactions;
            match compacted {
                Ok(_) => compactions.record(sent.elapsed()),
                Err(error) => compactions.fail(error.to_string()),
            }
        }
    }

    /// Prints the tally of each interval, and moves it to `total`.
    async fn show_progress(&self, total: &mut Tally) -> Result<Infallible, Failure> {
        let mut ticks = interval_at((self.began + PROGRESS_INTERVAL).into(), PROGRESS_INTERVAL);
        let mut since = self.began;
        loop {
            ticks.tick().await;
            let tally = mem::take(&mut self.records.borrow_mut().tally);
            total.add(&tally);
            let took = mem::replace(&mut since, Instant::now()).elapsed();
            output::line(&format!("{:>4} s: {}", self.began.elapsed().as_secs(), tally.text(took)))?;
        }
    }

    /// Waits until all acknowledged changes have their events, or no more arrive.
    async fn await_events(&self) {
        let (mut awaited, mut changed) = (usize::MAX, Instant::now());
        while awaited > 0 && changed.elapsed() < STALL_TIMEOUT {
            sleep(POLL_INTERVAL).await;
            let now_awaited = self.records.borrow().ledger.awaited();
            if now_awaited < awaited {
                (awaited, changed) = (now_awaited, Instant::now());
            }
        }
    }
}
