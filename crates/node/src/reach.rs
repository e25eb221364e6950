//! Connects to a server at any of the addresses of its host name, and says how long a server waits for a lookup.
//!
//! A name that has had an address is never waited for: see [`Lookup`]. The waits here concern its first lookup.

use std::net::SocketAddr;
use std::time::Duration;

use raftmap_client::{Lookup, connect_to_host};
use tokio::net::TcpStream;

/// The wait in a handshake, which must have time left for the rest. Its next attempt gets the answer.
pub const LOOKUP_WAIT: Duration = Duration::from_secs(1);

/// The wait for a decision that is made only once. The system takes 5 s for each name server that is down.
const FIRST_LOOKUP_WAIT: Duration = Duration::from_secs(15);

/// Connects to `host:port`. Starts with the address at index `first`, modulo their number.
///
/// # Errors
/// Fails if the name has no address yet, or if none can be reached. The error lists the reasons of all attempts.
pub(crate) async fn connect(server: &str, first: usize) -> Result<TcpStream, String> {
    connect_to_host(Lookup::of_server(server)?, first, LOOKUP_WAIT).await
}

/// The addresses of `host:port`, for a caller that tries again.
pub(crate) async fn resolve(server: &str) -> Result<Vec<SocketAddr>, String> {
    Lookup::of_server(server)?.addresses(LOOKUP_WAIT).await
}

/// The addresses of `host:port`, for a caller that must not take a slow lookup for a missing server.
pub(crate) async fn resolve_with_long_timeout(server: &str) -> Result<Vec<SocketAddr>, String> {
    Lookup::of_server(server)?.addresses(FIRST_LOOKUP_WAIT).await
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
