//! A server's node, with the methods of [`raftmap_node::Node`] that the port calls. Its writes are delayed, reordered,
//! repeated, lost and refused.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftmap_client::Client;
use raftmap_node::api::{Call, Code, Consistency, Failure, FailureOutcome, ReadOptions};
use raftmap_node::node::{Change, NodeId};
use raftmap_raft::LogIndex;
use raftmap_redis_data::draft::KeyState;
use raftmap_state::validate::RequestLimits;
use raftmap_state::{
    Answer, Body, Claim, Commit, ElementView, KeyCount, KeyRange, MapName, MemoryEngine, PackedTxn,
    SessionTag, StageId, Staging, StateError, Tracked, Turn, TurnId, TurnStep, Write, WriteId, WriteRequest,
};
use raftmap_test_clock::shuffled::spawn;
use tokio::sync::{mpsc, watch};

use super::chance::{Case, chance, count, has_fault, settings};
use super::cluster::{Member, committed, with_cluster};
use super::links::{Link, link};
use super::memory::limit_bytes;
use super::threads::on_thread;
use super::time::{cluster_time_ms, latency, now, sleep, up_to};
use super::trace::{self, Trace};

/// As at a real node. A script counts as more, so it never runs in place, where real time would stop it.
const IN_PLACE_ROWS_MAX: usize = 64;

/// The index of its server.
#[derive(Clone)]
pub(crate) struct Node(pub(super) usize);

pub(crate) trait Backend {
    fn limits(&self) -> &RequestLimits;
}

impl Backend for Node {
    fn limits(&self) -> &RequestLimits {
        static LIMITS: LazyLock<RequestLimits> = LazyLock::new(RequestLimits::default);
        &LIMITS
    }
}

fn no_leader(outcome: FailureOutcome) -> Failure {
    Failure { outcome, ..Failure::not_applied(Code::NoLeader, "there is no leader") }
}

/// Sends a command that reaches the leader after `delay`, and waits for the response. A turn can hold it for `time`.
async fn exchange(delay: Duration, body: Body, trace: Trace, time: Duration) -> Result<Answer, Failure> {
    sleep(delay).await;
    let response = with_cluster(|cluster| cluster.leader.propose(body, trace, time));
    let result = response.await.expect("the leader responds to each command");
    sleep(latency()).await;
    result
}

/// Writes.
impl Node {
    /// The time until the next command of this server reaches the leader. Only a fault lets it pass earlier ones.
    fn delay_in_order(&self) -> Duration {
        if has_fault() {
            return latency();
        }
        self.member(|member| {
            member.last_arrival = (now() + latency()).max(member.last_arrival + Duration::from_micros(1));
            member.last_arrival - now()
        })
    }

    /// Sends a command until it gets a response or gives up. An attempt without a response may still arrive later.
    async fn send(&self, body: impl Fn() -> Body, trace: &Trace, time: Duration) -> Result<Answer, Failure> {
        let mut outcome = FailureOutcome::NotApplied;
        while has_fault() {
            if chance(70) {
                outcome = FailureOutcome::Unknown;
                if chance(70) {
                    spawn(exchange(up_to(4 * latency()), body(), trace.clone(), time));
                }
            }
            sleep(2 * latency()).await;
            if chance(30) {
                return Err(no_leader(outcome));
            }
        }
        let result = exchange(self.delay_in_order(), body(), trace.clone(), time).await;
        result.map_err(|failure| Failure { outcome, ..failure })
    }

    async fn stage(&self, commit: &mut Commit, time: Duration) -> Result<(), Failure> {
        count(Case::StagedWrite, true);
        let stage = StageId(fastrand::u128(..));
        let staging = Staging { stage, part_bytes_max: commit.size_bytes() / 2, keep_ms: 60_000 };
        for part in staging.split(commit) {
            let sent = self.send(|| Body::Part(Box::new(part.clone())), &Trace::new(), time).await;
            sent.map_err(|failure| Failure { outcome: FailureOutcome::NotApplied, ..failure })?;
        }
        Ok(())
    }

    pub(crate) async fn commit_change(
        &self,
        map: &MapName,
        change: Change,
        name: Option<&CommitName>,
        time: Duration,
    ) -> Result<Answer, Failure> {
        let CommitName(sequence) = name.cloned().unwrap_or_else(|| self.next_name());
        let answer_bytes_max = self.limits().answer_bytes_max;
        let write = |request| Write { map: map.clone(), request, session: None, answer_bytes_max };
        let only_advances_time =
            matches!(&change, Change::Request(WriteRequest::Txn(txn)) if txn.then.is_empty());
        let trace = if only_advances_time { &Trace::new() } else { &sequence.trace };
        let is_of_other = |call| self.member(|member| !member.calls.contains(&call));
        count(Case::Forwarded, trace.iter().filter_map(|ran| ran.call).any(is_of_other));
        let (mut commit, is_staged) = match change {
            Change::Request(request) => {
                self.limits().check_write(&request, None)?;
                let attempt =
                    || Body::Write(Write { session: Some(sequence.tag()), ..write(request.clone()) });
                return self.send(attempt, trace, time).await;
            }
            Change::WithResults(txn) => {
                self.limits().check_txn(&txn)?;
                let mut packed = PackedTxn::default();
                txn.conditions.iter().for_each(|condition| packed.when(condition));
                txn.then.iter().for_each(|operation| packed.then(operation));
                (
                    Commit { answer_bytes_max: Some(answer_bytes_max), ..packed.into_commit(map.clone())? },
                    false,
                )
            }
            Change::Packed(txn) => {
                let is_staged = !self.fits_one_entry(&txn);
                assert!(!is_staged || name.is_none(), "a named transaction must fit one entry");
                (txn.into_commit(map.clone())?, is_staged)
            }
        };
        if is_staged {
            self.stage(&mut commit, time).await?;
            commit.staged_maps = Some(vec![map.clone()]);
        }
        let attempt = || Body::Commit(Box::new(Commit { session: Some(sequence.tag()), ..commit.clone() }));
        let answer = self.send(attempt, trace, time).await?;
        if matches!(&answer, Answer::Txn(txn) if !txn.succeeded) {
            trace::conflict(self.0, trace);
        }
        Ok(answer)
    }

    pub(crate) fn fits_one_entry(&self, txn: &PackedTxn) -> bool {
        txn.bytes() <= settings().entry_bytes_max
    }

    /// After a fault, the session is full.
    pub(crate) fn name_commit(&self) -> Option<CommitName> {
        (!has_fault()).then(|| self.next_name())
    }

    fn next_name(&self) -> CommitName {
        self.member(|member| {
            member.last_sequence += 1;
            member.pending.lock().unwrap().insert(member.last_sequence);
            let id = WriteId { session_id: member.session, sequence: member.last_sequence };
            CommitName(Arc::new(Sequence {
                id,
                pending: Arc::clone(&member.pending),
                trace: trace::of_last_draft(),
            }))
        })
    }

    /// Takes the turn again if one of the `keys` has got an earlier expiry time while it waited.
    pub(crate) async fn take_turn(
        &self,
        mut claim: Claim,
        keys: Arc<[(MapName, Bytes)]>,
        time: Duration,
    ) -> Result<(HeldTurn, LogIndex), Failure> {
        if has_fault() {
            return Err(no_leader(FailureOutcome::NotApplied));
        }
        let map = MapName::default();
        self.first_expiry_ms(&keys).inspect(|time_ms| claim.add_expiry(&map, *time_ms));
        let (turn, revision) = begin_turn(claim.clone(), time).await?;
        self.wait_until_applied(revision).await;
        if self.first_expiry_ms(&keys).is_none_or(|time_ms| claim.keeps(&map, time_ms)) {
            return Ok((turn, revision));
        }
        drop(turn);
        claim.add_expiry(&map, 0);
        begin_turn(claim, time).await
    }

    fn first_expiry_ms(&self, keys: &[(MapName, Bytes)]) -> Option<u64> {
        let view = self.member(|member| member.store.elements());
        let head = |(map, key): &(MapName, Bytes)| view.head(view.map(map).unwrap(), key).unwrap();
        keys.iter().filter_map(|key| Some(head(key)?.record.expires_at_ms?.get())).min()
    }
}

/// Reads.
impl Node {
    fn member<T>(&self, access: impl FnOnce(&mut Member) -> T) -> T {
        with_cluster(|cluster| access(&mut cluster.members[self.0]))
    }

    async fn wait_until_applied(&self, least: LogIndex) {
        let mut applied = self.member(|member| member.applied.subscribe());
        drop(applied.wait_for(|applied| *applied >= least).await);
    }

    pub(crate) async fn open_state(&self, options: ReadOptions, _: Call) -> Result<StateView, Failure> {
        let mut least = options.min_revision;
        if options.consistency == Consistency::Linearizable {
            sleep(latency()).await;
            least = committed();
            sleep(latency()).await;
        }
        if chance(10) && has_fault() {
            return Err(no_leader(FailureOutcome::NotApplied));
        }
        self.wait_until_applied(least).await;
        Ok(StateView(Arc::new(self.member(|member| member.store.elements()))))
    }

    pub(crate) fn reads_in_place(&self, rows: usize) -> bool {
        rows <= IN_PLACE_ROWS_MAX && chance(80)
    }

    pub(crate) fn read_timed<T>(&self, read: impl FnOnce() -> T) -> T {
        read()
    }

    pub(crate) async fn read_rows<T>(
        &self,
        rows: usize,
        _: Instant,
        read: impl FnOnce() -> T,
    ) -> Result<T, Failure> {
        Ok(if self.reads_in_place(rows) { read() } else { on_thread(read).await })
    }

    pub(crate) async fn read_keys<T>(
        &self,
        keys: usize,
        deadline: Instant,
        read: impl Fn() -> T,
    ) -> Result<T, Failure> {
        self.read_rows(keys, deadline, read).await
    }

    pub(crate) fn track(&self, map: &MapName, keys: &[Bytes]) -> Tracked {
        self.member(|member| member.store.track(map, keys))
    }

    fn states_of(&self, keys: &[Bytes]) -> Vec<KeyState> {
        let view = self.member(|member| member.store.view());
        keys.iter().map(|key| view.state_of(key)).collect()
    }

    pub(crate) fn key_changes(&self, _: MapName, keys: &[Bytes]) -> KeyChanges {
        KeyChanges { node: self.clone(), keys: keys.to_vec(), seen: Mutex::new(self.states_of(keys)) }
    }

    pub(crate) fn client(&self) -> Client {
        unreachable!("scans are not simulated")
    }

    pub(crate) async fn count_keys(&self, _: MapName, _: Call) -> Result<KeyCount, Failure> {
        unreachable!("scans are not simulated")
    }

    pub(crate) async fn first_keys(&self, _: MapName, _: KeyRange, _: u32) -> Result<Vec<Bytes>, Failure> {
        unreachable!("timers are not simulated")
    }
}

/// The server and its cluster. A node is also its own identity and clock.
impl Node {
    pub(crate) fn identity(&self) -> &Self {
        self
    }

    pub(crate) fn node(&self) -> NodeId {
        NodeId(self.0 as u64)
    }

    pub(crate) fn cluster_clock(&self) -> &Self {
        self
    }

    pub(crate) fn now_ms(&self) -> u64 {
        cluster_time_ms()
    }

    pub(crate) fn leader(&self) -> watch::Receiver<Option<NodeId>> {
        self.member(|member| member.leader.subscribe())
    }

    pub(crate) fn accept_links(&self) -> mpsc::UnboundedReceiver<Link> {
        let (sender, links) = mpsc::unbounded_channel();
        self.member(|member| member.links = Some(sender));
        links
    }

    pub(crate) async fn open_link(&self, to: NodeId) -> Result<Link, String> {
        sleep(latency()).await;
        let (near, far) = link();
        let links = Self(usize::try_from(to.0).unwrap()).member(|member| member.links.clone());
        let is_accepted = links.is_some_and(|links| links.send(far).is_ok());
        is_accepted.then_some(near).ok_or_else(|| "the server has no Redis port".to_owned())
    }

    pub(crate) fn least_memory(&self) -> (usize, NodeId) {
        (limit_bytes(), self.node())
    }

    /// The engine's own memory is not simulated.
    pub(crate) fn index_bytes(&self) -> usize {
        0
    }

    pub(crate) fn large_batch_bytes(&self) -> usize {
        0
    }

    pub(crate) fn snapshots_keeping(&self, _: usize) -> Option<Instant> {
        None
    }
}

#[derive(Clone)]
pub(crate) struct CommitName(Arc<Sequence>);

/// The servers keep the result of its write until it is dropped.
struct Sequence {
    id: WriteId,
    pending: Arc<Mutex<BTreeSet<u64>>>,
    trace: Trace,
}

impl CommitName {
    pub(crate) fn id(&self) -> WriteId {
        self.0.id
    }
}

impl Sequence {
    fn tag(&self) -> SessionTag {
        let WriteId { session_id, sequence } = self.id;
        SessionTag {
            session_id,
            sequence,
            acknowledged_below: *self.pending.lock().unwrap().first().unwrap(),
        }
    }
}

impl Drop for Sequence {
    fn drop(&mut self) {
        self.pending.lock().unwrap().remove(&self.id.sequence);
    }
}

pub(crate) struct HeldTurn {
    id: TurnId,
    has_ended: AtomicBool,
}

/// Sends an empty commit that begins or ends a turn. It is never lost.
async fn step_turn(id: TurnId, step: TurnStep, time: Duration) -> Result<Answer, Failure> {
    let mut txn = PackedTxn::default();
    txn.set_turn(Turn { id, step });
    exchange(latency(), Body::Commit(txn.into_commit(MapName::default())?.into()), Trace::new(), time).await
}

async fn begin_turn(claim: Claim, time: Duration) -> Result<(HeldTurn, LogIndex), Failure> {
    let id = with_cluster(|cluster| {
        cluster.last_turn += 1;
        TurnId(cluster.last_turn)
    });
    let turn = HeldTurn { id, has_ended: AtomicBool::new(false) };
    Ok((turn, step_turn(id, TurnStep::Begin(claim), time).await?.into_txn().revision))
}

impl HeldTurn {
    pub(crate) fn include(&self, txn: &mut PackedTxn, is_last: bool) {
        txn.set_turn(Turn { id: self.id, step: if is_last { TurnStep::End } else { TurnStep::Continue } });
    }

    pub(crate) fn mark_ended(&self) {
        self.has_ended.store(true, Ordering::Relaxed);
    }
}

impl Drop for HeldTurn {
    fn drop(&mut self) {
        if !*self.has_ended.get_mut() {
            spawn(step_turn(self.id, TurnStep::End, settings().timeout));
        }
    }
}

pub(crate) struct StateView(Arc<ElementView<MemoryEngine>>);

impl Deref for StateView {
    type Target = ElementView<MemoryEngine>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl StateView {
    pub(crate) fn share(&self) -> Self {
        Self(Arc::clone(&self.0))
    }

    pub(crate) fn fail(&self, error: StateError) -> Failure {
        panic!("a read has failed, although no disk does: {error}")
    }
}

pub(crate) struct KeyChanges {
    node: Node,
    keys: Vec<Bytes>,
    seen: Mutex<Vec<KeyState>>,
}

impl KeyChanges {
    pub(crate) async fn next(&self) {
        let mut applied = self.node.member(|member| member.applied.subscribe());
        loop {
            let states = self.node.states_of(&self.keys);
            if std::mem::replace(&mut *self.seen.lock().unwrap(), states.clone()) != states {
                return;
            }
            applied.changed().await.expect("the cluster outlives its tasks");
        }
    }
}
