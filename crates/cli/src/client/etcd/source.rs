//! Reads the keys and leases of a running etcd.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use connectrpc::{ConnectError, ErrorCode};
use futures::future::try_join_all;
use raftmap_client::with_causes;
use raftmap_etcd_proto::etcdserverpb::{
    AuthStatusRequest, AuthUserListRequest, LeaseLeasesRequest, LeaseTimeToLiveRequest, RangeRequest,
};
use raftmap_etcd_proto::mvccpb::KeyValue;

use super::access::Access;
use super::connection::Connection;
use crate::io::text::has_line_end;

/// As the start of a range, the first key. As its end, no end.
pub(crate) const ALL_KEYS: Bytes = Bytes::from_static(&[0]);

/// The size that a page should have.
const PAGE_BYTES: usize = 4 << 20;
/// For each page, etcd counts all remaining keys, so small pages are slow. But it builds the whole response in memory,
/// even if the values are suddenly much larger than before.
const PAGE_KEYS_MAX: usize = 2048;

/// How many leases to look up at a time.
const LEASES_IN_FLIGHT: usize = 64;

/// How often to try a call, and the pause between two attempts. Together they outlast an election.
const ATTEMPTS: u32 = 6;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The granted time to live of each lease, in seconds.
pub(crate) type Leases = BTreeMap<i64, u64>;

/// A running etcd.
pub(crate) struct Source<'a> {
    access: &'a Access,
    connection: Connection,
}

/// The state of the source at one revision.
#[derive(Clone, Copy)]
pub(crate) struct Snapshot {
    pub(crate) cluster_id: u64,
    pub(crate) revision: i64,
    pub(crate) keys: u64,
}

/// The position of a read of all keys.
pub(crate) struct Cursor {
    pub(crate) revision: i64,
    /// `None` after the last page.
    pub(crate) start: Option<Bytes>,
    limit: usize,
    /// How many keys were read with each lease. 0 stands for none.
    keys_by_lease: BTreeMap<i64, u64>,
}

/// The users that must log in to the source.
pub(crate) enum Users {
    /// Empty if authentication is disabled.
    Named(Vec<String>),
    /// The source does not list them to this user.
    Hidden,
}

impl Cursor {
    pub(crate) fn new(revision: i64) -> Self {
        Self { revision, start: Some(ALL_KEYS), limit: 1, keys_by_lease: BTreeMap::new() }
    }
}

impl<'a> Source<'a> {
    /// Connects, and returns the current state. There are no retries, so that a wrong setting fails at once.
    pub(crate) async fn open(access: &'a Access) -> Result<(Self, Snapshot), ConnectError> {
        let connection = Connection::open(access).await?;
        let snapshot = snapshot(&connection).await?;
        Ok((Self { access, connection }, snapshot))
    }

    /// Whether the keys differ from those that `copied` has read. A key that has ended with its lease does not count:
    /// its copy expires, too.
    pub(crate) async fn has_changed(&mut self, copied: &Cursor) -> Result<bool, ConnectError> {
        let mut current = Cursor::new(self.call(snapshot).await?.revision);
        if current.revision == copied.revision {
            return Ok(false);
        }
        while let Some(page) = self.page(&mut current).await? {
            if page.iter().any(|entry| entry.mod_revision > copied.revision) {
                return Ok(true);
            }
        }
        let shrunk =
            copied.keys_by_lease.iter().filter(|(id, keys)| current.keys_by_lease.get(*id) != Some(*keys));
        let shrunk: BTreeSet<i64> = shrunk.map(|(id, _)| *id).collect();
        if shrunk.contains(&0) {
            return Ok(true);
        }
        let alive = self.leases(&shrunk).await?;
        Ok(shrunk.iter().any(|id| alive.contains_key(id)))
    }

    pub(crate) async fn users(&mut self) -> Result<Users, ConnectError> {
        // Only root may ask etcd 3.5, and etcd 3.4 cannot tell.
        let is_refusal = |error: &ConnectError| {
            matches!(
                error.code,
                ErrorCode::PermissionDenied | ErrorCode::Unimplemented | ErrorCode::FailedPrecondition
            )
        };
        match self.call(async |etcd| etcd.call(AuthStatusRequest {}).await).await {
            Ok(status) if !status.enabled => return Ok(Users::Named(Vec::new())),
            Err(error) if !is_refusal(&error) => return Err(error),
            _ => {}
        }
        match self.call(async |etcd| etcd.call(AuthUserListRequest {}).await).await {
            Ok(list) => Ok(Users::Named(list.users)),
            Err(error) if is_temporary(&error) => Err(error),
            Err(_) => Ok(Users::Hidden),
        }
    }

    /// The next keys, in order; `None` after the last.
    pub(crate) async fn page(&mut self, cursor: &mut Cursor) -> Result<Option<Vec<KeyValue>>, ConnectError> {
        let Some(start) = cursor.start.clone() else { return Ok(None) };
        let page = loop {
            let request = RangeRequest {
                key: start.clone(),
                range_end: ALL_KEYS,
                revision: cursor.revision,
                limit: i64::try_from(cursor.limit).unwrap_or(i64::MAX),
                ..RangeRequest::default()
            };
            match self.call(async |etcd| etcd.call(request.clone()).await).await {
                Err(error) if error.code == ErrorCode::ResourceExhausted && cursor.limit > 1 => {
                    cursor.limit = 1
                }
                page => break page?,
            }
        };
        page.kvs.iter().for_each(|entry| *cursor.keys_by_lease.entry(entry.lease).or_default() += 1);
        let bytes = page.kvs.iter().map(|entry| entry.key.len() + entry.value.len()).sum();
        cursor.limit = next_limit(page.kvs.len(), bytes);
        cursor.start =
            page.kvs.last().filter(|_| page.more).map(|last| [&last.key[..], &[0]].concat().into());
        Ok(Some(page.kvs))
    }

    /// All leases that have not expired. `used` are those of keys, which a lagging member may not list yet.
    pub(crate) async fn leases(&mut self, used: &BTreeSet<i64>) -> Result<Leases, ConnectError> {
        let ids: Vec<i64> = self.lease_ids().await?.union(used).copied().collect();
        // The remaining time is rounded down, so it is 0 during the last second.
        self.look_up_leases(&ids, |ttl| ttl >= 0).await
    }

    pub(crate) async fn lease_ids(&mut self) -> Result<BTreeSet<i64>, ConnectError> {
        let listed = self.call(async |etcd| etcd.call(LeaseLeasesRequest {}).await).await?;
        Ok(listed.leases.iter().map(|lease| lease.id).collect())
    }

    /// Those of the leases that exist, and whose remaining time in seconds `is_wanted`.
    pub(crate) async fn look_up_leases(
        &mut self,
        ids: &[i64],
        is_wanted: fn(i64) -> bool,
    ) -> Result<Leases, ConnectError> {
        let mut leases = Leases::new();
        for ids in ids.chunks(LEASES_IN_FLIGHT) {
            let look_up = async |etcd: &Connection| {
                let request = |&id| etcd.call(LeaseTimeToLiveRequest { id, keys: false });
                try_join_all(ids.iter().map(request)).await
            };
            for (id, lease) in ids.iter().zip(self.call(look_up).await?) {
                if is_wanted(lease.ttl) && lease.granted_ttl > 0 {
                    leases.insert(*id, lease.granted_ttl.cast_unsigned());
                }
            }
        }
        Ok(leases)
    }

    /// Makes a call. Repeats it on a new connection if the server was unavailable, or the token has expired.
    pub(crate) async fn call<T>(
        &mut self,
        call: impl AsyncFn(&Connection) -> Result<T, ConnectError>,
    ) -> Result<T, ConnectError> {
        let mut result = call(&self.connection).await;
        for _ in 1..ATTEMPTS {
            if !result.as_ref().is_err_and(is_temporary) {
                break;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
            result = match Connection::open(self.access).await {
                Ok(connection) => {
                    self.connection = connection;
                    call(&self.connection).await
                }
                Err(error) => Err(error),
            };
        }
        result
    }
}

async fn snapshot(etcd: &Connection) -> Result<Snapshot, ConnectError> {
    let count =
        RangeRequest { key: ALL_KEYS, range_end: ALL_KEYS, count_only: true, ..RangeRequest::default() };
    let counted = etcd.call(count).await?;
    let (cluster_id, revision) = (counted.header.cluster_id, counted.header.revision);
    Ok(Snapshot { cluster_id, revision, keys: counted.count.cast_unsigned() })
}

/// The limit of the next page, after one with this many keys and bytes.
fn next_limit(keys: usize, bytes: usize) -> usize {
    let fitting = keys * PAGE_BYTES / bytes.max(1);
    fitting.min(2 * keys).clamp(1, PAGE_KEYS_MAX)
}

/// A connection that breaks during a response is an internal error.
fn is_temporary(error: &ConnectError) -> bool {
    matches!(error.code, ErrorCode::Unavailable | ErrorCode::Unauthenticated | ErrorCode::Internal)
}

/// Why the source could not be read, and the next step.
pub(crate) fn explain(access: &Access, error: &ConnectError) -> String {
    let text = with_causes(error);
    let reason = text.strip_prefix(&format!("{}: ", error.code.as_str())).unwrap_or(&text);
    let has = |parts: &[&str]| parts.iter().any(|part| reason.contains(part));
    let next_step = match error.code {
        ErrorCode::OutOfRange if has(&["compacted"]) => {
            "etcd was compacted during the copy. Stop its writers and whatever compacts it (the Kubernetes API server, \
             --auto-compaction-retention), and run the command again."
        }
        _ if has(&["ProtocolVersion", "ServerTlsVersionIsDisabledByOurConfig"]) => {
            "raftmap needs TLS 1.3. Upgrade etcd or remove its --tls-max-version, or use an http:// \
             address that you add to its --listen-client-urls on the loopback interface."
        }
        _ if has(&["invalid peer certificate"]) => {
            "Check that ETCDCTL_CACERT is the CA of etcd's certificate, and that the certificate names this host."
        }
        _ if has(&["received fatal alert"]) => {
            "Set ETCDCTL_CERT and ETCDCTL_KEY to a client certificate that etcd accepts."
        }
        ErrorCode::InvalidArgument
            if access.user.as_ref().is_some_and(|user| has_line_end(&user.password)) =>
        {
            "The password in ETCDCTL_PASSWORD or ETCDCTL_USER ends in a line break: remove it, unless it is a part of it."
        }
        ErrorCode::Unauthenticated | ErrorCode::PermissionDenied | ErrorCode::InvalidArgument => {
            "Set ETCDCTL_USER and ETCDCTL_PASSWORD to a user that may read all keys, such as root."
        }
        _ if access.tls.is_some() => {
            "Check that etcd is running, that this is its client port with TLS, and that it accepts the client \
             certificate in ETCDCTL_CERT and ETCDCTL_KEY."
        }
        _ => {
            "Check that etcd is running, and that this is its client port. If it uses TLS, set ETCDCTL_CACERT."
        }
    };
    let address = access.address.uri.to_string();
    format!("cannot read etcd at {}: {reason}\n{next_step}", address.trim_end_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_grow_slowly_and_shrink_at_once() {
        assert_eq!(next_limit(1, 10), 2);
        assert_eq!(next_limit(PAGE_KEYS_MAX, 100_000), PAGE_KEYS_MAX);
        assert_eq!(next_limit(16, 16 * (3 << 19)), 2);
        assert_eq!(next_limit(1, 10 << 20), 1);
        assert_eq!(next_limit(0, 0), 1);
    }
}
