//! Checks calls whose outcome is known against the list of changes and against real time.

use std::collections::BTreeSet;

use super::execute::execute;
use super::history::{Call, Operation, Outcome, Reply, Request, Response};
use super::leases::Leases;
use super::store::Store;
use super::timeline::Timeline;
use super::verdict::Summary;

pub(super) struct Checker<'a> {
    store: &'a Store<'a>,
    timeline: &'a Timeline,
    leases: &'a Leases,
    /// The revisions of acknowledged writes.
    claimed: BTreeSet<i64>,
}

impl<'a> Checker<'a> {
    pub(super) fn new(store: &'a Store<'a>, timeline: &'a Timeline, leases: &'a Leases) -> Self {
        Self { store, timeline, leases, claimed: BTreeSet::new() }
    }

    /// Checks a call, and counts it.
    pub(super) fn check(&mut self, call: &Call, summary: &mut Summary) -> Result<(), String> {
        match (&call.request, &call.outcome) {
            (Request::Kv(operation), Outcome::Done(Reply::Kv { revision, response })) => {
                *(if is_write(response) { &mut summary.writes } else { &mut summary.reads }) += 1;
                self.check_operation(call.start, operation, *revision, response)
            }
            (Request::Revoke(lease), Outcome::Done(Reply::Revoked { revision })) => {
                self.store.require(*revision)?;
                match self.store.is_lease_used_from(*lease, *revision) {
                    true => {
                        Err(format!("lease {lease} is revoked at revision {revision}, but still has keys"))
                    }
                    false => Ok(()),
                }
            }
            (Request::Grant(_) | Request::Renew(_), Outcome::Done(Reply::Lease { .. })) => Ok(()),
            (_, Outcome::Done(reply)) => Err(format!("{reply:?} is no response to this request")),
            (request, Outcome::LeaseNotFound) => match self.leases.can_be_missing(request, call.end) {
                true => Ok(()),
                false => Err("the lease was not found, but it cannot have ended yet".to_owned()),
            },
            (_, Outcome::Unknown(_)) => {
                summary.unknown += 1;
                Ok(())
            }
            (_, Outcome::Unexpected(error)) => Err(format!("an unexpected error: {error}")),
        }
    }

    fn check_operation(
        &mut self,
        start: u64,
        operation: &Operation,
        revision: i64,
        response: &Response,
    ) -> Result<(), String> {
        let is_write = is_write(response);
        let base = revision - i64::from(is_write);
        self.store.require(revision)?;
        let known = self.timeline.revision_before(start);
        if base < known {
            return Err(format!("the call saw revision {base}, but {known} was returned before it started"));
        }
        let (expected, events) = execute(self.store, base, operation);
        if *response != expected {
            return Err(format!("the response is {response:?}, but revision {base} gives {expected:?}"));
        }
        if !is_write {
            return Ok(());
        }
        let listed = self.store.events(revision);
        if events != listed {
            return Err(format!("the write causes {events:?}, but revision {revision} has {listed:?}"));
        }
        match self.claimed.insert(revision) {
            true => Ok(()),
            false => Err(format!("another write has revision {revision}, too")),
        }
    }

    /// The revisions that no acknowledged write explains.
    pub(super) fn unclaimed(&self) -> impl Iterator<Item = i64> {
        self.store.changed().filter(|revision| !self.claimed.contains(revision))
    }
}

fn is_write(response: &Response) -> bool {
    match response {
        Response::Range { .. } => false,
        Response::Put { .. } => true,
        Response::Delete { deleted, .. } => *deleted > 0,
        Response::Txn { responses, .. } => responses.iter().any(is_write),
    }
}
