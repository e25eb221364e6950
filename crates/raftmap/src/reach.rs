//! Connects to a server at any of the addresses of its host name.

use std::net::SocketAddr;

use raftmap_client::{connect_to_any, look_up};
use tokio::net::TcpStream;

/// Connects to `host:port`. Starts with the address at index `first`, modulo their number.
///
/// # Errors
/// Fails if the name has no address, or if none can be reached. The error lists the reasons of all attempts.
pub(crate) async fn connect(server: &str, first: usize) -> Result<TcpStream, String> {
    let mut addresses = resolve(server).await?;
    let first = first % addresses.len().max(1);
    addresses.rotate_left(first);
    connect_to_any(addresses).await
}

/// The addresses of `host:port`.
pub(crate) async fn resolve(server: &str) -> Result<Vec<SocketAddr>, String> {
    let (host, port) = server.rsplit_once(':').ok_or("its address has no port")?;
    let port = port.parse().map_err(|_| "the port of its address is not a number")?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    look_up(host, port).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_first_address_may_be_beyond_the_last() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        assert_eq!(connect(&address.to_string(), 7).await.unwrap().peer_addr().unwrap(), address);
    }
}
