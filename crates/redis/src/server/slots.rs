//! `CLUSTER`: for clients in cluster mode, all slots belong to the primary, and the other servers are its replicas.
//! Every server accepts every command, so a client is never redirected, and a command may use keys of several slots.

use std::net::SocketAddr;

use bytes::Bytes;
use raftmap_node::node::{NodeId, RedisServer};
use raftmap_redis_data::command::{Outcome, is, wrong_number};
use raftmap_redis_data::refusal::{Refusal, SYNTAX};
use raftmap_redis_data::reply::Reply;

use super::cluster::{Cluster, Primary};
use super::sentinel::ClientRoute;

const SLOTS: u16 = 16_384;

/// A server as clients see it. The primary is the first of a list.
struct Member {
    id: String,
    server: RedisServer,
    is_own: bool,
}

fn members(cluster: &Cluster, route: &ClientRoute) -> Result<Vec<Member>, Refusal> {
    let Some(primary) = cluster.primary() else {
        return Err(Refusal("CLUSTERDOWN this server cannot serve requests: PING returns the reason".into()));
    };
    let own_id = cluster.own_id();
    let member = |server: RedisServer| Member { id: node_id(server.id), is_own: server.id == own_id, server };
    Ok(match primary {
        Primary::Here => {
            vec![member(RedisServer { id: own_id, host: route.host.clone(), port: route.port })]
        }
        Primary::At(primary) => {
            let others = cluster.servers().into_iter().filter(|server| server.id != primary.id);
            [primary.clone()].into_iter().chain(others).map(member).collect()
        }
    })
}

/// An ID in the format of Redis: 40 hexadecimal digits.
fn node_id(id: NodeId) -> String {
    format!("{:040x}", id.0)
}

/// `CLUSTER`.
pub(crate) fn cluster(words: &[Bytes], cluster: &Cluster, route: &ClientRoute) -> Outcome {
    let named = |name: &str| is(&words[0], name);
    match words {
        [_] if named("SLOTS") => {
            let node = |member: Member| {
                Reply::Array(vec![
                    Reply::text(member.server.host),
                    Reply::Integer(member.server.port.into()),
                    Reply::text(member.id),
                    Reply::Array(Vec::new()),
                ])
            };
            let range = [Reply::Integer(0), Reply::Integer((SLOTS - 1).into())];
            let nodes = members(cluster, route)?.into_iter().map(node);
            Ok(Reply::Array(vec![Reply::Array(range.into_iter().chain(nodes).collect())]))
        }
        [_] if named("SHARDS") => {
            let slots = Reply::Array(vec![Reply::Integer(0), Reply::Integer((SLOTS - 1).into())]);
            let nodes =
                members(cluster, route)?.into_iter().enumerate().map(|(index, member)| shard(index, member));
            Ok(Reply::Array(vec![Reply::named([("slots", slots), ("nodes", Reply::Array(nodes.collect()))])]))
        }
        [_] if named("NODES") => Ok(Reply::text(nodes(&members(cluster, route)?))),
        [_] if named("INFO") => {
            let known = cluster.servers().len().max(1);
            let (state, assigned) = if cluster.is_ready() { ("ok", SLOTS) } else { ("fail", 0) };
            Ok(Reply::text(format!(
                "cluster_state:{state}\r\ncluster_slots_assigned:{assigned}\r\ncluster_slots_ok:{assigned}\r\n\
                 cluster_slots_pfail:0\r\ncluster_slots_fail:0\r\ncluster_known_nodes:{known}\r\n\
                 cluster_size:1\r\ncluster_current_epoch:1\r\ncluster_my_epoch:1\r\n"
            )))
        }
        [_] if named("MYID") => Ok(Reply::text(node_id(cluster.own_id()))),
        [_, key] if named("KEYSLOT") => Ok(Reply::Integer(slot(key).into())),
        [_, ..] if named("KEYSLOT") => Err(wrong_number("cluster|keyslot")),
        [_, _, ..] if ["SLOTS", "SHARDS", "NODES", "INFO", "MYID"].into_iter().any(named) => Err(SYNTAX),
        _ => {
            let name = String::from_utf8_lossy(&words[0]).into_owned();
            Err(Refusal(format!("ERR CLUSTER {name} is not supported").into()))
        }
    }
}

fn shard(index: usize, member: Member) -> Reply {
    let host = || Reply::text(member.server.host.clone());
    let fields = [
        ("id", Reply::text(member.id.clone())),
        ("port", Reply::Integer(member.server.port.into())),
        ("ip", host()),
        ("endpoint", host()),
        ("hostname", host()),
        ("role", Reply::text(if index == 0 { "master" } else { "replica" })),
        ("replication-offset", Reply::Integer(0)),
        ("health", Reply::text("online")),
    ];
    Reply::named(fields)
}

/// The lines of `CLUSTER NODES`.
fn nodes(members: &[Member]) -> String {
    let primary = members.first().map_or("-", |member| &member.id);
    let line = |(index, member): (usize, &Member)| {
        let Member { id, server: RedisServer { host, port, .. }, is_own } = member;
        let myself = if *is_own { "myself," } else { "" };
        // An address may be followed by a host name, which clients prefer.
        let address = match host.parse::<std::net::IpAddr>() {
            Ok(ip) => format!("{}@{port}", SocketAddr::new(ip, *port)),
            Err(_) => format!("{host}:{port}@{port},{host}"),
        };
        match index {
            0 => format!("{id} {address} {myself}master - 0 0 1 connected 0-{}\n", SLOTS - 1),
            _ => format!("{id} {address} {myself}slave {primary} 0 0 1 connected\n"),
        }
    };
    members.iter().enumerate().map(line).collect()
}

/// The slot of a key: CRC-16/XMODEM of the key, or of its part in braces.
fn slot(key: &[u8]) -> u16 {
    let tag = key.iter().position(|byte| *byte == b'{').and_then(|open| {
        let rest = &key[open + 1..];
        rest.iter().position(|byte| *byte == b'}').filter(|close| *close > 0).map(|close| &rest[..close])
    });
    let crc =
        tag.unwrap_or(key).iter().fold(0_u16, |crc, byte| {
            (0..8).fold(crc ^ u16::from(*byte) << 8, |crc, _| {
                if crc & 0x8000 == 0 { crc << 1 } else { crc << 1 ^ 0x1021 }
            })
        });
    crc % SLOTS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_those_of_redis() {
        assert_eq!([slot(b"123456789"), slot(b"foo"), slot(b"{user1000}.following")], [12_739, 12_182, 3443]);
        assert_eq!(slot(b"{user1000}.followers"), slot(b"user1000"));
        assert_eq!(slot(b"foo{}{bar}"), 8363, "an empty tag does not count");
    }

    #[test]
    fn one_node_has_all_slots_and_the_others_are_its_replicas() {
        let member = |id: u64, host: &str| Member {
            id: node_id(NodeId(id)),
            server: RedisServer { id: NodeId(id), host: host.to_owned(), port: 6379 },
            is_own: id == 1,
        };
        let lines = nodes(&[member(2, "host2"), member(1, "10.0.0.1")]);
        let (two, one) = (node_id(NodeId(2)), node_id(NodeId(1)));
        let expected = format!(
            "{two} host2:6379@6379,host2 master - 0 0 1 connected 0-16383\n\
             {one} 10.0.0.1:6379@6379 myself,slave {two} 0 0 1 connected\n"
        );
        assert_eq!(lines, expected);
    }
}
