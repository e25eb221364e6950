//! Measures the limits of this machine, which no store can exceed: the time of a disk sync and of a round trip between
//! two threads over loopback, and how long the machine stalls under full load.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use serde_json::json;

use super::super::exit::Failure;
use super::latencies::Calls;
use super::report::Summary;

/// The minimum size of a write to a log.
const BLOCK_BYTES: usize = 4096;
const FILE_BYTES: usize = 4 << 20;
/// The size of a small request on the wire.
const MESSAGE_BYTES: usize = 256;
const REPETITIONS: usize = 2_000;
/// How long all cores and the disk are kept busy.
const BUSY: Duration = Duration::from_secs(3);
/// If a thread that was ready to run did not run for this long, the cause was more than another thread's time slice.
const STALL_MIN: Duration = Duration::from_millis(5);

/// The longest and the total time for which a busy thread did not run.
#[derive(Clone, Copy, Default)]
struct Stalls {
    longest: Duration,
    all: Duration,
}

/// Measures the machine, with the disk that contains `folder`.
pub(super) fn measure(folder: &std::path::Path) -> Result<Summary, Failure> {
    measured(folder).map_err(|error| Failure::Failed(format!("cannot measure this machine: {error}")))
}

fn measured(folder: &std::path::Path) -> io::Result<Summary> {
    let mut disk = Disk::new(folder)?;
    let mut peer = Peer::new()?;
    let [mut sync, mut round_trip, mut put] = [(); 3].map(|()| Calls::default());
    // The measurements are interleaved, so that other load affects them equally.
    for _ in 0..REPETITIONS {
        timed(&mut sync, || disk.write())?;
        timed(&mut round_trip, || peer.round_trip())?;
        timed(&mut put, || {
            peer.round_trip()?;
            disk.write()?;
            peer.round_trip()
        })?;
    }
    let [sync_us, round_trip_us, put_us] = [sync, round_trip, put].map(|calls| calls.latency_us(50.0));
    Ok(summary(sync_us, round_trip_us, put_us, stalls(disk)?))
}

/// The times are medians.
fn summary(sync_us: u64, round_trip_us: u64, put_us: u64, stalls: Stalls) -> Summary {
    let sum_us = sync_us + 2 * round_trip_us;
    let standstill_percent =
        u64::try_from(100 * stalls.all.as_micros() / BUSY.as_micros()).unwrap_or(u64::MAX);
    let json = json!({
        "sync_us": sync_us,
        "round_trip_us": round_trip_us,
        "sync_and_two_round_trips_us": sum_us,
        "one_after_another_us": put_us,
        "standstill_percent": standstill_percent,
        "standstill_longest_us": u64::try_from(stalls.longest.as_micros()).unwrap_or(u64::MAX),
    });
    let text = format!(
        "medians on this machine:\n\
         {sync_us:>6} µs  write and sync of 4 KiB in an existing file\n\
         {round_trip_us:>6} µs  round trip over loopback between two threads\n\
         {sum_us:>6} µs  sum of one sync and two round trips: the minimum latency of a put\n\
         {put_us:>6} µs  a round trip, a sync and a round trip, measured in a row\n\
         {standstill_percent:>6} %   of the time, a core pauses for 5 ms or more under full load; the longest pause took {:.1} ms",
        stalls.longest.as_secs_f64() * 1e3,
    );
    Summary { json, text, failure: None }
}

/// Measures stalls while every core computes and the disk writes. Virtual machines that exceed their CPU quota are
/// often stopped for the rest of each 100 ms period. Returns the result of the worst core.
fn stalls(mut disk: Disk) -> io::Result<Stalls> {
    let until = Instant::now() + BUSY;
    let cores = std::thread::available_parallelism()?.get();
    std::thread::scope(|scope| {
        let cores: Vec<_> = (0..cores).map(|_| scope.spawn(move || detect_stalls(until))).collect();
        while Instant::now() < until {
            disk.write()?;
        }
        let watched = cores.into_iter().map(|core| core.join().expect("reading the clock does not panic"));
        Ok(watched.max_by_key(|stalls| stalls.all).unwrap_or_default())
    })
}

fn detect_stalls(until: Instant) -> Stalls {
    let (mut stalls, mut last) = (Stalls::default(), Instant::now());
    while last < until {
        let now = Instant::now();
        let gap = now - last;
        if gap >= STALL_MIN {
            stalls.all += gap;
            stalls.longest = stalls.longest.max(gap);
        }
        last = now;
    }
    stalls
}

fn timed(latencies: &mut Calls, what: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let began = Instant::now();
    what()?;
    latencies.record(began.elapsed());
    Ok(())
}

/// A preallocated file, so that a sync writes only data blocks and no metadata.
struct Disk {
    file: File,
    at: usize,
}

impl Disk {
    fn new(folder: &std::path::Path) -> io::Result<Self> {
        let file = tempfile::tempfile_in(folder)?;
        file.write_all_at(&vec![0; FILE_BYTES], 0)?;
        file.sync_all()?;
        Ok(Self { file, at: 0 })
    }

    fn write(&mut self) -> io::Result<()> {
        self.file.write_all_at(&[1; BLOCK_BYTES], self.at as u64)?;
        self.at = (self.at + BLOCK_BYTES) % FILE_BYTES;
        self.file.sync_data()
    }
}

/// A connection to a thread that echoes everything it receives.
struct Peer(TcpStream);

impl Peer {
    /// The thread ends when this is dropped.
    fn new() -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let stream = TcpStream::connect(listener.local_addr()?)?;
        let (mut other, _) = listener.accept()?;
        for end in [&stream, &other] {
            end.set_nodelay(true)?;
            end.set_read_timeout(Some(Duration::from_secs(60)))?;
        }
        std::thread::Builder::new().name("echo".to_owned()).spawn(move || {
            let mut message = [0; MESSAGE_BYTES];
            while other.read_exact(&mut message).and_then(|()| other.write_all(&message)).is_ok() {}
        })?;
        Ok(Self(stream))
    }

    fn round_trip(&mut self) -> io::Result<()> {
        let mut message = [0; MESSAGE_BYTES];
        self.0.write_all(&message)?;
        self.0.read_exact(&mut message)
    }
}
