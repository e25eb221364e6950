//! A Redis client that moves from server to server. It never retries, so each response must be correct.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use fastrand::Rng;
use redis::{
    ClientTlsConfig, Connection, ConnectionLike, FromRedisValue, Pipeline, RedisResult, TlsCertificates,
    Value, cmd,
};

/// The additional arguments of the servers.
pub(crate) const SERVE_ARGUMENTS: [&str; 2] = ["--redis-listen", "127.0.0.1:0"];

/// The same for servers in network namespaces of their own. Beyond loopback, the port requires TLS.
pub(crate) const SERVE_ARGUMENTS_IN_NAMESPACES: [&str; 2] = ["--redis-listen", "0.0.0.0:6379"];
pub(crate) const PORT_IN_NAMESPACES: u16 = 6379;

/// The timeout of a command, which is longer than the faults of a round.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before another connection, and after a rejected command.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(20);
const CALLS_PER_CONNECTION: u32 = 50;

/// Error codes of commands that were not applied, since there is no leader or no free space.
const NOT_APPLIED: [&str; 2] = ["LOADING", "OOM"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome<T> {
    Done(T),
    NotApplied,
    Unknown,
}

#[derive(Clone, Debug)]
pub(crate) struct Call<T> {
    pub(crate) began: Instant,
    pub(crate) ended: Instant,
    pub(crate) outcome: Outcome<T>,
}

impl<T> Call<T> {
    pub(crate) fn done(&self) -> Option<&T> {
        if let Outcome::Done(reply) = &self.outcome { Some(reply) } else { None }
    }

    pub(crate) fn is_unknown(&self) -> bool {
        matches!(self.outcome, Outcome::Unknown)
    }
}

#[derive(Clone)]
enum Servers {
    /// Those whose directories are in this folder, at the addresses in their `ready` files.
    InFolder(PathBuf),
    Fixed(Vec<redis::Client>),
}

/// Stops its sessions on drop. Otherwise a run that ends early would wait for their threads forever.
pub(crate) struct Sessions {
    servers: Servers,
    stop: Arc<AtomicBool>,
    rng: Rng,
}

impl Sessions {
    /// `folder` contains the servers' directories.
    pub(crate) fn new(folder: &Path, seed: u64) -> Self {
        Self {
            servers: Servers::InFolder(folder.to_owned()),
            stop: Arc::default(),
            rng: Rng::with_seed(seed),
        }
    }

    /// For servers that require TLS. `certs` contains `ca.pem`, `client.pem` and `client.key`.
    pub(crate) fn with_tls(addresses: &[String], certs: &Path, seed: u64) -> io::Result<Self> {
        let read = |name: &str| fs::read(certs.join(name));
        let identity = ClientTlsConfig { client_cert: read("client.pem")?, client_key: read("client.key")? };
        let tls = TlsCertificates { client_tls: Some(identity), root_cert: Some(read("ca.pem")?) };
        let open = |address| redis::Client::build_with_tls(format!("rediss://{address}"), tls.clone());
        let servers = addresses.iter().map(open).collect::<RedisResult<_>>().map_err(io::Error::other)?;
        Ok(Self { servers: Servers::Fixed(servers), stop: Arc::default(), rng: Rng::with_seed(seed) })
    }

    pub(crate) fn open(&mut self) -> Session {
        Session {
            servers: self.servers.clone(),
            stop: Arc::clone(&self.stop),
            rng: self.rng.fork(),
            connection: None,
        }
    }
}

impl Drop for Sessions {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

pub(crate) struct Session {
    servers: Servers,
    stop: Arc<AtomicBool>,
    pub(crate) rng: Rng,
    /// With the number of its calls.
    connection: Option<(Connection, u32)>,
}

impl Session {
    pub(crate) fn goes_on(&self) -> bool {
        !self.stop.load(Ordering::Relaxed)
    }

    /// A random server.
    pub(crate) fn server(&mut self) -> RedisResult<redis::Client> {
        let folder = match &self.servers {
            Servers::InFolder(folder) => folder,
            Servers::Fixed(servers) => return Ok(servers[self.rng.usize(..servers.len())].clone()),
        };
        let ready = fs::read_dir(folder)?.filter_map(|entry| Some(entry.ok()?.path().join("ready")));
        let servers: Vec<PathBuf> = ready.filter(|path| path.is_file()).collect();
        let server = self.rng.choice(&servers).ok_or(io::Error::from(io::ErrorKind::NotFound))?;
        let ready: serde_json::Value =
            serde_json::from_slice(&fs::read(server)?).map_err(io::Error::other)?;
        redis::Client::open(format!("redis://{}", ready["redis"].as_str().unwrap_or_default()))
    }

    /// Fails at a response that no server should send.
    pub(crate) fn call<T>(
        &mut self,
        send: impl FnOnce(&mut Connection) -> RedisResult<T>,
    ) -> Result<Call<T>, String> {
        let kept = self.connection.take().filter(|(_, calls)| *calls < CALLS_PER_CONNECTION);
        // A server that is down does not accept the connection, or resets it.
        self.connection = kept.or_else(|| Some((connect(&self.server().ok()?).ok()?, 0)));
        let began = Instant::now();
        let reply = self.connection.as_mut().map(|(connection, calls)| {
            *calls += 1;
            send(connection)
        });
        let ended = Instant::now();
        let outcome = match reply {
            Some(Ok(reply)) => return Ok(Call { began, ended, outcome: Outcome::Done(reply) }),
            Some(Err(error)) if error.is_io_error() => {
                self.connection = None;
                Outcome::Unknown
            }
            Some(Err(error)) if !error.code().is_some_and(|code| NOT_APPLIED.contains(&code)) => {
                return Err(format!("an unexpected response: {error}"));
            }
            _ => Outcome::NotApplied,
        };
        sleep(RETRY_DELAY);
        Ok(Call { began, ended, outcome })
    }

    /// Repeats a read until it succeeds, for up to a minute.
    pub(crate) fn read<T>(&mut self, send: impl Fn(&mut Connection) -> RedisResult<T>) -> Result<T, String> {
        let began = Instant::now();
        while began.elapsed() < Duration::from_secs(60) {
            if let Outcome::Done(reply) = self.call(&send)?.outcome {
                return Ok(reply);
            }
        }
        Err("no server answers".to_owned())
    }
}

/// Runs `commands` between MULTI and EXEC. The library's own transactions hide the error with which EXEC is refused.
pub(crate) fn transaction<T: FromRedisValue>(redis: &mut Connection, commands: &Pipeline) -> RedisResult<T> {
    let [multi, exec] = ["MULTI", "EXEC"].map(|name| cmd(name).get_packed_command());
    let request = [multi, commands.get_packed_pipeline(), exec].concat();
    let mut replies = redis.req_packed_commands(&request, 0, commands.len() + 2)?.into_iter();
    Ok(redis::from_redis_value(replies.try_fold(Value::Nil, |_, reply| reply.extract_error())?)?)
}

pub(crate) fn connect(server: &redis::Client) -> RedisResult<Connection> {
    let connection = server.get_connection_with_timeout(COMMAND_TIMEOUT)?;
    connection.set_read_timeout(Some(COMMAND_TIMEOUT))?;
    connection.set_write_timeout(Some(COMMAND_TIMEOUT))?;
    Ok(connection)
}
