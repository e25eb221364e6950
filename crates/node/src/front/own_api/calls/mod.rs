//! The steps that the calls of `map.proto` and `cluster.proto` share.
//!
//! A call starts from what the gate has `admitted`. `convert` translates its messages, `authorize` restricts it to
//! the caller's keys, and `sizes` counts the memory of its response.

pub(super) mod admitted;
pub(super) mod authorize;
pub(crate) mod convert;
pub(crate) mod convert_maps;
mod map_rights;
pub(super) mod sizes;

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use connectrpc::{RequestContext, Response, ServiceResult};
use raftmap_proto::v1;
use raftmap_state::Answer;
use raftmap_state::validate::InvalidRequest;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use self::admitted::Admitted;
use self::authorize::{CallerRights, ProtectedNode};
use self::sizes::Counted;
use crate::api::{Checked, Code, Failure, FailureOutcome, GetValueInput, MapsView, ReadAndWrite, WriteInput};
use crate::front::port::arrival::Arrival;
use crate::front::port::callers::access::Caller;
use crate::front::port::config::ClientPortConfig;
use crate::front::port::memory::budget::{Budget, Reservation};
use crate::front::port::meters::{Kind, Meters};
use crate::front::port::status;
use crate::observe::traces::Tracer;

/// The state that all calls share.
pub(crate) struct Calls<N> {
    pub(crate) node: ProtectedNode<N>,
    pub(crate) config: Arc<ClientPortConfig>,
    pub(crate) meters: Arc<Meters>,
    /// Limits concurrent scans, each of which holds a snapshot.
    pub(crate) scans: Arc<Budget>,
    /// Further snapshots for scans at their client's pace, which must not take those of short scans for hours.
    pub(crate) loops: Arc<Budget>,
    /// Limits the scans that wait for memory, each of which holds a large page.
    pub(crate) waiting_scans: Arc<Semaphore>,
    pub(crate) watches: Arc<Semaphore>,
    /// Memory for the unsent messages of watches. It is separate from that of requests, so that slow watchers do not
    /// block requests.
    pub(crate) watch_budget: Arc<Budget>,
    /// Limits concurrent backups, each of which holds a snapshot.
    pub(crate) backups: Arc<Semaphore>,
    /// Cancelled when the server stops. Streams then accept no more requests.
    pub(crate) stop: CancellationToken,
}

impl<N: ReadAndWrite> Calls<N> {
    pub(crate) async fn get(
        &self,
        caller_rights: CallerRights<'_>,
        input: Checked<GetValueInput>,
    ) -> Result<v1::GetResponse, Failure> {
        let request_id = input.input().call.request_id.clone();
        Ok(convert::get_response(request_id, self.node.authorize(caller_rights).get_value(input).await?))
    }

    /// Like [`Self::get`], but reads from an existing view.
    pub(crate) fn get_from_view(
        &self,
        caller_rights: CallerRights<'_>,
        view: &MapsView,
        input: &Checked<GetValueInput>,
    ) -> Result<v1::GetResponse, Failure> {
        let answer = self.node.authorize(caller_rights).get_value_in(view, input)?;
        Ok(convert::get_response(input.input().call.request_id.clone(), answer))
    }

    /// Executes a write.
    pub(crate) async fn write(
        &self,
        caller_rights: CallerRights<'_>,
        input: Checked<WriteInput>,
        wait: Duration,
    ) -> Result<Answer, Failure> {
        let node = self.node.authorize(caller_rights);
        let write = pin!(node.write(input, wait));
        if wait.is_zero() { write.await } else { Box::pin(self.unless_stopped(write)).await }
    }

    /// Fails a waiting write when the server stops.
    pub(crate) async fn unless_stopped<T>(
        &self,
        write: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            done = write => done,
            () = self.stop.cancelled() => {
                let reason = "this server is shutting down: retry on another server";
                Err(Failure::unknown(Code::ShuttingDown, reason))
            }
        }
    }

    /// Returns one page, up to the size limit of responses. Its snapshot is released when this returns.
    pub(crate) async fn scan_page(
        &self,
        caller_rights: CallerRights<'_>,
        request: v1::ScanRequest,
        arrival: &Arrival,
    ) -> Result<v1::ScanResponse, Failure> {
        if request.elements {
            let reason = "needs Scan, because a page could end within the elements of a key";
            return Err(InvalidRequest::Number { field: "elements", reason }.into());
        }
        let limits = self.node.limits();
        let input = convert::scan(request, limits.answer_bytes_max, arrival, limits)?;
        let (map, range) = (input.map().clone(), input.input().scan.clone());
        let request_id = input.input().call.request_id.clone();
        let mut cursor = self.node.authorize(caller_rights).cursor(input).await?;
        let page = cursor.page(limits.answer_bytes_max).await;
        caller_rights.caller.check_scan(&map, &range)?;
        Ok(convert::scan_response(request_id, page?))
    }

    pub(crate) async fn status(
        &self,
        caller_rights: CallerRights<'_>,
        request: v1::StatusRequest,
        arrival: &Arrival,
    ) -> Result<v1::StatusResponse, Failure> {
        let call = convert::call(request.request_id, arrival)?;
        let request_id = call.request_id.clone();
        Ok(v1::StatusResponse { request_id, ..self.node.authorize(caller_rights).status(call).await? })
    }

    /// The deadline and trace of a call.
    pub(crate) fn arrival(&self, ctx: &RequestContext, request_id: &str) -> Arrival {
        let traceparent = || ctx.headers().get("traceparent").and_then(|value| value.to_str().ok());
        Arrival::new(&self.config.tracer, Admitted::of(ctx).deadline, traceparent, request_id)
    }

    /// Runs a request, and records it in metrics, logs and traces.
    pub(crate) async fn observed<T>(
        &self,
        kind: Kind,
        caller: &Caller,
        request_id: &str,
        arrival: &Arrival,
        request: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let mut running_call =
            RunningCall { tracer: &self.config.tracer, kind, request_id, arrival: Some(arrival) };
        let result = request.await;
        running_call.arrival = None;
        self.observe(kind, caller, request_id, arrival, result.as_ref().err());
        result
    }

    /// Records a finished request in metrics, logs and traces.
    pub(crate) fn observe(
        &self,
        kind: Kind,
        caller: &Caller,
        request_id: &str,
        arrival: &Arrival,
        failure: Option<&Failure>,
    ) {
        match failure {
            None => self.meters.answered(kind, caller, request_id, arrival.since),
            Some(failure) => self.meters.failed(kind, caller, request_id, failure),
        }
        arrival.answered(&self.config.tracer, kind.name(), request_id, failure);
    }

    /// Runs an operator's request, and records it in the audit log.
    pub(crate) async fn audited<T>(
        &self,
        kind: Kind,
        ctx: &RequestContext,
        request_id: &str,
        about: String,
        request: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let result = request.await;
        self.meters.admin(kind, caller(ctx), request_id, &about, result.as_ref().err());
        result
    }

    /// Like [`Self::observed`], for unary calls. The response is counted until it is sent.
    ///
    /// `request` is pinned by the caller, because each `async fn` that took it by value would hold two copies of it.
    pub(crate) async fn unary<T: Counted>(
        &self,
        kind: Kind,
        ctx: &RequestContext,
        request_id: &str,
        arrival: &Arrival,
        request: Pin<&mut impl Future<Output = Result<T, Failure>>>,
    ) -> ServiceResult<T> {
        let Admitted { caller, share, .. } = Admitted::of(ctx);
        let held = async {
            let answer = request.await?;
            share.grow(answer.counted_bytes()).map_err(|failure| unsent(kind, failure))?;
            Ok(answer)
        };
        let result = self.observed(kind, caller, request_id, arrival, held).await;
        result.map(Response::new).map_err(|failure| status::error(&failure))
    }
}

/// A running request. It is dropped early if its caller disconnects; this ends its span then.
struct RunningCall<'a> {
    tracer: &'a Tracer,
    kind: Kind,
    request_id: &'a str,
    arrival: Option<&'a Arrival>,
}

impl Drop for RunningCall<'_> {
    fn drop(&mut self) {
        if let Some(arrival) = self.arrival {
            arrival.cancelled(self.tracer, self.kind.name(), self.request_id);
        }
    }
}

/// The failure for a request that ran, but whose response could not be kept. The client can retry it, and must use the
/// same session tag for a write.
pub(crate) fn unsent(kind: Kind, failure: Failure) -> Failure {
    let outcome = if kind.is_read() { FailureOutcome::NotApplied } else { FailureOutcome::Unknown };
    Failure { outcome, ..failure }
}

/// The caller of a request.
pub(crate) fn caller(ctx: &RequestContext) -> &Caller {
    &Admitted::of(ctx).caller
}

/// The caller of a request, and its rights.
pub(crate) fn caller_rights(ctx: &RequestContext) -> CallerRights<'_> {
    let Admitted { caller, rights, .. } = Admitted::of(ctx);
    CallerRights { caller, rights }
}

/// The memory that is reserved for the request and its response.
pub(crate) fn share(ctx: &RequestContext) -> &Arc<Reservation> {
    &Admitted::of(ctx).share
}
