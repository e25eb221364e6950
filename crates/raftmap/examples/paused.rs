//! Shows why a lock alone does not protect data when programs are paused: four programs append to one list while they
//! hold a lock, and are paused for longer than its lease. They first use ordinary writes, then `Lock::txn`. Run it in
//! the folder with `certs`, like `client.rs`:
//!
//! ```text
//! cargo run --example paused
//! ```

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use raftmap_client::{Client, Operation, Tls};

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

const PROGRAMS: u32 = 4;
const LEASE: Duration = Duration::from_millis(500);
const RUN_TIME: Duration = Duration::from_secs(10);

#[tokio::main]
async fn main() -> Outcome<()> {
    let tls = Tls::new(fs::read("certs/ca.pem")?, fs::read("certs/app.pem")?, fs::read("certs/app.key")?);
    let client = Client::connect(env::var("RAFTMAP_ENDPOINTS")?.split(','), tls).await?;
    let arguments: Vec<String> = env::args().skip(1).collect();
    if let [list, number] = &arguments[..] {
        return add(&client, list.clone(), number).await;
    }
    let [without, _] = run(&client, "plain").await?;
    println!("without the token: {without}");
    let [with, lost] = run(&client, "guarded").await?;
    println!("with the token: {with}");
    assert_eq!(lost, "0", "a lock let two programs write");
    Ok(())
}

/// One program: it appends to the list until it is killed, and prints the items that the servers have acknowledged.
async fn add(client: &Client, list: String, program: &str) -> Outcome<()> {
    for number in 0.. {
        let lock = client.lock("lock/list").value(program.to_owned()).ttl(LEASE).acquire().await?;
        let before = client.get(list.clone()).await?.map(|entry| entry.value).unwrap_or_default();
        // Simulates work, during which the program may be paused.
        tokio::time::sleep(Duration::from_millis(20)).await;
        let item = format!("{program}.{number}");
        let after = [&before[..], item.as_bytes(), b" "].concat();
        let is_added = if list == "plain" {
            client.put(list.clone(), after).await.is_ok()
        } else {
            let write = lock.txn().then(Operation::put(list.clone(), after));
            write.await.is_ok_and(|answer| answer.succeeded)
        };
        if is_added {
            println!("{item}");
        }
        let _released_or_lost = lock.release().await;
    }
    Ok(())
}

/// Starts the programs, pauses the holder of the lock repeatedly, and compares the acknowledged items with the list.
async fn run(client: &Client, list: &'static str) -> Outcome<[String; 2]> {
    client.delete(list).await?;
    let start = |program: u32| {
        Command::new(env::current_exe()?).args([list, &program.to_string()]).stdout(Stdio::piped()).spawn()
    };
    let mut programs = (0..PROGRAMS).map(start).collect::<Result<Vec<_>, _>>()?;
    let outputs: Vec<_> = programs.iter_mut().filter_map(|program| program.stdout.take()).collect();
    let acknowledged: Vec<_> = outputs.into_iter().map(|output| thread::spawn(|| lines(output))).collect();
    let began = Instant::now();
    while began.elapsed() < RUN_TIME {
        if let Some(lock) = client.get("lock/list").await? {
            let owner = &programs[String::from_utf8(lock.value.into())?.parse::<usize>()?];
            signal("STOP", owner)?;
            tokio::time::sleep(3 * LEASE).await;
            signal("CONT", owner)?;
        }
        tokio::time::sleep(LEASE).await;
    }
    for program in &mut programs {
        program.kill()?;
        program.wait()?;
    }
    let acknowledged: Vec<String> =
        acknowledged.into_iter().flat_map(|thread| thread.join().unwrap_or_default()).collect();
    let stored = client.get(list).await?.ok_or("nothing was added")?.value;
    let stored = String::from_utf8(stored.into())?;
    let stored: BTreeSet<&str> = stored.split_whitespace().collect();
    let lost = acknowledged.iter().filter(|item| !stored.contains(&item[..])).count();
    Ok([format!("{} additions acknowledged, {lost} lost", acknowledged.len()), lost.to_string()])
}

fn lines(output: impl Read) -> Vec<String> {
    BufReader::new(output).lines().map_while(Result::ok).collect()
}

fn signal(name: &str, program: &Child) -> Outcome<()> {
    Command::new("kill").args([format!("-{name}"), program.id().to_string()]).status()?;
    Ok(())
}
