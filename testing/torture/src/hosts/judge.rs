//! Decides from faults and observations whether the leader stays, and whether the cluster serves. It reads no clock.
//!
//! Each time limit starts again when the faults change, and grows with the bytes that a slow link has yet to carry.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::conditions::{Conditions, Effect, others};
use super::host::{Host, SERVERS};
use super::rule::Rule;

/// The time in which a majority must acknowledge a write, and in which a server that reaches the leader must serve a read.
const MAJORITY_SERVES_WITHIN: Duration = Duration::from_secs(10);
const SERVER_SERVES_WITHIN: Duration = Duration::from_secs(20);
/// How long a server may say that it is ready while a read fails or hangs.
const NOTICES_WITHIN: Duration = Duration::from_secs(4);
/// Ten election timeouts, after which a server notices that it is stuck.
const STUCK_AFTER: Duration = Duration::from_secs(5);
/// The time until a connection is back after a fault.
const RECONNECTS_WITHIN: Duration = Duration::from_secs(6);
/// A stage does not wait for a longer time limit to pass.
const AWAITED_MAX: Duration = Duration::from_secs(40);
/// A cluster or server that has served so recently is not waited for.
const RECENT: Duration = Duration::from_secs(2);
/// A busy machine can hold up a single process for an election timeout.
const NEEDLESS_ELECTIONS_MAX: usize = 1;
/// With short logs, a server that lacks more needs a snapshot.
const SHORT_LOG_BYTES: u64 = 1 << 20;

/// The start of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sent {
    pub(super) at: Instant,
    /// What the loads had written by then.
    loaded_bytes: u64,
}

/// A request that has succeeded.
#[derive(Clone, Copy, Debug)]
pub(super) struct Served {
    pub(super) sent: Sent,
    pub(super) at: Instant,
}

/// Something that must be served.
struct Duty {
    /// `None` for the majority.
    server: Option<Host>,
    last: Option<Served>,
    limit: Duration,
}

pub(super) struct Judge {
    began: Instant,
    pub(super) conditions: Conditions,
    changed_at: Instant,
    /// The last time at which the whole machine stood still.
    stalled_at: Option<Instant>,
    /// The last time at which a server was ready although it had served no read for a while.
    suspected_at: Option<Instant>,
    /// The pairs of servers that are linked, and from when on they must be connected.
    connected_from: BTreeMap<(Host, Host), Instant>,
    leader: Host,
    term: u64,
    elected_at: Instant,
    pub(super) elections: usize,
    needless_elections: Vec<String>,
    loaded_bytes: u64,
    last_write: Option<Served>,
    pub(super) longest_pause: Duration,
    /// The linearizable reads of each host.
    pub(super) reads: BTreeMap<Host, Vec<Served>>,
    /// The keys whose writes were acknowledged, and when.
    pub(super) acknowledged: Vec<(String, Instant)>,
    /// The first violation of each rule at each server, or in the whole cluster.
    pub(super) violations: BTreeMap<(Rule, Option<Host>), String>,
}

fn pairs() -> impl Iterator<Item = (Host, Host)> {
    SERVERS.into_iter().flat_map(|one| others(one).map(|other| (one, other)))
}

impl Judge {
    /// Begins with a cluster that has no faults.
    pub(super) fn new(now: Instant, conditions: Conditions, leader: Host, term: u64) -> Self {
        Self {
            began: now,
            conditions,
            changed_at: now,
            stalled_at: None,
            suspected_at: None,
            connected_from: pairs().map(|pair| (pair, now)).collect(),
            leader,
            term,
            elected_at: now,
            elections: 0,
            needless_elections: Vec::new(),
            loaded_bytes: 0,
            last_write: None,
            longest_pause: Duration::ZERO,
            reads: BTreeMap::new(),
            acknowledged: Vec::new(),
            violations: BTreeMap::new(),
        }
    }

    /// The host that last claimed to lead.
    pub(super) fn leader(&self) -> Host {
        self.leader
    }

    /// The seconds since the start of the round.
    pub(super) fn time(&self, now: Instant) -> String {
        format!("{:.1} s", (now - self.began).as_secs_f64())
    }

    pub(super) fn violated(&mut self, rule: Rule, host: Option<Host>, text: String) {
        self.violations.entry((rule, host)).or_insert(text);
    }

    pub(super) fn faults_changed(&mut self, now: Instant, conditions: Conditions) {
        for (one, other) in pairs() {
            if conditions.are_linked(one, other) {
                self.connected_from.entry((one, other)).or_insert(now + RECONNECTS_WITHIN);
            } else {
                self.connected_from.remove(&(one, other));
            }
        }
        self.conditions = conditions;
        self.changed_at = now;
    }

    pub(super) fn machine_stalled(&mut self, now: Instant) {
        self.stalled_at = Some(now);
    }

    /// The time from which the servers have had the same faults, and the processor.
    fn steady_since(&self) -> Instant {
        self.stalled_at.map_or(self.changed_at, |stalled_at| stalled_at.max(self.changed_at))
    }

    pub(super) fn sent(&self, now: Instant) -> Sent {
        Sent { at: now, loaded_bytes: self.loaded_bytes }
    }

    /// Notes an acknowledged write, and its size if it is part of a load.
    pub(super) fn wrote(&mut self, sent: Sent, now: Instant, loaded_bytes: u64) {
        if self.majority_duty().is_some() {
            let since = self.last_write.map_or(self.changed_at, |last| last.at.max(self.changed_at));
            self.longest_pause = self.longest_pause.max(now - since);
        }
        self.loaded_bytes += loaded_bytes;
        self.last_write = Some(Served { sent, at: now });
    }

    pub(super) fn read(&mut self, host: Host, sent: Sent, now: Instant) {
        self.reads.entry(host).or_default().push(Served { sent, at: now });
    }

    fn last_read(&self, host: Host) -> Option<Served> {
        self.reads.get(&host)?.last().copied()
    }

    /// Notes that a host claims to lead in a term.
    pub(super) fn leads(&mut self, now: Instant, host: Host, term: u64) {
        if term <= self.term {
            return;
        }
        self.elections += 1;
        if self.had_to_stay(now) {
            self.needless_elections.push(format!("{} to {host} at {}", self.leader, self.time(now)));
        }
        (self.leader, self.term, self.elected_at) = (host, term, now);
        if self.needless_elections.len() > NEEDLESS_ELECTIONS_MAX {
            let text = format!(
                "{} leaders were replaced although they reached a majority: {}",
                self.needless_elections.len(),
                self.needless_elections.join(", ")
            );
            self.violations.insert((Rule::LeaderStays, None), text);
        }
    }

    /// Whether the leader had a follower that could take its entries. A slow leader may transfer leadership.
    fn had_to_stay(&self, now: Instant) -> bool {
        let is_support = |follower: &Host| {
            let is_connected =
                self.connected_from.get(&(self.leader, *follower)).is_some_and(|from| *from <= now);
            is_connected && self.transfer_time(self.leader, *follower).is_some()
        };
        let has_stalled = self.stalled_at.is_some_and(|stalled_at| now - stalled_at < RECENT);
        SERVERS.contains(&self.leader)
            && others(self.leader).iter().any(is_support)
            && !self.conditions.has(Effect::Throttled(self.leader))
            && !has_stalled
    }

    /// Twice the time that two servers need for the bytes that one of them may lack; `None` if they cannot exchange them.
    fn transfer_time(&self, one: Host, other: Host) -> Option<Duration> {
        if !self.conditions.are_linked(one, other) {
            return None;
        }
        let mut bytes = 0;
        for host in [one, other] {
            // A server that has served a read had all writes before it.
            let missed = self.loaded_bytes - self.last_read(host).map_or(0, |read| read.sent.loaded_bytes);
            let needs_snapshot =
                self.conditions.has_short_logs && missed > SHORT_LOG_BYTES && host != self.leader;
            if needs_snapshot && !self.conditions.can_fetch_snapshot(host) {
                return None;
            }
            bytes = bytes.max(if needs_snapshot { self.loaded_bytes } else { missed });
        }
        bytes += self.conditions.load_bytes();
        Some(Duration::from_millis(2_000 * bytes / self.conditions.bytes_per_second(one, other)))
    }

    fn stuck_time(&self) -> Duration {
        if self.conditions.has_impaired_server() { STUCK_AFTER } else { Duration::ZERO }
    }

    fn majority_duty(&self) -> Option<Duty> {
        let fastest_of =
            |host| others(host).into_iter().filter_map(|other| self.transfer_time(host, other)).min();
        // The leader stays although the others may have a faster link.
        let of_leader = SERVERS.contains(&self.leader).then(|| fastest_of(self.leader)).flatten();
        let transfer = of_leader.or_else(|| SERVERS.into_iter().filter_map(fastest_of).max())?;
        Some(Duty {
            server: None,
            last: self.last_write,
            limit: MAJORITY_SERVES_WITHIN + self.stuck_time() + transfer,
        })
    }

    /// A follower that is slow, or that others outpace under a load, may lag without limit.
    fn server_duty(&self, host: Host) -> Option<Duty> {
        if !SERVERS.contains(&self.leader)
            || self.conditions.load_bytes() > 0
            || self.conditions.has(Effect::Throttled(host))
        {
            return None;
        }
        let limit = SERVER_SERVES_WITHIN + self.transfer_time(self.leader, host)?;
        Some(Duty { server: Some(host), last: self.last_read(host), limit })
    }

    fn duties(&self) -> Vec<Duty> {
        self.majority_duty()
            .into_iter()
            .chain(SERVERS.into_iter().filter_map(|host| self.server_duty(host)))
            .collect()
    }

    /// Checks the time limits. Returns whether the faults must last longer for a verdict.
    pub(super) fn check_service(&mut self, now: Instant) -> bool {
        // A server may take seconds to reconnect, and only then claim to be ready.
        let may_claim_readiness = now - self.changed_at < RECONNECTS_WITHIN + 2 * NOTICES_WITHIN;
        let mut is_open =
            may_claim_readiness && self.suspected_at.is_some_and(|at| now - at < NOTICES_WITHIN);
        for Duty { server, last, limit } in self.duties() {
            let rule = if server.is_some() { Rule::ServerServes } else { Rule::MajorityServes };
            let mut since = last.map_or(self.steady_since(), |last| last.at.max(self.steady_since()));
            if server.is_some() {
                since = since.max(self.elected_at);
            }
            if now - since > limit {
                let missing = match server {
                    Some(host) => format!("server {host} reaches the leader, but has served no read"),
                    None => "a majority can communicate, but has acknowledged no write".to_owned(),
                };
                self.violated(
                    rule,
                    server,
                    format!("{missing} from {} to {}", self.time(since), self.time(now)),
                );
            }
            let has_served =
                last.is_some_and(|last| last.sent.at >= self.changed_at && now - last.at < RECENT);
            let is_awaited =
                may_claim_readiness || (limit < AWAITED_MAX && now - self.changed_at < AWAITED_MAX);
            is_open |= !has_served && is_awaited && !self.violations.contains_key(&(rule, server));
        }
        is_open
    }

    /// Notes that a server is ready at `now`, but has not served since `failing_since`. Returns whether that is too long.
    pub(super) fn must_have_noticed(&mut self, failing_since: Instant, now: Instant) -> bool {
        if now.saturating_duration_since(failing_since) > NOTICES_WITHIN / 4 {
            self.suspected_at = Some(now);
        }
        now.saturating_duration_since(failing_since.max(self.steady_since()))
            >= NOTICES_WITHIN + self.stuck_time()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A judge whose leader is server 1, and the time that many seconds into the round.
    fn judge_with(effects: &[Effect]) -> (Judge, impl Fn(u64) -> Instant + use<>) {
        let began = Instant::now();
        let mut judge = Judge::new(began, Conditions::default(), 1, 1);
        judge.faults_changed(began, Conditions { effects: effects.to_vec(), ..Conditions::default() });
        (judge, move |seconds| began + Duration::from_secs(seconds))
    }

    fn breaks(judge: &Judge, rule: Rule) -> bool {
        judge.violations.keys().any(|(broken, _)| *broken == rule)
    }

    #[test]
    fn only_a_leader_with_a_majority_must_stay() {
        for (effect, must_stay) in
            [(Effect::Loss { host: 1, per_mille: 5 }, true), (Effect::BlackHole(1), false)]
        {
            let (mut judge, at) = judge_with(&[effect]);
            judge.leads(at(1), 2, 2);
            judge.leads(at(2), 3, 3);
            assert_eq!(breaks(&judge, Rule::LeaderStays), must_stay);
        }
    }

    #[test]
    fn only_a_majority_that_can_communicate_must_serve() {
        let with_black_hole = [Effect::Down(1), Effect::BlackHole(2)];
        for (effects, must_serve) in [(&with_black_hole[..1], true), (&with_black_hole[..], false)] {
            let (mut judge, at) = judge_with(effects);
            assert_eq!(judge.check_service(at(9)), must_serve);
            assert!(judge.violations.is_empty());
            judge.check_service(at(11));
            assert_eq!(breaks(&judge, Rule::MajorityServes), must_serve);
        }
    }

    #[test]
    fn a_slow_link_gets_time_for_what_a_server_has_missed() {
        let (mut judge, at) = judge_with(&[Effect::Down(3), Effect::Bandwidth { host: 2, mbit: 8 }]);
        judge.wrote(judge.sent(at(0)), at(0), 5_000_000);
        judge.check_service(at(29));
        assert!(judge.violations.is_empty());
        judge.check_service(at(31));
        assert!(breaks(&judge, Rule::MajorityServes));
    }
}
