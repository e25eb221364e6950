//! A proxy before an etcd port. It keeps alarms as etcd does, which raftmap does not, and lets a test act before each
//! call.

use std::convert::Infallible;
use std::io::{Read, Seek};
use std::process::Command;
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use buffa::Message;
use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use raftmap_etcd_stubs::etcdserverpb::alarm_request::AlarmAction;
use raftmap_etcd_stubs::etcdserverpb::{AlarmMember, AlarmRequest, AlarmResponse, RangeRequest};
use rustix::process::Pid;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::{Notify, oneshot};

use crate::support::{Ended, TEST_TIMEOUT};

/// A flag and a length precede each message of gRPC.
const PREFIX_BYTES: usize = 5;

type Body = UnsyncBoxBody<Bytes, hyper::Error>;

/// A call that the proxy is about to handle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Call {
    /// Reads the keys from this one on.
    Page(Bytes),
    Watch,
    RaiseAlarm,
    Other,
}

struct Shared {
    server: String,
    alarms: Mutex<Vec<AlarmMember>>,
    cut: Notify,
    calls: mpsc::Sender<(Call, oneshot::Sender<()>)>,
}

pub(crate) struct EtcdProxy {
    pub(crate) address: String,
    shared: Arc<Shared>,
    calls: mpsc::Receiver<(Call, oneshot::Sender<()>)>,
    _runtime: Runtime,
}

impl EtcdProxy {
    pub(crate) fn before(server: &str) -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (sender, calls) = mpsc::channel();
        let shared = Arc::new(Shared {
            server: server.to_owned(),
            alarms: Mutex::default(),
            cut: Notify::new(),
            calls: sender,
        });
        let accepting = Arc::clone(&shared);
        runtime.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&accepting).serve(client));
            }
        });
        Self { address, shared, calls, _runtime: runtime }
    }

    pub(crate) fn has_alarm(&self) -> bool {
        !self.shared.alarms.lock().unwrap().is_empty()
    }

    pub(crate) fn set_alarms(&self, alarms: Vec<AlarmMember>) {
        *self.shared.alarms.lock().unwrap() = alarms;
    }

    /// Closes all connections.
    pub(crate) fn cut(&self) {
        self.shared.cut.notify_waiters();
    }

    /// Runs a command. Each of its calls waits for `before`, which also gets the process.
    pub(crate) fn run(&self, command: &mut Command, mut before: impl FnMut(Call, Pid)) -> Ended {
        let outputs = [(); 2].map(|()| tempfile::tempfile().unwrap());
        command.stdout(outputs[0].try_clone().unwrap()).stderr(outputs[1].try_clone().unwrap());
        let (mut child, began) = (command.spawn().unwrap(), Instant::now());
        while child.try_wait().unwrap().is_none() {
            if began.elapsed() > TEST_TIMEOUT {
                child.kill().unwrap();
            }
            if let Ok((call, _continues_when_dropped)) = self.calls.recv_timeout(Duration::from_millis(20)) {
                before(call, Pid::from_child(&child));
            }
        }
        self.calls.try_iter().for_each(drop);
        let [out, err] = outputs.map(|mut file| {
            let mut text = String::new();
            file.rewind().unwrap();
            file.read_to_string(&mut text).unwrap();
            text
        });
        Ended { code: child.wait().unwrap().code(), out: out.into(), err }
    }
}

impl Shared {
    async fn serve(self: Arc<Self>, client: TcpStream) {
        let server = TcpStream::connect(&self.server).await.unwrap();
        for stream in [&client, &server] {
            stream.set_nodelay(true).unwrap();
        }
        let (server, to_server) = http2::handshake(TokioExecutor::new(), TokioIo::new(server)).await.unwrap();
        let service = hyper::service::service_fn(|request| Arc::clone(&self).handle(server.clone(), request));
        let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        tokio::select! {
            _ = builder.serve_connection(TokioIo::new(client), service) => {}
            _ = to_server => {}
            () = self.cut.notified() => {}
        }
    }

    async fn handle(
        self: Arc<Self>,
        mut server: SendRequest<Body>,
        request: Request<Incoming>,
    ) -> hyper::Result<Response<Body>> {
        let (head, body) = request.into_parts();
        let (call, body) = if head.uri.path().ends_with("/Watch") {
            (Call::Watch, body.boxed_unsync())
        } else {
            let bytes = body.collect().await?.to_bytes();
            let message = &bytes[PREFIX_BYTES..];
            if head.uri.path().ends_with("/Alarm") {
                return Ok(self.alarm(AlarmRequest::decode_from_slice(message).unwrap()).await);
            }
            let range = head
                .uri
                .path()
                .ends_with("/Range")
                .then(|| RangeRequest::decode_from_slice(message).unwrap());
            let page = range.filter(|range| range.limit > 0).map(|range| Call::Page(range.key));
            (page.unwrap_or(Call::Other), whole(bytes))
        };
        self.wait_for_test(call).await;
        Ok(server.send_request(Request::from_parts(head, body)).await?.map(BodyExt::boxed_unsync))
    }

    async fn alarm(&self, AlarmRequest { action, member_id, alarm }: AlarmRequest) -> Response<Body> {
        let action = action.as_known().unwrap();
        self.wait_for_test(if action == AlarmAction::ACTIVATE { Call::RaiseAlarm } else { Call::Other })
            .await;
        let (mut alarms, named) = (self.alarms.lock().unwrap(), AlarmMember { member_id, alarm });
        match action {
            AlarmAction::GET => {}
            AlarmAction::ACTIVATE => alarms.push(named),
            AlarmAction::DEACTIVATE => alarms.retain(|raised| *raised != named),
        }
        let message = AlarmResponse { alarms: alarms.clone(), ..AlarmResponse::default() }.encode_to_vec();
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", 0.into());
        let body = whole([&[0], &length[..], &message].concat().into());
        let body = body.with_trailers(std::future::ready(Some(Ok(trailers)))).boxed_unsync();
        Response::builder().header("content-type", "application/grpc").body(body).unwrap()
    }

    async fn wait_for_test(&self, call: Call) {
        let (sender, dropped) = oneshot::channel();
        let _test_has_ended = self.calls.send((call, sender));
        let _closed = dropped.await;
    }
}

fn whole(bytes: Bytes) -> Body {
    Full::new(bytes).map_err(|never: Infallible| match never {}).boxed_unsync()
}
