//! The normal conditions of a run, and the settings of the servers.

use fastrand::Rng;
use raftmap_state::{Engine, LEVEL, LEVEL_OF_VALUE_FILES, LEVEL_OF_VERSIONS, MapName, StateMachine};

use crate::time::Time;

/// A range of durations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spread(pub Time, pub Time);

impl Spread {
    /// Draws a duration, uniformly distributed.
    pub fn draw(self, rng: &mut Rng) -> Time {
        Time(rng.u64(self.0.0..=self.1.0))
    }
}

/// The normal conditions of a run, and the settings of the servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Environment {
    /// The latency of a message.
    pub network: Spread,
    /// The bytes of entries and commands that a link carries in a second, until the faults end. `None`: any number.
    pub bandwidth: Option<u64>,
    /// For each of loss, duplication and reordering: how many of a thousand Raft messages are affected.
    pub chaos: u32,
    /// The time for a write and its sync.
    pub disk: Spread,
    /// The time to apply a batch of entries.
    pub apply: Spread,
    /// The time until a server handles an event.
    pub processing: Spread,
    /// The maximum rate error of clocks, in millionths.
    pub drift_ppm: u32,
    /// The maximum initial error of wall clocks.
    pub skew_ms: u32,
    pub segment_bytes: u64,
    /// The log size that starts a compaction.
    pub log_bytes: u64,
    /// The maximum log size, if servers lag.
    pub log_max_bytes: u64,
    /// How long the log is kept for an unreachable server.
    pub retention_ticks: u32,
    /// The size of a chunk of a snapshot.
    pub chunk_bytes: usize,
    /// The pause between two chunks.
    pub chunk_pause: Spread,
    /// The size of the entry cache.
    pub cache_bytes: usize,
    /// The maximum size of the entries in a message.
    pub append_bytes: usize,
    /// The maximum number of unacknowledged messages to a follower.
    pub inflight: usize,
    /// The maximum size of the unacknowledged entries for a follower.
    pub window_bytes: usize,
    /// Whether servers have handicaps, and their states take disk space.
    pub are_unequal: bool,
    /// The maximum size of the entries that are applied at once.
    pub apply_bytes: usize,
    /// The maximum number of uncommitted batches.
    pub batches: usize,
    /// The number of clients.
    pub clients: u32,
    /// The pause of a client between two requests.
    pub think: Spread,
    /// The number of keys that clients use.
    pub keys: u32,
    /// The map of the requests that are recorded in the history.
    pub map: MapName,
    /// The percentage of reads.
    pub reads: u32,
    /// The percentage of writes with a session tag.
    pub tagged: u32,
    /// The maximum number of open sessions.
    pub sessions_max: u32,
    /// The time after which an unused session expires.
    pub session_idle_ms: u64,
    /// The interval of the scans that compare the states of the servers.
    pub scan_ms: u64,
    /// Whether a power failure can leave a block half written.
    pub tears_blocks: bool,
    /// How clients use the versioned map, if they do.
    pub versioned: Option<Versioned>,
}

/// How clients use the versioned map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versioned {
    /// Its percentage of all requests.
    pub share: u32,
    /// The number of keys.
    pub keys: u8,
    /// How long history is usually kept; 0: until a client compacts it.
    pub history_seconds: u64,
    /// Whether the run lasts until all compacted rows are removed.
    pub awaits_removal: bool,
    /// The percentage of values that are about large enough for a value file.
    pub large_values: u32,
    /// A smaller step for deletions than the real one, so that a few keys are deleted in bulk.
    pub step_bytes: Option<usize>,
    /// The feature level of the servers that are upgraded later.
    pub old_level: u8,
}

impl Versioned {
    /// Half of all runs use the versioned map.
    pub(super) fn draw(rng: &mut Rng) -> Option<Self> {
        rng.bool().then(|| Self {
            share: [30, 70][rng.usize(..2)],
            keys: [1, 3, 6, 12][rng.usize(..4)],
            history_seconds: [0, 1, 3, 15][rng.usize(..4)],
            awaits_removal: rng.u32(..4) == 0,
            large_values: [0, 30, 90][rng.usize(..3)],
            step_bytes: [None, Some(1), Some(600), Some(1_500)][rng.usize(..4)],
            old_level: [LEVEL - 1, LEVEL - 1, LEVEL_OF_VERSIONS, LEVEL_OF_VALUE_FILES][rng.u32(..4) as usize],
        })
    }

    /// Applies the settings that are part of the format.
    pub(crate) fn configure(&self, machine: &mut StateMachine<impl Engine>) {
        if let Some(bytes) = self.step_bytes {
            machine.set_step_bytes(bytes);
        }
    }
}

/// Longer than any server is unreachable in a run.
const RETENTION_TICKS_MAX: u32 = 10_000;
/// More than the log of any run.
const LOG_BYTES_MAX: u64 = 1 << 40;

impl Environment {
    /// Draws how long the log is kept, with random numbers of its own. In a quarter of the runs, snapshots are slow,
    /// clients write constantly, and the log is kept as long as any server needs it.
    pub(super) fn keep_log(&mut self, rng: &mut Rng) {
        self.log_max_bytes = self.log_bytes * [1, 10][rng.usize(..2)];
        self.retention_ticks = [20, 200, RETENTION_TICKS_MAX][rng.usize(..3)];
        if rng.u32(..4) == 0 {
            (self.log_max_bytes, self.retention_ticks) = (LOG_BYTES_MAX, RETENTION_TICKS_MAX);
            self.log_bytes = [40_000, 400_000][rng.usize(..2)];
            self.chunk_pause = Spread(Time::ms(1), Time::ms(100));
            self.think = Spread(Time(0), Time::ms(50));
            self.reads = 10;
        }
    }

    /// Whether the log is kept long enough that a server never needs a second snapshot.
    pub(crate) fn keeps_all(&self) -> bool {
        self.log_max_bytes == LOG_BYTES_MAX
    }
}

pub(super) fn draw(rng: &mut Rng) -> Environment {
    let spread = |rng: &mut Rng, choices: &[(u64, u64)]| {
        let (from, to) = choices[rng.usize(..choices.len())];
        Spread(Time(from), Time(to))
    };
    Environment {
        network: spread(rng, &[(50, 150), (100, 2_000), (500, 20_000), (10_000, 60_000)]),
        bandwidth: None,
        chaos: [1, 5, 20, 100][rng.usize(..4)],
        disk: spread(rng, &[(100, 400), (200, 3_000), (1_000, 30_000)]),
        apply: spread(rng, &[(10, 100), (100, 2_000), (1_000, 50_000)]),
        processing: spread(rng, &[(1, 20), (10, 500)]),
        drift_ppm: [0, 100, 10_000, 200_000][rng.usize(..4)],
        skew_ms: [0, 50, 2_000, 600_000][rng.usize(..4)],
        segment_bytes: [64 << 10, 128 << 10, 1 << 20][rng.usize(..3)],
        log_bytes: [4_000, 40_000, 400_000, 64 << 20][rng.usize(..4)],
        log_max_bytes: 0,
        retention_ticks: 0,
        chunk_bytes: [1, 300, 3_000][rng.usize(..3)],
        chunk_pause: Spread(Time(0), Time(0)),
        cache_bytes: [1, 2_000, 1 << 20][rng.usize(..3)],
        append_bytes: [1, 500, 1 << 20][rng.usize(..3)],
        inflight: [1, 2, 64][rng.usize(..3)],
        window_bytes: 16 << 20,
        are_unequal: false,
        apply_bytes: [1, 1_000, 1 << 20][rng.usize(..3)],
        batches: [1, 2, 4][rng.usize(..3)],
        clients: rng.u32(1..=12),
        think: spread(rng, &[(0, 50_000), (50_000, 500_000), (200_000, 2_000_000)]),
        keys: [1, 2, 5, 20][rng.usize(..4)],
        reads: [10, 40, 80][rng.usize(..3)],
        tagged: [0, 50, 100, 100][rng.usize(..4)],
        sessions_max: [2, 4, 100][rng.usize(..3)],
        session_idle_ms: [2_000, 20_000, 600_000][rng.usize(..3)],
        scan_ms: [1_000, 5_000, 20_000][rng.usize(..3)],
        tears_blocks: rng.u32(..8) == 0,
        versioned: None,
        map: MapName::new(if rng.u32(..5) == 0 { "recorded" } else { "" }).expect("the name is valid"),
    }
}
