//! Abuse of HTTP/2 by a client with a valid certificate must not affect other clients.
//!
//! Each test uses several connections, and replaces those that the server closes. Meanwhile, every write of another
//! client must succeed, the server may use at most [`ALLOWED_MIB`] more memory than before, and it must continue to
//! work afterwards.

use std::io::{BufRead as _, BufReader, Read as _};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftmap_client::Client;
use raftmap_local_cluster::CLIENT;
use raftmap_raft::NodeId;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::http2::{
    CONTINUATION, DATA, END_HEADERS, END_STREAM, GET, HEADERS, PING, RST_STREAM, SETTINGS, frame, get, head,
    literal,
};
use crate::support::{TEST_TIMEOUT, World, soon};

const SERVER: NodeId = NodeId(1);

/// The additional memory that a server may use.
const ALLOWED_MIB: u64 = 256;
/// The number of concurrent connections.
const ATTACKERS: usize = 8;
/// If a connection is still open after this time, the server has stopped reading from it.
const BLOCKED: Duration = Duration::from_secs(3);
/// How long to wait until the server closes a connection, even on a busy machine.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long closed connections are replaced.
const ATTACK_DURATION: Duration = Duration::from_secs(2);

/// A connection to which the test writes raw bytes.
type Wire = TlsStream<TcpStream>;

/// A connection after the HTTP/2 preface, with these settings.
async fn dial(attack: &Attack, settings: &[u8]) -> Wire {
    let mut wire = soon("the attacker to connect", async {
        loop {
            let name = ServerName::try_from("127.0.0.1").unwrap();
            let socket = TcpStream::connect(&attack.address).await.unwrap();
            // The server may abort handshakes while it is busy.
            if let Ok(wire) = TlsConnector::from(Arc::clone(&attack.tls)).connect(name, socket).await {
                return wire;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    })
    .await;
    wire.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    wire.write_all(&frame(SETTINGS, 0, 0, settings)).await.unwrap();
    wire
}

/// How the client behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attacker {
    /// It reads responses, and waits for the server to close the connection.
    WaitsForClose,
    /// It reads responses.
    Reads,
    /// It reads nothing.
    NeverReads,
}

/// The result of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// The server closed the connection.
    Closed,
    /// The server stopped reading.
    Blocked,
    /// The server read everything.
    ReadAll,
}

/// Sends the data that `more` returns until there is none. Reads responses meanwhile, unless the client reads nothing.
async fn send(wire: Wire, attacker: Attacker, mut more: impl FnMut() -> Option<Vec<u8>>) -> End {
    let time_limit = if attacker == Attacker::WaitsForClose { CLOSE_TIMEOUT } else { BLOCKED };
    let reads = attacker != Attacker::NeverReads;
    let (mut from, mut to) = tokio::io::split(wire);
    let over = Arc::new(AtomicBool::new(false));
    let reader = reads.then(|| {
        let over = Arc::clone(&over);
        tokio::spawn(async move {
            let mut bytes = vec![0; 64 << 10];
            while from.read(&mut bytes).await.is_ok_and(|count| count > 0) {}
            over.store(true, Ordering::Release);
        })
    });
    let mut end = End::ReadAll;
    while let Some(bytes) = more() {
        match timeout(time_limit, to.write_all(&bytes)).await {
            Ok(Ok(())) if !over.load(Ordering::Acquire) => {}
            Ok(_) => {
                end = End::Closed;
                break;
            }
            Err(_) => {
                end = End::Blocked;
                break;
            }
        }
    }
    // The server may close the connection because of the last data.
    if let Some(reader) = reader
        && timeout(time_limit, reader).await.is_ok()
        && end == End::ReadAll
    {
        end = End::Closed;
    }
    end
}

/// A server under test.
struct Attack {
    world: World,
    address: String,
    tls: Arc<rustls::ClientConfig>,
    before_mib: u64,
    over: Arc<AtomicBool>,
    written: Arc<AtomicU64>,
    client: tokio::task::JoinHandle<()>,
}

impl Attack {
    async fn prepare() -> Self {
        let mut world = World::create_with(1, |_| {}).await;
        world.form().await;
        let tls = world.dialler();
        let (over, written) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let client = long_timeout_client(&world).await;
        client.put("large", "x".repeat(900 << 10)).await.unwrap();
        let before_mib = world.memory_mib(SERVER);
        let address = world.endpoints().remove(0);
        let client = tokio::spawn(keep_writing(client, Arc::clone(&over), Arc::clone(&written)));
        Self { world, address, tls, before_mib, over, written, client }
    }

    /// Runs several connections concurrently, and replaces closed ones. Returns the result of each.
    async fn run<A>(mut self, attacker: impl Fn(Wire) -> A, settings: &[u8]) -> Vec<End>
    where
        A: Future<Output = End> + Send + 'static,
    {
        let began = Instant::now();
        let served_before = self.written.load(Ordering::Relaxed);
        let mut attackers = JoinSet::new();
        for _ in 0..ATTACKERS {
            attackers.spawn(attacker(dial(&self, settings).await));
        }
        let (mut ends, mut peak_mib) = (Vec::new(), 0);
        while !attackers.is_empty() {
            if let Ok(Some(end)) = timeout(Duration::from_millis(50), attackers.join_next()).await {
                ends.push(end.unwrap());
                if began.elapsed() < ATTACK_DURATION {
                    attackers.spawn(attacker(dial(&self, settings).await));
                }
            }
            peak_mib = peak_mib.max(self.world.memory_mib(SERVER));
        }
        // The server must still work.
        let served = self.written.load(Ordering::Relaxed);
        let deadline = Instant::now() + Duration::from_secs(60);
        while self.written.load(Ordering::Relaxed) < served + 10 {
            assert!(Instant::now() < deadline, "no client is served any more");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        self.over.store(true, Ordering::Release);
        self.client.await.unwrap();
        assert!(served > served_before, "no client was served meanwhile");
        let before_mib = self.before_mib;
        assert!(peak_mib <= before_mib + ALLOWED_MIB, "{before_mib} MiB became {peak_mib} MiB: {ends:?}");
        assert!(self.world.is_running(SERVER));
        ends
    }
}

/// A client with a longer timeout than any handshake.
async fn long_timeout_client(world: &World) -> Client {
    let client = Client::builder(world.endpoints(), world.tls(CLIENT).unwrap());
    client.timeout(TEST_TIMEOUT).connect().await.unwrap()
}

/// Writes until the test is over. Every write must succeed.
async fn keep_writing(client: Client, over: Arc<AtomicBool>, written: Arc<AtomicU64>) {
    while !over.load(Ordering::Acquire) {
        client.put("served", "yes").await.unwrap();
        written.fetch_add(1, Ordering::Relaxed);
    }
}

fn assert_all(ends: &[End], expected: End) {
    assert!(ends.iter().all(|end| *end == expected), "{ends:?}");
}

/// The stream IDs of a client, which are odd and used once.
fn streams() -> impl Iterator<Item = u32> + Send {
    (1..0x7fff_ffff).step_by(2)
}

/// CVE-2023-44487.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs idle cores: a flood"]
async fn streams_that_are_opened_and_reset_end_the_connection() {
    let attacker = |wire| {
        let mut streams = streams().take(100_000);
        send(wire, Attacker::WaitsForClose, move || {
            let mut bytes = Vec::new();
            for stream in streams.by_ref().take(100) {
                bytes.extend(frame(HEADERS, END_HEADERS, stream, &head(GET)));
                bytes.extend(frame(RST_STREAM, 0, stream, &8_u32.to_be_bytes()));
            }
            (!bytes.is_empty()).then_some(bytes)
        })
    };
    assert_all(&Attack::prepare().await.run(attacker, &[]).await, End::Closed);
}

/// CVE-2024-27316 and similar ones: headers that never end.
#[tokio::test(flavor = "multi_thread")]
async fn endless_headers_close_the_connection() {
    let attacker = |wire| {
        let mut frames = 0;
        send(wire, Attacker::WaitsForClose, move || {
            frames += 1;
            let field = literal(&[0x00], "a", &"x".repeat(100)).repeat(100);
            match frames {
                1 => Some(frame(HEADERS, 0, 1, &head(GET))),
                2..10_000 => Some(frame(CONTINUATION, 0, 1, &field)),
                _ => None,
            }
        })
    };
    assert_all(&Attack::prepare().await.run(attacker, &[]).await, End::Closed);
}

/// Headers that are small when compressed and large when decoded: a long field in the HPACK table that is referenced
/// many times.
#[tokio::test(flavor = "multi_thread")]
async fn headers_that_grow_when_decoded_are_rejected() {
    let attacker = |wire| {
        let mut streams = streams().take(200);
        let mut first = true;
        send(wire, Attacker::WaitsForClose, move || {
            let stream = streams.next()?;
            let mut block = head(GET);
            if first {
                block.extend(literal(&[0x40], "bomb", &"x".repeat(120)));
                first = false;
            }
            block.extend(vec![0xbe; 16_000]);
            Some(frame(HEADERS, END_HEADERS | END_STREAM, stream, &block))
        })
    };
    let ends = Attack::prepare().await.run(attacker, &[]).await;
    assert!(ends.iter().all(|end| *end != End::Blocked), "{ends:?}");
}

/// CVE-2019-9518: empty frames that do not end the stream.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a flood"]
async fn empty_data_frames_do_not_affect_others() {
    let attacker = |wire| {
        let mut rounds = 0;
        send(wire, Attacker::Reads, move || {
            rounds += 1;
            match rounds {
                1 => Some(frame(HEADERS, END_HEADERS, 1, &head(GET))),
                2..2_000 => Some(frame(DATA, 0, 1, &[]).repeat(500)),
                _ => None,
            }
        })
    };
    let ends = Attack::prepare().await.run(attacker, &[]).await;
    assert!(ends.len() >= ATTACKERS, "{ends:?}");
}

/// CVE-2019-9512 and CVE-2019-9515: frames that require a response, from a client that reads none.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a flood"]
async fn unread_responses_do_not_accumulate() {
    for (name, request) in [("pings", frame(PING, 0, 0, &[0; 8])), ("settings", frame(SETTINGS, 0, 0, &[]))] {
        let attacker = |wire| {
            let (mut rounds, many) = (0, request.repeat(1000));
            send(wire, Attacker::NeverReads, move || {
                rounds += 1;
                (rounds < 5_000).then(|| many.clone())
            })
        };
        let ends = Attack::prepare().await.run(attacker, &[]).await;
        assert!(ends.iter().all(|end| *end != End::ReadAll), "{name}: {ends:?}");
    }
}

/// CVE-2019-9517: large responses to a client with a window of zero that reads nothing.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a flood"]
async fn unread_large_responses_are_limited() {
    let attacker = |wire| {
        let mut streams = streams().take(5_000);
        send(wire, Attacker::NeverReads, move || {
            let stream = streams.next()?;
            let mut bytes = frame(HEADERS, END_HEADERS, stream, &head(GET));
            bytes.extend(frame(DATA, END_STREAM, stream, &get("large")));
            Some(bytes)
        })
    };
    // SETTINGS_INITIAL_WINDOW_SIZE is 4.
    let no_window = [0, 4, 0, 0, 0, 0];
    let ends = Attack::prepare().await.run(attacker, &no_window).await;
    assert!(ends.len() >= ATTACKERS, "{ends:?}");
}

/// Messages with a length of 4 GiB, with compression, and with a truncated number.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a flood"]
async fn inconsistent_messages_are_rejected_individually() {
    let malformed: [Vec<u8>; 4] = [
        [&[0, 0xff, 0xff, 0xff, 0xff][..], &[0; 64]].concat(),
        [&[1, 0, 0, 0, 20][..], &[0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 3], &[0; 10]].concat(),
        vec![0, 0, 0, 0, 1, 0x80],
        vec![0, 0, 0, 0, 3, 0x12, 0xff, 0xff],
    ];
    let attacker = move |wire| {
        let (mut streams, malformed) = (streams().take(2_000), malformed.clone());
        send(wire, Attacker::Reads, move || {
            let stream = streams.next()?;
            let mut bytes = frame(HEADERS, END_HEADERS, stream, &head(GET));
            bytes.extend(frame(DATA, END_STREAM, stream, &malformed[stream as usize / 2 % malformed.len()]));
            Some(bytes)
        })
    };
    let ends = Attack::prepare().await.run(attacker, &[]).await;
    assert!(ends.len() >= ATTACKERS, "{ends:?}");
}

/// Deeply nested JSON.
#[tokio::test(flavor = "multi_thread")]
async fn json_that_is_nested_ten_thousand_deep_is_refused() {
    let attack = Attack::prepare().await;
    let mut tls = (*attack.tls).clone();
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];
    let tls = Arc::new(tls);
    for body in ["[".repeat(10_000), format!("{{\"keys\":{}", "[".repeat(10_000)), "{\"a\":".repeat(10_000)] {
        let socket = TcpStream::connect(&attack.address).await.unwrap();
        let name = ServerName::try_from("127.0.0.1").unwrap();
        let mut wire = TlsConnector::from(Arc::clone(&tls)).connect(name, socket).await.unwrap();
        let head = format!(
            "POST {GET} HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
            body.len()
        );
        wire.write_all(&[head.as_bytes(), body.as_bytes()].concat()).await.unwrap();
        let mut response = String::new();
        soon("a response", wire.read_to_string(&mut response)).await.unwrap();
        assert!(response.starts_with("HTTP/1.1 400"), "{response}");
    }
    attack.run(|wire| send(wire, Attacker::Reads, || None), &[]).await;
}

/// Idle connections, both during the handshake and of authenticated clients.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a flood"]
async fn silent_connections_do_not_keep_clients_out() {
    // More than the maximum number of pending handshakes.
    const SILENT: usize = 300;
    let attack = Attack::prepare().await;
    let mut silent = Vec::new();
    for _ in 0..SILENT {
        // The server may reject connections.
        if let Ok(Ok(mut socket)) = timeout(BLOCKED, TcpStream::connect(&attack.address)).await {
            // The start of a handshake.
            let _cut_off = socket.write_all(&[0x16, 3, 1, 2, 0, 1]).await;
            silent.push(socket);
        }
    }
    let newcomer = long_timeout_client(&attack.world).await;
    newcomer.put("newcomer", "served").await.unwrap();
    attack.run(|wire| send(wire, Attacker::Reads, || None), &[]).await;
    drop(silent);
}

/// The number of connections from each process of
/// [`ten_thousand_connections_do_not_affect_existing_clients`], if the limits allow it.
const FROM_EACH: u64 = 1000;
const PROCESSES: u8 = 10;

/// Not a test, but the code of these processes, which run this program again. Environment variables contain the address
/// to connect to, and the local one. Prints the number of connections, and keeps them open until standard input ends.
#[test]
#[ignore = "a helper process of another test"]
fn the_process_that_keeps_connections() {
    let (Ok(to), Ok(from)) = (std::env::var(ATTACK_TO), std::env::var(ATTACK_FROM)) else { return };
    let (to, from): (SocketAddr, SocketAddr) = (to.parse().unwrap(), from.parse().unwrap());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let kept = runtime.block_on(async {
        let mut kept = Vec::new();
        for number in 0..FROM_EACH.min(files_max()) {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind(from).unwrap();
            // The system rejects connections if too many are waiting to be accepted.
            let Ok(Ok(mut socket)) = timeout(BLOCKED, socket.connect(to)).await else { continue };
            // Half of the connections start a handshake.
            if number % 2 == 0 {
                let _cut_off = socket.write_all(&[0x16, 3, 1, 2, 0, 1]).await;
            }
            kept.push(socket);
        }
        kept
    });
    println!("\nkept {}", kept.len());
    let _ended = std::io::stdin().read_to_string(&mut String::new());
}

/// The maximum number of connections per process.
fn files_max() -> u64 {
    let files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX);
    files.saturating_sub(64)
}

const ATTACK_TO: &str = "RAFTMAP_TEST_ATTACK_TO";
const ATTACK_FROM: &str = "RAFTMAP_TEST_ATTACK_FROM";

/// Ten thousand idle connections from ten addresses, which is more than the server allows.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a flood"]
async fn ten_thousand_connections_do_not_affect_existing_clients() {
    let attack = Attack::prepare().await;
    let mut processes: Vec<Child> = (2..2 + PROCESSES)
        .map(|host| {
            Command::new(std::env::current_exe().unwrap())
                .args(["--exact", "attacks::the_process_that_keeps_connections", "--ignored", "--nocapture"])
                .env(ATTACK_TO, &attack.address)
                .env(ATTACK_FROM, format!("127.0.0.{host}:0"))
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap()
        })
        .collect();
    let outputs: Vec<_> = processes.iter_mut().map(|process| process.stdout.take().unwrap()).collect();
    let counts = outputs.into_iter().map(|output| {
        tokio::task::spawn_blocking(move || {
            let lines = BufReader::new(output).lines().map(Result::unwrap);
            let mut counts = lines.filter_map(|line| line.strip_prefix("kept ")?.parse::<u64>().ok());
            counts.next().expect("the process prints its number of connections")
        })
    });
    let kept: u64 = soon("all connections", futures::future::join_all(counts))
        .await
        .into_iter()
        .map(Result::unwrap)
        .sum();
    println!("{kept} connections of {PROCESSES} processes");
    // New clients can connect once the connections with unfinished handshakes have timed out.
    let newcomer = long_timeout_client(&attack.world).await;
    newcomer.put("newcomer", "served").await.unwrap();
    attack.run(|wire| send(wire, Attacker::Reads, || None), &[]).await;
    for process in &mut processes {
        process.kill().unwrap();
        process.wait().unwrap();
    }
    let attempted = u64::from(PROCESSES) * FROM_EACH.min(files_max());
    assert!(kept >= attempted * 9 / 10, "{kept} of {attempted}");
}

/// Clients with TLS 1.2, and clients without ALPN.
#[tokio::test(flavor = "multi_thread")]
async fn old_versions_of_tls_are_refused_and_without_alpn_it_is_http_1() {
    let attack = Attack::prepare().await;
    let name = || ServerName::try_from("127.0.0.1").unwrap();
    // The first message of TLS 1.2, with one cipher suite and one signature algorithm.
    let algorithms = [0, 8, 0, 13, 0, 4, 0, 2, 4, 3];
    let hello = [&[1, 0, 0, 51, 3, 3][..], &[7; 32], &[0, 0, 2, 0xc0, 0x2f, 1, 0], &algorithms].concat();
    let mut socket = TcpStream::connect(&attack.address).await.unwrap();
    socket.write_all(&[&[22, 3, 1, 0, 55][..], &hello].concat()).await.unwrap();
    let mut refusal = Vec::new();
    soon("a refusal", socket.read_to_end(&mut refusal)).await.unwrap();
    let protocol_version = [21, 3, 3, 0, 2, 2, 70];
    assert_eq!(refusal, protocol_version, "a fatal alert");

    let mut without_alpn = (*attack.tls).clone();
    without_alpn.alpn_protocols.clear();
    let socket = TcpStream::connect(&attack.address).await.unwrap();
    let mut wire = TlsConnector::from(Arc::new(without_alpn)).connect(name(), socket).await.unwrap();
    wire.write_all(b"GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await.unwrap();
    let mut response = String::new();
    soon("a response", wire.read_to_string(&mut response)).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 "), "{response}");
}

/// A client's certificate does not give access to the peer port, whatever the client sends.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_cannot_speak_as_a_server() {
    let world = World::start().await;
    let leader = world.leader().await.unwrap();
    let tls = world.dialler();
    let position = world.ids().iter().position(|id| *id == leader).unwrap();
    let peer_address = world.plan().members[position].peer_listen;
    let socket = TcpStream::connect(peer_address).await.unwrap();
    let mut wire =
        TlsConnector::from(tls).connect(ServerName::try_from("127.0.0.1").unwrap(), socket).await.unwrap();
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    bytes.extend(frame(SETTINGS, 0, 0, &[]));
    bytes.extend(frame(HEADERS, END_HEADERS, 1, &head("/raftmap.peer.v1.Peer/Stream")));
    bytes.extend(frame(DATA, 0, 1, &[0; 1024]));
    // The server may close the connection earlier.
    let _cut_off = wire.write_all(&bytes).await;
    let mut received = Vec::new();
    // The connection ends either with a TLS alert or with the end of the stream.
    let _alert = soon("the connection ends", wire.read_to_end(&mut received)).await;
    world.wait_for_log(leader, 0, "a connection to the peer port failed").await;
    let client = Client::connect(world.endpoints(), world.tls(CLIENT).unwrap()).await.unwrap();
    assert!(client.put("k", Bytes::from_static(b"v")).await.is_ok());
}
