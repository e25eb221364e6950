//! A proxy that counts, holds back, corrupts and cuts off the data from the server to the client.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::watch;

use crate::servers::listener;

/// Forwards connections.
pub(crate) struct Tap {
    pub(crate) address: SocketAddr,
    plan: watch::Sender<Plan>,
    counts: Arc<Counts>,
}

/// What to do with the data from the server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    /// The target of connections.
    pub(crate) to: SocketAddr,
    /// A connection is closed after this many bytes.
    pub(crate) cut_at: Option<u64>,
    /// On this many of the first connections, a bit is flipped in the byte at this position.
    pub(crate) flip: Option<(u64, u64)>,
    /// At most this many bytes are forwarded, over all connections.
    pub(crate) hold_at: Option<u64>,
}

#[derive(Default)]
struct Counts {
    connections: AtomicU64,
    bytes: AtomicU64,
}

impl Tap {
    pub(crate) async fn start(to: SocketAddr) -> Self {
        let (listener, address) = listener().await;
        let (plan, changes) = watch::channel(Plan { to, cut_at: None, flip: None, hold_at: None });
        let counts = Arc::<Counts>::default();
        let counting = Arc::clone(&counts);
        tokio::spawn(async move {
            loop {
                let Ok((client, _)) = listener.accept().await else { return };
                let number = counting.connections.fetch_add(1, Ordering::SeqCst);
                let to = changes.borrow().to;
                let Ok(server) = TcpStream::connect(to).await else { continue };
                let ((client_read, client_write), (server_read, server_write)) =
                    (client.into_split(), server.into_split());
                tokio::spawn(forward_to_server(client_read, server_write));
                let counts = Arc::clone(&counting);
                tokio::spawn(forward_to_client(server_read, client_write, number, changes.clone(), counts));
            }
        });
        Self { address, plan, counts }
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut Plan)) {
        self.plan.send_modify(change);
    }

    pub(crate) fn connections(&self) -> u64 {
        self.counts.connections.load(Ordering::SeqCst)
    }

    /// The number of bytes forwarded to clients.
    pub(crate) fn bytes(&self) -> u64 {
        self.counts.bytes.load(Ordering::SeqCst)
    }
}

async fn forward_to_server(mut client: OwnedReadHalf, mut server: OwnedWriteHalf) {
    let _ = copy(&mut client, &mut server).await;
    // Data that arrives after the server has closed must not reset the connection, because the client must still read
    // the server's last data.
    let _ = copy(&mut client, &mut sink()).await;
}

async fn forward_to_client(
    mut server: OwnedReadHalf,
    mut client: OwnedWriteHalf,
    number: u64,
    mut changes: watch::Receiver<Plan>,
    counts: Arc<Counts>,
) {
    let mut buffer = vec![0; 16 << 10];
    let mut passed = 0;
    loop {
        let plan = *changes.borrow_and_update();
        let left = plan.cut_at.map_or(u64::MAX, |at| at.saturating_sub(passed));
        if left == 0 {
            return;
        }
        let held = plan.hold_at.map_or(u64::MAX, |at| at.saturating_sub(counts.bytes.load(Ordering::SeqCst)));
        let room = usize::try_from(left.min(held)).unwrap_or(usize::MAX).min(buffer.len());
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            read = server.read(&mut buffer[..room]), if room > 0 => match read {
                Ok(bytes) if bytes > 0 => {
                    if let Some((connections, at)) = plan.flip
                        && number < connections
                        && let Some(at) = at.checked_sub(passed).filter(|at| *at < bytes as u64)
                    {
                        buffer[usize::try_from(at).unwrap()] ^= 1;
                    }
                    passed += bytes as u64;
                    counts.bytes.fetch_add(bytes as u64, Ordering::SeqCst);
                    if client.write_all(&buffer[..bytes]).await.is_err() { return }
                }
                _ => return,
            },
        }
    }
}
