//! A blocking client of HTTP/1.0, whose responses end with their connection.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::support::TEST_TIMEOUT;

/// Each of the `headers` ends with a line break.
pub(super) fn request(host: SocketAddr, method_and_path: &str, headers: &str, body: &str) -> String {
    format!(
        "{method_and_path} HTTP/1.0\r\nHost: {host}\r\n{headers}Content-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

/// Connects and sends a request. Returns the status and the body of the response.
pub(super) fn send(
    to: SocketAddr,
    tls: Option<Arc<ClientConfig>>,
    request: &str,
) -> io::Result<(u16, String)> {
    let socket = TcpStream::connect(to)?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(TEST_TIMEOUT))?;
    match tls {
        Some(tls) => {
            exchange(StreamOwned::new(ClientConnection::new(tls, to.ip().into()).unwrap(), socket), request)
        }
        None => exchange(socket, request),
    }
}

/// Like [`send`], on an open connection.
pub(super) fn exchange(mut stream: impl Read + Write, request: &str) -> io::Result<(u16, String)> {
    stream.write_all(request.as_bytes())?;
    let response = io::read_to_string(stream)?;
    let (head, body) = response.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok((head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned()))
}
