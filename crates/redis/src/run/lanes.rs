//! Decides which jobs run together, and when. It has no I/O and no clock.
//!
//! Of several concurrent transactions on a key, all but one would fail. So a *lane* is a queue of jobs that share keys.
//! Its *worker* runs all that have arrived on one draft, while the next ones queue up. Jobs that share no key run in
//! other lanes, in parallel. A job with keys of several lanes merges them.
//!
//! Lanes only prevent conflicts. The conditions of transactions keep results right without them.

use std::collections::VecDeque;
use std::task::{Poll, Waker};

use foldhash::{HashMap, HashMapExt, HashSet};

use crate::unit::Key;

/// A worker, and also the lane for which it was started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Worker(u64);

pub(super) struct Queued<J> {
    arrival: u64,
    keys: Vec<Key>,
    pub(super) job: J,
}

pub(super) struct Lanes<J> {
    lanes: HashMap<Worker, Lane<J>>,
    /// The lanes of the keys that are in use, and those of the workers.
    by_key: HashMap<Key, Worker>,
    by_worker: HashMap<Worker, Worker>,
    arrivals: u64,
}

struct Lane<J> {
    /// In order of arrival.
    queue: VecDeque<Queued<J>>,
    /// All that are in use for it.
    keys: Vec<Key>,
    /// Those that its last batch turned out to use. The next one probably does, too.
    claimed: Vec<Key>,
    /// After a merge there are several. The one that finishes last goes on.
    workers: Vec<Worker>,
    /// Of a worker that waits for [more jobs](Lanes::poll_more).
    waker: Option<Waker>,
}

impl<J> Lanes<J> {
    pub(super) fn new() -> Self {
        Self { lanes: HashMap::new(), by_key: HashMap::new(), by_worker: HashMap::new(), arrivals: 0 }
    }

    fn lane(&mut self, id: Worker) -> &mut Lane<J> {
        self.lanes.get_mut(&id).expect("keys and workers have lanes")
    }

    /// A lane in which one of these keys is in use.
    pub(super) fn find(&self, mut keys: impl Iterator<Item = Key>) -> Option<Worker> {
        (!self.by_key.is_empty()).then(|| keys.find_map(|key| self.by_key.get(&key).copied()))?
    }

    /// Queues a job in a lane that was just found, without keeping any key in use for it.
    pub(super) fn join(&mut self, lane: Worker, job: J) {
        self.push(lane, Vec::new(), job);
    }

    fn push(&mut self, lane: Worker, keys: Vec<Key>, job: J) {
        self.arrivals += 1;
        let arrival = self.arrivals;
        let lane = self.lane(lane);
        lane.queue.push_back(Queued { arrival, keys, job });
        lane.waker.take().into_iter().for_each(Waker::wake);
    }

    /// Queues a job. If that opens a lane, the caller must start the returned worker.
    pub(super) fn submit(&mut self, keys: Vec<Key>, job: J) -> Option<Worker> {
        let found = self.find(keys.iter().copied());
        let lane = found.unwrap_or_else(|| {
            let new = Worker(self.arrivals);
            self.lanes.insert(
                new,
                Lane {
                    queue: VecDeque::new(),
                    keys: Vec::new(),
                    claimed: Vec::new(),
                    workers: vec![new],
                    waker: None,
                },
            );
            self.by_worker.insert(new, new);
            new
        });
        let merged = self.use_keys(lane, &keys);
        self.push(merged, keys, job);
        found.is_none().then_some(lane)
    }

    /// Marks keys as in use for a lane, which merges with those that have one of them. Returns the result.
    fn use_keys(&mut self, mut lane: Worker, keys: &[Key]) -> Worker {
        for key in keys {
            match self.by_key.get(key).copied() {
                Some(other) if other == lane => {}
                Some(other) => lane = self.merge(lane, other),
                None => {
                    self.by_key.insert(*key, lane);
                    self.lane(lane).keys.push(*key);
                }
            }
        }
        lane
    }

    fn merge(&mut self, one: Worker, other: Worker) -> Worker {
        let (kept, ended) =
            if self.lane(one).keys.len() < self.lane(other).keys.len() { (other, one) } else { (one, other) };
        let Lane { queue, keys, claimed, workers, .. } = self.lanes.remove(&ended).expect("both lanes exist");
        self.by_key.extend(keys.iter().map(|key| (*key, kept)));
        self.by_worker.extend(workers.iter().map(|worker| (*worker, kept)));
        let lane = self.lane(kept);
        lane.keys.extend(keys);
        lane.claimed.extend(claimed);
        lane.workers.extend(workers);
        lane.enqueue(queue);
        kept
    }

    /// Marks the keys that a worker's batch has turned out to use. Returns whether the worker is alone in its lane. If
    /// not, the batch would probably conflict.
    pub(super) fn claim(&mut self, worker: Worker, keys: Vec<Key>) -> bool {
        let merged = self.use_keys(self.by_worker[&worker], &keys);
        let lane = self.lane(merged);
        lane.claimed.extend(keys);
        lane.workers.len() == 1
    }

    /// Ends the batch of a worker, of which some jobs have not run. Returns its next one: the first job, and further ones
    /// while they `fit`. If it is empty, the worker has ended.
    pub(super) fn next(
        &mut self,
        worker: Worker,
        unfinished: Vec<Queued<J>>,
        fit: impl FnMut(&J) -> bool,
    ) -> Vec<Queued<J>> {
        let id = self.by_worker[&worker];
        let lane = self.lanes.get_mut(&id).expect("workers have lanes");
        lane.enqueue(unfinished);
        if lane.workers.len() > 1 {
            lane.workers.retain(|other| *other != worker);
            self.by_worker.remove(&worker);
            return Vec::new();
        }
        lane.keys.drain(..).for_each(|key| _ = self.by_key.remove(&key));
        if lane.queue.is_empty() {
            self.lanes.remove(&id);
            self.by_worker.remove(&worker);
            return Vec::new();
        }
        let needed = lane.queue.iter().flat_map(|queued| &queued.keys).copied().chain(lane.claimed.drain(..));
        lane.keys.extend(needed.filter(|key| self.by_key.insert(*key, id).is_none()));
        lane.take(fit)
    }

    /// The next batch of a worker whose earlier ones have not ended. After a merge it gets none, so that it finishes.
    pub(super) fn poll_more(
        &mut self,
        worker: Worker,
        waker: &Waker,
        fit: impl FnMut(&J) -> bool,
    ) -> Poll<Vec<Queued<J>>> {
        let lane = self.lane(self.by_worker[&worker]);
        if lane.workers.len() > 1 || lane.queue.is_empty() {
            lane.waker = Some(waker.clone());
            return Poll::Pending;
        }
        Poll::Ready(lane.take(fit))
    }

    /// Returns jobs that have not run to their places.
    pub(super) fn put_back(&mut self, worker: Worker, jobs: Vec<Queued<J>>) {
        self.lane(self.by_worker[&worker]).enqueue(jobs);
    }

    /// Releases the keys of batches that have ended, while the worker goes on. The others have the `running` jobs, and
    /// have `claimed` some keys.
    pub(super) fn release<'a>(
        &mut self,
        worker: Worker,
        running: impl Iterator<Item = &'a Queued<J>>,
        claimed: impl Iterator<Item = Key>,
    ) where
        J: 'a,
    {
        let lane = self.lanes.get_mut(&self.by_worker[&worker]).expect("workers have lanes");
        if lane.workers.len() > 1 {
            return;
        }
        let mut needed: HashSet<Key> =
            running.flat_map(|queued| &queued.keys).copied().chain(claimed).collect();
        lane.claimed.retain(|key| needed.contains(key));
        lane.claimed.sort_unstable();
        lane.claimed.dedup();
        needed.extend(lane.queue.iter().flat_map(|queued| &queued.keys));
        lane.keys.extract_if(.., |key| !needed.contains(key)).for_each(|key| _ = self.by_key.remove(&key));
    }
}

impl<J> Lane<J> {
    /// The first job, and further ones while they `fit`.
    fn take(&mut self, mut fit: impl FnMut(&J) -> bool) -> Vec<Queued<J>> {
        let count = self.queue.iter().take_while(|queued| fit(&queued.job)).count();
        self.queue.drain(..count.max(1)).collect()
    }

    fn enqueue(&mut self, jobs: impl IntoIterator<Item = Queued<J>>) {
        let len = self.queue.len();
        self.queue.extend(jobs);
        if self.queue.len() > len {
            self.queue.make_contiguous().sort_by_key(|queued| queued.arrival);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    /// A job is its number. Workers finish, give jobs back and claim keys at random.
    #[test]
    fn jobs_with_a_common_key_run_in_order_and_never_in_two_batches_at_once() {
        for seed in 0..2000 {
            let (mut rng, mut lanes) = (fastrand::Rng::with_seed(seed), Lanes::new());
            let (mut keys_of, mut done) = (Vec::<Vec<Key>>::new(), BTreeSet::new());
            let mut batches = BTreeMap::<Worker, Vec<Queued<usize>>>::new();
            let key_count = rng.u64(1..40);
            while keys_of.len() < 100 || !batches.is_empty() {
                let keys: Vec<Key> = (0..rng.usize(1..3)).map(|_| rng.u64(..key_count)).collect();
                let Some(worker) =
                    rng.choice(batches.keys().copied()).filter(|_| keys_of.len() == 100 || rng.bool())
                else {
                    batches
                        .extend(lanes.submit(keys.clone(), keys_of.len()).map(|worker| (worker, Vec::new())));
                    keys_of.push(keys);
                    continue;
                };
                if rng.u8(..8) == 0 {
                    lanes.claim(worker, keys);
                    continue;
                }
                let mut batch = batches.remove(&worker).unwrap();
                let unfinished = batch.split_off(rng.usize(..=batch.len()));
                let shares_key =
                    |one: usize, other: usize| keys_of[one].iter().any(|key| keys_of[other].contains(key));
                for Queued { job, .. } in batch {
                    assert!(
                        (0..job).all(|earlier| done.contains(&earlier) || !shares_key(earlier, job)),
                        "seed {seed}"
                    );
                    assert!(done.insert(job), "seed {seed}: job {job} ran twice");
                }
                let next = lanes.next(worker, unfinished, |_| rng.u8(..8) > 0);
                let mut running = batches.values().flatten();
                assert!(
                    !running.any(|one| next.iter().any(|other| shares_key(one.job, other.job))),
                    "seed {seed}"
                );
                batches.extend((!next.is_empty()).then_some((worker, next)));
            }
            assert_eq!(done.len(), keys_of.len(), "seed {seed}");
            assert!(
                lanes.lanes.is_empty() && lanes.by_key.is_empty() && lanes.by_worker.is_empty(),
                "seed {seed}"
            );
        }
    }

    #[test]
    fn unrelated_jobs_run_in_parallel_until_one_claims_the_key_of_the_other() {
        let mut lanes = Lanes::new();
        let [one, other] = [1, 2].map(|key| lanes.submit(vec![key], key).unwrap());
        let batch = lanes.next(one, Vec::new(), |_| true);
        assert!(lanes.claim(other, vec![3]) && !lanes.claim(one, vec![3]));
        assert!(lanes.next(one, batch, |_| true).is_empty());
        lanes.join(lanes.find([3].into_iter()).unwrap(), 4);
        let jobs: Vec<_> =
            lanes.next(other, Vec::new(), |_| true).into_iter().map(|queued| queued.job).collect();
        assert_eq!(jobs, [1, 2, 4]);
    }
}
