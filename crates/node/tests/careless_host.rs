//! A program that treats its node carelessly, in seeded orders. No acknowledged write may be lost, nothing may be left
//! open, and the node must work again as soon as the program allows. `HOST_SEEDS=100..200` chooses other seeds.
//!
//! It is the only test of its process, whose threads and files it counts and uses up.
#![cfg(target_os = "linux")]
#![expect(clippy::unwrap_used, reason = "a test")]

use std::any::Any;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures::TryStreamExt;
use raftmap_client::Map;
use raftmap_node::{Node, Opening, free_loopback_addresses};
use rustix::process::{Resource, Rlimit, setrlimit};
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_secs(60);
const STEPS: usize = 12;

#[derive(Clone, Copy, Debug)]
enum Step {
    Open,
    CancelOpen,
    Drop,
    ShutDown,
    CancelShutDown,
    KeepReaders,
    ChangeRuntime,
    BlockRuntime,
    UseUpFiles,
}

struct Host {
    random: fastrand::Rng,
    data: PathBuf,
    /// For peers, and for clients.
    addresses: Vec<SocketAddr>,
    runtime: Runtime,
    node: Option<Node>,
    /// Handles, scans and mirrors that the program has forgotten.
    kept: Vec<Box<dyn Any>>,
    acknowledged: BTreeMap<u64, String>,
    next_key: u64,
}

fn runtime(has_workers: bool) -> Runtime {
    let mut builder = if has_workers { Builder::new_multi_thread() } else { Builder::new_current_thread() };
    builder.worker_threads(1).enable_all().build().unwrap()
}

fn notes(node: &Node) -> Map<u64, String> {
    node.client().typed("notes")
}

fn open_files() -> Vec<PathBuf> {
    fs::read_dir("/proc/self/fd").unwrap().filter_map(|file| fs::read_link(file.ok()?.path()).ok()).collect()
}

fn node_threads() -> Vec<String> {
    let tasks = fs::read_dir("/proc/self/task").unwrap();
    let names = tasks.filter_map(|task| fs::read_to_string(task.ok()?.path().join("comm")).ok());
    names.filter(|name| name.starts_with("raftmap")).collect()
}

/// A thread is listed a moment longer than it runs.
fn until_none<T: std::fmt::Debug>(what: &str, left: impl Fn() -> Vec<T>) {
    let deadline = Instant::now() + PATIENCE;
    while let found @ [_, ..] = &left()[..] {
        assert!(Instant::now() < deadline, "{what} are left: {found:?}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

impl Host {
    fn wait<F: IntoFuture>(&self, limit: Duration, future: F) -> Option<F::Output> {
        self.runtime.block_on(async { timeout(limit, future).await.ok() })
    }

    fn opening(&self) -> Opening {
        let members = format!("1={},{}", self.addresses[0], self.addresses[1]);
        // The smallest segments, so that the log needs new files.
        Node::open(&self.data, 1, members).insecure().configure(|config| config.log.segment_bytes = 5 << 20)
    }

    fn moment(&mut self) -> Duration {
        Duration::from_micros(1 << self.random.u32(6..16))
    }

    fn next_step(&mut self) -> Step {
        use Step::*;
        let steps: &[_] = match self.node {
            None => &[Open, Open, CancelOpen, ChangeRuntime],
            Some(_) => {
                &[Drop, ShutDown, CancelShutDown, KeepReaders, ChangeRuntime, BlockRuntime, UseUpFiles]
            }
        };
        *self.random.choice(steps).unwrap()
    }

    fn take(&mut self, step: Step) {
        let moment = self.moment();
        match (step, self.node.take()) {
            (Step::Open, _) => {
                self.node = Some(self.wait(PATIENCE, self.opening()).unwrap().expect("an open"))
            }
            (Step::CancelOpen, _) => drop(self.wait(moment, self.opening()).transpose().expect("an open")),
            (Step::Drop, node) => self.kept.push(Box::new(node.map(|node| node.client()))),
            (Step::ShutDown, Some(node)) => {
                self.wait(PATIENCE, node.shut_down(PATIENCE)).expect("a shutdown");
                self.check_is_closed();
                assert_eq!(*node.leader().borrow(), None, "a stopped node names a leader");
                self.kept.push(Box::new(node));
            }
            (Step::CancelShutDown, Some(node)) => {
                self.wait(moment, node.shut_down(PATIENCE));
                self.kept.push(Box::new(node));
            }
            (_, node) => {
                self.node = node;
                self.disturb(step);
            }
        }
    }

    fn disturb(&mut self, step: Step) {
        match (step, self.node.as_ref().map(notes)) {
            (Step::KeepReaders, Some(map)) => {
                let mut scan = map.iter();
                self.wait(PATIENCE, scan.try_next()).unwrap().unwrap();
                self.kept.push(Box::new((scan, self.wait(PATIENCE, map.mirror()).unwrap().unwrap())));
            }
            (Step::BlockRuntime, _) => self.runtime.block_on(async { self.check_port_responds() }),
            (Step::UseUpFiles, Some(map)) => {
                let taken: Vec<_> = std::iter::from_fn(|| File::open("/dev/null").ok()).collect();
                let limit = Duration::from_millis(300);
                let _may_fail = self.wait(limit, map.iter().try_for_each(async |_| Ok(())));
                let _all_are_written = (0..8).all(|_| self.write(&map, 900_000, limit));
                drop(taken);
            }
            _ => self.runtime = runtime(self.random.bool()),
        }
    }

    /// Returns whether the write was acknowledged.
    fn write(&mut self, map: &Map<u64, String>, bytes: usize, limit: Duration) -> bool {
        self.next_key += 1;
        let (key, value) = (self.next_key, self.random.alphabetic().to_string().repeat(bytes));
        let is_written = matches!(self.wait(limit, map.insert(key, &value)), Some(Ok(())));
        self.acknowledged.extend(is_written.then_some((key, value)));
        is_written
    }

    fn check_port_responds(&self) {
        let mut port = TcpStream::connect(self.addresses[1]).expect("the client port is open");
        port.set_read_timeout(Some(PATIENCE)).unwrap();
        port.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
        port.read_exact(&mut [0]).expect("the client port responds");
    }

    fn check_works(&mut self) {
        let Some(node) = self.node.clone() else { return };
        let (map, deadline) = (notes(&node), Instant::now() + PATIENCE);
        while !self.write(&map, 5000, PATIENCE) {
            assert!(self.wait(Duration::ZERO, node.failed()).is_none(), "the node has failed");
            assert!(Instant::now() < deadline, "the node takes no writes");
        }
        for (key, value) in &self.acknowledged {
            let read = self.wait(PATIENCE, map.get(*key)).unwrap().unwrap();
            assert!(read.as_ref() == Some(value), "the write of key {key} is lost");
        }
        self.check_port_responds();
    }

    fn check_is_closed(&self) {
        let files: Vec<_> = open_files().into_iter().filter(|file| file.starts_with(&self.data)).collect();
        assert!(files.is_empty(), "{} files are open after the shutdown", files.len());
        self.addresses.iter().for_each(|address| drop(TcpListener::bind(address).expect("the port is free")));
        until_none("threads", node_threads);
    }
}

fn play(seed: u64, folder: &Path) {
    setrlimit(Resource::Nofile, Rlimit { current: Some(1024), maximum: Some(1024) }).unwrap();
    let addresses = free_loopback_addresses(2).unwrap();
    // The first runtime of a process opens files that stay.
    drop(runtime(false));
    let files_before = open_files().len();
    let mut host = Host {
        random: fastrand::Rng::with_seed(seed),
        data: folder.canonicalize().unwrap().join("data"),
        addresses,
        runtime: runtime(seed.is_multiple_of(2)),
        node: None,
        kept: Vec::new(),
        acknowledged: BTreeMap::new(),
        next_key: 0,
    };
    for _ in 0..STEPS {
        let step = host.next_step();
        println!("seed {seed}: {step:?}");
        host.take(step);
        host.check_works();
    }
    drop(host);
    until_none("threads", node_threads);
    until_none("files", || Some(open_files()).filter(|files| files.len() > files_before).unwrap_or_default());
}

#[test]
fn a_node_survives_a_careless_host() {
    let seeds = std::env::var("HOST_SEEDS").unwrap_or_else(|_| "0..8".to_owned());
    let (first, end) = seeds.split_once("..").expect("HOST_SEEDS is a range, such as 0..8");
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        play(seed, tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap().path());
    }
}
