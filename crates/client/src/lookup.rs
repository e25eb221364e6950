//! DNS lookups that delay neither a connection to a known name nor the end of the program.
//!
//! The system's lookup cannot be interrupted, and takes many seconds if a name server does not respond. So it runs on a
//! thread of its own, at most one for each name, and its answer is kept until a newer one replaces it. A caller gives
//! the running lookup a moment, and then uses the earlier answer. Only the first lookup of a name is waited for.
//!
//! An earlier answer can lead to another machine. Callers check whom they have reached, as with any address.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::time::timeout;

/// How long after a lookup the next one starts at the earliest.
const REUSED_FOR: Duration = Duration::from_secs(1);
/// How long callers wait for a running lookup before they use the earlier answer. A working name server responds sooner.
const NEWER_ANSWER_WAIT: Duration = Duration::from_millis(100);
/// How often a blocking lookup checks for the result.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Beyond this number, the name that was looked up longest ago is forgotten.
const NAMES_MAX: usize = 1024;

static NAMES: Mutex<BTreeMap<String, watch::Sender<Known>>> = Mutex::new(BTreeMap::new());

fn names() -> MutexGuard<'static, BTreeMap<String, watch::Sender<Known>>> {
    NAMES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What is known of a name.
#[derive(Debug, Default)]
struct Known {
    /// From the last lookup that succeeded.
    addresses: Vec<SocketAddr>,
    /// The system's message, if the last lookup failed.
    error: Option<String>,
    running_since: Option<Instant>,
    ended: Option<Instant>,
}

impl Known {
    /// How long a caller still waits for the running lookup; `None`: until it ends.
    fn wait_left(&self) -> Option<Duration> {
        let Some(since) = self.running_since else { return Some(Duration::ZERO) };
        (!self.addresses.is_empty()).then(|| NEWER_ANSWER_WAIT.saturating_sub(since.elapsed()))
    }

    /// Why there is no current answer.
    fn trouble(&self, host: &str) -> Option<String> {
        match (&self.error, self.running_since) {
            (Some(error), _) => Some(format!("the lookup of {host} has failed: {error}")),
            (None, Some(_)) => Some(format!("the lookup of {host} is slow: no name server has answered yet")),
            (None, None) => None,
        }
    }

    fn end(&mut self, result: Result<Vec<SocketAddr>, String>) {
        self.running_since = None;
        self.ended = Some(Instant::now());
        self.error = None;
        match result {
            Ok(addresses) if addresses.is_empty() => self.error = Some("it has no address".to_owned()),
            Ok(addresses) => self.addresses = addresses,
            Err(error) => self.error = Some(error),
        }
    }
}

/// The addresses of a host. A lookup continues in the background if this is dropped.
#[derive(Debug)]
pub struct Lookup {
    host: String,
    port: u16,
    known: watch::Receiver<Known>,
}

impl Lookup {
    /// Starts to look up `host`, unless a lookup is running or has just ended.
    pub fn start(host: &str, port: u16) -> Self {
        Self::start_with(host, port, |host| {
            (host, 0).to_socket_addrs().map(Iterator::collect).map_err(|error| error.to_string())
        })
    }

    /// Like [`Self::start`], for `host:port`.
    ///
    /// # Errors
    /// If the address has no valid port.
    pub fn of_server(server: &str) -> Result<Self, String> {
        let (host, port) = server.rsplit_once(':').ok_or("its address has no port")?;
        let port = port.parse().map_err(|_| "the port of its address is not a number")?;
        Ok(Self::start(host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host), port))
    }

    fn start_with(
        host: &str,
        port: u16,
        resolve: impl FnOnce(&str) -> Result<Vec<SocketAddr>, String> + Send + 'static,
    ) -> Self {
        let host = host.to_ascii_lowercase();
        if let Ok(ip) = host.parse::<IpAddr>() {
            let mut known = Known::default();
            known.end(Ok(vec![SocketAddr::new(ip, port)]));
            return Self { host, port, known: watch::channel(known).1 };
        }
        let known = entry(&host);
        let is_due = known.send_if_modified(|known| {
            let is_old = known.ended.is_none_or(|ended| ended.elapsed() >= REUSED_FOR);
            let is_due = is_old && known.running_since.is_none();
            if is_due {
                known.running_since = Some(Instant::now());
            }
            is_due
        });
        if is_due {
            let (name, sender) = (host.clone(), known.clone());
            let run = move || {
                let result = resolve(&name);
                sender.send_modify(|known| known.end(result));
            };
            if let Err(error) = thread::Builder::new().name("raftmap-lookup".to_owned()).spawn(run) {
                known.send_modify(|known| known.end(Err(error.to_string())));
            }
        }
        Self { host, port, known: known.subscribe() }
    }

    /// The latest addresses. Waits up to `wait_max` if there are none yet.
    ///
    /// # Errors
    /// If the name has never had an address. The message names the lookup.
    pub async fn addresses(&mut self, wait_max: Duration) -> Result<Vec<SocketAddr>, String> {
        let wait = self.known.borrow().wait_left().map_or(wait_max, |left| left.min(wait_max));
        if !wait.is_zero() {
            let _timed_out = timeout(wait, self.end()).await;
        }
        self.latest()
    }

    /// Like [`Self::addresses`], without waiting.
    ///
    /// # Errors
    /// If the name has never had an address.
    pub fn latest(&self) -> Result<Vec<SocketAddr>, String> {
        let known = self.known.borrow();
        if known.addresses.is_empty() {
            return Err(known.trouble(&self.host).unwrap_or_default());
        }
        let mut addresses = known.addresses.clone();
        addresses.iter_mut().for_each(|address| address.set_port(self.port));
        Ok(addresses)
    }

    /// Waits until no lookup is running.
    pub(crate) async fn end(&mut self) {
        let _ended = self.known.wait_for(|known| known.running_since.is_none()).await;
    }

    /// Why the latest addresses may be outdated.
    pub(crate) fn trouble(&self) -> Option<String> {
        self.known.borrow().trouble(&self.host)
    }
}

fn entry(host: &str) -> watch::Sender<Known> {
    let mut names = names();
    if names.len() >= NAMES_MAX && !names.contains_key(host) {
        let ended = names.iter().filter_map(|(name, known)| Some((known.borrow().ended?, name)));
        if let Some(oldest) = ended.min().map(|(_, name)| name.clone()) {
            names.remove(&oldest);
        }
    }
    names.entry(host.to_owned()).or_default().clone()
}

/// Why `host` has no address, if it was looked up. This starts no lookup.
pub(crate) fn why_unresolved(host: &str) -> Option<String> {
    let known = names().get(host)?.subscribe();
    Lookup { host: host.to_owned(), port: 0, known }.latest().err()
}

/// Returns the addresses of `host`, combined with `port`, however long its first lookup takes.
///
/// # Errors
/// If the name has never had an address.
pub async fn look_up(host: &str, port: u16) -> Result<Vec<SocketAddr>, String> {
    Lookup::start(host, port).addresses(Duration::MAX).await
}

/// Like [`Lookup::addresses`], for blocking code.
///
/// # Errors
/// If the name has never had an address.
pub fn look_up_within(host: &str, port: u16, timeout: Duration) -> Result<Vec<SocketAddr>, String> {
    let lookup = Lookup::start(host, port);
    let began = Instant::now();
    while lookup.known.borrow().wait_left() != Some(Duration::ZERO) && began.elapsed() < timeout {
        thread::sleep(POLL_INTERVAL);
    }
    lookup.latest()
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::mpsc;

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    /// Starts a lookup that ends with what the test sends.
    pub(crate) fn pending(host: &str) -> mpsc::Sender<Result<Vec<SocketAddr>, String>> {
        entry(host).send_modify(|known| known.ended = None);
        let (answer, answered) = mpsc::channel();
        Lookup::start_with(host, 0, move |_| answered.recv().map_err(|error| error.to_string())?);
        answer
    }

    pub(crate) async fn complete(host: &str, result: Result<Vec<SocketAddr>, String>) {
        let answer = pending(host);
        let mut lookup = Lookup::start(host, 0);
        answer.send(result).unwrap();
        lookup.end().await;
    }

    #[tokio::test]
    async fn names_and_addresses_are_found_with_their_port() {
        let result = look_up("localhost", 7).await.unwrap();
        assert!(!result.is_empty() && result.iter().all(|address| address.ip().is_loopback()));
        assert!(result.iter().all(|address| address.port() == 7), "{result:?}");
        assert_eq!(look_up("localhost", 8).await.unwrap().len(), result.len());
        assert_eq!(look_up("::1", 9).await.unwrap(), ["[::1]:9".parse().unwrap()]);
        assert_eq!(look_up_within("localhost", 8, LONG).unwrap().len(), result.len());
        look_up("there is no such name", 1).await.unwrap_err();
    }

    #[tokio::test]
    async fn an_answer_serves_until_a_newer_one_replaces_it() {
        const HOST: &str = "kept.test";
        let [old, new] = ["127.0.0.2:7", "127.0.0.3:7"].map(|address| vec![address.parse().unwrap()]);
        let first = pending(HOST);
        let mut lookup = Lookup::start(HOST, 7);
        let error = lookup.addresses(NEWER_ANSWER_WAIT).await.unwrap_err();
        assert!(error.starts_with("the lookup of kept.test is slow"), "{error}");
        assert_eq!(why_unresolved(HOST), Some(error));
        first.send(Ok(old.clone())).unwrap();
        assert_eq!(lookup.addresses(LONG).await.as_ref(), Ok(&old));

        let second = pending(HOST);
        assert_eq!(timeout(LONG, look_up(HOST, 7)).await.unwrap().as_ref(), Ok(&old));
        assert_eq!(look_up_within(HOST, 7, Duration::MAX).as_ref(), Ok(&old));
        second.send(Err("no name server".to_owned())).unwrap();
        lookup.end().await;
        assert_eq!(lookup.latest(), Ok(old));

        complete(HOST, Ok(new.clone())).await;
        assert_eq!(lookup.latest(), Ok(new));
    }
}
