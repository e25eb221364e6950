//! Binds the ports of a server.

use std::net::SocketAddr;

use raftmap_node::startup::available;
use tokio::net::TcpListener;

use crate::exit::Failure;

/// Binds the port for metrics, Redis or etcd clients, if `option` has set one. It is not an advertised address, so users
/// may choose another one.
pub(super) async fn bind_if_set(
    address: Option<SocketAddr>,
    option: &str,
) -> Result<Option<TcpListener>, Failure> {
    let Some(address) = address else { return Ok(None) };
    bind(available(address), format!("choose another address with {option}")).await.map(Some)
}

pub(super) async fn bind(address: SocketAddr, hint: String) -> Result<TcpListener, Failure> {
    let listener = TcpListener::bind(address).await;
    listener.map_err(|error| Failure::Failed(format!("cannot listen on {address}: {error}; {hint}")))
}
