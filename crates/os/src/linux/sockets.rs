//! Ports and connections.

use std::net::{SocketAddr, SocketAddrV4};
use std::os::linux::net::SocketAddrExt;
use std::os::unix;
use std::time::Duration;
use std::{fs, io};

use rustix::process::Pid;
use socket2::{Domain, Socket, Type};

/// Whether this machine has an IPv6 address.
pub fn has_ipv6() -> bool {
    fs::read_to_string("/proc/self/net/if_inet6").is_ok_and(|addresses| !addresses.is_empty())
}

/// The address of a Unix socket, from its path. One that starts with `@` is in the abstract namespace.
///
/// # Errors
/// Fails if it is too long.
pub fn unix_address(path: &str) -> io::Result<unix::net::SocketAddr> {
    match path.strip_prefix('@') {
        Some(name) => unix::net::SocketAddr::from_abstract_name(name),
        None => unix::net::SocketAddr::from_pathname(path),
    }
}

/// Reserves an unused TCP address while the result is open. Servers can still listen on it, but no other process can
/// reserve it.
///
/// # Errors
/// Fails if it is in use or reserved.
pub fn reserve(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.bind(&address.into())?;
    // Allows servers, which set this option too, to use the address. If it was set before `bind`, other reservations
    // would not be noticed.
    socket.set_reuse_address(true)?;
    Ok(socket)
}

/// Makes a connection break if what it has sent is not acknowledged within `timeout`. Returns whether it now does.
pub fn limit_unacknowledged_time(socket: &Socket, timeout: Duration) -> bool {
    socket.set_tcp_user_timeout(Some(timeout)).is_ok()
}

/// Lets a connection take data only while less than `bytes` wait to be sent. Returns whether it now does.
pub fn limit_unsent_bytes(socket: &Socket, bytes: u32) -> bool {
    socket.set_tcp_notsent_lowat(bytes).is_ok()
}

/// Checks that [`owner`] can work.
///
/// # Errors
/// Fails if `/proc` is missing.
pub fn check_owners_are_known() -> io::Result<()> {
    fs::metadata(TCP_TABLE).map(drop).map_err(|error| io::Error::other(format!("{TCP_TABLE}: {error}")))
}

const TCP_TABLE: &str = "/proc/net/tcp";

/// Which of the `candidates` has the socket that is bound to `local` and connected to `remote`.
pub fn owner(local: SocketAddrV4, remote: SocketAddrV4, candidates: &[Pid]) -> Option<Pid> {
    let (table, local, remote) = (fs::read_to_string(TCP_TABLE).ok()?, in_hex(local), in_hex(remote));
    let inode = table.lines().skip(1).find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        (fields[1] == local && fields[2] == remote).then(|| fields[9].to_owned())
    })?;
    let socket = format!("socket:[{inode}]");
    candidates.iter().copied().find(|pid| {
        let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        descriptors
            .filter_map(|entry| fs::read_link(entry.path()).ok())
            .any(|target| target.as_os_str() == &*socket)
    })
}

/// Formats an address as in the kernel's table: the bytes of the address as a native-endian number, then the port.
#[expect(clippy::host_endian_bytes, reason = "the kernel prints addresses in the order of the host")]
fn in_hex(address: SocketAddrV4) -> String {
    format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port())
}
