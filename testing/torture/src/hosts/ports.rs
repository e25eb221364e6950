//! Requests to the ports of one host. Nothing is retried, and nothing goes to another host.

use std::path::Path;
use std::sync::Arc;

use buffa::Message;
use bytes::Bytes;
use raftmap_etcd_stubs::etcdserverpb as etcd;
use raftmap_node::tls::config::{Credentials, TlsFiles};
use raftmap_proto::health::health_check_response::ServingStatus;
use raftmap_proto::health::{HealthCheckRequest, HealthCheckResponse};
use raftmap_proto::v1;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::host::{Host, client_ip};
use crate::neighbors::{Grpc, Outcome, Port, Resp, Target, text};

pub(super) const PORTS: [Port; 3] = [Port::Client, Port::Etcd, Port::Redis];
pub(super) const METRICS_PORT: u16 = 7002;

pub(super) fn address(host: Host, port: Port) -> String {
    let number = match port {
        Port::Client => 7000,
        Port::Etcd => 2379,
        Port::Redis => 6379,
    };
    format!("{}:{number}", client_ip(host))
}

/// A way to ask a server whether it is ready.
#[derive(Clone, Copy, Debug)]
pub(super) enum Check {
    MetricsPage(&'static str),
    EtcdPage(&'static str),
    Grpc(Port),
    Ping,
}

pub(super) const CHECKS: [(&str, Check); 7] = [
    ("/readyz", Check::MetricsPage("/readyz")),
    ("/health", Check::MetricsPage("/health")),
    ("gRPC health", Check::Grpc(Port::Client)),
    ("etcd's /readyz", Check::EtcdPage("/readyz")),
    ("etcd's /health", Check::EtcdPage("/health")),
    ("etcd's gRPC health", Check::Grpc(Port::Etcd)),
    ("PING", Check::Ping),
];

#[derive(Clone)]
pub(super) struct Ports {
    pub(super) host: Host,
    tls: Arc<rustls::ClientConfig>,
}

impl Ports {
    pub(super) fn new(host: Host, certs: &Path) -> Outcome<Self> {
        let file = |name| certs.join(name);
        let files = TlsFiles { ca: file("ca.pem"), certificate: file("client.pem"), key: file("client.key") };
        Ok(Self { host, tls: Credentials::load(&files).map_err(text)?.dialler().map_err(text)? })
    }

    fn target(&self, port: Port) -> Target {
        let mut tls = (*self.tls).clone();
        if port == Port::Redis {
            tls.alpn_protocols.clear();
        }
        Target::with_tls(port, address(self.host, port), Arc::new(tls))
    }

    pub(super) fn connection(&self, port: Port) -> Connection {
        Connection { target: self.target(port), link: None }
    }

    pub(super) async fn passes(&self, check: Check) -> bool {
        self.check(check).await == Ok(true)
    }

    async fn check(&self, check: Check) -> Outcome<bool> {
        match check {
            Check::MetricsPage(path) => Ok(self.page(path).await?.split(' ').nth(1) == Some("200")),
            Check::EtcdPage(path) => {
                Ok(Grpc::connect(&self.target(Port::Etcd)).await?.page_status(path).await?.is_success())
            }
            Check::Grpc(port) => {
                let grpc = Grpc::connect(&self.target(port)).await?;
                let response =
                    call(&grpc, "grpc.health.v1.Health/Check", &HealthCheckRequest::default()).await?;
                Ok(HealthCheckResponse::decode_from_slice(&response).map_err(text)?.status
                    == ServingStatus::SERVING)
            }
            Check::Ping => {
                command(&mut Resp::connect(&self.target(Port::Redis)).await?, &[b"PING"]).await.map(|()| true)
            }
        }
    }

    /// The whole response of the metrics port.
    async fn page(&self, path: &str) -> Outcome<String> {
        let mut socket = TcpStream::connect((client_ip(self.host), METRICS_PORT)).await.map_err(text)?;
        socket.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await.map_err(text)?;
        let mut response = String::new();
        socket.read_to_string(&mut response).await.map_err(text)?;
        Ok(response)
    }

    /// The values of gauges without labels.
    pub(super) async fn gauges<const N: usize>(&self, names: [&str; N]) -> Outcome<[Option<u64>; N]> {
        let page = self.page("/metrics").await?;
        Ok(names.map(|name| {
            page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
        }))
    }
}

/// A connection to one port. It is opened again after a request that fails or is cancelled.
pub(super) struct Connection {
    target: Target,
    link: Option<Link>,
}

enum Link {
    Grpc(Grpc),
    Resp(Resp),
}

impl Connection {
    async fn take_link(&mut self) -> Outcome<Link> {
        Ok(match (self.link.take(), self.target.port) {
            (Some(link), _) => link,
            (None, Port::Redis) => Link::Resp(Resp::connect(&self.target).await?),
            (None, _) => Link::Grpc(Grpc::connect(&self.target).await?),
        })
    }

    /// Makes a linearizable read.
    pub(super) async fn read(&mut self) -> Outcome<()> {
        let key = Bytes::from_static(b"probe");
        let mut link = self.take_link().await?;
        match (&mut link, self.target.port) {
            (Link::Resp(redis), _) => command(redis, &[b"GET", &key]).await?,
            (Link::Grpc(grpc), Port::Etcd) => {
                call(grpc, "etcdserverpb.KV/Range", &etcd::RangeRequest { key, ..Default::default() })
                    .await?;
            }
            (Link::Grpc(grpc), _) => {
                call(grpc, "raftmap.v1.Map/Get", &v1::GetRequest { keys: vec![key], ..Default::default() })
                    .await?;
            }
        }
        self.link = Some(link);
        Ok(())
    }

    /// Writes a value to keys. Only the client port takes them all in one request.
    pub(super) async fn put(&mut self, keys: Vec<String>, value: &Bytes) -> Outcome<()> {
        let keys = keys.into_iter().map(Bytes::from);
        let mut link = self.take_link().await?;
        match (&mut link, self.target.port) {
            (Link::Resp(redis), _) => {
                for key in keys {
                    command(redis, &[b"SET", &key, value]).await?;
                }
            }
            (Link::Grpc(grpc), Port::Etcd) => {
                for key in keys {
                    let request = etcd::PutRequest { key, value: value.clone(), ..Default::default() };
                    call(grpc, "etcdserverpb.KV/Put", &request).await?;
                }
            }
            (Link::Grpc(grpc), _) => {
                let entries = keys.map(|key| v1::PutEntry { key, value: value.clone(), ttl_ms: 0 }).collect();
                call(grpc, "raftmap.v1.Map/Put", &v1::PutRequest { entries, ..Default::default() }).await?;
            }
        }
        self.link = Some(link);
        Ok(())
    }
}

async fn call(grpc: &Grpc, path: &str, request: &impl Message) -> Outcome<Bytes> {
    grpc.start(path, request).await?.next().await
}

async fn command(redis: &mut Resp, words: &[&[u8]]) -> Outcome<()> {
    redis.send(words, 1).await?;
    redis.next().await.map(drop)
}
