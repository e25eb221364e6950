//! `Count`: streams the growing number of keys in one snapshot.

use std::sync::Arc;

use connectrpc::ServiceStream;
use futures::StreamExt;
use raftmap_proto::v1;

use super::scan::take_place;
use crate::api::{Failure, ReadAndWrite};
use crate::front::own_api::calls::authorize::CallerRights;
use crate::front::own_api::calls::{Calls, convert};
use crate::front::port::arrival::Arrival;
use crate::front::port::callers::access::Caller;
use crate::front::port::memory::budget::Reservation;
use crate::front::port::meters::Kind;
use crate::front::port::status;

pub(crate) async fn open<N: ReadAndWrite>(
    calls: &Calls<N>,
    caller: &Caller,
    request: v1::CountRequest,
    arrival: &Arrival,
    share: &Reservation,
) -> Result<ServiceStream<v1::CountResponse>, Failure> {
    let input = convert::count(request, arrival, calls.node.limits())?;
    let place = take_place(calls, &share.stall)?;
    let (map, range) = (input.map().clone(), input.input().scan.clone());
    let request_id = input.input().call.request_id.clone();
    let cursor =
        calls.node.authorize(CallerRights { caller, rights: &*caller.rights()? }).cursor(input).await?;
    let (caller, meters) = (caller.clone(), Arc::clone(&calls.meters));
    Ok(Box::pin(cursor.counts().map(move |count| {
        let _place = &place;
        // Checked for each message, because rights may have changed during the count.
        let count = count.and_then(|count| caller.check_scan(&map, &range).map(|()| count));
        let count = count.inspect_err(|failure| meters.failed(Kind::Count, &caller, &request_id, failure));
        count.map(|it| convert::count_response(request_id.clone(), it)).map_err(|it| status::error(&it))
    })))
}
