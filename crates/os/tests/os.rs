//! What both forms must do.
#![expect(clippy::unwrap_used, reason = "a test")]

use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use raftmap_os::{files, host, memory, processes, sockets};
use rustix::process::{Pid, getpid};

/// A process that runs until its input is closed.
fn cat() -> Child {
    Command::new("cat").arg("-u").stdin(Stdio::piped()).spawn().unwrap()
}

fn wait_until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out");
        std::thread::yield_now();
    }
}

#[test]
fn a_child_is_listed_with_its_parent_and_arguments_until_it_is_reaped() {
    let mut child = cat();
    let pid = Pid::from_child(&child);
    let state = processes::state(pid).unwrap();
    assert_eq!((state.parent, state.is_zombie), (Some(getpid()), false));
    assert!(processes::all().contains(&(pid, state)));
    wait_until(|| processes::command_lines().contains(&(pid, "cat\0-u\0".to_owned())));
    drop(child.stdin.take());
    wait_until(|| processes::state(pid).is_none_or(|state| state.is_zombie));
    child.wait().unwrap();
    assert_eq!(processes::state(pid), None);
}

#[test]
fn memory_and_cpu_time_follow_what_a_process_uses() {
    const BYTES: usize = 64 << 20;
    let filled = std::hint::black_box(vec![1_u8; BYTES]);
    let usage = memory::own_usage().unwrap();
    assert!(
        usage.anonymous_bytes >= BYTES as u64 && usage.resident_bytes >= usage.anonymous_bytes,
        "{usage:?}"
    );
    assert!(memory::limit().unwrap().0 as u64 > usage.resident_bytes);
    drop(filled);

    let least = Duration::from_millis(50);
    wait_until(|| processes::cpu_time(std::process::id()).unwrap() >= least);
    assert!(host::own_cpu_time().unwrap().iter().sum::<Duration>() >= least);
}

#[test]
fn a_reserved_address_is_free_only_for_a_server() {
    let free = (20_000..30_000).map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let (address, reservation) = free.filter_map(|it| Some((it, sockets::reserve(it).ok()?))).next().unwrap();
    assert!(sockets::reserve(address).is_err());
    let _server = TcpListener::bind(address).unwrap();
    drop(reservation);
    assert!(sockets::reserve(address).is_err());
}

#[test]
fn a_connection_belongs_to_the_process_that_has_its_socket() {
    sockets::check_owners_are_known().unwrap();
    let mut other = cat();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let [local, remote] =
        [stream.local_addr(), stream.peer_addr()].map(|it| it.unwrap().to_string().parse().unwrap());
    let candidates = [Pid::from_child(&other), getpid()];
    assert_eq!(sockets::owner(local, remote, &candidates), Some(getpid()));
    assert_eq!(sockets::owner(local, remote, &candidates[..1]), None);
    other.wait().unwrap();
}

#[test]
fn hints_to_the_cache_keep_the_data() {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(b"one two").unwrap();
    files::start_writing(&file, 0..7);
    file.sync_data().unwrap();
    files::drop_cache(&file).unwrap();
    wait_until(|| {
        let mut buffer = [0; 3];
        files::read_cached(&file, 4, &mut buffer).unwrap() && buffer == *b"two"
    });
}
