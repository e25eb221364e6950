//! The checks after a round's faults: the cluster recovers, no server has panicked, and no write has vanished.
//!
//! Only a rollback may cost the cluster acknowledged writes. A server that had applied them must then *diverge*: it keeps
//! them, serves nothing, and says so.

use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

use futures::future::join_all;
use raftmap_client::{Client, Tls};
use tokio::time::{sleep, timeout};

use super::host::{HOSTS, Host, SERVERS};
use super::injector::Injector;
use super::monitors::{KEPT, passed_checks};
use super::ports::{CHECKS, PORTS, Ports, address};
use super::rule::Rule;
use crate::neighbors::{Outcome, Port, text};

pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(300);
const READ_TIMEOUT: Duration = Duration::from_secs(2);
const SCAN_TIMEOUT: Duration = Duration::from_secs(15);
/// After a crash, a server may have forgotten that its last entries were committed: two seconds, and a slow write.
const FORGETS_AT_MOST: Duration = Duration::from_secs(4);
/// The advice that a diverged server gives.
const ADVICE: &str = "raftmap recover";

/// Whether a server passes all readiness checks, and serves a read on each port.
pub(super) async fn is_serving(ports: &Ports) -> bool {
    ports_that_serve(ports).await == PORTS.len() && passed_checks(ports).await.len() == CHECKS.len()
}

async fn ports_that_serve(ports: &Ports) -> usize {
    let serves = async |port| timeout(READ_TIMEOUT, ports.connection(port).read()).await == Ok(Ok(()));
    join_all(PORTS.map(serves)).await.into_iter().filter(|serves| *serves).count()
}

async fn has_diverged(ports: &Ports) -> bool {
    timeout(READ_TIMEOUT, ports.gauges(["raftmap_history_conflict"])).await == Ok(Ok([Some(1)]))
}

/// Runs all checks. The faults must have ended.
pub(super) async fn audit(injector: &mut Injector<'_>) -> io::Result<()> {
    let (serving, diverged) = await_recovery(injector).await?;
    injector.monitors.shutdown().await;
    let acknowledged = injector.judge.lock().acknowledged.clone();
    let mut lost = Vec::new();
    for host in &serving {
        match kept_keys(injector, *host).await {
            Ok(keys) => lost.extend(acknowledged.iter().filter(|(key, _)| !keys.contains(key)).cloned()),
            Err(error) => violated(injector, Rule::Recovers, *host, &format!("cannot be scanned: {error}")),
        }
    }
    lost.sort_unstable();
    lost.dedup();
    if injector.rollbacks.is_empty() && !lost.is_empty() {
        let text = format!(
            "{} of {} acknowledged writes are missing at a server, such as {}",
            lost.len(),
            acknowledged.len(),
            lost[0].0
        );
        injector.judge.lock().violated(Rule::NoLoss, None, text);
    }
    for host in SERVERS {
        let known_until = applied_until(injector, host);
        let owed = lost.iter().filter(|(_, at)| known_until.is_some_and(|until| *at < until));
        let owed: Vec<&String> = owed.map(|(key, _)| key).collect();
        if diverged.contains(&host) {
            check_diverged(injector, host, &serving, &owed).await?;
        } else if !owed.is_empty() {
            let what = if serving.contains(&host) { "has discarded them" } else { "does not report that" };
            let text =
                format!("had applied {} writes that the cluster lost in a rollback, and {what}", owed.len());
            violated(injector, Rule::NoLoss, host, &text);
        }
    }
    injector.check_exits()?;
    for host in HOSTS {
        let log = injector.cluster.log_text(host);
        if let Some(line) =
            log.lines().rfind(|line| line.contains("panicked at") || line.contains("please report it"))
        {
            injector
                .judge
                .lock()
                .violations
                .insert((Rule::NoCrash, Some(host)), format!("server {host} panicked: {line}"));
        }
    }
    Ok(())
}

fn violated(injector: &Injector<'_>, rule: Rule, host: Host, text: &str) {
    injector.judge.lock().violated(rule, Some(host), format!("server {host} {text}"));
}

/// Waits until each member serves or has diverged, as the original or as its copy. Returns the hosts that do either.
async fn await_recovery(injector: &mut Injector<'_>) -> io::Result<(Vec<Host>, Vec<Host>)> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        injector.check_exits()?;
        let (mut serving, mut diverged, mut waiting) = (Vec::new(), Vec::new(), Vec::new());
        for host in injector.cluster.running() {
            let ports = injector.cluster.ports(host);
            if !injector.rollbacks.is_empty() && has_diverged(&ports).await {
                diverged.push(host);
            } else if is_serving(&ports).await {
                serving.push(host);
            } else {
                waiting.push(host);
            }
        }
        waiting.retain(|host| {
            serving.iter().all(|other| injector.member_on(*other) != injector.member_on(*host))
        });
        injector.judge.lock().check_service(Instant::now());
        // Servers that have exited may have taken the majority with them.
        let is_hopeless = injector.cluster.running().len() < 2;
        if waiting.is_empty() || is_hopeless || Instant::now() > deadline {
            for host in waiting {
                violated(injector, Rule::Recovers, host, "does not serve after all faults have ended");
            }
            for member in SERVERS {
                if injector.cluster.running().iter().all(|host| injector.member_on(*host) != member) {
                    injector.judge.lock().violated(
                        Rule::NoCrash,
                        Some(member),
                        format!("server {member} and its copy have both exited"),
                    );
                }
            }
            if serving.is_empty() {
                injector.judge.lock().violated(
                    Rule::Recovers,
                    None,
                    "no server is left that serves".to_owned(),
                );
            }
            return Ok((serving, diverged));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The keys of the monitors that a linearizable scan at this host finds.
async fn kept_keys(injector: &Injector<'_>, host: Host) -> Outcome<BTreeSet<String>> {
    let read = |name| std::fs::read(injector.cluster.site.certs.join(name)).map_err(text);
    let tls = Tls::new(read("ca.pem")?, read("client.pem")?, read("client.key")?);
    let builder = Client::builder([address(host, Port::Client)], tls).discover(false).timeout(SCAN_TIMEOUT);
    let client = builder.connect().await.map_err(text)?;
    let mut pages = client.scan().prefix(KEPT).keys_only().await.map_err(text)?;
    let mut keys = BTreeSet::new();
    while let Some(page) = pages.next_page().await.map_err(text)? {
        keys.extend(page.entries.iter().map(|entry| String::from_utf8_lossy(&entry.key).into_owned()));
    }
    Ok(keys)
}

/// The time before which a server had applied all acknowledged writes when a disk was first rolled back, and cannot have
/// forgotten that.
fn applied_until(injector: &Injector<'_>, host: Host) -> Option<Instant> {
    let (_, rolled_back_at) = *injector.rollbacks.first()?;
    if injector.rollbacks.iter().any(|(rolled_back, _)| *rolled_back == host) {
        return None;
    }
    let kills = &injector.cluster.kills;
    let is_forgotten = |at: Instant| {
        kills.iter().any(|(killed, when)| *killed == host && (at..at + FORGETS_AT_MOST).contains(when))
    };
    let judge = injector.judge.lock();
    let reads =
        judge.reads.get(&host)?.iter().filter(|read| read.at < rolled_back_at && !is_forgotten(read.at));
    reads.map(|read| read.sent.at).max()
}

/// Checks what a diverged server says, also after a restart. Then follows its advice, which must bring back `owed`.
async fn check_diverged(
    injector: &mut Injector<'_>,
    host: Host,
    serving: &[Host],
    owed: &[&String],
) -> io::Result<()> {
    let ports = injector.cluster.ports(host);
    let expect = |holds: bool, text: &str| {
        if !holds {
            violated(injector, Rule::NoLoss, host, &format!("has diverged, but {text}"));
        }
    };
    let log = injector.cluster.log_text(host);
    expect(
        log.lines().any(|line| line.contains("contradicts") && line.contains(ADVICE)),
        "its log gives no advice",
    );
    let status = injector.cluster.operate(&SERVERS, &["status"]).await?;
    expect(
        String::from_utf8_lossy(&[status.stdout, status.stderr].concat()).contains(ADVICE),
        "`status` gives no advice",
    );
    expect(passed_checks(&ports).await.is_empty(), "is ready");
    expect(ports_that_serve(&ports).await == 0, "serves reads");

    injector.cluster.kill(host)?;
    injector.cluster.start(host)?;
    let deadline = Instant::now() + TIMEOUT;
    while !has_diverged(&ports).await {
        injector.check_exits()?;
        if Instant::now() > deadline || !injector.cluster.running().contains(&host) {
            violated(injector, Rule::NoLoss, host, "has diverged, but does not report that after a restart");
            break;
        }
        sleep(POLL_INTERVAL).await;
    }

    injector.cluster.kill(host)?;
    let Some(reader) = serving.first().filter(|_| !owed.is_empty()) else { return Ok(()) };
    let data_dir = injector.cluster.data_dir(host).display().to_string();
    let backup = format!("recovered-{host}.backup");
    let recover = ["recover", &data_dir, "--out", &backup, "--yes"];
    let revert = ["revert", &backup, "--prefix", KEPT, "--only-missing", "--yes"];
    for arguments in [&recover[..], &revert] {
        let output = injector.cluster.operate(serving, arguments).await?;
        if !output.status.success() {
            let error = String::from_utf8_lossy(&output.stderr);
            violated(
                injector,
                Rule::NoLoss,
                host,
                &format!("has diverged, but `{}` fails: {}", arguments[0], error.trim()),
            );
        }
    }
    let keys = kept_keys(injector, *reader).await.map_err(io::Error::other)?;
    let missing = owed.iter().filter(|key| !keys.contains(**key)).count();
    if missing > 0 {
        violated(
            injector,
            Rule::NoLoss,
            host,
            &format!("has diverged, but `{ADVICE}` lacks {missing} of its writes"),
        );
    }
    injector
        .events
        .push(format!("server {host} has diverged, and kept {} lost writes", owed.len() - missing));
    Ok(())
}
