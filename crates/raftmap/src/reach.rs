//! Connects to a server at any of the addresses of its host name.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use raftmap_client::look_up;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Delay before the next address is tried in parallel (RFC 8305, section 5).
const STAGGER: Duration = Duration::from_millis(250);

/// Connects to `host:port`. Starts with the address at index `first`, modulo their number.
///
/// # Errors
/// Fails if the name has no address, or if none can be reached. The error lists the reasons of all attempts.
pub(crate) async fn connect(server: &str, first: usize) -> Result<TcpStream, String> {
    let (host, port) = server.rsplit_once(':').ok_or("its address has no port")?;
    let port = port.parse().map_err(|_| "the port of its address is not a number")?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let mut addresses = look_up(host, port).await?;
    if addresses.is_empty() {
        return Err("its name has no address".to_owned());
    }
    let first = first % addresses.len();
    addresses.rotate_left(first);
    connect_to_any(addresses).await
}

/// Returns the first connection that succeeds. Trying one address after the other could use up the time on the first
/// one.
async fn connect_to_any(addresses: Vec<SocketAddr>) -> Result<TcpStream, String> {
    let mut attempts = JoinSet::new();
    // Sorted, so that the same errors always produce the same message.
    let mut reasons = BTreeSet::new();
    for address in addresses {
        attempts.spawn(TcpStream::connect(address));
        match timeout(STAGGER, attempts.join_next()).await {
            Ok(Some(Ok(Ok(socket)))) => return Ok(socket),
            Ok(Some(Ok(Err(error)))) => {
                reasons.insert(error.to_string());
            }
            // The attempt continues while the next one starts.
            _ => {}
        }
    }
    while let Some(attempt) = attempts.join_next().await {
        let reason = match attempt {
            Ok(Ok(socket)) => return Ok(socket),
            Ok(Err(error)) => error.to_string(),
            Err(panicked) => panicked.to_string(),
        };
        reasons.insert(reason);
    }
    Err(reasons.into_iter().collect::<Vec<_>>().join("; "))
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpStream as StdStream};

    use socket2::{Domain, Socket, Type};
    use tokio::net::TcpListener;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// An address that never responds, like that of a machine that is off: a port with a full queue.
    fn unresponsive_address() -> (SocketAddr, Socket, Vec<StdStream>) {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into()).unwrap();
        socket.listen(0).unwrap();
        let address = socket.local_addr().unwrap().as_socket().unwrap();
        let mut queued = Vec::new();
        while let Ok(stream) = StdStream::connect_timeout(&address, Duration::from_millis(200)) {
            queued.push(stream);
        }
        (address, socket, queued)
    }

    #[tokio::test]
    async fn an_unresponsive_address_does_not_delay_the_others() {
        let (unresponsive, _socket, _queued) = unresponsive_address();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let listening = listener.local_addr().unwrap();
        let reached = timeout(TIMEOUT, connect_to_any(vec![unresponsive, listening])).await.expect("in time");
        assert_eq!(reached.unwrap().peer_addr().unwrap(), listening);
    }

    #[tokio::test]
    async fn a_refusing_address_is_skipped_and_reported_only_if_all_fail() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let listening = listener.local_addr().unwrap();
        let closed = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let reached = connect_to_any(vec![closed, listening]).await.unwrap();
        assert_eq!(reached.peer_addr().unwrap(), listening);
        let refused = connect_to_any(vec![closed, closed]).await.unwrap_err();
        assert_eq!(refused.matches("refused").count(), 1, "{refused}");
        assert!(connect(&listening.to_string(), 7).await.is_ok());
    }
}
