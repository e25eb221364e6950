//! The connected clients: `CLIENT LIST`, `CLIENT KILL`, and their numbers for `INFO`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use raftmap_node::node::NodeId;
use raftmap_redis_data::command::{is, wrong_number};
use raftmap_redis_data::refusal::{Refusal, SYNTAX};
use raftmap_redis_data::request::integer;
use raftmap_state::locked;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Each server takes the IDs of its clients from a range of its own. All are below 2⁵³, so that JavaScript and Lua
/// represent them exactly.
const IDS_PER_RANGE: u64 = 1_000_000_000_000;
const ID_RANGES: u64 = 8999;

/// The range of a server follows from its ID. If a server with a lower ID has that range, it takes the next free one.
fn id_range(own: NodeId, mut others: Vec<NodeId>) -> u64 {
    others.retain(|other| *other < own);
    others.sort_unstable();
    let (mut taken, mut range) = (BTreeSet::new(), 0);
    for server in others.into_iter().chain([own]) {
        range = server.0.wrapping_sub(1) % ID_RANGES;
        while !taken.insert(range) {
            range = (range + 1) % ID_RANGES;
        }
    }
    range
}

/// What a client has turned on for its connection.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Switches {
    /// `CLIENT NO-EVICT`: the connection is not closed when it stalls and others need its memory.
    pub(crate) no_evict: bool,
    /// `CLIENT NO-TOUCH`. It holds for every client, because keys have no time of last use.
    pub(crate) no_touch: bool,
}

/// What other clients can see of a connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientState {
    pub(crate) name: Bytes,
    pub(crate) database: usize,
    pub(crate) library: Bytes,
    pub(crate) library_version: Bytes,
    pub(crate) protocol: i64,
    pub(crate) channels: usize,
    pub(crate) patterns: usize,
    pub(crate) shard_channels: usize,
    /// The number of commands since `MULTI`.
    pub(crate) queued: Option<usize>,
    pub(crate) watched: usize,
    pub(crate) switches: Switches,
    pub(crate) last_command: &'static str,
    /// `None` before its first request.
    pub(crate) active: Option<Instant>,
}

/// A connected client.
pub(crate) struct ClientEntry {
    pub(crate) id: u64,
    address: SocketAddr,
    local_address: SocketAddr,
    began: Instant,
    state: Mutex<ClientState>,
    is_blocked: AtomicBool,
    /// Cancelled by `CLIENT KILL`.
    pub(crate) killed: CancellationToken,
}

pub(crate) struct Clients {
    id_range: u64,
    all: Mutex<BTreeMap<u64, Arc<ClientEntry>>>,
}

/// Removes a client from the list on drop.
pub(crate) struct Listed<'a> {
    clients: &'a Clients,
    pub(crate) entry: Arc<ClientEntry>,
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        locked(&self.clients.all).remove(&self.entry.id);
    }
}

/// Lists a client as blocked, from [`Self::begin`] until this is dropped.
pub(crate) struct Blocked(Arc<ClientEntry>);

impl Listed<'_> {
    pub(crate) fn may_block(&self) -> Blocked {
        Blocked(Arc::clone(&self.entry))
    }
}

impl Blocked {
    /// Call this when its command has found nothing, and has its place among the waiters.
    pub(crate) fn begin(&self) {
        self.0.is_blocked.store(true, Ordering::Relaxed);
    }
}

impl Drop for Blocked {
    fn drop(&mut self) {
        self.0.is_blocked.store(false, Ordering::Relaxed);
    }
}

impl ClientEntry {
    pub(crate) fn set(&self, state: ClientState) {
        *locked(&self.state) = state;
    }

    fn is_subscriber(&self) -> bool {
        let state = locked(&self.state);
        state.channels + state.patterns + state.shard_channels > 0
    }

    /// A line of `CLIENT LIST`.
    pub(crate) fn describe(&self) -> String {
        let state = locked(&self.state).clone();
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let letters = [
            (state.channels + state.patterns + state.shard_channels > 0, 'P'),
            (state.queued.is_some(), 'x'),
            (self.is_blocked.load(Ordering::Relaxed), 'b'),
            (state.switches.no_evict, 'e'),
            (state.switches.no_touch, 'T'),
        ];
        let flags: String =
            letters.into_iter().filter_map(|(is_set, letter)| is_set.then_some(letter)).collect();
        let flags = if flags.is_empty() { "N" } else { &flags };
        format!(
            "id={} addr={} laddr={} fd=0 name={} age={} idle={} flags={flags} db={} sub={} psub={} ssub={} multi={} \
             watch={} qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem=0 tot-mem=0 events=r \
             cmd={} user=default redir=-1 resp={} lib-name={} lib-ver={}\n",
            self.id,
            self.address,
            self.local_address,
            text(&state.name),
            self.began.elapsed().as_secs(),
            state.active.unwrap_or(self.began).elapsed().as_secs(),
            state.database,
            state.channels,
            state.patterns,
            state.shard_channels,
            state.queued.map_or(-1, |queued| i64::try_from(queued).unwrap_or(i64::MAX)),
            state.watched,
            state.last_command,
            state.protocol,
            text(&state.library),
            text(&state.library_version),
        )
    }
}

/// Which clients a command concerns.
#[derive(Debug, Default)]
pub(crate) struct ClientFilter {
    ids: Option<Vec<u64>>,
    kind: Option<Bytes>,
    address: Option<Bytes>,
    local_address: Option<Bytes>,
    /// Whether the client that sends the command is left out.
    skip_own: bool,
}

impl ClientFilter {
    fn is_match(&self, client: &ClientEntry, own_id: u64) -> bool {
        let is_of_kind = |kind: &Bytes| match client.is_subscriber() {
            true => is(kind, "pubsub"),
            false => is(kind, "normal"),
        };
        let is_at = |wanted: &Bytes, address: SocketAddr| is(wanted, &address.to_string());
        self.ids.as_ref().is_none_or(|ids| ids.contains(&client.id))
            && self.kind.as_ref().is_none_or(is_of_kind)
            && self.address.as_ref().is_none_or(|wanted| is_at(wanted, client.address))
            && self.local_address.as_ref().is_none_or(|wanted| is_at(wanted, client.local_address))
            && !(self.skip_own && client.id == own_id)
    }

    fn kind(word: &Bytes) -> Result<Bytes, Refusal> {
        let is_known = ["normal", "master", "replica", "slave", "pubsub"].iter().any(|kind| is(word, kind));
        let unknown = || format!("ERR Unknown client type '{}'", String::from_utf8_lossy(word));
        if is_known { Ok(word.clone()) } else { Err(Refusal(unknown().into())) }
    }

    fn id(word: &Bytes) -> Result<u64, Refusal> {
        let id = integer(word).and_then(|id| u64::try_from(id).ok()).filter(|id| *id > 0);
        id.ok_or(Refusal("ERR client-id should be greater than 0".into()))
    }

    /// The arguments of `CLIENT LIST`.
    pub(crate) fn of_list(words: &[Bytes]) -> Result<Self, Refusal> {
        match words {
            [] => Ok(Self::default()),
            [option, kind] if is(option, "TYPE") => {
                Ok(Self { kind: Some(Self::kind(kind)?), ..Self::default() })
            }
            [option, ids @ ..] if is(option, "ID") && !ids.is_empty() => {
                let ids = ids.iter().map(Self::id).collect::<Result<_, _>>()?;
                Ok(Self { ids: Some(ids), ..Self::default() })
            }
            _ => Err(SYNTAX),
        }
    }

    /// The arguments of `CLIENT KILL`, in its form with options.
    pub(crate) fn of_kill(words: &[Bytes]) -> Result<Self, Refusal> {
        let mut filter = Self { skip_own: true, ..Self::default() };
        if words.is_empty() {
            return Err(wrong_number("client|kill"));
        }
        for pair in words.chunks(2) {
            let [option, value] = pair else { return Err(SYNTAX) };
            if is(option, "ID") {
                filter.ids.get_or_insert_default().push(Self::id(value)?);
            } else if is(option, "TYPE") {
                filter.kind = Some(Self::kind(value)?);
            } else if is(option, "ADDR") {
                filter.address = Some(value.clone());
            } else if is(option, "LADDR") {
                filter.local_address = Some(value.clone());
            } else if is(option, "SKIPME") && (is(value, "yes") || is(value, "no")) {
                filter.skip_own = is(value, "yes");
            } else {
                return Err(SYNTAX);
            }
        }
        Ok(filter)
    }

    /// Restricts the filter to the client with this ID.
    pub(crate) fn only(self, id: u64) -> Self {
        let ids = self.ids.is_none_or(|ids| ids.contains(&id)).then_some(id);
        Self { ids: Some(ids.into_iter().collect()), ..self }
    }
}

impl Clients {
    pub(crate) fn new(own: NodeId, others: Vec<NodeId>) -> Self {
        Self { id_range: id_range(own, others), all: Mutex::default() }
    }

    /// The ID of this server's `nth` connection.
    pub(crate) fn id_of(&self, nth: u64) -> u64 {
        self.id_range * IDS_PER_RANGE + nth
    }

    pub(crate) fn blocked(&self) -> usize {
        locked(&self.all).values().filter(|client| client.is_blocked.load(Ordering::Relaxed)).count()
    }

    pub(crate) fn add(&self, id: u64, address: SocketAddr, local_address: SocketAddr) -> Listed<'_> {
        let state = ClientState { protocol: 2, last_command: "NULL", ..ClientState::default() };
        let entry = ClientEntry {
            id,
            address,
            local_address,
            began: Instant::now(),
            state: Mutex::new(state),
            is_blocked: AtomicBool::new(false),
            killed: CancellationToken::new(),
        };
        let entry = Arc::new(entry);
        locked(&self.all).insert(id, Arc::clone(&entry));
        Listed { clients: self, entry }
    }

    fn matching(&self, filter: &ClientFilter, own_id: u64) -> Vec<Arc<ClientEntry>> {
        let all = locked(&self.all);
        // A killed client may take a moment to end.
        let open = all.values().filter(|client| !client.killed.is_cancelled());
        open.filter(|client| filter.is_match(client, own_id)).cloned().collect()
    }

    pub(crate) fn list(&self, filter: &ClientFilter, own_id: u64) -> String {
        self.matching(filter, own_id).iter().map(|client| client.describe()).collect()
    }

    /// Closes the connections of these clients. Returns how many there are.
    pub(crate) fn kill(&self, filter: &ClientFilter, own_id: u64) -> usize {
        let killed = self.matching(filter, own_id);
        killed.iter().for_each(|client| client.killed.cancel());
        killed.len()
    }

    /// The number of clients, and how many of them are subscribers.
    pub(crate) fn count(&self) -> (usize, usize) {
        let all = locked(&self.all);
        (all.len(), all.values().filter(|client| client.is_subscriber()).count())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_server_has_its_own_range_of_ids() {
        let servers = [1, 2, ID_RANGES, ID_RANGES + 1, 2 * ID_RANGES].map(NodeId);
        assert_eq!(servers.map(|own| id_range(own, servers.to_vec())), [0, 1, ID_RANGES - 1, 2, 3]);
    }
}
