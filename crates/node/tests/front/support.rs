//! A client port with real sockets and TLS, for a simulated cluster of one node: a state machine with an in-memory
//! engine, without Raft and without a log.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use buffa::Message as _;
use bytes::Bytes;
use connectrpc::client::{ClientConfig, Http2Connection};
use connectrpc::{ConnectError, Protocol};
use data_encoding::BASE64_NOPAD;
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use raftmap_node::api::map_txns::{ClientTurn, MultiCommit, MultiGet, MultiGetAnswer, WantedTurn};
use raftmap_node::api::{
    Backend, Backup, Call, Checked, Code, Cursor, Failure, FailureOutcome, GetValueInput, MapsView,
    MembersChange, ReadAndWrite, ReadOptions, ScanInput, ScanPage, WatchPages, Watching, WriteInput,
    by_deadline,
};
use raftmap_node::backup::{BackupHeader, BackupParts, Origin};
use raftmap_node::front::{Admission, ClientPort, ClientPortConfig, Security};
use raftmap_node::tls::certs::{Authority, LIFETIME};
use raftmap_node::tls::config::{ALPN_HTTP1, ClientAuth, Credentials, TlsFiles};
use raftmap_node::tls::identity::{ClusterName, Role};
use raftmap_proto::health::HealthClient;
use raftmap_proto::v1;
use raftmap_raft::{Entry, GroupId, LogIndex, NodeId, Payload, Term};
use raftmap_state::validate::RequestLimits;
use raftmap_state::versioned::Import;
use raftmap_state::{
    Answer, Body, Command, GetAnswer, KeyCount, MapName, MemoryEngine, NewSession, ReadError, Reader,
    ScanCursor, SessionId, SessionLimits, SessionOpened, StateMachine, TurnId, TxnAnswer, WatchPage, Watcher,
    Write,
};
use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, SanType,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::dial::Dial;

/// Time limit for expected events.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits for `what`, which must complete within [`TEST_TIMEOUT`].
pub(crate) async fn soon<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(TEST_TIMEOUT, what).await.expect("timed out")
}

/// Waits until `condition` holds.
pub(crate) async fn until(mut condition: impl FnMut() -> bool) {
    soon(async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    })
    .await;
}

/// A cluster of one node. Its requests can be paused to test what happens meanwhile.
pub(crate) struct Node {
    machine: Mutex<StateMachine<MemoryEngine>>,
    limits: RequestLimits,
    session_limits: SessionLimits,
    held: watch::Sender<bool>,
    waiting: AtomicUsize,
    /// Whether gets can share a view.
    pub(crate) has_views: AtomicBool,
    /// Whether gets without a view can share their confirmation.
    pub(crate) confirms_gets: AtomicBool,
    pub(crate) members_index: AtomicU64,
    /// Whether it reports that it accepts requests.
    pub(crate) ready: watch::Sender<bool>,
}

impl Node {
    pub(crate) fn new(limits: RequestLimits) -> Arc<Self> {
        let mut machine = StateMachine::open(MemoryEngine::new(), GroupId::DEFAULT).unwrap();
        machine.keep_changes(1 << 20);
        Arc::new(Self {
            machine: Mutex::new(machine),
            limits,
            session_limits: SessionLimits::default(),
            held: watch::Sender::new(false),
            waiting: AtomicUsize::new(0),
            has_views: AtomicBool::new(false),
            confirms_gets: AtomicBool::new(false),
            members_index: AtomicU64::new(0),
            ready: watch::Sender::new(true),
        })
    }

    /// Pauses all requests.
    pub(crate) fn hold(&self) {
        self.held.send_replace(true);
    }

    /// Resumes all requests.
    pub(crate) fn release(&self) {
        self.held.send_replace(false);
    }

    /// The number of paused requests.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    async fn wait_while_held(&self, call: &Call) -> Result<(), Failure> {
        struct Waiting<'a>(&'a AtomicUsize);
        impl Drop for Waiting<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Ordering::Relaxed);
            }
        }
        let mut held = self.held.subscribe();
        if !*held.borrow() {
            return Ok(());
        }
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let _waiting = Waiting(&self.waiting);
        by_deadline(call.deadline, FailureOutcome::NotApplied, async {
            held.wait_for(|held| !held).await.expect("the sender lives in the node");
            Ok(())
        })
        .await
    }

    fn apply(&self, body: Body) -> Result<Answer, Failure> {
        let mut machine = self.machine.lock().unwrap();
        let index = machine.applied().index.next();
        let command = Command { stamped_time_ms: None, trace: None, body };
        let entry = Entry { term: Term(1), index, payload: Payload::Command(command.encode()) };
        let outcome = machine.apply(&[entry]).unwrap().remove(0);
        Ok(outcome.result?)
    }

    fn applied(&self) -> LogIndex {
        self.machine.lock().unwrap().applied().index
    }

    /// Opens a session such as old data has: its ID is a log index.
    pub(crate) fn open_session_of_first_level(&self) -> SessionId {
        match self.apply(Body::OpenSession(self.session_limits)) {
            Ok(Answer::SessionOpened(opened)) => opened.session_id,
            other => panic!("{other:?}"),
        }
    }

    fn check_min_revision(&self, min_revision: LogIndex) -> Result<(), Failure> {
        if self.applied() >= min_revision {
            return Ok(());
        }
        Err(Failure::not_applied(Code::Behind, "this server is behind"))
    }
}

fn unsupported() -> Failure {
    Failure::not_applied(Code::Unsupported, "the tests of this call need a real node")
}

impl Backend for Node {
    fn limits(&self) -> &RequestLimits {
        &self.limits
    }

    async fn submit_write(&self, write: Checked<WriteInput>) -> Result<Answer, Failure> {
        let map = write.map().clone();
        let WriteInput { request, session, call } = write.into_inner();
        self.wait_while_held(&call).await?;
        let answer_bytes_max = self.limits.answer_bytes_max;
        self.apply(Body::Write(Write { map, request, session, answer_bytes_max }))
    }

    fn submit_writes<F>(self: &Arc<Self>, writes: Vec<(Checked<WriteInput>, F)>)
    where
        F: FnOnce(Result<Answer, Failure>) + Send + 'static,
    {
        for (write, reply) in writes {
            let node = Arc::clone(self);
            tokio::spawn(async move { reply(node.submit_write(write).await) });
        }
    }

    async fn submit_get(&self, get: Checked<GetValueInput>) -> Result<GetAnswer, Failure> {
        let map = get.map().clone();
        let GetValueInput { get, options, call } = get.into_inner();
        self.wait_while_held(&call).await?;
        self.check_min_revision(options.min_revision)?;
        let view = self.machine.lock().unwrap().reader().open_view().unwrap();
        view.get_in(&map, &get, self.limits.answer_bytes_max).map_err(|error| match error {
            ReadError::AnswerTooLarge { limit } => {
                Failure::not_applied(Code::TooLarge, error.to_string()).in_field("keys").over_limit(limit)
            }
            ReadError::State(error) => panic!("{error}"),
        })
    }

    async fn open_maps_view(&self, options: ReadOptions, call: Call) -> Result<Option<MapsView>, Failure> {
        if !self.has_views.load(Ordering::Relaxed) {
            return Ok(None);
        }
        self.wait_while_held(&call).await?;
        self.check_min_revision(options.min_revision)?;
        let view = self.machine.lock().unwrap().reader().open_view().unwrap();
        let answer_bytes_max = self.limits.answer_bytes_max;
        Ok(Some(Box::new(move |map, get| Ok(view.get_in(map, get, answer_bytes_max).unwrap()))))
    }

    async fn confirm_gets(&self, options: ReadOptions, call: Call) -> Result<bool, Failure> {
        if !self.confirms_gets.load(Ordering::Relaxed) {
            return Ok(false);
        }
        self.wait_while_held(&call).await?;
        self.check_min_revision(options.min_revision).map(|()| true)
    }

    async fn open_cursor(&self, scan: Checked<ScanInput>) -> Result<Box<dyn Cursor>, Failure> {
        let map = scan.map().clone();
        let ScanInput { scan, options, call, .. } = scan.into_inner();
        self.wait_while_held(&call).await?;
        self.check_min_revision(options.min_revision)?;
        Ok(Box::new(NodeCursor(self.machine.lock().unwrap().reader().scan_map(&map, &scan).unwrap())))
    }

    async fn submit_watch(&self, watcher: Watcher, call: Call) -> Result<WatchPages, Failure> {
        self.wait_while_held(&call).await?;
        self.check_min_revision(watcher.min_applied_index())?;
        let before = watcher.clone();
        Ok(Box::new(NodeWatch { watcher, before, reader: self.machine.lock().unwrap().reader() }))
    }

    async fn open_session_as(&self, session_id: SessionId, call: Call) -> Result<SessionOpened, Failure> {
        self.wait_while_held(&call).await?;
        let session = NewSession { session_id, limits: self.session_limits, in_use_ms: 60_000 };
        match self.apply(Body::OpenDrawnSession(session))? {
            Answer::SessionOpened(opened) => Ok(opened),
            other => panic!("{other:?}"),
        }
    }

    fn members_index(&self) -> u64 {
        self.members_index.load(Ordering::Relaxed)
    }

    fn submit_waiting(
        &self,
        write: Checked<WriteInput>,
        _wait: Duration,
    ) -> impl Future<Output = Result<Answer, Failure>> + Send {
        self.submit_write(write)
    }

    async fn import_etcd(&self, _import: Import, _call: Call) -> Result<(), Failure> {
        Err(unsupported())
    }

    async fn submit_commit(&self, _txn: Checked<WriteInput>) -> Result<Option<LogIndex>, Failure> {
        Err(unsupported())
    }

    async fn submit_preview(
        &self,
        _get: Checked<GetValueInput>,
        _elements: Vec<v1::KeyRange>,
    ) -> Result<v1::PreviewResponse, Failure> {
        Err(unsupported())
    }

    async fn submit_multi_get(
        &self,
        _get: MultiGet,
        _turn: WantedTurn,
        _call: Call,
    ) -> Result<MultiGetAnswer, Failure> {
        Err(unsupported())
    }

    fn adopt_turn(&self, _turn: TurnId) -> Option<ClientTurn> {
        None
    }

    async fn submit_multi_commit(&self, _commit: MultiCommit, _call: Call) -> Result<TxnAnswer, Failure> {
        Err(unsupported())
    }

    async fn summary(&self) -> Result<v1::SummaryResponse, Failure> {
        Err(unsupported())
    }

    async fn change_etcd(
        &self,
        _request: v1::ChangeEtcdRequest,
        _call: Call,
    ) -> Result<v1::ChangeEtcdResponse, Failure> {
        Err(unsupported())
    }

    async fn settings(
        &self,
        _request: v1::SettingsRequest,
        _call: Call,
    ) -> Result<v1::SettingsResponse, Failure> {
        Err(unsupported())
    }

    async fn swap_etcd(&self, _request: v1::SwapEtcdRequest, _call: Call) -> Result<bool, Failure> {
        Err(unsupported())
    }

    async fn cluster_time_ms(&self, _call: Call) -> Result<u64, Failure> {
        Err(unsupported())
    }

    fn crowding_views(&self) -> Option<Instant> {
        None
    }

    fn cluster_identity(&self) -> Option<u128> {
        None
    }

    async fn confirm_read(&self, _call: Call) -> Result<(), Failure> {
        Ok(())
    }

    fn security_of_calls(&self) -> Option<raftmap_client::Security> {
        None
    }
}

impl ReadAndWrite for Node {
    async fn maps(&self, call: Call) -> Result<Vec<MapName>, Failure> {
        self.wait_while_held(&call).await?;
        Ok(self.machine.lock().unwrap().reader().maps().unwrap())
    }

    async fn backup(&self, call: Call) -> Result<Backup, Failure> {
        self.wait_while_held(&call).await?;
        let snapshot = self.machine.lock().unwrap().reader().snapshot().unwrap();
        let header = BackupHeader::of(snapshot.header(), Origin::Cluster, 1, NodeId(1));
        let parts = BackupParts::new(&header, &snapshot).map(|part| Ok(part.unwrap()));
        Ok(Backup { parts: Box::pin(futures::stream::iter(parts)), bytes_expected: 7 })
    }

    async fn open_session(&self, call: Call) -> Result<SessionOpened, Failure> {
        self.open_session_as(SessionId::random(1), call).await
    }

    async fn change_members(&self, _change: MembersChange, call: Call) -> Result<(), Failure> {
        self.wait_while_held(&call).await
    }

    async fn members(&self, _call: Call) -> Result<v1::MembersResponse, Failure> {
        let member = v1::Member { id: 1, leader: true, ..Default::default() };
        Ok(v1::MembersResponse { term: 1, members: vec![member], ..Default::default() })
    }

    async fn status(&self, _call: Call) -> Result<v1::StatusResponse, Failure> {
        let member = v1::MemberStatus { id: 1, applied_index: self.applied().0, ..Default::default() };
        Ok(v1::StatusResponse { answered_by: 1, members: vec![member], ..Default::default() })
    }

    fn readiness(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }
}

/// A scan of a [`Node`].
struct NodeCursor(ScanCursor);

impl Cursor for NodeCursor {
    fn page(&mut self, bytes_max: u32) -> BoxFuture<'_, Result<ScanPage, Failure>> {
        let answer = self.0.next_page(bytes_max.into()).unwrap();
        ready(Ok(ScanPage { answer, last: self.0.is_done() })).boxed()
    }

    fn count(&mut self) -> BoxFuture<'_, Result<KeyCount, Failure>> {
        ready(Err(unsupported())).boxed()
    }

    fn holds_needed_space(&mut self) -> BoxFuture<'_, bool> {
        ready(false).boxed()
    }
}

/// A watch of a [`Node`], which polls for changes.
struct NodeWatch {
    watcher: Watcher,
    before: Watcher,
    reader: Reader<MemoryEngine>,
}

impl Watching for NodeWatch {
    fn next(&mut self, bytes_max: u64, idle: Duration) -> BoxFuture<'_, Result<WatchPage, Failure>> {
        let until = Instant::now() + idle;
        async move {
            loop {
                self.before = self.watcher.clone();
                if let Some(page) = self.watcher.next(&self.reader, bytes_max).unwrap() {
                    return Ok(page);
                }
                if Instant::now() >= until {
                    let through = self.watcher.sent_through().map(|moment| moment.index);
                    return Ok(WatchPage { through, ..WatchPage::default() });
                }
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        }
        .boxed()
    }

    fn take_back(&mut self) {
        self.watcher = self.before.clone();
    }
}

/// The certificates of a cluster, in a temporary folder.
pub(crate) struct Certificates {
    pub(crate) folder: tempfile::TempDir,
}

impl Certificates {
    pub(crate) fn new(cluster: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::open_or_create(folder.path(), cluster.parse().unwrap()).unwrap();
        Self::issued_by(&authority, folder)
    }

    /// Certificates for `cluster` that the CA of `others` signed. `raftmap certs` does not create them, but a CA that
    /// two clusters share would.
    pub(crate) fn signed_by_the_same_authority(others: &Self, cluster: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        std::fs::copy(others.path("ca.pem"), folder.path().join("ca.pem")).unwrap();
        let key = KeyPair::from_pem(&std::fs::read_to_string(others.path("ca.key")).unwrap()).unwrap();
        let mut issuer = CertificateParams::default();
        issuer.distinguished_name = DistinguishedName::new();
        issuer.distinguished_name.push(DnType::OrganizationName, "ours");
        issuer.distinguished_name.push(DnType::CommonName, "raftmap authority");
        let mut params = CertificateParams::default();
        let name = format!("raftmap://{cluster}/client/client");
        params.subject_alt_names.push(SanType::URI(name.try_into().unwrap()));
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        let own = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&own, &Issuer::new(issuer, key)).unwrap();
        std::fs::write(folder.path().join("client.pem"), certificate.pem()).unwrap();
        std::fs::write(folder.path().join("client.key"), own.serialize_pem()).unwrap();
        Self { folder }
    }

    fn issued_by(authority: &Authority, folder: tempfile::TempDir) -> Self {
        let addresses = ["127.0.0.1".to_owned(), "localhost".to_owned()];
        authority.issue_to(folder.path(), &Role::Node(NodeId(1)), &addresses, LIFETIME).unwrap();
        authority.issue_to(folder.path(), &Role::Client("client".into()), &[], LIFETIME).unwrap();
        authority.issue_to(folder.path(), &Role::Operator("operator".into()), &[], LIFETIME).unwrap();
        Self { folder }
    }

    /// Adds a certificate for another client.
    pub(crate) fn add_client(&self, name: &str) {
        let authority = Authority::open(self.folder.path(), cluster()).unwrap();
        authority.issue_to(self.folder.path(), &Role::Client(name.into()), &[], LIFETIME).unwrap();
    }

    /// The path of a file.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The TLS files of `node-1`, `client` or `operator`.
    pub(crate) fn files(&self, stem: &str) -> TlsFiles {
        self.files_with_authority(stem, self.folder.path())
    }

    /// The same files, but with the CA in another folder.
    pub(crate) fn files_with_authority(&self, stem: &str, authority: &Path) -> TlsFiles {
        TlsFiles {
            ca: authority.join("ca.pem"),
            certificate: self.path(&format!("{stem}.pem")),
            key: self.path(&format!("{stem}.key")),
        }
    }

    /// The TLS settings of a client without a certificate.
    pub(crate) fn without_certificate(&self) -> Arc<rustls::ClientConfig> {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(self.path("ca.pem")).unwrap()).unwrap();
        let config = rustls::ClientConfig::builder_with_provider(raftmap_node::tls::config::provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        Arc::new(config)
    }

    pub(crate) fn credentials(&self, stem: &str) -> Credentials {
        Credentials::load(&self.files(stem)).unwrap()
    }
}

/// A client port, its node, and the certificates of its cluster.
pub(crate) struct TestServer {
    pub(crate) node: Arc<Node>,
    pub(crate) certificates: Certificates,
    pub(crate) port: ClientPort,
}

pub(crate) fn cluster() -> ClusterName {
    "ours".parse().unwrap()
}

impl TestServer {
    pub(crate) async fn open() -> Self {
        Self::with(ClientPortConfig::default(), RequestLimits::default()).await
    }

    pub(crate) async fn with(config: ClientPortConfig, limits: RequestLimits) -> Self {
        let certificates = Certificates::new("ours");
        let tls = certificates.credentials("node-1").for_client_port(ClientAuth::Required).unwrap();
        let admission = Admission::Certificates(cluster());
        Self::custom(config, limits, certificates, Security::Tls(tls), admission).await
    }

    pub(crate) async fn custom(
        config: ClientPortConfig,
        limits: RequestLimits,
        certificates: Certificates,
        security: Security,
        admission: Admission,
    ) -> Self {
        let node = Node::new(limits);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = ClientPort::open(listener, security, admission, config, Arc::clone(&node)).unwrap();
        Self { node, certificates, port }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.port.address()
    }
}

pub(crate) type Connection = connectrpc::client::SharedHttp2Connection;

/// Generated clients for one server, over one connection.
pub(crate) struct Clients {
    pub(crate) map: v1::MapClient<Connection>,
    pub(crate) cluster: v1::ClusterClient<Connection>,
    pub(crate) console: v1::ConsoleClient<Connection>,
    pub(crate) health: HealthClient<Connection>,
    /// The connection and settings that they share.
    pub(crate) transport: (Connection, ClientConfig),
}

impl Clients {
    fn new(connection: Connection, config: ClientConfig) -> Self {
        Self {
            map: v1::MapClient::new(connection.clone(), config.clone()),
            cluster: v1::ClusterClient::new(connection.clone(), config.clone()),
            console: v1::ConsoleClient::new(connection.clone(), config.clone()),
            health: HealthClient::new(connection.clone(), config.clone()),
            transport: (connection, config),
        }
    }

    /// Sends `token` with each request, on the same connection.
    pub(crate) fn with_token(self, token: &str) -> Self {
        let (connection, config) = self.transport;
        Self::new(connection, config.with_default_header("authorization", format!("Bearer {token}")))
    }
}

impl TestServer {
    /// Clients with the certificate of `stem`.
    pub(crate) async fn clients(&self, stem: &str, protocol: Protocol) -> Clients {
        let tls = self.certificates.credentials(stem).dialler().unwrap();
        self.clients_with(tls, protocol).await.unwrap()
    }

    pub(crate) async fn clients_with(
        &self,
        tls: Arc<rustls::ClientConfig>,
        protocol: Protocol,
    ) -> Result<Clients, ConnectError> {
        let uri: http::Uri = format!("https://{}", self.address()).parse().unwrap();
        let connection = Http2Connection::builder()
            .adaptive_window(false)
            .initial_stream_window_size(1 << 20)
            .initial_connection_window_size(16 << 20)
            .connect_with_connector(Dial::new(self.address(), &tls), uri.clone())
            .await?
            .shared(1024);
        let config = ClientConfig::new(uri).with_protocol(protocol).with_default_max_message_size(8 << 20);
        Ok(Clients::new(connection, config))
    }

    /// A client that speaks gRPC.
    pub(crate) async fn map(&self) -> v1::MapClient<Connection> {
        self.clients("client", Protocol::Grpc).await.map
    }
}

/// The failure in the details of a status.
pub(crate) fn failure(error: &ConnectError) -> v1::Failure {
    let detail = error.details.iter().find(|detail| detail.type_url.ends_with("raftmap.v1.Failure"));
    let detail = detail.unwrap_or_else(|| panic!("{error:?} has no failure in its details"));
    let bytes = BASE64_NOPAD.decode(detail.value.as_deref().unwrap().as_bytes()).unwrap();
    v1::Failure::decode_from_slice(&bytes).unwrap()
}

/// The code of the failure in the details of a status.
pub(crate) fn code(error: &ConnectError) -> v1::failure::Code {
    failure(error).code.as_known().unwrap()
}

pub(crate) fn put(key: &str, value: &str) -> v1::PutRequest {
    let entry = v1::PutEntry { key: bytes(key), value: bytes(value), ..Default::default() };
    v1::PutRequest { entries: vec![entry], ..Default::default() }
}

pub(crate) fn get(keys: &[&str]) -> v1::GetRequest {
    v1::GetRequest { keys: keys.iter().map(|key| bytes(key)).collect(), ..Default::default() }
}

pub(crate) fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

impl TestServer {
    /// A connection after its handshake, with the certificate of `stem`.
    pub(crate) async fn dial(&self, stem: &str, alpn: &[&[u8]]) -> TlsStream<TcpStream> {
        let tls = self.certificates.credentials(stem).dialler().unwrap();
        self.dial_with(tls, alpn).await.unwrap()
    }

    pub(crate) async fn dial_with(
        &self,
        tls: Arc<rustls::ClientConfig>,
        alpn: &[&[u8]],
    ) -> std::io::Result<TlsStream<TcpStream>> {
        let mut tls = Arc::unwrap_or_clone(tls);
        tls.alpn_protocols = alpn.iter().map(|name| name.to_vec()).collect();
        let socket = TcpStream::connect(self.address()).await?;
        let name = ServerName::from(self.address().ip());
        TlsConnector::from(Arc::new(tls)).connect(name, socket).await
    }

    /// Sends a request by HTTP/1.1, on a new connection.
    pub(crate) async fn http1(&self, request: Request<Full<Bytes>>) -> (StatusCode, Bytes) {
        let stream = self.dial("client", &[ALPN_HTTP1]).await;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        let response = soon(sender.send_request(request)).await.unwrap();
        let status = response.status();
        (status, soon(response.into_body().collect()).await.unwrap().to_bytes())
    }

    /// Sends a Connect request with JSON to the map.
    pub(crate) async fn json(&self, call: &str, body: &str) -> (StatusCode, serde_json::Value) {
        self.json_at(&format!("raftmap.v1.Map/{call}"), body).await
    }

    /// Sends a Connect request with JSON.
    pub(crate) async fn json_at(&self, path: &str, body: &str) -> (StatusCode, serde_json::Value) {
        let request = Request::post(format!("/{path}"))
            .header("host", "localhost")
            .header("content-type", "application/json")
            .body(Full::new(bytes(body)))
            .unwrap();
        let (status, body) = self.http1(request).await;
        (status, serde_json::from_slice(&body).unwrap())
    }
}

/// The failure in the details of a Connect error.
pub(crate) fn json_failure(error: &serde_json::Value) -> v1::Failure {
    assert_eq!(error["details"][0]["type"], "raftmap.v1.Failure", "{error}");
    let detail = BASE64_NOPAD.decode(error["details"][0]["value"].as_str().unwrap().as_bytes()).unwrap();
    v1::Failure::decode_from_slice(&detail).unwrap()
}
