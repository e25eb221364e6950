//! Tells a client that it has sent plain text to a port with TLS.

use std::io;

use raftmap_redis_data::request::Requests;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const NEEDS_TLS: &[u8] =
    b"-ERR this port requires TLS: connect with rediss:// or redis-cli --tls, or start the \
    server with --redis-plaintext and --redis-password-file\r\n";

/// Answers each request with the error, because libraries ignore errors of their first commands, such as `HELLO`.
pub(crate) async fn refuse(mut socket: TcpStream) -> io::Result<()> {
    let mut requests = Requests::default();
    while let Ok(request) = requests.next(true) {
        if request.is_some() {
            socket.write_all(NEEDS_TLS).await?;
        } else if socket.read_buf(requests.buffer()).await? == 0 {
            return Ok(());
        }
    }
    socket.write_all(NEEDS_TLS).await?;
    socket.shutdown().await?;
    // Closing a socket with unread data would discard the error.
    tokio::io::copy(&mut socket, &mut tokio::io::sink()).await.map(drop)
}
