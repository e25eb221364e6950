//! Wakes the watchers of a node's map when something in their ranges changes.
//!
//! Each watcher registers an [`Interest`]: its key ranges and a signal. A single task ([`Watches::run`]) compares the
//! keys of applied entries with all interests, and raises the signals of those that match. The other watchers skip
//! these entries without reading them, so an idle watcher costs nothing, however much is written elsewhere.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use raftmap_raft::LogIndex;
use raftmap_state::{ChangedKeys, KeyRange, MapName, Moment, locked};
use tokio::sync::{Notify, Semaphore};

use super::interests::{Interests, Signal};
use crate::api::{Call, Failure};
use crate::runtime::StateSlot;

/// Maximum number of watchers that concurrently read the current contents of their ranges. Others wait.
const TRANSFERS_MAX: usize = 8;
/// How long a confirmation that this server is up to date remains valid.
pub(super) const CONFIRMED_FOR: Duration = Duration::from_millis(500);
/// Time limit for a confirmation. It is long enough for an election.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(2500);

/// The state that the watchers of a node share.
pub(crate) struct Watches {
    state: Mutex<State>,
    /// Whether there are any watchers.
    watched: AtomicBool,
    applied: Notify,
    /// Permits to read the current contents of ranges; see `TRANSFERS_MAX`.
    pub(super) transfers: Semaphore,
    /// Locked while a confirmation that this server is up to date is running.
    confirmation: tokio::sync::Mutex<Option<Confirmation>>,
    ended: AtomicBool,
}

/// The last confirmation that this server is up to date.
struct Confirmation {
    began: Instant,
    ended: Instant,
    result: Result<(), Failure>,
}

struct State {
    interests: Interests,
    /// The changed keys of the current state machine.
    changed: ChangedKeys,
    /// Watchers were woken for all changes up to this point.
    matched: Moment,
}

impl Watches {
    pub(super) fn new(changed: ChangedKeys) -> Arc<Self> {
        let matched = changed.moment();
        Arc::new(Self {
            state: Mutex::new(State { interests: Interests::default(), changed, matched }),
            watched: AtomicBool::new(false),
            applied: Notify::new(),
            transfers: Semaphore::new(TRANSFERS_MAX),
            confirmation: tokio::sync::Mutex::new(None),
            ended: AtomicBool::new(false),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        locked(&self.state)
    }

    pub(super) fn has_watchers(&self) -> bool {
        self.watched.load(Ordering::Relaxed)
    }

    /// Wakes the task after entries were applied.
    pub(crate) fn applied(&self) {
        if self.has_watchers() {
            self.applied.notify_one();
        }
    }

    /// Wakes the task after a snapshot has replaced the state machine, whose changes are then obsolete.
    pub(crate) fn replaced(&self) {
        self.applied.notify_one();
    }

    /// Ends all watches when the node stops.
    pub(super) fn end(&self) {
        self.ended.store(true, Ordering::Release);
        let state = self.state();
        state.interests.all_changed(state.matched.index.next());
        self.applied.notify_one();
    }

    pub(super) fn have_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    /// Wakes watchers whose keys changed, until the node stops.
    pub(super) async fn run(self: Arc<Self>, slot: StateSlot) {
        while !self.have_ended() {
            self.applied.notified().await;
            drop(self.catch_up(&slot));
        }
    }

    /// Wakes all watchers whose keys have changed, and returns the position up to which changes were compared.
    pub(super) fn catch_up_in(&self, map: &MapName, slot: &StateSlot) -> Moment {
        let state = self.catch_up(slot);
        state.changed.moment_in(map, state.matched)
    }

    fn catch_up(&self, slot: &StateSlot) -> MutexGuard<'_, State> {
        let mut state = self.state();
        let State { interests, changed, matched } = &mut *state;
        let current = slot.changed_keys();
        let wake = |index, key: Option<&_>| match key {
            Some(key) => interests.changed(index, key),
            None => interests.all_changed(index),
        };
        let through = if current.is_same(changed) { changed.since(*matched, wake) } else { None };
        // The state machine was replaced, or its list of changes is too short. All watchers have to check for
        // themselves.
        *matched = through.unwrap_or_else(|| {
            interests.all_changed(matched.index.next());
            *changed = current;
            changed.moment()
        });
        state
    }

    /// Registers a watcher, which is woken when a key in `ranges` changes.
    pub(super) fn register(self: &Arc<Self>, ranges: Vec<KeyRange>, slot: &StateSlot) -> Interest {
        let signal = Arc::new(Signal::default());
        let mut state = self.state();
        let State { interests, changed, matched } = &mut *state;
        if interests.is_empty() {
            // There were no watchers, so nothing was compared before.
            *changed = slot.changed_keys();
            *matched = changed.moment();
        }
        let (number, since) = (interests.add(&ranges, &signal), matched.index);
        self.watched.store(true, Ordering::Relaxed);
        Interest { watches: Arc::clone(self), signal, ranges, number, since }
    }

    /// Confirms that this server is up to date, unless that was done recently. Returns when the confirmation started.
    /// `await_readable` waits until a linearizable read is possible.
    pub(super) async fn confirm<F: Future<Output = Result<(), Failure>>>(
        &self,
        await_readable: impl FnOnce(Call) -> F,
    ) -> Result<Instant, Failure> {
        let asked = Instant::now();
        let mut last = self.confirmation.lock().await;
        if let Some(Confirmation { began, ended, result }) = &*last
            && (began.elapsed() < CONFIRMED_FOR || *ended > asked)
        {
            return result.clone().map(|()| *began);
        }
        let began = Instant::now();
        let call = Call { request_id: String::new(), deadline: began + CONFIRM_TIMEOUT, trace: None };
        let result = await_readable(call).await;
        *last = Some(Confirmation { began, ended: Instant::now(), result: result.clone() });
        result.map(|()| began)
    }
}

/// The registration of a watcher. It ends on drop.
pub(super) struct Interest {
    watches: Arc<Watches>,
    pub(super) signal: Arc<Signal>,
    ranges: Vec<KeyRange>,
    number: u64,
    /// Changes up to this index may not have woken the watcher.
    pub(super) since: LogIndex,
}

impl Drop for Interest {
    fn drop(&mut self) {
        let mut state = self.watches.state();
        state.interests.remove(&self.ranges, self.number);
        if state.interests.is_empty() {
            self.watches.watched.store(false, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use raftmap_client::Client;
    use raftmap_raft::{GroupId, NodeId};
    use raftmap_state::{StateMachine, Watch};
    use raftmap_state_disk::{DiskEngine, DiskOptions};
    use tempfile::TempDir;

    use super::*;
    use crate::NodeConfig;
    use crate::api::{ReadAndWrite, WatchInput};
    use crate::free_ports::free_loopback_addresses;
    use crate::node::{Node, ServerAddresses, init};
    use crate::runtime::StateHandle;

    /// A deadline that only a failed test reaches.
    pub(in crate::node) const LONG: Duration = Duration::from_secs(60);

    /// Starts a cluster of one server, and waits until it leads with the latest feature level, and has no entries of its
    /// own left to write.
    pub(in crate::node) async fn start() -> (TempDir, Node, Client) {
        let folder = tempfile::tempdir().unwrap();
        let address = free_loopback_addresses(1).unwrap()[0];
        let (peer_address, client_address) = (address.to_string(), address.to_string());
        let member = ServerAddresses { node: NodeId(1), peer_address, client_address };
        let data = folder.path().join("data");
        init(&data, &"one".parse().unwrap(), NodeId(1), vec![member]).unwrap();
        let node = Node::start(NodeConfig::new(data, address, None)).await.unwrap();
        let client = node.client();
        client.put("key", "1").timeout(LONG).await.unwrap();
        until(|| !node.state().unwrap().reader.members().unwrap().is_empty()).await;
        (folder, node, client)
    }

    /// Waits until `condition` holds.
    pub(in crate::node) async fn until(condition: impl Fn() -> bool) {
        let holds = async {
            while !condition() {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        tokio::time::timeout(LONG, holds).await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn only_watchers_that_read_current_contents_wait_for_a_permit() {
        let (_folder, node, client) = start().await;
        let mut watching = client.watch().range("a", "z").await.unwrap();
        watching.next_changes().await.unwrap();

        let permits = u32::try_from(TRANSFERS_MAX).unwrap();
        let permits = node.shared.watches.transfers.acquire_many(permits).await.unwrap();
        let other = client.clone();
        let late = tokio::spawn(async move {
            let mut watching = other.watch().range("a", "z").await.unwrap();
            watching.next_changes().await.unwrap().unwrap()
        });
        for value in ["2", "3", "4"] {
            client.put("key", value).await.unwrap();
            let changes = watching.next_changes().await.unwrap().unwrap();
            assert_eq!(changes.changes[0].entry.as_ref().unwrap().value, value);
        }
        assert!(!late.is_finished());
        drop(permits);
        let entries = late.await.unwrap();
        assert_eq!(entries.changes[0].entry.as_ref().unwrap().value, "4");
        node.shut_down(LONG).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn one_confirmation_serves_all_watches() {
        let (_folder, node, _client) = start().await;
        let (one, other) = tokio::join!(node.confirm_up_to_date(), node.confirm_up_to_date());
        assert_eq!(one.unwrap(), other.unwrap());
    }

    /// Otherwise, a request whose response is lost would wait until its deadline.
    #[tokio::test(flavor = "multi_thread")]
    async fn waiting_transactions_confirm_that_the_server_is_up_to_date() {
        let (_folder, node, client) = start().await;
        tokio::spawn(async move {
            client.txn().when("key", raftmap_client::Expected::Absent).wait(LONG).await.map(drop)
        });
        let is_confirmed = || node.shared.watches.confirmation.try_lock().is_ok_and(|last| last.is_some());
        until(is_confirmed).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn changes_do_not_wait_for_a_confirmation() {
        let (_folder, node, client) = start().await;
        let call = Call { request_id: String::new(), deadline: Instant::now() + LONG, trace: None };
        let mut pages = node.watch(WatchInput { watch: Watch::default(), call }).await.unwrap();
        pages.next(u64::MAX, LONG).await.unwrap();
        let _running_confirmation = node.shared.watches.confirmation.lock().await;
        let written = client.put("key", "2").await.unwrap();
        let next = tokio::time::timeout(LONG / 3, pages.next(u64::MAX, LONG)).await;
        let page = next.expect("the change waited for a confirmation").unwrap();
        assert_eq!((page.changes.len(), page.through), (1, Some(LogIndex(written.revision))));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_watch_is_unregistered_on_drop() {
        let (_folder, node, client) = start().await;
        let watching = client.watch().prefix("a").key("b").range("c", "e").await.unwrap();
        let watches = &node.shared.watches;
        assert!(!watches.state().interests.is_empty());
        drop(watching);
        until(|| watches.state().interests.is_empty()).await;
        until(|| !watches.watched.load(Ordering::Relaxed)).await;
    }

    /// The next changes of a watcher may be missing from the new state's list.
    #[test]
    fn a_snapshot_wakes_all_watchers() {
        let folder = tempfile::tempdir().unwrap();
        let [old, new] = ["old", "new"].map(|name| {
            let engine = DiskEngine::open(&folder.path().join(name), DiskOptions::default()).unwrap();
            let machine = StateMachine::open(engine.clone(), GroupId::DEFAULT).unwrap();
            StateSlot::new(StateHandle::new(machine.reader(), engine))
        });
        let watches = Watches::new(old.changed_keys());
        let interest = watches.register(vec![KeyRange::default()], &old);
        drop(watches.catch_up(&old));
        assert!(!interest.signal.is_raised());
        drop(watches.catch_up(&new));
        assert!(interest.signal.is_raised());
    }
}
