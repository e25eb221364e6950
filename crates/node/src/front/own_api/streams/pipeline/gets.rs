//! The gets of a `Pipeline` stream. Those of one message wait for the state machine together, and share a view of it.
//! That gives 64 clients 1.3 times the rate.

use std::sync::Arc;
use std::time::Duration;

use raftmap_proto::v1::tagged_response::Response;

use super::request::{FinishedRequest, RunningRequest};
use crate::api::{Call, Checked, Failure, GetValueInput, MapsView, ReadAndWrite};
use crate::front::own_api::calls::Calls;
use crate::front::own_api::calls::authorize::CallerRights;
use crate::front::port::callers::access::Caller;
use crate::users::Rights;

/// Maximum number of gets that wait together. They are then read one after the other. A get with more than
/// `GROUP_KEYS_MAX` keys waits alone.
const GROUP_GETS_MAX: usize = 256;
const GROUP_KEYS_MAX: usize = 16;

/// Maximum difference between the deadlines of gets that wait together. The latest deadline applies to all of them.
const GROUP_DEADLINE_SPREAD_MAX: Duration = Duration::from_millis(10);

pub(super) type RunningGet = (RunningRequest, Checked<GetValueInput>);

/// Splits the gets of a message into groups that wait together. Most messages then need one wait and one view of the
/// state.
pub(super) fn groups(gets: Vec<RunningGet>) -> Vec<Vec<RunningGet>> {
    let mut groups: Vec<Vec<RunningGet>> = Vec::new();
    for (running, get) in gets {
        let last = groups.last_mut().filter(|group| group.len() < GROUP_GETS_MAX);
        match last.filter(|group| group.first().is_some_and(|(_, first)| wait_together(first, &get))) {
            Some(group) => group.push((running, get)),
            None => groups.push(vec![(running, get)]),
        }
    }
    groups
}

/// Whether `get` may wait together with the earlier `first`.
fn wait_together(first: &Checked<GetValueInput>, get: &Checked<GetValueInput>) -> bool {
    let (first, get) = (first.input(), get.input());
    let is_simple = |get: &GetValueInput| get.call.trace.is_none() && get.get.keys.len() <= GROUP_KEYS_MAX;
    let (deadline, first_deadline) = (get.call.deadline, first.call.deadline);
    is_simple(first)
        && is_simple(get)
        && first.options == get.options
        && (first_deadline..=first_deadline + GROUP_DEADLINE_SPREAD_MAX).contains(&deadline)
}

/// The result of waiting for a group of gets.
pub(super) enum Waited {
    Finished(FinishedRequest),
    Readable(MapsView, Group),
    /// The gets go on one by one.
    Separate(Group),
}

/// Gets that wait together, with the rights of their caller at the time of their arrival.
pub(super) struct Group {
    pub(super) rights: Result<Arc<Rights>, Failure>,
    pub(super) gets: Vec<RunningGet>,
}

/// Waits until the state machine has reached the index at which the gets may read.
pub(super) async fn wait<N: ReadAndWrite>(calls: Arc<Calls<N>>, caller: Caller, mut group: Group) -> Waited {
    if let [(_, first), .., (_, last)] = &group.gets[..]
        && let Ok(rights) = &group.rights
    {
        let (first, last) = (first.input(), last.input());
        let call = Call { deadline: last.call.deadline, ..first.call.clone() };
        let node = calls.node.authorize(CallerRights { caller: &caller, rights });
        let failure = match node.open_view(first.options, call.clone()).await {
            Ok(Some(view)) => return Waited::Readable(view, group),
            Ok(None) => match node.confirm_gets(first.options, call).await {
                Ok(true) => {
                    let gets = group.gets.into_iter().map(|(running, get)| (running, get.confirmed()));
                    return Waited::Separate(Group { gets: gets.collect(), ..group });
                }
                Ok(false) => return Waited::Separate(group),
                Err(failure) => failure,
            },
            Err(failure) => failure,
        };
        // This view fails each get of the group with the same error.
        return Waited::Readable(Box::new(move |_, _| Err(failure.clone())), group);
    }
    match group.gets.pop() {
        Some((running, get)) if group.gets.is_empty() => {
            Waited::Finished(read_alone(&calls, &caller, &group.rights, running, get).await)
        }
        last => {
            group.gets.extend(last);
            Waited::Separate(group)
        }
    }
}

async fn read_alone<N: ReadAndWrite>(
    calls: &Calls<N>,
    caller: &Caller,
    rights: &Result<Arc<Rights>, Failure>,
    running: RunningRequest,
    get: Checked<GetValueInput>,
) -> FinishedRequest {
    let RunningRequest { tag, kind, bytes, request_id, arrival, returned: _ } = running;
    let read = async {
        let rights = rights.as_ref().map_err(Clone::clone)?;
        calls.get(CallerRights { caller, rights }, get).await
    };
    let result = calls.observed(kind, caller, &request_id, &arrival, read).await;
    FinishedRequest { tag, kind, bytes, result: result.map(Response::Get) }
}
