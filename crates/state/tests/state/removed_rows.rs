//! Scans of the engine on disk skip removed rows, wherever they lie, and never skip another row.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftmap_state::{Engine, Row, RowChange, Snapshot};
use raftmap_state_disk::{DiskEngine, DiskOptions, DiskSnapshot};
use tempfile::TempDir;

const ROWS: u32 = 3000;

/// The most that one stretch of removed rows may cost a scan, in each layer and in the tables.
const STRETCH_COST_MAX: u64 = 24;

fn key(number: u32) -> Bytes {
    [&[2][..], &number.to_be_bytes()].concat().into()
}

fn changes(numbers: impl IntoIterator<Item = u32>, value: Option<&'static str>) -> Vec<RowChange> {
    numbers.into_iter().map(|number| (key(number), value.map(Bytes::from))).collect()
}

/// Where the rows are, and their removals.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Place {
    Layer,
    LayerWithOpenSnapshot,
    TablesAndLayer,
    Tables,
}

const PLACES: [Place; 4] = [Place::Layer, Place::LayerWithOpenSnapshot, Place::TablesAndLayer, Place::Tables];

struct Store {
    engine: DiskEngine,
    _early: Option<DiskSnapshot>,
    _directory: TempDir,
}

impl Store {
    fn empty() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let engine = DiskEngine::open(directory.path(), DiskOptions::default()).unwrap();
        Self { engine, _early: None, _directory: directory }
    }

    /// Sets the even numbers below `2 * ROWS`, and removes some.
    fn after_removals(place: Place, is_removed: impl Fn(&u32) -> bool) -> Self {
        let (store, numbers) = (Self::empty(), (0..2 * ROWS).step_by(2));
        let engine = &store.engine;
        engine.commit(changes(numbers.clone(), Some("job"))).unwrap();
        if matches!(place, Place::TablesAndLayer | Place::Tables) {
            engine.persist().unwrap();
        }
        let early = (place == Place::LayerWithOpenSnapshot).then(|| engine.snapshot());
        engine.commit(changes(numbers.filter(is_removed), None)).unwrap();
        if place == Place::Tables {
            engine.persist().unwrap();
        }
        Self { _early: early, ..store }
    }

    /// The first keys, and what the removed rows have cost.
    fn scan(&self, snapshot: &DiskSnapshot, limit: usize, reverse: bool) -> (Vec<Bytes>, u64) {
        let before = self.engine.dead_rows_walked();
        let mut keys = snapshot.keys(&[2], &[3]);
        let keys = std::iter::from_fn(|| if reverse { keys.next_back() } else { keys.next() });
        (keys.take(limit).map(Result::unwrap).collect(), self.engine.dead_rows_walked() - before)
    }

    fn scan_now(&self, limit: usize, reverse: bool) -> (Vec<Bytes>, u64) {
        self.scan(&self.engine.snapshot(), limit, reverse)
    }
}

#[test]
fn only_the_first_scan_walks_removed_rows() {
    for (place, reverse) in PLACES.into_iter().flat_map(|place| [(place, false), (place, true)]) {
        let store = Store::after_removals(place, |number| number % 1000 != 0);
        let (first, first_cost) = store.scan_now(usize::MAX, false);
        assert_eq!(first, [0, 1000, 2000, 3000, 4000, 5000].map(key));
        assert_eq!(first_cost, if place == Place::Layer { 0 } else { 2994 }, "{place:?}");
        let (again, cost) = store.scan_now(usize::MAX, reverse);
        assert!(again.len() == 6 && cost <= 6 * STRETCH_COST_MAX, "{place:?}, reverse: {reverse}: {cost}");
    }
}

/// Urgent jobs arrive among the jobs that were taken long ago, while a few are stuck at the head.
#[test]
fn a_priority_queue_does_not_walk_its_past_even_across_flushes() {
    for place in PLACES {
        let store = Store::after_removals(place, |number| (6..5000).contains(number));
        store.scan_now(4, false);
        for round in 0..200 {
            let (urgent, next) = (7 + round * 614 % 4900, 5000 + 2 * round);
            store.engine.commit(changes([urgent], Some("urgent"))).unwrap();
            let is_flushed = place == Place::Tables && round % 70 == 60;
            if is_flushed {
                store.engine.persist().unwrap();
            }
            let (keys, cost) = store.scan_now(5, false);
            assert_eq!(keys, [0, 2, 4, urgent, next].map(key));
            assert!(cost <= 3 * STRETCH_COST_MAX, "{place:?}, round {round}: {cost}");
            store.engine.commit(changes([urgent, next], None)).unwrap();
        }
    }
}

#[test]
fn a_snapshot_keeps_its_stretches_while_later_ones_extend_them() {
    let store = Store::after_removals(Place::TablesAndLayer, |number| *number < 4000);
    store.scan_now(1, false);
    let earlier = store.engine.snapshot();
    store.engine.commit(changes((4000..5000).step_by(2), None)).unwrap();
    assert_eq!(store.scan_now(1, false).0, [key(5000)]);
    for (snapshot, first) in [(&earlier, 4000), (&store.engine.snapshot(), 5000)] {
        let (keys, cost) = store.scan(snapshot, 1, false);
        assert!(keys == [key(first)] && cost <= STRETCH_COST_MAX, "{keys:?}: {cost}");
    }
}

type Model = BTreeMap<Bytes, Bytes>;

/// Reads a random range from random ends.
fn assert_range_matches(rng: &mut fastrand::Rng, snapshot: &DiskSnapshot, model: &Model, seed: u64) {
    let (start, end) = if rng.bool() { (0, 600) } else { (rng.u32(..300), rng.u32(300..600)) };
    let (start, end, from_back_in_4) = (key(start), key(end), rng.u8(..=4));
    let mut rows = snapshot.range(&start, &end).map(Result::unwrap);
    let mut expected = model.range(start..end).map(|(key, value)| -> Row { (key.clone(), value.clone()) });
    loop {
        let (row, expected) = match rng.u8(..4) < from_back_in_4 {
            true => (rows.next_back(), expected.next_back()),
            false => (rows.next(), expected.next()),
        };
        assert_eq!(row, expected, "seed {seed}");
        if row.is_none() {
            return;
        }
    }
}

#[test]
fn snapshots_of_any_age_return_exactly_their_rows() {
    for seed in 0..6 {
        let (store, mut rng) = (Store::empty(), fastrand::Rng::with_seed(seed));
        let (mut model, mut snapshots) = (Model::new(), Vec::new());
        for step in 0..200_u32 {
            let start = rng.u32(..500);
            let value = Some(Bytes::from(step.to_string()));
            let (numbers, value) = match rng.u8(..10) {
                0 => (start..start + rng.u32(1..100), value),
                1..=3 => (start..start + rng.u32(1..100), None),
                4..=7 => (start..start + 1, value),
                _ => (start..start + 1, None),
            };
            let mut batch: Vec<RowChange> = numbers.map(|number| (key(number), value.clone())).collect();
            for (key, value) in batch.iter().cloned() {
                match value {
                    Some(value) => model.insert(key, value),
                    None => model.remove(&key),
                };
            }
            if seed == 0 && step % 80 == 79 {
                // This makes the batch a layer of its own. As the first row, it shares no block with those that are read.
                batch.insert(0, (Bytes::from_static(&[2]), Some(vec![0; 32 << 20].into())));
            }
            store.engine.commit(batch).unwrap();
            if rng.u8(..40) == 0 {
                store.engine.persist().unwrap();
            }
            snapshots.push((store.engine.snapshot(), model.clone()));
            for _ in 0..3 {
                let (snapshot, model) = &snapshots[rng.usize(..snapshots.len())];
                assert_range_matches(&mut rng, snapshot, model, seed);
            }
            if snapshots.len() > 1 + usize::try_from(seed).unwrap() {
                snapshots.swap_remove(rng.usize(..snapshots.len()));
            }
        }
    }
}
