//! A small real server with sockets, HTTP/2 and the generated services. Tests script what it does with each request.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;

use connectrpc::{
    Chain, ConnectError, ConnectRpcService, ErrorCode, ErrorDetail, InboundStream, RequestContext,
    ServiceRequest, ServiceResult, ServiceStream,
};
use futures::StreamExt;
use futures::stream;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use raftmap_proto::v1::failure::Code;
use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::tagged_response::Response;
use raftmap_proto::v1::{
    AddMemberRequest, AddMemberResponse, BackupRequest, BackupResponse, Cluster, ClusterServer, CountRequest,
    CountResponse, DeleteRequest, DeleteResponse, DropMapRequest, DropMapResponse, Failure, GetRequest,
    GetResponse, Map, MapServer, MapsRequest, MapsResponse, Member, MembersRequest, MembersResponse,
    OpenSessionRequest, OpenSessionResponse, PipelineRequest, PipelineResponse, PutRequest, PutResponse,
    Ranges, RangesServer, ReadRequest, RemoveMemberRequest, RemoveMemberResponse, ScanRequest, ScanResponse,
    StatusRequest, StatusResponse, TaggedRequest, TaggedResponse, TxnRequest, TxnResponse, WatchRequest,
    WatchResponse,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio_rustls::TlsAcceptor;

use crate::world::World;

/// What a server does with a request.
#[derive(Clone, Debug)]
pub enum Act {
    /// Applies it and responds.
    Apply,
    /// Applies it, and closes the connection before the response.
    ApplyAndCut,
    /// Closes the connection.
    Cut,
    /// Never responds.
    Ignore,
    /// Applies it, but never responds.
    ApplyAndIgnore,
    /// Waits until the server is released, then applies it and responds. A watch starts, and nothing changes.
    Hold,
    /// Responds with a failure.
    Fail(Failure),
}

/// A request as passed to the script.
pub enum Incoming {
    Members,
    OpenSession,
    Request,
    Scan,
    Watch,
}

type Script = dyn Fn(&Incoming) -> Act + Send + Sync;

/// A received request.
#[derive(Clone, Debug)]
pub struct Received {
    /// Whether it arrived over the shared stream, or as a separate call.
    pub in_stream: bool,
    pub timeout_ms: u32,
    pub request: Request,
}

struct State {
    world: Arc<Mutex<World>>,
    script: Mutex<Arc<Script>>,
    received: Mutex<Vec<Received>>,
    batches: Mutex<Vec<usize>>,
    members: Mutex<MembersResponse>,
    members_asked: AtomicBool,
    first_page_bytes: AtomicU32,
    streams: AtomicUsize,
    open_streams: AtomicUsize,
    /// The number of open connections.
    connections: AtomicUsize,
    released: watch::Sender<bool>,
    /// The messages for each of the next watches. All but the last watch end after their messages.
    watches: Mutex<VecDeque<Vec<WatchResponse>>>,
    watched: Mutex<Vec<WatchRequest>>,
    /// Notified to close all connections.
    cut: watch::Sender<()>,
    /// Notified to send GOAWAY on all connections.
    retired: watch::Sender<()>,
    /// Holds the port of a server that was stopped.
    reserved_port: Mutex<Option<TcpSocket>>,
}

pub struct Server {
    pub address: SocketAddr,
    state: Arc<State>,
    accepting: AbortHandle,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

impl Server {
    pub async fn start(world: &Arc<Mutex<World>>) -> Self {
        Self::start_with(world, None).await
    }

    pub async fn start_with(world: &Arc<Mutex<World>>, tls: Option<TlsAcceptor>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let members = MembersResponse {
            term: 1,
            members: vec![Member { id: 1, client_address: address.to_string(), ..Member::default() }],
            ..MembersResponse::default()
        };
        let state = Arc::new(State {
            world: Arc::clone(world),
            script: Mutex::new(Arc::new(|_: &Incoming| Act::Apply)),
            received: Mutex::default(),
            batches: Mutex::default(),
            members: Mutex::new(members),
            members_asked: AtomicBool::new(false),
            first_page_bytes: AtomicU32::new(0),
            streams: AtomicUsize::new(0),
            open_streams: AtomicUsize::new(0),
            connections: AtomicUsize::new(0),
            released: watch::Sender::new(false),
            watches: Mutex::default(),
            watched: Mutex::default(),
            cut: watch::Sender::new(()),
            retired: watch::Sender::new(()),
            reserved_port: Mutex::default(),
        });
        let accepting = tokio::spawn(accept(listener, Arc::clone(&state), tls)).abort_handle();
        Self { address, state, accepting }
    }

    pub fn address(&self) -> String {
        self.address.to_string()
    }

    /// Handles requests with this script from now on.
    pub fn script(&self, script: impl Fn(&Incoming) -> Act + Send + Sync + 'static) {
        *self.state.script.lock().unwrap() = Arc::new(script);
    }

    /// Handles the next reads and writes with these acts, and all later ones normally.
    pub fn script_requests(&self, acts: impl IntoIterator<Item = Act>) {
        let acts: Mutex<VecDeque<Act>> = Mutex::new(acts.into_iter().collect());
        self.script(move |incoming| match incoming {
            Incoming::Request => acts.lock().unwrap().pop_front().unwrap_or(Act::Apply),
            _ => Act::Apply,
        });
    }

    /// Sets the response to requests for the members.
    pub fn set_members(&self, members: MembersResponse) {
        *self.state.members.lock().unwrap() = members;
    }

    /// Sets the messages for the next watches. All but the last watch end after their messages.
    pub fn script_watches(&self, watches: impl IntoIterator<Item = Vec<WatchResponse>>) {
        *self.state.watches.lock().unwrap() = watches.into_iter().collect();
    }

    pub fn watched(&self) -> Vec<WatchRequest> {
        self.state.watched.lock().unwrap().clone()
    }

    pub fn received(&self) -> Vec<Received> {
        self.state.received.lock().unwrap().clone()
    }

    /// The number of requests in each message of a stream.
    pub fn batches(&self) -> Vec<usize> {
        self.state.batches.lock().unwrap().clone()
    }

    /// Responds to all requests that are held back, now and later.
    pub fn release(&self) {
        self.state.released.send_replace(true);
    }

    /// Closes all connections.
    pub fn cut(&self) {
        self.state.cut.send_replace(());
    }

    /// Lets the open calls of all connections finish, and accepts no further ones there, as a proxy does.
    pub fn retire_connections(&self) {
        self.state.retired.send_replace(());
    }

    /// How many streams were opened.
    pub fn streams(&self) -> usize {
        self.state.streams.load(Ordering::Relaxed)
    }

    /// How many streams are open.
    pub fn open_streams(&self) -> usize {
        self.state.open_streams.load(Ordering::Relaxed)
    }

    /// How many connections are open.
    pub fn connections(&self) -> usize {
        self.state.connections.load(Ordering::Relaxed)
    }

    /// What the last `Ranges/Read` began with.
    pub fn first_page_bytes(&self) -> u32 {
        self.state.first_page_bytes.load(Ordering::Relaxed)
    }

    pub fn was_asked_for_members(&self) -> bool {
        self.state.members_asked.load(Ordering::Relaxed)
    }

    /// Closes all connections and accepts no more. When this returns, the port is closed, and stays reserved.
    pub async fn stop(&self) {
        self.accepting.abort();
        while !self.accepting.is_finished() {
            tokio::task::yield_now().await;
        }
        let reserved_port = TcpSocket::new_v4().unwrap();
        reserved_port.set_reuseaddr(true).unwrap();
        reserved_port.bind(self.address).unwrap();
        *self.state.reserved_port.lock().unwrap() = Some(reserved_port);
    }
}

async fn accept(listener: TcpListener, state: Arc<State>, tls: Option<TlsAcceptor>) {
    let mut connections = JoinSet::new();
    loop {
        let (tcp, _) = listener.accept().await.unwrap();
        connections.spawn(serve_tcp(tcp, Arc::clone(&state), tls.clone()));
        while connections.try_join_next().is_some() {}
    }
}

/// Counts as an open connection until it is dropped.
struct OpenConnection(Arc<State>);

impl OpenConnection {
    fn new(state: &Arc<State>) -> Self {
        state.connections.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(state))
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

async fn serve_tcp(tcp: TcpStream, state: Arc<State>, tls: Option<TlsAcceptor>) -> io::Result<()> {
    let _open = OpenConnection::new(&state);
    tcp.set_nodelay(true)?;
    match tls {
        Some(tls) => serve(tls.accept(tcp).await?, state).await,
        None => serve(tcp, state).await,
    }
    Ok(())
}

async fn serve(io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, state: Arc<State>) {
    let (mut all_cut, mut retired) = (state.cut.subscribe(), state.retired.subscribe());
    let this_cut = Arc::new(Notify::new());
    let handler = Arc::new(Handler { state, cut: Arc::clone(&this_cut) });
    let rare =
        Chain(RangesServer::from_arc(Arc::clone(&handler)), ClusterServer::from_arc(Arc::clone(&handler)));
    let services = Chain(MapServer::from_arc(handler), rare);
    let service = TowerToHyperService::new(ConnectRpcService::new(services));
    let connection = http2::Builder::new(TokioExecutor::new())
        .adaptive_window(false)
        .initial_stream_window_size(1 << 20)
        .initial_connection_window_size(16 << 20)
        .serve_connection(TokioIo::new(io), service);
    let serving = async {
        let mut connection = std::pin::pin!(connection);
        tokio::select! {
            served = &mut connection => return served,
            _ = retired.changed() => connection.as_mut().graceful_shutdown(),
        }
        connection.await
    };
    tokio::select! {
        _ = serving => {}
        () = this_cut.notified() => {}
        _ = all_cut.changed() => {}
    }
}

/// The services on one connection.
struct Handler {
    state: Arc<State>,
    cut: Arc<Notify>,
}

fn refused(failure: &Failure) -> ConnectError {
    let detail = ErrorDetail::from_message("raftmap.v1.Failure", failure);
    ConnectError::new(ErrorCode::FailedPrecondition, failure.reason.clone()).with_detail(detail)
}

impl Handler {
    fn act(&self, incoming: &Incoming) -> Act {
        let script = Arc::clone(&self.state.script.lock().unwrap());
        script(incoming)
    }

    /// Returns `None` if there is no response.
    async fn answer(&self, act: Act, work: impl FnOnce(&mut World) -> Response) -> Option<Response> {
        let world = || self.state.world.lock().unwrap();
        match act {
            Act::Apply => return Some(work(&mut world())),
            Act::ApplyAndCut => {
                work(&mut world());
                self.cut.notify_one();
            }
            Act::Cut => self.cut.notify_one(),
            Act::Ignore => {}
            Act::ApplyAndIgnore => drop(work(&mut world())),
            Act::Hold => {
                let released = self.state.released.subscribe().wait_for(|released| *released).await.is_ok();
                assert!(released, "the state outlives its connections");
                return Some(work(&mut world()));
            }
            Act::Fail(failure) => return Some(Response::Failure(failure)),
        }
        None
    }

    async fn answer_request(&self, in_stream: bool, timeout_ms: u32, request: Request) -> Option<Response> {
        let act = self.act(&Incoming::Request);
        let received = Received { in_stream, timeout_ms, request: request.clone() };
        self.state.received.lock().unwrap().push(received);
        self.answer(act, |world| world.apply(&request)).await
    }

    /// One page for each entry.
    fn pages(&self, scan: &ScanRequest) -> ServiceResult<ServiceStream<ScanResponse>> {
        let act = self.act(&Incoming::Scan);
        if let Act::Fail(failure) = &act {
            return Err(refused(failure));
        }
        let world = self.state.world.lock().unwrap();
        let revision = world.revision;
        let all = world.scan(scan);
        drop(world);
        let count = if scan.limit == 0 { all.len() } else { all.len().min(scan.limit as usize) };
        let mut pages: Vec<_> = all[..count]
            .iter()
            .map(|entry| ScanResponse { revision, entries: vec![entry.clone()], ..ScanResponse::default() })
            .collect();
        pages.push(ScanResponse { revision, done: true, more: count < all.len(), ..ScanResponse::default() });
        let mut pages: Vec<Result<ScanResponse, ConnectError>> = pages.into_iter().map(Ok).collect();
        if matches!(act, Act::Ignore) {
            // Half of a scan, which ends as if it were complete.
            pages.truncate(1);
        }
        if matches!(act, Act::Cut) {
            // Half of a scan: one page, and then the snapshot is lost.
            pages.truncate(1);
            pages.push(Err(refused(&crate::world::not_applied(Code::SCAN_LOST))));
        }
        // One page, and the others after the release.
        let later = if matches!(act, Act::Hold) { pages.split_off(1) } else { Vec::new() };
        let mut released = self.state.released.subscribe();
        let later = stream::once(async move {
            if !later.is_empty() {
                released.wait_for(|released| *released).await.ok();
            }
            stream::iter(later)
        });
        connectrpc::Response::stream_ok(stream::iter(pages).chain(later.flatten()))
    }

    /// Handles a request that arrived as a separate call, not over the shared stream.
    async fn call(&self, ctx: &RequestContext, request: Request) -> Result<Response, ConnectError> {
        let timeout_ms = ctx.time_remaining().map_or(0, |left| u32::try_from(left.as_millis()).unwrap());
        match self.answer_request(false, timeout_ms, request).await {
            Some(Response::Failure(failure)) => Err(refused(&failure)),
            Some(response) => Ok(response),
            None => futures::future::pending().await,
        }
    }
}

#[allow(refining_impl_trait)]
impl Map for Handler {
    async fn get(
        &self,
        ctx: RequestContext,
        get: ServiceRequest<'_, GetRequest>,
    ) -> ServiceResult<GetResponse> {
        let Response::Get(got) = self.call(&ctx, Request::Get(get.to_owned_message())).await? else {
            panic!()
        };
        Ok(got.into())
    }

    async fn put(
        &self,
        ctx: RequestContext,
        put: ServiceRequest<'_, PutRequest>,
    ) -> ServiceResult<PutResponse> {
        let Response::Put(put) = self.call(&ctx, Request::Put(put.to_owned_message())).await? else {
            panic!()
        };
        Ok(put.into())
    }

    async fn delete(
        &self,
        ctx: RequestContext,
        delete: ServiceRequest<'_, DeleteRequest>,
    ) -> ServiceResult<DeleteResponse> {
        let request = Request::Delete(delete.to_owned_message());
        let Response::Delete(delete) = self.call(&ctx, request).await? else { panic!() };
        Ok(delete.into())
    }

    async fn txn(
        &self,
        ctx: RequestContext,
        txn: ServiceRequest<'_, TxnRequest>,
    ) -> ServiceResult<TxnResponse> {
        let Response::Txn(txn) = self.call(&ctx, Request::Txn(txn.to_owned_message())).await? else {
            panic!()
        };
        Ok(txn.into())
    }

    async fn drop_map(
        &self,
        ctx: RequestContext,
        drop_map: ServiceRequest<'_, DropMapRequest>,
    ) -> ServiceResult<DropMapResponse> {
        let request = Request::DropMap(drop_map.to_owned_message());
        let Response::DropMap(dropped) = self.call(&ctx, request).await? else { panic!() };
        Ok(dropped.into())
    }

    async fn maps(
        &self,
        _: RequestContext,
        _: ServiceRequest<'_, MapsRequest>,
    ) -> ServiceResult<MapsResponse> {
        let has_keys = !self.state.world.lock().unwrap().entries.is_empty();
        let maps = has_keys.then(String::new).into_iter().collect();
        Ok(MapsResponse { maps, ..MapsResponse::default() }.into())
    }

    async fn import_etcd(
        &self,
        _: RequestContext,
        _: ServiceRequest<'_, raftmap_proto::v1::ImportEtcdRequest>,
    ) -> ServiceResult<raftmap_proto::v1::ImportEtcdResponse> {
        Err(ConnectError::unimplemented("no test imports keys"))
    }

    async fn scan(
        &self,
        _: RequestContext,
        _: ServiceRequest<'_, ScanRequest>,
    ) -> ServiceResult<ServiceStream<ScanResponse>> {
        Err(ConnectError::unimplemented("the client does not use it"))
    }

    async fn scan_page(
        &self,
        _: RequestContext,
        _: ServiceRequest<'_, ScanRequest>,
    ) -> ServiceResult<ScanResponse> {
        Err(ConnectError::unimplemented("the client does not use it"))
    }

    async fn watch(
        &self,
        _: RequestContext,
        watch: ServiceRequest<'_, WatchRequest>,
    ) -> ServiceResult<ServiceStream<WatchResponse>> {
        match self.act(&Incoming::Watch) {
            // As a stream, because without one the error would have no detail.
            Act::Fail(failure) => {
                return connectrpc::Response::stream_ok(stream::iter([Err(refused(&failure))]));
            }
            Act::Hold => {
                let first = WatchResponse { reset: true, through: 1, ..WatchResponse::default() };
                return connectrpc::Response::stream_ok(stream::iter([Ok(first)]).chain(stream::pending()));
            }
            _ => {}
        }
        self.state.watched.lock().unwrap().push(watch.to_owned_message());
        let mut watches = self.state.watches.lock().unwrap();
        let messages = stream::iter(watches.pop_front().unwrap_or_default().into_iter().map(Ok));
        match watches.is_empty() {
            true => connectrpc::Response::stream_ok(messages.chain(stream::pending())),
            false => connectrpc::Response::stream_ok(messages),
        }
    }

    async fn watch_page(
        &self,
        _: RequestContext,
        _: ServiceRequest<'_, WatchRequest>,
    ) -> ServiceResult<WatchResponse> {
        Err(ConnectError::unimplemented("the client does not use it"))
    }

    async fn open_session(
        &self,
        _: RequestContext,
        _: ServiceRequest<'_, OpenSessionRequest>,
    ) -> ServiceResult<OpenSessionResponse> {
        let act = self.act(&Incoming::OpenSession);
        let mut opened = OpenSessionResponse::default();
        let answer = self.answer(act, |world| {
            opened.session_id = world.open_session();
            opened.max_in_flight = world.max_in_flight;
            Response::Put(PutResponse::default())
        });
        match answer.await {
            Some(Response::Failure(failure)) => Err(refused(&failure)),
            Some(_) => Ok(opened.into()),
            None => futures::future::pending().await,
        }
    }

    async fn pipeline(
        &self,
        _: RequestContext,
        mut messages: InboundStream<PipelineRequest>,
    ) -> ServiceResult<ServiceStream<PipelineResponse>> {
        self.state.streams.fetch_add(1, Ordering::Relaxed);
        self.state.open_streams.fetch_add(1, Ordering::Relaxed);
        let (answers, answered) = mpsc::channel(64);
        let this = Arc::new(Self { state: Arc::clone(&self.state), cut: Arc::clone(&self.cut) });
        tokio::spawn(async move {
            while let Some(Ok(message)) = messages.next().await {
                let message = message.to_owned_message();
                this.state.batches.lock().unwrap().push(message.requests.len());
                let mut ready = Vec::new();
                for TaggedRequest { tag, timeout_ms, request } in message.requests {
                    let request = request.expect("a request is set");
                    let mut answer = Box::pin({
                        let this = Arc::clone(&this);
                        async move { this.answer_request(true, timeout_ms, request).await }
                    });
                    match futures::poll!(&mut answer) {
                        Poll::Ready(response) => {
                            ready.extend(
                                response.map(|response| TaggedResponse { tag, response: Some(response) }),
                            );
                        }
                        Poll::Pending => {
                            let answers = answers.clone();
                            tokio::spawn(async move {
                                let response = answer.await;
                                let responses = vec![TaggedResponse { tag, response }];
                                answers.send(pipeline_response(responses)).await.ok();
                            });
                        }
                    }
                }
                if !ready.is_empty() {
                    answers.send(pipeline_response(ready)).await.ok();
                }
            }
            this.state.open_streams.fetch_sub(1, Ordering::Relaxed);
        });
        let answered = stream::unfold(answered, |mut answered| async {
            let message = answered.recv().await?;
            Some((Ok(message), answered))
        });
        connectrpc::Response::stream_ok(answered)
    }
}

fn pipeline_response(responses: Vec<TaggedResponse>) -> PipelineResponse {
    PipelineResponse { responses, ..PipelineResponse::default() }
}

#[allow(refining_impl_trait)]
impl Cluster for Handler {
    async fn members(
        &self,
        _: RequestContext,
        _: ServiceRequest<'_, MembersRequest>,
    ) -> ServiceResult<MembersResponse> {
        match self.act(&Incoming::Members) {
            Act::Fail(failure) => Err(refused(&failure)),
            Act::Ignore => futures::future::pending().await,
            _ => {
                self.state.members_asked.store(true, Ordering::Relaxed);
                Ok(self.state.members.lock().unwrap().clone().into())
            }
        }
    }

    async fn status(
        &self,
        _: RequestContext,
        _: ServiceRequest<'_, StatusRequest>,
    ) -> ServiceResult<StatusResponse> {
        Ok(StatusResponse { answered_by: 1, ..StatusResponse::default() }.into())
    }
    async fn add_member(
        &self,
        _: RequestContext,
        _: ServiceRequest<'_, AddMemberRequest>,
    ) -> ServiceResult<AddMemberResponse> {
        Ok(AddMemberResponse::default().into())
    }

    async fn remove_member(
        &self,
        _: RequestContext,
        _: ServiceRequest<'_, RemoveMemberRequest>,
    ) -> ServiceResult<RemoveMemberResponse> {
        Ok(RemoveMemberResponse::default().into())
    }

    async fn backup(
        &self,
        _: RequestContext,
        _: ServiceRequest<'_, BackupRequest>,
    ) -> ServiceResult<ServiceStream<BackupResponse>> {
        let only = BackupResponse { part: "file".into(), bytes_expected: 4 };
        connectrpc::Response::stream_ok(stream::iter([Ok(only)]))
    }
}

#[allow(refining_impl_trait)]
impl Ranges for Handler {
    /// Sends its pages without waiting for further requests.
    async fn read(
        &self,
        _: RequestContext,
        mut requests: InboundStream<ReadRequest>,
    ) -> ServiceResult<ServiceStream<ScanResponse>> {
        let first = requests.next().await.unwrap()?.to_owned_message();
        self.state.first_page_bytes.store(first.page_bytes, Ordering::Relaxed);
        tokio::spawn(requests.count());
        self.pages(&first.scan)
    }

    async fn count(
        &self,
        _: RequestContext,
        _: ServiceRequest<'_, CountRequest>,
    ) -> ServiceResult<ServiceStream<CountResponse>> {
        Err(ConnectError::unimplemented("counts are tested with a real server"))
    }
}
