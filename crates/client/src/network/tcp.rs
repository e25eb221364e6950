//! Connects to any of the addresses of a host.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::net::TcpStream;

/// How long to wait for one address before the next one is tried in parallel (RFC 8305, section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// All addresses are tried within this time, so that unreachable ones do not use up the caller's timeout.
const ALL_TRIED_WITHIN: Duration = Duration::from_secs(1);

/// Connects to the first of these addresses that accepts.
///
/// # Errors
/// With the reasons of all attempts.
pub async fn connect_to_any(addresses: Vec<SocketAddr>) -> Result<TcpStream, String> {
    if addresses.is_empty() {
        return Err("the name has no address".to_owned());
    }
    let attempt_delay =
        ATTEMPT_DELAY.min(ALL_TRIED_WITHIN / u32::try_from(addresses.len()).unwrap_or(u32::MAX));
    let mut addresses = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    // Sorted, so that the same errors always produce the same message.
    let mut reasons = BTreeSet::new();
    loop {
        let next = addresses.next();
        let are_all_started = next.is_none();
        attempts.extend(next.map(TcpStream::connect));
        if attempts.is_empty() {
            return Err(Vec::from_iter(reasons).join("; "));
        }
        tokio::select! {
            Some(connected) = attempts.next() => match connected {
                Ok(connected) => return Ok(connected),
                Err(error) => drop(reasons.insert(error.to_string())),
            },
            () = tokio::time::sleep(attempt_delay), if !are_all_started => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    /// A port that does not respond, as if behind a firewall: its accept queue is full while the returned connections
    /// are held.
    async fn silent_port() -> (TcpListener, Vec<TcpStream>) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = socket.listen(0).unwrap();
        let address = listener.local_addr().unwrap();
        let mut held = Vec::new();
        while let Ok(connected) =
            tokio::time::timeout(Duration::from_millis(500), TcpStream::connect(address)).await
        {
            held.push(connected.unwrap());
        }
        (listener, held)
    }

    #[tokio::test]
    async fn all_addresses_are_tried_even_if_the_first_ones_do_not_respond() {
        let (silent, _held) = silent_port().await;
        let refusing = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let works = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (silent, works) = (silent.local_addr().unwrap(), works.local_addr().unwrap());
        let mut addresses = vec![silent; 20];
        addresses.extend([refusing, works]);
        let connected = tokio::time::timeout(Duration::from_secs(60), connect_to_any(addresses)).await;
        assert_eq!(connected.unwrap().unwrap().peer_addr().unwrap(), works);
        let error = connect_to_any(vec![refusing; 2]).await.unwrap_err();
        assert_eq!(error.matches("refused").count(), 1, "{error}");
        assert_eq!(connect_to_any(Vec::new()).await.unwrap_err(), "the name has no address");
    }
}
