//! A proxy between two servers that can close connections or silently stop forwarding.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::watch;

use crate::servers::listener;

/// Forwards connections to `to`.
pub(crate) struct Proxy {
    pub(crate) address: SocketAddr,
    state: watch::Sender<State>,
    reads: Arc<AtomicUsize>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    /// Connections with a lower number are closed.
    cut: u64,
    /// Connections with a lower number stay open, but forward nothing.
    dead: u64,
}

impl Proxy {
    pub(crate) async fn start(to: SocketAddr) -> Self {
        let (listener, address) = listener().await;
        let (state, changes) = watch::channel(State { cut: 0, dead: 0 });
        let reads = Arc::default();
        let proxy = Self { address, state, reads: Arc::clone(&reads) };
        tokio::spawn(async move {
            for number in 0.. {
                let Ok((from, _)) = listener.accept().await else { return };
                let Ok(to) = TcpStream::connect(to).await else { continue };
                let ((from_read, from_write), (to_read, to_write)) = (from.into_split(), to.into_split());
                tokio::spawn(pass(from_read, to_write, number, changes.clone(), Arc::clone(&reads)));
                tokio::spawn(pass(to_read, from_write, number, changes.clone(), Arc::clone(&reads)));
            }
        });
        proxy
    }

    /// How often data has arrived, from either side.
    pub(crate) fn reads(&self) -> usize {
        self.reads.load(Ordering::Relaxed)
    }

    /// Closes the first `number` connections.
    pub(crate) fn cut(&self, number: u64) {
        self.state.send_modify(|state| state.cut = number);
    }

    /// Stops forwarding on the first `number` connections, but keeps them open.
    pub(crate) fn kill(&self, number: u64) {
        self.state.send_modify(|state| state.dead = number);
    }
}

async fn pass(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    number: u64,
    mut changes: watch::Receiver<State>,
    reads: Arc<AtomicUsize>,
) {
    let mut buffer = vec![0; 16 << 10];
    loop {
        let State { cut, dead } = *changes.borrow_and_update();
        if number < cut {
            return;
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            read = from.read(&mut buffer), if number >= dead => match read {
                Ok(bytes) if bytes > 0 => {
                    reads.fetch_add(1, Ordering::Relaxed);
                    if to.write_all(&buffer[..bytes]).await.is_err() { return }
                }
                _ => return,
            },
        }
    }
}
