//! DNS lookups on threads that do not delay the end of the program.
//!
//! The system's lookup cannot be interrupted, and takes many seconds if no name server responds. tokio runs it on
//! threads that a runtime waits for when it shuts down. The threads used here do not delay that, and there is at most
//! one for each name.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::watch;

/// How long a result is reused. The task that requested it may have given up just before it arrived.
const REUSED_FOR: Duration = Duration::from_secs(1);

/// How often a blocking lookup checks for the result.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The latest lookup for each host name.
static LATEST: Mutex<Option<HashMap<String, Lookup>>> = Mutex::new(None);

type Lookup = watch::Receiver<Option<Resolved>>;

struct Resolved {
    received: Instant,
    /// The addresses, or the system's error message.
    result: Result<Vec<SocketAddr>, String>,
}

impl Resolved {
    fn with_port(&self, port: u16) -> Result<Vec<SocketAddr>, String> {
        let mut addresses = self.result.clone()?;
        addresses.iter_mut().for_each(|address| address.set_port(port));
        Ok(addresses)
    }
}

/// Returns the addresses of `host`, combined with `port`. If the future is dropped, the lookup continues in the
/// background.
///
/// # Errors
/// With the system's error message.
pub async fn look_up(host: &str, port: u16) -> Result<Vec<SocketAddr>, String> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let mut lookup = latest(host)?;
    let resolved = lookup.wait_for(Option::is_some).await.map_err(|_| "the lookup was interrupted")?;
    resolved.as_ref().map_or_else(|| Ok(Vec::new()), |resolved| resolved.with_port(port))
}

/// Like [`look_up`], for blocking code, with a timeout.
///
/// # Errors
/// With the system's error message, or if the timeout has passed.
pub fn look_up_within(host: &str, port: u16, timeout: Duration) -> Result<Vec<SocketAddr>, String> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let (lookup, began) = (latest(host)?, Instant::now());
    loop {
        if let Some(resolved) = &*lookup.borrow() {
            return resolved.with_port(port);
        }
        if began.elapsed() >= timeout {
            return Err(format!("no name server has answered for {host} within {timeout:?}"));
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Returns the lookup of `host` that is running or has just completed. Starts one if there is none.
fn latest(host: &str) -> Result<Lookup, String> {
    let mut latest = LATEST.lock().unwrap_or_else(PoisonError::into_inner);
    let latest = latest.get_or_insert_default();
    latest.retain(|_, lookup| {
        lookup.borrow().as_ref().is_none_or(|resolved| resolved.received.elapsed() < REUSED_FOR)
    });
    if let Some(lookup) = latest.get(host) {
        return Ok(lookup.clone());
    }
    let (sender, lookup) = watch::channel(None);
    let name = host.to_owned();
    let run = move || {
        let result = (&*name, 0).to_socket_addrs().map(Iterator::collect).map_err(|error| error.to_string());
        sender.send_replace(Some(Resolved { received: Instant::now(), result }));
    };
    thread::Builder::new().name("raftmap-lookup".to_owned()).spawn(run).map_err(|error| error.to_string())?;
    latest.insert(host.to_owned(), lookup.clone());
    Ok(lookup)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn names_and_addresses_are_found_with_their_port() {
        let result = look_up("localhost", 7).await.unwrap();
        assert!(!result.is_empty() && result.iter().all(|address| address.ip().is_loopback()));
        assert!(result.iter().all(|address| address.port() == 7), "{result:?}");
        assert_eq!(look_up("localhost", 8).await.unwrap().len(), result.len());
        assert_eq!(look_up("::1", 9).await.unwrap(), ["[::1]:9".parse().unwrap()]);
        assert_eq!(look_up_within("localhost", 8, Duration::from_secs(60)).unwrap().len(), result.len());
        look_up("there is no such name", 1).await.unwrap_err();
    }
}
