//! `SENTINEL` and `ROLE`: client libraries use them to find the primary. Any server can respond for the cluster.

use std::net::SocketAddr;

use bytes::Bytes;
use raftmap_node::node::RedisServer;
use raftmap_redis_data::command::{Outcome, is};
use raftmap_redis_data::refusal::Refusal;
use raftmap_redis_data::reply::Reply;

use super::Server;
use super::cluster::{Cluster, Primary};

/// How a client has reached this server: the name for which it checked the certificate, or else the address.
pub(crate) struct ClientRoute {
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl ClientRoute {
    pub(crate) fn new(server_name: Option<&str>, address: SocketAddr) -> Self {
        let host = server_name.map_or_else(|| address.ip().to_canonical().to_string(), str::to_owned);
        Self { host, port: address.port() }
    }
}

/// The host and port of the primary, for a client that reached this server by `route`.
fn address_of(primary: Primary, route: &ClientRoute) -> (String, u16) {
    match primary {
        Primary::Here => (route.host.clone(), route.port),
        Primary::At(server) => (server.host, server.port),
    }
}

/// `SENTINEL`.
pub(crate) fn sentinel(words: &[Bytes], this: &Server, route: &ClientRoute, user: u64) -> Outcome {
    let cluster = &this.cluster;
    let is_one_of = |names: &[&str]| names.iter().any(|name| is(&words[0], name));
    // A server that is cut off knows no primary, so clients ask the next one.
    let primary = cluster.primary().map(|primary| address_of(primary, route));
    let others = || {
        let own = cluster.own_id();
        cluster.servers().into_iter().filter(move |server| server.id != own)
    };
    match words {
        [_, name] if is_one_of(&["GET-MASTER-ADDR-BY-NAME"]) => {
            cluster.primary_names.remember(name, user);
            Ok(primary.map_or(Reply::NullArray, |(host, port)| {
                Reply::Array(vec![Reply::text(host), Reply::text(port.to_string())])
            }))
        }
        [_] if is_one_of(&["MASTERS"]) => {
            let Some(address) = primary else { return Ok(Reply::Array(Vec::new())) };
            let names = cluster.primary_names.all().into_iter();
            Ok(Reply::Array(names.map(|name| master(name, &address, cluster)).collect()))
        }
        [_, name] if is_one_of(&["MASTER", "SENTINELS", "REPLICAS", "SLAVES", "CKQUORUM"]) => {
            cluster.primary_names.remember(name, user);
            let address = primary.ok_or(Refusal("ERR No such master with that name".into()))?;
            if is_one_of(&["MASTER"]) {
                return Ok(master(String::from_utf8_lossy(name).into_owned(), &address, cluster));
            }
            if is_one_of(&["CKQUORUM"]) {
                let usable = cluster.servers().len().max(1);
                let text =
                    format!("OK {usable} usable Sentinels. Quorum and failover authorization can be reached");
                return Ok(Reply::Status(text.into()));
            }
            if is_one_of(&["SENTINELS"]) {
                // The ports of other Sentinels are not known here, and Redis ports would confuse clients of a Sentinel.
                if this.is_sentinel() {
                    return Ok(Reply::Array(Vec::new()));
                }
                return Ok(Reply::Array(
                    others().map(|server| described(&server, "sentinel", &[])).collect(),
                ));
            }
            let replicas =
                cluster.servers().into_iter().filter(|it| (&it.host, it.port) != (&address.0, address.1));
            let of_primary = [
                ("master-link-status", "ok".to_owned()),
                ("master-host", address.0.clone()),
                ("master-port", address.1.to_string()),
            ];
            Ok(Reply::Array(replicas.map(|server| described(&server, "slave", &of_primary)).collect()))
        }
        [_] if is_one_of(&["MYID"]) => Ok(Reply::text(format!("{:040x}", cluster.own_id().0))),
        _ => {
            let name = String::from_utf8_lossy(&words[0]).into_owned();
            Err(Refusal(format!("ERR unknown subcommand or wrong number of arguments for '{name}'").into()))
        }
    }
}

fn fields(pairs: impl IntoIterator<Item = (&'static str, String)>) -> Reply {
    Reply::Map(pairs.into_iter().map(|(name, value)| (Reply::text(name), Reply::text(value))).collect())
}

fn master(name: String, (host, port): &(String, u16), cluster: &Cluster) -> Reply {
    let others = cluster.servers().len().saturating_sub(1);
    fields([
        ("name", name),
        ("ip", host.clone()),
        ("port", port.to_string()),
        ("flags", "master".to_owned()),
        ("role-reported", "master".to_owned()),
        ("num-slaves", others.to_string()),
        ("num-other-sentinels", others.to_string()),
        ("quorum", (others.div_ceil(2) + 1).to_string()),
    ])
}

fn described(server: &RedisServer, flags: &str, more: &[(&'static str, String)]) -> Reply {
    let own = [
        ("name", format!("{}:{}", server.host, server.port)),
        ("ip", server.host.clone()),
        ("port", server.port.to_string()),
        ("runid", format!("{:040x}", server.id.0)),
        ("flags", flags.to_owned()),
    ];
    fields(own.into_iter().chain(more.iter().cloned()))
}

/// The section of `INFO` that only Sentinels have.
pub(crate) fn info_lines(cluster: &Cluster, route: &ClientRoute) -> Vec<String> {
    let Some(primary) = cluster.primary() else { return vec!["sentinel_masters:0".to_owned()] };
    let ((host, port), servers) = (address_of(primary, route), cluster.servers().len().max(1));
    let others = servers - 1;
    let names = cluster.primary_names.all();
    let masters = names.iter().enumerate().map(|(index, name)| {
        let name = name.replace([',', '='], "_");
        format!(
            "master{index}:name={name},status=ok,address={host}:{port},slaves={others},sentinels={servers}"
        )
    });
    [format!("sentinel_masters:{}", names.len()), "sentinel_tilt:0".to_owned()]
        .into_iter()
        .chain(masters)
        .collect()
}

/// `ROLE`. A ready server reports `master`, because it accepts writes even as a follower. Any other server reports a
/// replica that has lost its primary.
pub(crate) fn role(this: &Server) -> Reply {
    if this.is_sentinel() {
        let names = this.cluster.primary_names.all().into_iter().map(Reply::text).collect();
        return Reply::Array(vec![Reply::text("sentinel"), Reply::Array(names)]);
    }
    let cluster = &this.cluster;
    let revision = i64::try_from(cluster.revision()).unwrap_or(i64::MAX);
    if cluster.is_ready() {
        return Reply::Array(vec![Reply::text("master"), Reply::Integer(revision), Reply::Array(Vec::new())]);
    }
    let (host, port) = (Reply::text(""), Reply::Integer(0));
    Reply::Array(vec![Reply::text("slave"), host, port, Reply::text("connect"), Reply::Integer(-1)])
}
