//! The way of a command from its client to a lane or a link, as in [`crate::run::run`] and [`crate::run::wait_here`].

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use raftmap_redis_data::command::Wait;
use tokio_util::sync::CancellationToken;

use super::call::Call;
use super::server::Server;
use crate::run::blocked::Place;
use crate::run::execute::Replies;
use crate::unit::{Task, Unit, UnitResult};

pub(super) fn wait_of(unit: &Unit) -> Option<Wait> {
    unit.steps().next()?.wait()
}

pub(super) async fn of_client(server: Rc<RefCell<Server>>, call: Rc<Call>) -> UnitResult {
    if wait_of(&call.unit).is_some() {
        let link = server.borrow().link.clone();
        if let Some(link) = link
            && let Some(result) = link.wait(0, &call.unit, &call.leave).await
        {
            return result;
        }
        return wait_here(&server, &call, &call.unit, &call.leave).await;
    }
    loop {
        let link = server.borrow_mut().link_for(&call.unit);
        if let Some(link) = link
            && let Some(mut results) = link.run(0, std::slice::from_ref(&call.unit)).await
        {
            return results.remove(0);
        }
        let replies = server.borrow_mut().submit(&call.unit, Some(&call), true);
        if let Ok(replies) = replies.await {
            return Ok(replies);
        }
    }
}

/// Runs a unit that is not forwarded.
pub(super) async fn run_here(server: &RefCell<Server>, call: Option<&Rc<Call>>, unit: &Arc<Unit>) -> Replies {
    let replies = server.borrow_mut().submit(unit, call, false);
    replies.await.expect("it stays in its lane")
}

pub(super) async fn wait_here(
    server: &RefCell<Server>,
    call: &Rc<Call>,
    unit: &Arc<Unit>,
    leave: &CancellationToken,
) -> UnitResult {
    let wait = wait_of(unit).expect("the command blocks");
    let (place, served) = Place::take(&server.borrow().waiters, unit, &wait);
    server.borrow_mut().waiting.insert(place.id, Rc::clone(call));
    let waiting = async move {
        let place = place;
        run_here(server, None, &place.first).await;
        server.borrow_mut().watch(&wait.keys);
        let wake = Arc::new(Unit::of(Task::Wake { keys: wait.keys, new: None }));
        while leave.run_until_cancelled(place.missed.notified()).await.is_some() {
            leave.run_until_cancelled(run_here(server, None, &wake)).await;
        }
        Ok(None)
    };
    served.or(waiting).await
}
