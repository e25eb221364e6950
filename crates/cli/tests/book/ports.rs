//! Replaces the ports on pages by free ones.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use tokio::net::TcpSocket;

/// Ports with four digits, like those on the pages, so that columns keep their widths.
const FREE: std::ops::Range<u16> = 2000..7000;

/// Maps the ports of one page to free ones.
#[derive(Default)]
pub(crate) struct Ports(BTreeMap<u16, Reserved>);

impl Ports {
    /// Replaces the page's ports in a command by free ones.
    pub(crate) fn allocate(&mut self, text: &str) -> String {
        replace(text, |port| match port {
            7000..=7999 => Some(self.0.entry(port).or_insert_with(Reserved::new).port),
            _ => None,
        })
    }

    /// Replaces the free ports in the output by those of the page.
    pub(crate) fn to_page(&self, text: &str) -> String {
        replace(text, |port| self.0.iter().find(|(_, free)| free.port == port).map(|(page, _)| *page))
    }
}

/// Replaces numbers of four digits after a host and a colon, or after an option for a port.
fn replace(text: &str, mut map_port: impl FnMut(u16) -> Option<u16>) -> String {
    let mut replaced = String::new();
    let mut rest = text;
    while let Some(start) = rest.find(|next: char| next.is_ascii_digit()) {
        let (before, after) = rest.split_at(start);
        replaced.push_str(before);
        let digits = after.bytes().take_while(u8::is_ascii_digit).count();
        let port = after[..digits].parse().ok().filter(|_| digits == 4 && is_before_a_port(&replaced));
        match port.and_then(&mut map_port) {
            Some(port) => replaced.push_str(&port.to_string()),
            None => replaced.push_str(&after[..digits]),
        }
        rest = &after[digits..];
    }
    replaced + rest
}

fn is_before_a_port(text: &str) -> bool {
    let has_host = |text: &str| text.ends_with(|last: char| last.is_ascii_alphanumeric() || last == ']');
    text.strip_suffix(':').is_some_and(has_host) || text.ends_with(" -p ") || text.ends_with("port ")
}

/// A port on which a server can listen, but which no other page or process can reserve.
struct Reserved {
    port: u16,
    _socket: TcpSocket,
}

impl Reserved {
    fn new() -> Self {
        loop {
            let (port, socket) = (fastrand::u16(FREE), TcpSocket::new_v4().unwrap());
            if socket.bind((Ipv4Addr::LOCALHOST, port).into()).is_ok() {
                // Set before `bind`, this would hide other reservations.
                socket.set_reuseaddr(true).unwrap();
                return Self { port, _socket: socket };
            }
        }
    }
}

#[test]
fn ports_of_pages_are_replaced_and_restored() {
    let text = "--member 1=127.0.0.1:7101,127.0.0.1:7100 [::1]:7000 https://localhost:7100/raftmap.v1.Map/Get {\"a\":7100} 1:71000 b:80 \
                --redis-port 7379 redis-cli -p 7379";
    let mut ports = Ports::default();
    let free = ports.allocate(text);
    for kept in ["{\"a\":7100}", "1:71000", "b:80"] {
        assert!(free.contains(kept), "{free}");
    }
    for gone in ["0.0.1:7", "]:7", "localhost:7", "port 7", "-p 7"] {
        assert!(!free.contains(gone), "{free}");
    }
    assert_eq!(ports.0.len(), 4);
    assert_eq!(ports.to_page(&free), text);
}
