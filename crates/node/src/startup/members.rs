//! Parses members and their addresses.

use std::net::SocketAddr;

use raftmap_log::ServerAddresses;
use raftmap_raft::NodeId;

const PEER_PORT: u16 = 7001;
const CLIENT_PORT: u16 = 7000;
const MEMBER_SYNTAX: &str =
    "use ID=HOST, or ID=PEER_ADDRESS,CLIENT_ADDRESS, for example 1=host1:7001,host1:7000";

/// Parses members. Commas and white space separate members, but a comma also separates the two addresses of one.
pub fn parse_list(text: &str) -> Result<Vec<ServerAddresses>, String> {
    let mut members: Vec<String> = Vec::new();
    for word in
        text.split(|letter: char| letter == ',' || letter.is_whitespace()).filter(|word| !word.is_empty())
    {
        match members.last_mut().filter(|_| !word.contains('=')) {
            Some(member) => *member += &format!(",{word}"),
            None => members.push(word.to_owned()),
        }
    }
    members.iter().map(|member| parse_member(member)).collect()
}

/// Parses a server ID. Each ID has only one valid spelling, for example without leading zeros.
pub fn parse_id(text: &str) -> Result<NodeId, String> {
    let id = text.parse().ok().filter(|id: &u64| *id > 0 && id.to_string() == text);
    id.map(NodeId).ok_or_else(|| format!("{text:?} is not a server ID: use a number from 1"))
}

/// Parses `ID=HOST` or `ID=PEER_ADDRESS,CLIENT_ADDRESS`.
pub fn parse_member(text: &str) -> Result<ServerAddresses, String> {
    let (id, addresses) = text.split_once('=').ok_or(MEMBER_SYNTAX)?;
    let (peer_address, client_address) = parse_addresses(addresses)?;
    Ok(ServerAddresses { node: parse_id(id)?, peer_address, client_address })
}

/// Parses a peer address and a client address, or a host that has the default ports.
pub fn parse_addresses(text: &str) -> Result<(String, String), String> {
    let (peer, client) = match text.split_once(',') {
        Some((peer, client)) => (peer.to_owned(), client.to_owned()),
        None if text.contains(':') && !text.ends_with(']') => return Err(MEMBER_SYNTAX.to_owned()),
        None => (format!("{text}:{PEER_PORT}"), format!("{text}:{CLIENT_PORT}")),
    };
    for address in [&peer, &client] {
        check_address(address)?;
    }
    if peer == client {
        return Err(format!("{peer} cannot be both the peer port and the client port: use two ports"));
    }
    Ok((peer, client))
}

/// Other servers connect to this address. So it needs a host and a port, and must not be an unspecified address such as
/// 0.0.0.0.
pub fn check_address(address: &str) -> Result<(), String> {
    let syntax_error = || format!("{address:?} is not host:port (write IPv6 addresses in brackets)");
    let (host, port) = address.rsplit_once(':').ok_or_else(syntax_error)?;
    let port: u16 = port.parse().map_err(|_| syntax_error())?;
    let bracketed = host.starts_with('[') && host.ends_with(']');
    if host.is_empty() || port == 0 || (host.contains(':') && !bracketed) || host.contains('/') {
        return Err(syntax_error());
    }
    if address.parse().is_ok_and(|address: SocketAddr| address.ip().is_unspecified()) {
        return Err(format!("nobody can connect to {address}: use the server's host name or IP address"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_has_an_id_and_two_addresses() {
        let member = parse_member("2=host2:7001,[::1]:7000").unwrap();
        assert_eq!((member.node, member.client_address.as_str()), (NodeId(2), "[::1]:7000"));
        for (text, part) in [
            ("host2:7001,host2:7000", "use ID="),
            ("2=host2:7001", "use ID="),
            ("0=host2:7001,host2:7000", "not a server ID"),
            ("02=host2:7001,host2:7000", "not a server ID"),
            ("2=host2,host2:7000", "not host:port"),
            ("2=host2:7001,host2:70000", "not host:port"),
            ("2=::1:7001,host2:7000", "not host:port"),
            ("2=https://host2:7001,host2:7000", "not host:port"),
            ("2=0.0.0.0:7001,host2:7000", "nobody can connect"),
            ("2=host2:7000,host2:7000", "two ports"),
        ] {
            let error = parse_member(text).unwrap_err();
            assert!(error.contains(part), "{text}: {error}");
        }
    }

    #[test]
    fn members_are_listed_with_commas_or_white_space() {
        for text in ["1=a,2=b:1,b:2,3=[::1]", " 1=a, 2=b:1,b:2\n3=[::1]\n"] {
            let texts = parse_list(text).unwrap().into_iter().map(|it| [it.peer_address, it.client_address]);
            assert_eq!(
                texts.collect::<Vec<_>>(),
                [["a:7001", "a:7000"], ["b:1", "b:2"], ["[::1]:7001", "[::1]:7000"]]
            );
        }
        assert!(parse_list("a,b,c").unwrap_err().contains("use ID="));
    }
}
