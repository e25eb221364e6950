//! Measures how long an append takes on this disk: `cargo run --release -p raftmap-log --example append -- DIR
//! [COUNT]`.
//!
//! Each append is one entry of 128 bytes, and one `fdatasync`. Segments are prepared on a thread of their own, as the
//! server does.

use std::error::Error;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftmap_log::{Identity, Log, LogOptions, RealDisk, ServerAddresses};
use raftmap_raft::{Entry, HardState, LogIndex, NodeId, Payload, Term, Write, WriteId};

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let dir = arguments.next().ok_or("give a folder that does not exist yet")?;
    let count = arguments.next().map_or(Ok(20_000), |count| count.parse())?;
    for batch_size in [1, 64] {
        let dir = format!("{dir}-{batch_size}");
        let mut times = append(Path::new(&dir), count, batch_size)?;
        let total: Duration = times.iter().sum();
        times.sort_unstable();
        let percentile = |per_thousand: usize| times[(times.len() - 1) * per_thousand / 1000];
        println!(
            "{batch_size:3} entries an append: {:.0} entries/s, median {:?}, 99 % {:?}, 99.9 % {:?}, most {:?}",
            (count * batch_size) as f64 / total.as_secs_f64(),
            percentile(500),
            percentile(990),
            percentile(999),
            percentile(1000)
        );
        let begin = Instant::now();
        let (_, recovered) = Log::open(RealDisk, Path::new(&dir), &LogOptions::default())?;
        println!("    a start reads {} entries in {:?}", recovered.last.index, begin.elapsed());
    }
    Ok(())
}

fn append(dir: &Path, count: usize, batch_size: usize) -> Result<Vec<Duration>, Box<dyn Error>> {
    let member = ServerAddresses {
        node: NodeId(1),
        peer_address: "127.0.0.1:7001".to_owned(),
        client_address: "127.0.0.1:7000".to_owned(),
    };
    let identity = Identity::new(1, NodeId(1), 1, vec![member])?;
    let options = LogOptions::default();
    Log::init(&RealDisk, dir, &identity, &options)?;
    let (mut log, _) = Log::open(RealDisk, dir, &options)?;
    let hard_state = HardState { term: Term(1), vote: Some(NodeId(1)), damaged: false };
    log.write(&[Write { id: WriteId(1), hard_state: Some(hard_state), ..Write::default() }])?;

    let content = Bytes::from(vec![7; 128]);
    let mut last = LogIndex(0);
    let mut preparing = None;
    let mut times = Vec::with_capacity(count);
    for _ in 0..count {
        if let Some(preparation) = log.prepare()? {
            preparing = Some(std::thread::spawn(|| preparation.run()));
        }
        let entries = (0..batch_size)
            .map(|_| {
                last = last.next();
                Entry { term: Term(1), index: last, payload: Payload::Command(content.clone()) }
            })
            .collect();
        let write = Write { id: WriteId(last.0 + 1), entries, ..Write::default() };
        let begin = Instant::now();
        log.write(&[write])?;
        times.push(begin.elapsed());
    }
    if let Some(preparing) = preparing {
        preparing.join().map_err(|_| "the preparing thread panicked")??;
    }
    Ok(times)
}
