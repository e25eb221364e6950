//! One server, and how each call is sent to it: most over a shared stream, the others separately.

use std::ops::Deref;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use buffa::{Message, MessageView};
use connectrpc::client::{CallOptions, ServerStream};
use connectrpc::{ConnectError, HasMessageView, JsonDeserialize};
use futures::StreamExt;
use futures::stream;
use hyper::body::Incoming;
use raftmap_proto::v1::TxnRequest;
use raftmap_proto::v1::failure::Code;
use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::tagged_response::Response;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::connection::{Connection, LongCalls};
use super::dial::Calls;
use super::endpoint::Endpoint;
use super::pending::PendingCalls;
use super::pipeline::{self, STREAM_REQUEST_BYTES_MAX};
use super::runtime::TaskRuntime;
use super::security::Secured;
use super::size::request_bytes;
use super::status::failed_call;
use crate::message_stream::MessageStream;
use crate::retry::Failed;
use crate::timeouts::server_timeout;

/// How long other servers are preferred to one that failed.
const DEPRIORITIZED_FOR: Duration = Duration::from_secs(1);

/// A server that the client knows.
pub(crate) struct Link {
    connection: Arc<Connection>,
    /// The pending calls of the shared stream. In contrast, `Calls` is an open connection with its gRPC clients.
    calls: Arc<PendingCalls>,
    runtime: Arc<TaskRuntime>,
    deprioritized_until: Mutex<Option<Instant>>,
}

impl Link {
    /// Creates a link to `endpoint`, whose tasks run on `runtime`. It connects when the first call is made. It triggers
    /// a refresh of the members through `refresh_requested`.
    pub(super) fn start(
        endpoint: Endpoint,
        secured: Option<Arc<Secured>>,
        refresh_requested: Arc<Notify>,
        runtime: &Arc<TaskRuntime>,
    ) -> Arc<Self> {
        let runtime = Arc::clone(runtime);
        let connection =
            Arc::new(Connection::new(endpoint, secured, refresh_requested, Arc::clone(&runtime)));
        let calls = Arc::new(PendingCalls::new(connection.server()));
        let link = Self { connection, calls, runtime, deprioritized_until: Mutex::new(None) };
        link.start_sending();
        Arc::new(link)
    }

    fn start_sending(&self) {
        let sending = pipeline::run(Arc::clone(&self.connection), Arc::clone(&self.calls));
        self.runtime.handle().spawn(sending);
    }

    /// Closes the connection, unless a call uses it.
    pub(super) async fn release(&self) {
        self.connection.release().await;
    }

    pub(crate) fn server(&self) -> &str {
        self.connection.server()
    }

    /// Prefers other servers for a while, because this one failed.
    pub(super) fn deprioritize(&self) {
        *self.deprioritized_until.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(Instant::now() + DEPRIORITIZED_FOR);
    }

    /// Returns whether other servers are preferred, because this one failed recently or is slow to connect.
    pub(super) fn is_deprioritized(&self) -> bool {
        let until = *self.deprioritized_until.lock().unwrap_or_else(PoisonError::into_inner);
        until.is_some_and(|until| Instant::now() < until) || self.connection.is_slow_to_connect()
    }

    /// Returns whether the server is connected.
    pub(crate) fn is_open(&self) -> bool {
        self.connection.is_open()
    }

    /// Connects, unless the server is connected.
    pub(super) async fn connect(&self) -> Result<(), Failed> {
        self.connection.calls().await.map(drop)
    }

    /// Sets whether another server has replaced this one as the leader.
    pub(super) fn set_superseded(&self, superseded: bool) {
        self.connection.set_superseded(superseded);
    }

    /// Sends a read or a write, and waits for the response until `until`.
    pub(crate) async fn send(&self, request: &Request, until: Instant) -> Result<Response, Failed> {
        // Sent separately, because the shared stream would regard the missing response as a fault.
        if let Request::Txn(txn) = request
            && txn.wait_ms > 0
        {
            return Box::pin(self.send_waiting(txn, until)).await;
        }
        if request_bytes(request) > STREAM_REQUEST_BYTES_MAX {
            // Boxed because it is rare: otherwise every call would have space for it in its own future.
            Box::pin(self.send_separately(request, until)).await
        } else {
            self.send_in_stream(request, until).await
        }
    }

    /// Sends `request` over the shared stream.
    async fn send_in_stream(&self, request: &Request, until: Instant) -> Result<Response, Failed> {
        // Restart the task that sends requests if its runtime has shut down.
        if self.calls.is_closed() && self.calls.reopen() {
            self.start_sending();
        }
        let began = Instant::now();
        let mut call = self.calls.call(request, until);
        match tokio::time::timeout_at(until, &mut call).await {
            Ok(result) => result,
            Err(_) => Err(Failed::timed_out(self.server(), call.give_up(), until - began)),
        }
    }

    /// Sends `request` as a separate call.
    async fn send_separately(&self, request: &Request, until: Instant) -> Result<Response, Failed> {
        self.call(until, async |calls, options| {
            let map = &calls.map;
            Ok(match request.clone() {
                Request::Get(get) => Response::Get(map.get_with_options(get, options).await?.into_owned()),
                Request::Put(put) => Response::Put(map.put_with_options(put, options).await?.into_owned()),
                Request::Delete(delete) => {
                    Response::Delete(map.delete_with_options(delete, options).await?.into_owned())
                }
                Request::Txn(txn) => Response::Txn(map.txn_with_options(txn, options).await?.into_owned()),
                Request::DropMap(drop_map) => {
                    Response::DropMap(map.drop_map_with_options(drop_map, options).await?.into_owned())
                }
            })
        })
        .await
    }

    /// Sends a transaction that waits at the server.
    async fn send_waiting(&self, txn: &TxnRequest, until: Instant) -> Result<Response, Failed> {
        // The wait starts when the server receives the request.
        let wait = Duration::from_millis(txn.wait_ms.into());
        let result = self.call_on(self.connection.long_calls(), until, wait, async |calls, options| {
            Ok(calls.map.txn_with_options(txn.clone(), options).await?.into_owned())
        });
        result.await.map(Response::Txn)
    }

    /// Makes a separate call, which ends at `until`.
    pub(crate) async fn call<T>(
        &self,
        until: Instant,
        call: impl AsyncFnOnce(&Calls, CallOptions) -> Result<T, ConnectError>,
    ) -> Result<T, Failed> {
        self.call_on(self.connection.calls(), until, Duration::ZERO, call).await
    }

    /// Like [`Self::call`], over the connection that `connect` returns, for a call that may `wait` at its server.
    async fn call_on<T>(
        &self,
        connect: impl Future<Output = Result<impl Deref<Target = Calls>, Failed>>,
        until: Instant,
        wait: Duration,
        call: impl AsyncFnOnce(&Calls, CallOptions) -> Result<T, ConnectError>,
    ) -> Result<T, Failed> {
        let began = Instant::now();
        let mut sent = false;
        let work = async {
            let calls = connect.await?;
            sent = true;
            let left = until.saturating_duration_since(Instant::now()).saturating_sub(wait);
            let options = CallOptions::default().with_timeout(wait + server_timeout(left));
            let result = call(&calls, options).await.map_err(|e| self.failed(&calls, &e));
            if result.is_ok() {
                calls.has_succeeded.store(true, Ordering::Relaxed);
            }
            result
        };
        match tokio::time::timeout_at(until, work).await {
            Ok(result) => result,
            Err(_) => Err(Failed::timed_out(self.server(), sent, until - began)),
        }
    }

    /// Converts the error of a call. If the first call on a connection fails because the server is overloaded, the
    /// server has no room for the connection, but another one may.
    fn failed(&self, calls: &Calls, error: &ConnectError) -> Failed {
        let failed = failed_call(self.server(), error);
        let is_full =
            failed.cause.code == Some(Code::OVERLOADED) && !calls.has_succeeded.load(Ordering::Relaxed);
        if is_full { failed.retry_elsewhere() } else { failed }
    }

    /// The connection for a separate call.
    pub(crate) async fn calls(&self) -> Result<Arc<Calls>, Failed> {
        self.connection.calls().await
    }

    /// The connection for a call that may take long.
    pub(crate) async fn long_calls(&self) -> Result<LongCalls, Failed> {
        self.connection.long_calls().await
    }

    /// The messages of a stream that was `opened` on the connection `calls`. They keep it open.
    pub(crate) fn messages<V, M>(
        &self,
        opened: Result<ServerStream<Incoming, V>, ConnectError>,
        calls: impl Deref<Target = Calls> + Send + 'static,
    ) -> Result<MessageStream<M>, Failed>
    where
        V: MessageView<'static, Owned = M> + Send + 'static,
        M: HasMessageView<View<'static> = V> + Message + JsonDeserialize + Send + 'static,
    {
        let opened = opened.map_err(|e| self.failed(&calls, &e))?;
        let messages =
            stream::unfold((opened, calls, self.server().to_owned()), async |(mut opened, calls, server)| {
                let message = match opened.message().await {
                    Ok(message) => Ok(message?.to_owned_message()),
                    Err(e) => Err(failed_call(&server, &e)),
                };
                Some((message, (opened, calls, server)))
            });
        Ok(messages.boxed())
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.calls.abandon();
    }
}
