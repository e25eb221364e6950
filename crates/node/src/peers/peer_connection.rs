//! A connection on which both sides have identified themselves.

use std::net::SocketAddr;

use super::connection::Connection;
use super::frames::{FrameReader, FrameWriter};
use super::grpc::Rpc;
use super::wire::hello::Hello;
use crate::tls::renewal::Trust;

#[derive(Debug)]
pub(super) struct PeerConnection {
    pub(super) rpc: Rpc,
    pub(super) hello: Hello,
    pub(super) address: SocketAddr,
    pub(super) connection: Connection,
    pub(super) reader: FrameReader,
    pub(super) writer: FrameWriter,
    /// Notifies when the certificate of the other side is no longer trusted.
    pub(super) trust: Trust,
}
