//! How servers divide their work between threads.

use std::fs;
use std::time::{Duration, Instant};

use crate::redis::{ARGUMENTS, Redis};
use crate::support::{Load, World};

/// The names of the threads of a process.
fn threads(pid: u32) -> Vec<String> {
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).unwrap();
    // A thread may end meanwhile.
    let names = tasks.filter_map(|task| fs::read_to_string(task.ok()?.path().join("comm")).ok());
    names.map(|name| name.trim().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: many rounds"]
async fn servers_with_any_number_of_cores_work_together_and_lose_nothing() {
    let mut world = World::create_for_failover(3, |_| {}).await;
    let ids = world.ids();
    let cores = |id| if id == ids[0] { "3" } else { "4" };
    let set_cores = |id, command: &mut std::process::Command| {
        command.args(["--cores", cores(id)]);
    };
    world.start_changed(&ids, set_cores).await;
    // With many clients, batches are too large for the replica's thread to apply.
    let load = Load::start(&world, 32).await;
    for id in ids.clone() {
        load.more(500).await;
        let threads = threads(world.pid(id).unwrap());
        assert_eq!(threads.iter().any(|name| name == "raftmap-replica"), cores(id) == "4", "{threads:?}");
        let status = world.stop(id).await.unwrap();
        assert!(status.success(), "{status}");
        load.more(500).await;
        world.start_changed(&[id], set_cores).await;
    }
    world.verify(&load.stop().await).await;
}

/// How often the threads for scripts and for the state machine have been woken.
fn wake_ups(pid: u32) -> u64 {
    let of_task = |task: std::io::Result<fs::DirEntry>| {
        let status = fs::read_to_string(task.ok()?.path().join("status")).ok()?;
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        matches!(field("Name:")?, "raftmap-script" | "raftmap-state").then_some(())?;
        field("voluntary_ctxt_switches:")?.parse::<u64>().ok()
    };
    fs::read_dir(format!("/proc/{pid}/task")).unwrap().filter_map(of_task).sum()
}

/// A script that counts its runs, and then does what its second argument names.
const SCRIPT: &str = "EVAL \"local runs = redis.call('INCR', 'runs') redis.call('SET', 'new' .. runs, redis.call('TIME')[1]) \
    local function deep() return string.gsub('a', 'a', deep) end \
    local task = ARGV[1] \
    if task == 'loop' then for i = 1, 3e6 do end \
    elseif task == 'recurse' then pcall(deep) string.find(('a'):rep(4e4), ('a?'):rep(4e4)) \
    elseif task == 'grow' then assert(#('a'):rep(2e7) == 2e7) \
    elseif task == 'read' then assert(#redis.pcall('LRANGE', 'list', 0, -1) == 300) \
    elseif task == 'search' then assert(redis.pcall('LPOS', 'list', 299) == 299) \
    elseif task == 'list' then assert(#redis.pcall('KEYS', 'list') == 1) \
    elseif task == 'wait' then assert(redis.pcall('INFO'):find('redis_mode')) end \
    return runs\" 0";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs idle cores: a short script has a millisecond; and Linux, which tells computing from waiting"]
async fn a_short_script_wakes_no_thread_and_runs_once_even_if_it_turns_out_long() {
    let mut world = World::start_with(&[&ARGUMENTS[..], &["--cores=2"]].concat()).await;
    let leader = world.leader().await.unwrap();
    let (mut client, pid) = (Redis::connect(&world, leader).await.unwrap(), world.pid(leader).unwrap());
    let items: Vec<_> = (0..300).map(|item| item.to_string()).collect();
    assert_eq!(client.ask(&format!("RPUSH list {}", items.join(" "))).await.unwrap(), ":300");
    let mut runs = 0;
    let mut run = async |task: &str| {
        runs += 1;
        assert_eq!(client.ask(&format!("{SCRIPT} {task}")).await.unwrap(), format!(":{runs}"), "{task}");
    };
    for task in ["loop", "recurse", "grow", "read", "search", "list", "wait"] {
        let (deadline, mut quiet_runs) = (Instant::now() + Duration::from_secs(60), 0);
        while quiet_runs < 3 {
            assert!(Instant::now() < deadline, "short runs keep waking threads");
            let before = wake_ups(pid);
            run("nothing").await;
            quiet_runs = if wake_ups(pid) == before { quiet_runs + 1 } else { 0 };
        }
        run(task).await;
    }
}
