//! Connections to a running Redis server, and their errors.

use std::io;
use std::time::Duration;

use raftmap_client::look_up_within;
use redis::{Connection, ConnectionAddr, ConnectionInfo, IntoConnectionInfo, RedisError, RedisResult};

use crate::io::text::has_line_end;

/// The environment variable that `redis-cli` uses.
const PASSWORD: &str = "REDISCLI_AUTH";
/// The timeout of each request. The server may still be loading its data, or running a script.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Why not all keys could be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("{0}")]
    Redis(#[from] RedisError),
    #[error("{0}\nThe password ends in a line break: remove it, unless it is a part of it.")]
    PasswordWithLineEnd(RedisError),
    #[error("the Redis Cluster has no primary for some slots, or has moved one: wait until it is stable")]
    Unstable,
    #[error("{0}, a primary of its Redis Cluster: {1}")]
    OfPrimary(String, Box<Self>),
    #[error("cannot write a temporary file: {0}")]
    Write(#[from] io::Error),
}

/// Parses the address of a server: `HOST:PORT` or a URL.
pub(crate) fn address_of(text: &str) -> RedisResult<ConnectionInfo> {
    let info = url_of(text).into_connection_info()?;
    let settings = info.redis_settings().clone();
    Ok(match std::env::var(PASSWORD) {
        Ok(password) if settings.password().is_none() => {
            info.set_redis_settings(settings.set_password(password))
        }
        _ => info,
    })
}

fn url_of(address: &str) -> String {
    if address.contains("://") { address.to_owned() } else { format!("redis://{address}") }
}

/// Whether an address names a database.
pub(crate) fn names_database(text: &str) -> bool {
    let url = url_of(text);
    let (address, query) = url.split_once('?').unwrap_or((&url, ""));
    let path = address
        .strip_prefix("redis://")
        .or(address.strip_prefix("rediss://"))
        .and_then(|rest| rest.rsplit_once('/'));
    path.is_some_and(|(_, database)| database.parse::<u32>().is_ok())
        || query.split('&').any(|pair| pair.starts_with("db="))
}

pub(crate) fn connect(address: ConnectionInfo) -> Result<Connection, ReadError> {
    // The Redis library has no timeout for DNS lookups.
    if let ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } = address.addr() {
        look_up_within(host, *port, REQUEST_TIMEOUT)
            .map_err(|reason| RedisError::from(io::Error::other(reason)))?;
    }
    let is_suspect = address.redis_settings().password().is_some_and(has_line_end);
    let redis = match redis::Client::open(address)?.get_connection_with_timeout(REQUEST_TIMEOUT) {
        Err(error) if is_suspect && error.kind() == redis::ErrorKind::AuthenticationFailed => {
            return Err(ReadError::PasswordWithLineEnd(error));
        }
        connected => connected?,
    };
    redis.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    Ok(redis)
}

/// The second text is that of raftmap's own port.
pub(super) fn is_unknown_command(error: &RedisError) -> bool {
    ["unknown command", "not supported"].iter().any(|text| error.to_string().contains(text))
}
