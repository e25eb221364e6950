//! The same requests on each port.

use buffa::Message;
use bytes::Bytes;
use futures::future::try_join_all;
use raftmap_etcd_stubs::etcdserverpb as etcd;
use raftmap_etcd_stubs::etcdserverpb::watch_request::RequestUnion;
use raftmap_proto::v1;
use tokio::io::AsyncWriteExt;

use super::grpc::{Call, Grpc};
use super::resp::Resp;
use super::target::{Outcome, Port, Target, text};

/// The keys `large/0` and so on have values of this size, once [`Client::put_large_values`] has run.
pub const LARGE_BYTES: usize = 1_000_000;
const LARGE_KEYS: usize = 8;

/// A request with a response of several large values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Large {
    Get,
    List,
    Watch,
    Pipeline,
}

/// One connection. Errors are those that the server sent, since nothing is retried.
pub struct Client {
    target: Target,
    link: Link,
}

enum Link {
    Grpc(Grpc),
    Resp(Resp),
}

/// Responses that wait to be read. On the Redis port, they have their own connection.
pub enum Unread {
    Grpc(Call),
    Resp(Resp),
}

#[expect(clippy::missing_errors_doc, reason = "see the type")]
impl Unread {
    /// Reads the next response, and returns its size.
    pub async fn next(&mut self) -> Outcome<usize> {
        match self {
            Self::Grpc(call) => Ok(call.next().await?.len()),
            Self::Resp(connection) => connection.next().await,
        }
    }

    /// Reads up to a response of at least this size.
    pub async fn next_of(&mut self, bytes: usize) -> Outcome<()> {
        while self.next().await? < bytes {}
        Ok(())
    }
}

#[expect(clippy::missing_errors_doc, reason = "see the type")]
impl Client {
    pub async fn connect(target: &Target) -> Outcome<Self> {
        let link = match target.port {
            Port::Redis => Link::Resp(Resp::connect(target).await?),
            Port::Client | Port::Etcd => Link::Grpc(Grpc::connect(target).await?),
        };
        Ok(Self { target: target.clone(), link })
    }

    /// Writes a key, and tells its watchers.
    pub async fn put(&mut self, key: &str, value: &Bytes) -> Outcome<()> {
        let (key, value) = (bytes(key), value.clone());
        let mut call = match (&mut self.link, self.target.port) {
            (Link::Resp(connection), _) => {
                connection.send(&[b"SET", &key, &value], 1).await?;
                connection.send(&[b"PUBLISH", &key, &value], 1).await?;
                connection.next().await?;
                return connection.next().await.map(drop);
            }
            (Link::Grpc(grpc), Port::Etcd) => {
                grpc.start("etcdserverpb.KV/Put", &etcd::PutRequest { key, value, ..Default::default() })
                    .await?
            }
            (Link::Grpc(grpc), _) => {
                let entries = vec![v1::PutEntry { key, value, ttl_ms: 0 }];
                grpc.start("raftmap.v1.Map/Put", &v1::PutRequest { entries, ..Default::default() }).await?
            }
        };
        call.next().await.map(drop)
    }

    pub async fn put_large_values(&mut self) -> Outcome<()> {
        for nth in 0..LARGE_KEYS {
            self.put(&format!("large/{nth}"), &vec![b'x'; LARGE_BYTES].into()).await?;
        }
        Ok(())
    }

    /// Reads a key `count` times at once. Returns the size of the smallest response.
    pub async fn get(&mut self, key: &str, count: usize) -> Outcome<usize> {
        let sizes = match &mut self.link {
            Link::Resp(connection) => {
                connection.send(&[b"GET", key.as_bytes()], count).await?;
                let mut sizes = Vec::new();
                for _ in 0..count {
                    sizes.push(connection.next().await?);
                }
                sizes
            }
            Link::Grpc(grpc) => {
                let (grpc, port) = (&*grpc, self.target.port);
                let get =
                    |_| async move { Ok::<_, String>(start_get(grpc, port, key).await?.next().await?.len()) };
                try_join_all((0..count).map(get)).await?
            }
        };
        Ok(sizes.into_iter().min().unwrap_or(0))
    }

    /// Sends `count` reads, and cancels them once they are on their way.
    pub async fn cancel_gets(&mut self, key: &str, count: usize) -> Outcome<()> {
        let Link::Grpc(grpc) = &self.link else {
            return Resp::connect(&self.target).await?.send(&[b"GET", key.as_bytes()], count).await;
        };
        let calls = try_join_all((0..count).map(|_| start_get(grpc, self.target.port, key))).await?;
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        drop(calls);
        Ok(())
    }

    /// Watches a key, from now on.
    pub async fn watch(&self, key: &str) -> Outcome<Unread> {
        let mut watch = self.start_watch(bytes(key), bytes(&format!("{key}\0")), 0).await?;
        watch.next().await?;
        Ok(watch)
    }

    /// Starts a request whose first large response has at least [`LARGE_BYTES`].
    pub async fn start_large(&self, large: Large) -> Outcome<Unread> {
        let Link::Grpc(grpc) = &self.link else {
            let mut connection = Resp::connect(&self.target).await?;
            let keys = [&b"large/0"[..]; LARGE_KEYS];
            connection.send(&[&[&b"MGET"[..]], &keys[..]].concat(), 1).await?;
            if large == Large::Pipeline {
                connection.send(&[b"ECHO", &vec![b'x'; LARGE_BYTES]], LARGE_KEYS).await?;
            }
            return Ok(Unread::Resp(connection));
        };
        let (start, end) = (bytes("large/"), bytes("large0"));
        Ok(Unread::Grpc(match (large, self.target.port) {
            (Large::Get, port) => start_get(grpc, port, "large/0").await?,
            (Large::Watch, _) => return self.start_watch(start, end, 1).await,
            (Large::List | Large::Pipeline, Port::Etcd) => {
                let path = if large == Large::List {
                    "etcdserverpb.KV/Range"
                } else {
                    "etcdserverpb.KV/RangeStream"
                };
                grpc.start(path, &etcd::RangeRequest { key: start, range_end: end, ..Default::default() })
                    .await?
            }
            (Large::List, _) => {
                grpc.start("raftmap.v1.Map/Scan", &v1::ScanRequest { start, end, ..Default::default() })
                    .await?
            }
            (Large::Pipeline, _) => {
                let get = v1::GetRequest { keys: vec![bytes("large/0")], ..Default::default() };
                let request = Some(v1::tagged_request::Request::Get(get));
                let requests = vec![v1::TaggedRequest { request, ..Default::default() }; LARGE_KEYS];
                grpc.start("raftmap.v1.Map/Pipeline", &v1::PipelineRequest { requests }).await?
            }
        }))
    }

    /// On the client port, `revision` 0 and 1 both begin with the current entries.
    async fn start_watch(&self, start: Bytes, end: Bytes, revision: i64) -> Outcome<Unread> {
        Ok(match (&self.link, self.target.port) {
            (Link::Resp(_), _) => {
                let mut connection = Resp::connect(&self.target).await?;
                connection.send(&[b"SUBSCRIBE", &start], 1).await?;
                Unread::Resp(connection)
            }
            (Link::Grpc(grpc), Port::Etcd) => {
                let create = etcd::WatchCreateRequest {
                    key: start,
                    range_end: end,
                    start_revision: revision,
                    ..Default::default()
                };
                let request = etcd::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
                Unread::Grpc(grpc.start("etcdserverpb.Watch/Watch", &request).await?)
            }
            (Link::Grpc(grpc), _) => {
                let request =
                    v1::WatchRequest { ranges: vec![v1::KeyRange { start, end }], ..Default::default() };
                Unread::Grpc(grpc.start("raftmap.v1.Map/Watch", &request).await?)
            }
        })
    }

    /// Sends `count` small requests on one stream, each in its own frame, before it reads the responses: renewals of a
    /// lease on the etcd port, and otherwise reads.
    pub async fn send_many(&mut self, count: usize) -> Outcome<()> {
        let Link::Grpc(grpc) = &self.link else { return self.get("absent", count).await.map(drop) };
        if self.target.port == Port::Etcd {
            let grant = etcd::LeaseGrantRequest { ttl: 60, id: 0 };
            let mut granted = grpc.start("etcdserverpb.Lease/LeaseGrant", &grant).await?.next().await?;
            let id = etcd::LeaseGrantResponse::decode(&mut granted).map_err(text)?.id;
            let mut call = grpc.open("etcdserverpb.Lease/LeaseKeepAlive").await?;
            (0..count).try_for_each(|_| call.send(&etcd::LeaseKeepAliveRequest { id }.encode_to_vec()))?;
            for _ in 0..count {
                call.next().await?;
            }
            return Ok(());
        }
        // A pipeline has a limit of requests in flight.
        const IN_FLIGHT: usize = 4096;
        let get = v1::GetRequest { keys: vec![bytes("absent")], ..Default::default() };
        let request =
            v1::TaggedRequest { request: Some(v1::tagged_request::Request::Get(get)), ..Default::default() };
        let request = v1::PipelineRequest { requests: vec![request] }.encode_to_vec();
        let (mut call, mut sent, mut answered) = (grpc.open("raftmap.v1.Map/Pipeline").await?, 0, 0);
        while answered < count {
            while sent < count.min(answered + IN_FLIGHT) {
                call.send(&request)?;
                sent += 1;
            }
            answered += v1::PipelineResponse::decode(&mut call.next().await?).map_err(text)?.responses.len();
        }
        Ok(())
    }
}

/// Sends `count` requests on a new connection that no library would: streams that are reset at once, or commands whose
/// replies are never read. Returns whether the server closed the connection.
///
/// # Errors
/// Fails if there is no connection.
pub async fn flood(target: &Target, count: u32) -> Outcome<bool> {
    /// The compressed headers of a POST to the path /.
    const HEAD: &[u8] = b"\x83\x86\x84\x01\x01x";
    let frame = |kind: u8, flags: u8, stream: u32, payload: &[u8]| {
        [
            &payload.len().to_be_bytes()[size_of::<usize>() - 3..],
            &[kind, flags],
            &stream.to_be_bytes(),
            payload,
        ]
        .concat()
    };
    let mut socket = target.dial().await?;
    if target.port == Port::Redis {
        return Ok(socket.write_all(&b"PING\r\n".repeat(count as usize)).await.is_err());
    }
    let mut frames = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(4, 0, 0, &[])].concat();
    for stream in (1..2 * count).step_by(2) {
        frames.extend([frame(1, 4, stream, HEAD), frame(3, 0, stream, &8_u32.to_be_bytes())].concat());
    }
    let (mut responses, mut requests) = tokio::io::split(socket);
    let mut ignored = tokio::io::sink();
    let sent = async {
        let _closed = requests.write_all(&frames).await.and(requests.flush().await);
        tokio::time::sleep(CLOSE_TIMEOUT).await;
    };
    Ok(tokio::select! {
        _ = tokio::io::copy(&mut responses, &mut ignored) => true,
        () = sent => false,
    })
}

/// How long a flood waits for the server to close its connection.
const CLOSE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(60);

async fn start_get(grpc: &Grpc, port: Port, key: &str) -> Outcome<Call> {
    match port {
        Port::Etcd => {
            grpc.start("etcdserverpb.KV/Range", &etcd::RangeRequest { key: bytes(key), ..Default::default() })
                .await
        }
        _ => {
            grpc.start("raftmap.v1.Map/Get", &v1::GetRequest { keys: vec![bytes(key)], ..Default::default() })
                .await
        }
    }
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}
