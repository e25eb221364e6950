//! Two name servers, which resolve `hostN.test` for the system's resolver.

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::host::{HOSTS, Host, peer_ip};
use crate::volumes::run;

pub(super) const ADDRESSES: [Ipv4Addr; 2] =
    [Ipv4Addr::new(198, 51, 100, 253), Ipv4Addr::new(198, 51, 100, 254)];

const SLOW_RESPONSE: Duration = Duration::from_secs(3);
const HEADER_BYTES: usize = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NameFault {
    /// Each response takes [`SLOW_RESPONSE`].
    Slow,
    /// The resolver asks the second name server after 5 s.
    FirstGone,
    BothGone,
}

pub(super) fn host_name(host: Host) -> String {
    format!("host{host}.test")
}

pub(super) struct NameServers {
    fault: watch::Sender<Option<NameFault>>,
    _tasks: JoinSet<()>,
}

impl NameServers {
    /// Starts the name servers, and makes them the only source of names in this program's mount namespace.
    pub(super) async fn start(folder: &Path) -> io::Result<Self> {
        let resolver = ADDRESSES.map(|address| format!("nameserver {address}\n")).concat();
        for (name, text) in [("resolv.conf", resolver.as_str()), ("nsswitch.conf", "hosts: dns\n")] {
            fs::write(folder.join(name), text)?;
            run(Command::new("mount")
                .arg("--bind")
                .arg(folder.join(name))
                .arg(Path::new("/etc").join(name)))?;
        }
        let fault = watch::Sender::new(None);
        let mut tasks = JoinSet::new();
        for address in ADDRESSES {
            let socket = UdpSocket::bind((address, 53)).await?;
            tasks.spawn(serve(Arc::new(socket), address == ADDRESSES[0], fault.subscribe()));
        }
        Ok(Self { fault, _tasks: tasks })
    }

    pub(super) fn set(&self, fault: Option<NameFault>) {
        self.fault.send_replace(fault);
    }
}

async fn serve(socket: Arc<UdpSocket>, is_first: bool, fault: watch::Receiver<Option<NameFault>>) {
    let mut query = [0; 512];
    while let Ok((size, resolver)) = socket.recv_from(&mut query).await {
        let delay = match *fault.borrow() {
            Some(NameFault::BothGone) => continue,
            Some(NameFault::FirstGone) if is_first => continue,
            Some(NameFault::Slow) => SLOW_RESPONSE,
            Some(NameFault::FirstGone) | None => Duration::ZERO,
        };
        let Some(response) = respond(&query[..size]) else { continue };
        let socket = Arc::clone(&socket);
        tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            socket.send_to(&response, resolver).await
        });
    }
}

/// The response to a query with one question (RFC 1035, 4.1).
fn respond(query: &[u8]) -> Option<Vec<u8>> {
    const TYPE_A: [u8; 2] = [0, 1];
    const NO_SUCH_NAME: u8 = 3;
    let mut labels = Vec::new();
    let mut at = HEADER_BYTES;
    while let length @ 1.. = usize::from(*query.get(at)?) {
        labels.push(String::from_utf8_lossy(query.get(at + 1..=at + length)?));
        at += 1 + length;
    }
    // The name's last byte, the type and the class follow.
    let mut response = query.get(..at + 5)?.to_vec();
    let host = HOSTS.into_iter().find(|host| host_name(*host) == labels.join("."));
    let answer = host.filter(|_| query[at + 1..at + 3] == TYPE_A);
    let code = if host.is_some() { 0 } else { NO_SUCH_NAME };
    // An authoritative response, with one question and at most one answer.
    response[2..HEADER_BYTES].copy_from_slice(&[
        0x85,
        0x80 | code,
        0,
        1,
        0,
        answer.is_some().into(),
        0,
        0,
        0,
        0,
    ]);
    if let Some(host) = answer {
        // A pointer to the question's name, the type, the class, a TTL of 5 s, and the size of the address.
        response.extend([0xC0, 12, 0, 1, 0, 1, 0, 0, 0, 5, 0, 4]);
        response.extend(peer_ip(host).octets());
    }
    Some(response)
}
