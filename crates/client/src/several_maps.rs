//! Reads and commits over several maps, and turns: the services `Transactions`, `RangeTransactions` and `Turns`.
//!
//! During a *turn*, the leader holds back other writes to its keys. So the client ends every turn that it may have got,
//! even if it never learns that it has. For that, the client chooses the ID of a turn before it asks.
//!
//! For example, an attempt asks for the turn 17, and its response is lost. The next attempt ends 17 with an empty commit,
//! and asks for the turn 42. If the caller is cancelled now, 42 ends in the same way. Otherwise its commit ends 42.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use raftmap_proto::v1::{
    KeyRange, MapChanges, MapKeys, MapRange, MultiCommitRequest, MultiGetRequest, MultiGetResponse,
    RangeCommitRequest, RangeCondition, RangeGetRequest, RangeGetResponse, RangeState, TURNS_TAKE_SPEC,
    TakeTurnRequest, TurnKeys,
};
use tokio::time::Instant;

use crate::call::{Running, unexpected_read_answer};
use crate::calls::Call;
use crate::client::Client;
use crate::entry::Entry;
use crate::error::Error;
use crate::local_service::{LocalAnswer, LocalService};
use crate::network::Link;
use crate::queues::{Keys, Name};
use crate::retry::Failed;
use crate::txn::Operation;

/// Keys of several maps, at one revision.
#[derive(Default)]
pub(crate) struct Snapshot {
    pub(crate) revision: u64,
    pub(crate) entries: Vec<Option<Entry>>,
    pub(crate) cluster_time_ms: u64,
    pub(crate) turn: Option<LeaderTurn>,
}

impl Snapshot {
    fn of(got: MultiGetResponse, names: &[Name], turn: Option<LeaderTurn>) -> Result<Self, Error> {
        if got.results.len() != names.len() {
            return Err(unexpected_read_answer());
        }
        let entries = got.results.into_iter().map(Entry::of_result).collect();
        Ok(Self { revision: got.revision, entries, cluster_time_ms: got.cluster_time_ms, turn })
    }
}

/// The result of a commit.
pub(crate) enum CommitOutcome {
    Written,
    /// A condition did not hold. The snapshot has the current entries, if the response contained them.
    Conflict(Option<Snapshot>),
}

/// Groups sorted `names` by their maps.
fn by_map(names: &[Name]) -> Vec<MapKeys> {
    let maps = names.chunk_by(|one, other| one.0 == other.0).map(|names| MapKeys {
        map: names[0].0.to_string(),
        keys: names.iter().map(|(_, key)| key.clone()).collect(),
    });
    maps.collect()
}

/// A turn that this client has taken. It ends with a commit, or when it is dropped.
pub(crate) struct LeaderTurn {
    client: Client,
    /// 0 after it has ended.
    id: u64,
}

impl Drop for LeaderTurn {
    fn drop(&mut self) {
        // Without a runtime, or if this fails, the leader ends the turn after 5 s.
        if let (1.., Ok(runtime)) = (self.id, tokio::runtime::Handle::try_current()) {
            let (client, request) =
                (self.client.clone(), MultiCommitRequest { turn: self.id, ..Default::default() });
            runtime.spawn(async move { drop(client.call(request).await) });
        }
    }
}

/// `Turns/Take`. Each attempt has its own ID, because the end of a failed attempt's turn may arrive after the next one.
struct TakeTurn {
    client: Client,
    maps: Vec<TurnKeys>,
    asked: Arc<AskedTurn>,
}

/// The turn of the last attempt. It ends even if the call is cancelled, or its response is lost.
#[derive(Default)]
struct AskedTurn(Mutex<Option<LeaderTurn>>);

impl AskedTurn {
    fn replace(&self, turn: Option<LeaderTurn>) -> Option<LeaderTurn> {
        std::mem::replace(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner), turn)
    }

    /// Forgets the turn without ending it.
    fn disown(&self) {
        self.replace(None).iter_mut().for_each(|turn| turn.id = 0);
    }
}

impl TakeTurn {
    fn next_request(&self) -> TakeTurnRequest {
        let turn = fastrand::u64(1..);
        self.asked.replace(Some(LeaderTurn { client: self.client.clone(), id: turn }));
        TakeTurnRequest { turn, maps: self.maps.clone(), ..TakeTurnRequest::default() }
    }
}

impl Call for TakeTurn {
    type Response = MultiGetResponse;

    const FAILURE_IS_HARMLESS: bool = true;

    async fn over_network(&self, link: &Link, until: Instant) -> Result<MultiGetResponse, Failed> {
        link.unary(TURNS_TAKE_SPEC, &self.next_request(), until).await.map_err(Failed::of_read)
    }

    fn in_process<'a>(
        &self,
        service: &'a dyn LocalService,
        deadline: std::time::Instant,
    ) -> LocalAnswer<'a, MultiGetResponse> {
        service.take_turn(self.next_request(), deadline)
    }
}

impl Client {
    /// Reads keys whose `names` are sorted.
    pub(crate) async fn get_from_maps(&self, names: &[Name], timeout: Duration) -> Result<Snapshot, Error> {
        let request = MultiGetRequest { maps: by_map(names), ..MultiGetRequest::default() };
        Snapshot::of(self.call_within(request, timeout).await?, names, None)
    }

    /// Like [`Self::get_from_maps`], with the state of each range.
    pub(crate) async fn get_with_ranges(
        &self,
        names: &[Name],
        ranges: Vec<MapRange>,
        timeout: Duration,
    ) -> Result<(Snapshot, Vec<RangeState>), Error> {
        if ranges.is_empty() {
            return Ok((self.get_from_maps(names, timeout).await?, Vec::new()));
        }
        let count = ranges.len();
        let request = RangeGetRequest { maps: by_map(names), ranges, ..RangeGetRequest::default() };
        let RangeGetResponse { revision, results, cluster_time_ms, ranges, .. } =
            self.call_within(request, timeout).await?;
        if ranges.len() != count {
            return Err(unexpected_read_answer());
        }
        let got = MultiGetResponse { revision, results, cluster_time_ms, ..MultiGetResponse::default() };
        Ok((Snapshot::of(got, names, None)?, ranges))
    }

    /// Waits for a turn on `keys` and `ranges`. Returns the entries of `keys.read`; the caller reads the ranges itself.
    pub(crate) async fn take_turn(
        &self,
        keys: &Keys,
        ranges: &[MapRange],
        timeout: Duration,
    ) -> Result<Snapshot, Error> {
        let mut maps = BTreeMap::<&str, TurnKeys>::new();
        keys.read.iter().for_each(|(map, key)| maps.entry(map).or_default().read.push(key.clone()));
        keys.written.iter().for_each(|(map, key)| maps.entry(map).or_default().written.push(key.clone()));
        for MapRange { start, end, map } in ranges {
            maps.entry(map).or_default().ranges.push(KeyRange { start: start.clone(), end: end.clone() });
        }
        let maps = maps.into_iter().map(|(map, keys)| TurnKeys { map: map.to_owned(), ..keys }).collect();
        let take = TakeTurn { client: self.clone(), maps, asked: Arc::default() };
        let asked = Arc::clone(&take.asked);
        let got = self.call_within(take, timeout).await?;
        asked.disown();
        let turn = (got.turn != 0).then(|| LeaderTurn { client: self.clone(), id: got.turn });
        Snapshot::of(got, &keys.read, turn)
    }

    /// Applies the changes once, if their conditions hold. This ends `turn` in either case.
    pub(crate) async fn commit_to_maps(
        &self,
        maps: Vec<MapChanges>,
        ranges: Vec<RangeCondition>,
        mut turn: Option<LeaderTurn>,
    ) -> Result<CommitOutcome, Error> {
        let id = turn.as_ref().map_or(0, |it| it.id);
        let response = if ranges.is_empty() {
            self.write(&mut MultiCommitRequest { maps, turn: id, ..Default::default() }, None).await?
        } else {
            self.write(&mut RangeCommitRequest { maps, ranges, turn: id, ..Default::default() }, None).await?
        };
        turn.iter_mut().for_each(|ended| ended.id = 0);
        Ok(if response.succeeded { CommitOutcome::Written } else { CommitOutcome::Conflict(None) })
    }

    /// Like [`Self::commit_to_maps`], for this client's own map. Without a turn, it sends `Map/Txn`, which shares the
    /// pipeline with other calls, and returns the entries of `names` with a conflict.
    pub(crate) async fn commit_in_map(
        &self,
        changes: MapChanges,
        names: &[Name],
        turn: Option<LeaderTurn>,
    ) -> Result<CommitOutcome, Error> {
        if turn.is_some() {
            // Boxed because turns are rare: otherwise this future would enlarge the future of every update.
            let commit: Running<'_, CommitOutcome> =
                Box::pin(self.commit_to_maps(vec![changes], Vec::new(), turn));
            return commit.await;
        }
        let mut txn = self.txn().with_changes(changes);
        for (_, key) in names {
            txn = txn.otherwise(Operation::get(key.clone()));
        }
        let answer = txn.await?;
        if answer.succeeded {
            return Ok(CommitOutcome::Written);
        }
        let entries = answer.results.into_iter().map(|result| result.entry).collect();
        Ok(CommitOutcome::Conflict(Some(Snapshot {
            revision: answer.revision,
            entries,
            ..Snapshot::default()
        })))
    }
}
