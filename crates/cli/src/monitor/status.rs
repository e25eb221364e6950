//! `raftmap status`.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use raftmap_client::MemberStatus;
use raftmap_node::node::LOST_MAJORITY;
use raftmap_node::survey::{Away, ClusterView, MemberView, Survey};
use raftmap_proto::v1::SummaryResponse;
use raftmap_proto::v1::member::Role;
use raftmap_raft::NodeId;
use serde::Serialize;

use super::summary::{Summary, backup_note};
use crate::client::explain::{self, own_statuses, role, uptime};
use crate::client::request::{Connection, Request};
use crate::exit::{self, Failure};
use crate::io::output::{self, aligned};

const EXAMPLES: &str = "\
Examples:
    raftmap status
  As JSON, and to wait for a leader:
    raftmap status --json
    until raftmap status > /dev/null; do sleep 1; done";

/// Show the leader, and the state of each server
///
/// Asks every server, and waits 2 s for each unless --timeout-ms is set. Exits with code 1 if no leader answers.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Status {
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

/// Certificates that expire within this time get a note: 30 days, as in the log.
const CERTIFICATE_WARNING_MS: u64 = 30 * 86_400_000;

/// The default timeout is short, because a working server returns its status immediately, and all servers are queried
/// concurrently.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A lookup that takes this long gets a note.
const SLOW_LOOKUP: Duration = Duration::from_secs(1);

impl Request for Status {
    const WRITES: bool = false;

    async fn send(self, to: &Connection) -> Result<(), Failure> {
        to.refuse_map()?;
        let (endpoints, security) = (to.options().endpoints()?, to.options().security()?);
        let timeout = to.options().given_timeout().unwrap_or(TIMEOUT);
        let survey = Survey::of(endpoints, &security, timeout, to.options().timeout()).await;
        if let Some((time, address)) = survey.slowest_lookup.as_ref().filter(|(time, _)| *time >= SLOW_LOOKUP)
        {
            note!(
                "the lookup of {address} is slow: it took {time:.1?}; check the name servers of this machine"
            );
        }
        let (summaries, Survey { view, refusal, .. }) = (survey.summaries().await, survey);
        let mut report = Report::new(&view);
        report.add(&summaries);
        output::result(self.json, serde_json::json!(report), report.text().trim_end())?;
        match view.leader {
            Some(_) => Ok(()),
            None if view.members.is_empty() => {
                let refusal = refusal.map(|(refusal, reason)| exit::refused(refusal, &reason));
                Err(refusal.unwrap_or_else(|| Failure::Failed("no server answered".to_owned())))
            }
            None if explain::why_leader_is_unknown(&view).is_some() => Err(Failure::Failed(format!(
                "{}; set --endpoints to addresses at which this machine reaches all servers",
                report.without_leader
            ))),
            None if explain::is_forming(&view) => {
                Err(Failure::Failed(format!("no leader: {}", explain::FORMATION)))
            }
            None => {
                let (voters, responding) = view.voters();
                Err(Failure::Failed(format!(
                    "no leader: a majority must run and be connected, which is {} of {voters} servers, and {responding} \
                     {}; an election takes about a second. {LOST_MAJORITY}",
                    voters / 2 + 1,
                    if responding == 1 { "responds" } else { "respond" }
                )))
            }
        }
    }
}

/// The printed report.
#[derive(Serialize)]
struct Report {
    leader: Option<u64>,
    #[serde(skip)]
    without_leader: String,
    term: u64,
    /// The feature level that the cluster uses; `null` if no server that responded knows feature levels.
    feature_level: Option<u32>,
    #[serde(flatten)]
    summary: Summary,
    members: Vec<Row>,
    /// Endpoints that did not respond and belong to no known member.
    silent: Vec<Silent>,
}

#[derive(Serialize)]
struct Silent {
    address: String,
    reason: String,
}

/// The status of one member. Unknown values are `null`.
#[derive(Serialize)]
struct Row {
    id: u64,
    client_address: String,
    /// `leader`, `follower`, `candidate` or `pre-candidate`; `null` if it did not respond.
    role: Option<&'static str>,
    term: Option<u64>,
    last_log_index: Option<u64>,
    commit_index: Option<u64>,
    applied_index: Option<u64>,
    /// How many entries of the leader's log it does not have yet, as far as the leader knows.
    lag: Option<u64>,
    /// How many committed entries it has not applied yet.
    apply_lag: Option<u64>,
    /// Whether it responded to this command.
    answers: bool,
    /// Whether it responds to the leader.
    reached_by_leader: Option<bool>,
    damaged: bool,
    version: Option<String>,
    /// The highest feature level that its version supports.
    feature_level_understood: Option<u32>,
    uptime_ms: Option<u64>,
    /// Time until its certificate or its CA certificate expires; 1 if one of them has expired.
    certificate_left_ms: Option<u64>,
    /// The free space on its disk, and how much of it writes require.
    disk_free_bytes: Option<u64>,
    disk_required_bytes: Option<u64>,
    /// How far its clock is ahead of the median of all members' clocks; 0 if the difference is normal.
    clock_ahead_ms: Option<i64>,
    /// How far cluster time is ahead of the clocks of most members; 0 if the difference is normal.
    cluster_time_ahead_ms: Option<i64>,
    /// The server from which it copies data, the bytes received, and the approximate total.
    copies_from: Option<u64>,
    copied_bytes: Option<u64>,
    copy_bytes: Option<u64>,
    /// The size of its log on disk, and the servers for which it keeps more of it than usual.
    log_bytes: Option<u64>,
    log_kept_for: Vec<u64>,
    /// Problems and notable states, as text.
    notes: Vec<String>,
}

impl Report {
    fn new(view: &ClusterView) -> Self {
        let silent = view.silent.iter().cloned().map(|(address, reason)| Silent { address, reason });
        Self {
            leader: view.leader.map(|leader| leader.0),
            without_leader: explain::without_leader(view),
            term: view.term,
            feature_level: own_statuses(view)
                .map(|status| status.feature_level)
                .max()
                .filter(|level| *level > 0),
            summary: Summary::default(),
            members: view.members.iter().map(|member| Row::new(member, view)).collect(),
            silent: silent.collect(),
        }
    }

    fn add(&mut self, summaries: &BTreeMap<NodeId, SummaryResponse>) {
        self.summary = Summary::of(summaries, self.leader.map(NodeId));
        for row in &mut self.members {
            row.notes.extend(summaries.get(&NodeId(row.id)).and_then(backup_note));
        }
    }

    fn text(&self) -> String {
        let mut text = match self.leader {
            Some(leader) => format!("server {leader} leads in term {}", self.term),
            None => self.without_leader.clone(),
        };
        if let Some(level) = self.feature_level {
            text.push_str(&format!(", feature level {level}"));
        }
        text.push('\n');
        let head = ["ID", "ADDRESS", "ROLE", "TERM", "LOG", "COMMIT", "APPLIED", "LAG", "UPTIME", "NOTES"];
        let mut table = vec![head.map(str::to_owned)];
        table.extend(self.members.iter().map(Row::cells));
        if !self.members.is_empty() {
            text.push_str(&aligned(&table));
        }
        for silent in &self.silent {
            text.push_str(&format!("no answer from {}: {}\n", silent.address, silent.reason));
        }
        text.extend(self.summary.text().map(|summary| summary + "\n"));
        text
    }
}

impl Row {
    fn new(member: &MemberView, view: &ClusterView) -> Self {
        let own = member.own.as_ref();
        let leads = view.leader == Some(member.id);
        let measured = own.filter(|status| status.disk_required_bytes > 0);
        let copy = own.filter(|status| status.copies_from > 0);
        Self {
            id: member.id.0,
            client_address: member.client_address.clone(),
            role: own.map(role),
            term: own.map(|status| status.term),
            last_log_index: member.last_log_index().filter(|index| *index > 0),
            commit_index: own.map(|status| status.commit_index),
            applied_index: own.map(|status| status.applied_index),
            lag: if leads { Some(0) } else { member.lag() },
            apply_lag: view.apply_lag(member),
            answers: own.is_some(),
            reached_by_leader: member.by_leader.as_ref().map(|status| status.reachable),
            damaged: member.damaged(),
            version: own.map(|status| status.version.clone()),
            feature_level_understood: own.map(|status| status.feature_level_understood),
            uptime_ms: own.map(|status| status.uptime_ms),
            certificate_left_ms: own.map(|status| status.certificate_left_ms).filter(|left| *left > 0),
            disk_free_bytes: measured.map(|status| status.disk_free_bytes),
            disk_required_bytes: measured.map(|status| status.disk_required_bytes),
            clock_ahead_ms: own.map(|status| status.clock_ahead_ms),
            cluster_time_ahead_ms: own.map(|status| status.cluster_time_ahead_ms),
            copies_from: copy.map(|status| status.copies_from),
            copied_bytes: copy.map(|status| status.copied_bytes),
            copy_bytes: copy.map(|status| status.copy_bytes).filter(|bytes| *bytes > 0),
            log_bytes: own.map(|status| status.log_bytes).filter(|bytes| *bytes > 0),
            log_kept_for: own.map(|status| status.log_kept_for.clone()).unwrap_or_default(),
            notes: notes(member, view),
        }
    }

    fn cells(&self) -> [String; 10] {
        let number = |number: Option<u64>| number.map_or_else(|| "–".to_owned(), |number| number.to_string());
        [
            self.id.to_string(),
            self.client_address.clone(),
            self.role.unwrap_or("no answer").to_owned(),
            number(self.term),
            number(self.last_log_index),
            number(self.commit_index),
            number(self.applied_index),
            number(self.apply_lag.or(self.lag)),
            self.uptime_ms.map_or_else(|| "–".to_owned(), uptime),
            self.notes.join("; "),
        ]
    }
}

pub(crate) fn notes(member: &MemberView, view: &ClusterView) -> Vec<String> {
    let mut notes = Vec::new();
    if member.damaged() {
        notes.push(
            "damaged: does not vote until it has recovered the lost entries from the leader".to_owned(),
        );
    }
    let statuses = || member.own.iter().chain(&member.by_leader);
    if statuses().any(|status| status.role == Role::LEARNER) {
        notes.push("learner: becomes a voter when it has caught up".to_owned());
    }
    if member.own.as_ref().is_some_and(|status| status.states_differ) {
        notes.push("state mismatch: rejects requests, because no majority has the same state".to_owned());
    }
    if member.own.as_ref().is_some_and(|status| status.quarantined) {
        let note = "quarantined: its state differs from the majority's; answers no reads until it has installed a \
                    snapshot";
        notes.push(note.to_owned());
    } else if member.own.as_ref().is_some_and(|status| status.state_lost) {
        notes.push("state lost: answers no reads until it has installed a snapshot".to_owned());
    } else if member.by_leader.as_ref().is_some_and(|status| status.needs_snapshot) {
        notes.push("installs a snapshot: the entries that it needs are no longer in the log".to_owned());
    }
    if let Some(own) = member.own.as_ref().filter(|status| status.disk_nearly_full) {
        let [free, required] =
            [own.disk_free_bytes, own.disk_required_bytes].map(|bytes| format!("{} MiB", bytes >> 20));
        notes.push(format!("disk nearly full: {free} free, writes that need space require {required}"));
    }
    let limits = member.own.iter().flat_map(|status| &status.limits_reached);
    notes.extend(limits.map(|limit| format!("refuses clients at a limit: {limit}")));
    notes.extend(reported_problem(member, view));
    notes.extend(member.own.iter().flat_map(replication_notes));
    let newest = own_statuses(view).map(|status| status.feature_level_understood).max();
    if member.own.as_ref().is_some_and(|status| Some(status.feature_level_understood) < newest) {
        notes.push(
            "runs an older version: the feature level rises when all servers run the new one".to_owned(),
        );
    }
    if member.says_leader() && view.leader != Some(member.id) {
        notes.push("considers itself the leader of an earlier term".to_owned());
    }
    if member.own.is_some() && member.by_leader.as_ref().is_some_and(|status| !status.reachable) {
        notes.push("does not respond to the leader".to_owned());
    }
    let [clock_ahead_ms, cluster_time_ahead_ms] =
        member.own.as_ref().map_or([0; 2], |status| [status.clock_ahead_ms, status.cluster_time_ahead_ms]);
    if clock_ahead_ms != 0 {
        notes.push(format!("its clock is {} the others: synchronize it", difference(clock_ahead_ms)));
    }
    if cluster_time_ahead_ms != 0 && view.leader == Some(member.id) {
        notes.push(format!(
            "cluster time is {} the servers' clocks: clients see wrong expiry times until it is corrected",
            difference(cluster_time_ahead_ms)
        ));
    }
    match member.own.as_ref().map_or(0, |status| status.certificate_left_ms) {
        0 => {}
        1 => notes.push("its certificate or CA certificate has expired".to_owned()),
        left if left <= CERTIFICATE_WARNING_MS => {
            notes.push(format!("its certificate or CA certificate expires in {}", uptime(left)));
        }
        _ => {}
    }
    notes.extend(member.silence.clone());
    notes
}

/// Why a member cannot serve requests, or why the others cannot connect to it, as reported by the servers.
fn reported_problem(member: &MemberView, view: &ClusterView) -> Option<String> {
    let own = member.own.as_ref();
    if own.is_some_and(|own| own.state_lost || own.states_differ) {
        // Another note already says so.
        return None;
    }
    let (voters, _) = view.voters();
    let damaged = view.members.iter().filter(|member| member.votes && member.damaged()).count();
    if own.is_some() && view.leader.is_none() && damaged > 0 && 2 * damaged >= voters {
        // The server itself only knows that enough others are connected.
        return Some(format!("no leader can be elected: {damaged} of {voters} voters have a damaged log"));
    }
    if let Some(own) = own.filter(|own| !own.problem.is_empty()) {
        return Some(own.problem.clone());
    }
    // If a server does not run, it is obvious that others cannot connect to it.
    let is_relevant = |away: &&Away| !away.reason.is_empty() && (own.is_some() || away.refused);
    let by_leader = view.leader.and_then(|leader| member.away.get_key_value(&leader));
    let (from, away) = by_leader.into_iter().chain(&member.away).find(|(_, away)| is_relevant(away))?;
    Some(format!("server {from} has no connection to it: {}", away.reason))
}

fn difference(ahead_ms: i64) -> String {
    format!("{} {}", uptime(ahead_ms.unsigned_abs()), if ahead_ms > 0 { "ahead of" } else { "behind" })
}

/// The progress of a server that copies data, and why a log is larger than usual.
fn replication_notes(own: &MemberStatus) -> Vec<String> {
    let mut notes = Vec::new();
    notes.extend(output::copy_progress(own));
    if !own.log_kept_for.is_empty() {
        let ids: Vec<_> = own.log_kept_for.iter().map(u64::to_string).collect();
        let servers = if ids.len() == 1 { "server" } else { "servers" };
        notes.push(format!(
            "keeps {} MiB of log for {servers} {}",
            output::mib(own.log_bytes),
            ids.join(", ")
        ));
    }
    notes
}

#[cfg(test)]
mod tests {
    use raftmap_proto::v1::member_status::State;
    use raftmap_raft::NodeId;

    use super::*;
    use crate::client::explain::explain;

    fn status(id: u64, state: State, term: u64) -> MemberStatus {
        MemberStatus { id, state: state.into(), term, ..MemberStatus::default() }
    }

    fn member(id: u64, own: Option<MemberStatus>, by_leader: Option<MemberStatus>) -> MemberView {
        MemberView { own, by_leader, ..MemberView::unknown(NodeId(id), format!("h{id}:1")) }
    }

    #[test]
    fn problems_are_in_the_notes() {
        let reachable =
            |id, reachable| Some(MemberStatus { reachable, ..status(id, State::STATE_UNSPECIFIED, 0) });
        let damaged = MemberStatus { damaged: true, ..status(4, State::FOLLOWER, 7) };
        let lost = MemberStatus { state_lost: true, ..status(6, State::FOLLOWER, 7) };
        let behind = MemberStatus { needs_snapshot: true, reachable: true, ..status(7, State::FOLLOWER, 7) };
        let mut silent = member(5, None, reachable(5, false));
        silent.silence = Some("connection refused".to_owned());
        let view = ClusterView {
            leader: Some(NodeId(2)),
            term: 7,
            members: vec![
                member(1, Some(status(1, State::LEADER, 6)), reachable(1, true)),
                member(2, Some(status(2, State::LEADER, 7)), None),
                member(3, Some(status(3, State::FOLLOWER, 7)), reachable(3, false)),
                member(4, Some(damaged), reachable(4, true)),
                silent,
                member(6, Some(lost), reachable(6, true)),
                member(7, Some(status(7, State::FOLLOWER, 7)), Some(behind)),
            ],
            silent: vec![("old:1".to_owned(), "no such host".to_owned())],
        };
        let text = Report::new(&view).text();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "server 2 leads in term 7");
        for (line, ending) in [
            (2, "considers itself the leader of an earlier term"),
            (3, "0s"),
            (4, "does not respond to the leader"),
            (5, "recovered the lost entries from the leader"),
            (6, "connection refused"),
            (7, "until it has installed a snapshot"),
            (8, "installs a snapshot: the entries that it needs are no longer in the log"),
            (9, "no answer from old:1: no such host"),
        ] {
            assert!(lines[line].ends_with(ending), "{text}");
        }
        assert!(lines[6].contains("no answer"), "{text}");
    }

    #[test]
    fn a_leader_that_cannot_be_asked_is_not_called_missing() {
        let headline = |state, away: &[u64]| {
            let away = away.iter().map(|id| (NodeId(*id), Away::default())).collect();
            let silent = MemberView { away, votes: true, ..member(2, None, None) };
            let members = vec![member(1, Some(status(1, state, 7)), None), silent];
            Report::new(&ClusterView { members, ..ClusterView::default() }).without_leader
        };
        assert_eq!(headline(State::FOLLOWER, &[]), "leader unknown: only followers answered");
        assert_eq!(headline(State::FOLLOWER, &[1]), "no leader");
        assert_eq!(headline(State::PRE_CANDIDATE, &[]), "no leader");
    }

    #[test]
    fn damaged_voters_that_prevent_an_election_are_named() {
        let note_of_first = |damaged_from| {
            let voter = |id| {
                let own = MemberStatus {
                    damaged: id >= damaged_from,
                    problem: "an election".to_owned(),
                    ..status(id, State::FOLLOWER, 7)
                };
                MemberView { votes: true, ..member(id, Some(own), None) }
            };
            let view = ClusterView { members: (1..=3).map(voter).collect(), ..ClusterView::default() };
            notes(&view.members[0], &view).join("; ")
        };
        assert_eq!(
            [3, 2].map(note_of_first),
            ["an election", "no leader can be elected: 2 of 3 voters have a damaged log"]
        );
    }

    #[test]
    fn a_nearly_full_disk_is_noted() {
        let noted = |disk_nearly_full| {
            let own = status(1, State::LEADER, 7);
            let (disk_free_bytes, disk_required_bytes) = (100 << 20, 300 << 20);
            let own = MemberStatus { disk_nearly_full, disk_free_bytes, disk_required_bytes, ..own };
            let members = vec![member(1, Some(own), None)];
            let view = ClusterView { leader: Some(NodeId(1)), term: 7, members, ..ClusterView::default() };
            notes(&view.members[0], &view).join("; ")
        };
        assert_eq!(noted(false), "");
        assert_eq!(noted(true), "disk nearly full: 100 MiB free, writes that need space require 300 MiB");
    }

    #[test]
    fn notes_say_why_servers_reject_each_other() {
        let away =
            |reason: &str, refused| [(NodeId(1), Away { ms: 1, reason: reason.to_owned(), refused })].into();
        let fine = member(1, Some(status(1, State::LEADER, 7)), None);
        let unready = MemberStatus { problem: "no majority".to_owned(), ..status(2, State::FOLLOWER, 7) };
        let view = ClusterView {
            leader: Some(NodeId(1)),
            term: 7,
            members: vec![
                fine,
                MemberView { away: away("refused: why", true), ..member(2, Some(unready), None) },
                MemberView { away: away("refused: lost its data", true), ..member(3, None, None) },
                MemberView { away: away("connection refused", false), ..member(4, None, None) },
                MemberView {
                    away: away("no such host", false),
                    ..member(5, Some(status(5, State::FOLLOWER, 7)), None)
                },
            ],
            silent: Vec::new(),
        };
        let noted: Vec<String> = view.members.iter().map(|member| notes(member, &view).join("; ")).collect();
        let expected = [
            "",
            "no majority",
            "server 1 has no connection to it: refused: lost its data",
            "",
            "server 1 has no connection to it: no such host",
        ];
        assert_eq!(noted, expected);
    }

    #[test]
    fn the_progress_of_lagging_servers_is_noted() {
        let notes = |own: MemberStatus| replication_notes(&own).join("; ");
        let copies = MemberStatus { copies_from: 1, copied_bytes: 5 << 20, ..MemberStatus::default() };
        assert_eq!(notes(copies.clone()), "has copied 5 MiB from server 1");
        let known = MemberStatus { copy_bytes: 9 << 20, ..copies };
        assert_eq!(notes(known), "has copied 5 of about 9 MiB from server 1");
        let keeps =
            MemberStatus { log_bytes: 900 << 20, log_kept_for: vec![2, 3], ..MemberStatus::default() };
        assert_eq!(notes(keeps), "keeps 900 MiB of log for servers 2, 3");
        assert_eq!(notes(MemberStatus { log_bytes: 9 << 20, ..MemberStatus::default() }), "");
    }

    #[test]
    fn certificates_that_expire_soon_are_noted() {
        let noted = |certificate_left_ms| {
            let own = MemberStatus { certificate_left_ms, ..status(1, State::LEADER, 7) };
            let members = vec![member(1, Some(own), None)];
            let view = ClusterView { leader: Some(NodeId(1)), term: 7, members, ..ClusterView::default() };
            notes(&view.members[0], &view).join("; ")
        };
        assert_eq!(noted(0), "");
        assert_eq!(noted(1), "its certificate or CA certificate has expired");
        assert_eq!(noted(12 * 86_400_000), "its certificate or CA certificate expires in 12d00h");
        assert_eq!(noted(31 * 86_400_000), "");
    }

    #[test]
    fn wrong_clocks_are_noted() {
        let own = |id, state, clock_ahead_ms| {
            let cluster_time_ahead_ms = -7_200_000;
            Some(MemberStatus { clock_ahead_ms, cluster_time_ahead_ms, ..status(id, state, 7) })
        };
        let members = vec![
            member(1, own(1, State::LEADER, 0), None),
            member(2, own(2, State::FOLLOWER, 86_400_000), None),
        ];
        let view = ClusterView { leader: Some(NodeId(1)), term: 7, members, ..ClusterView::default() };
        let cluster_time = "cluster time is 2h00m behind the servers' clocks: clients see wrong expiry times until it is \
                            corrected";
        assert_eq!(notes(&view.members[0], &view), [cluster_time]);
        assert_eq!(
            notes(&view.members[1], &view),
            ["its clock is 1d00h ahead of the others: synchronize it"]
        );
    }

    #[test]
    fn an_upgrade_in_progress_shows_the_level_and_the_older_servers() {
        let new = |id, state, feature_level| {
            let status = MemberStatus { feature_level, feature_level_understood: 2, ..status(id, state, 7) };
            member(id, Some(status), None)
        };
        let old = member(3, Some(status(3, State::FOLLOWER, 7)), None);
        let view =
            |members| ClusterView { leader: Some(NodeId(1)), term: 7, members, ..ClusterView::default() };
        let mixed = view(vec![new(1, State::LEADER, 1), new(2, State::FOLLOWER, 1), old]);
        let text = Report::new(&mixed).text();
        assert!(text.starts_with("server 1 leads in term 7, feature level 1\n"), "{text}");
        let noted: Vec<bool> =
            text.lines().skip(2).map(|line| line.contains("runs an older version")).collect();
        assert_eq!(noted, [false, false, true], "{text}");
        let upgraded = view(vec![new(1, State::LEADER, 2), new(3, State::FOLLOWER, 1)]);
        let text = Report::new(&upgraded).text();
        assert!(text.starts_with("server 1 leads in term 7, feature level 2\n"), "{text}");
        assert!(!text.contains("older"), "{text}");
    }

    #[test]
    fn explain_gives_the_reason_for_each_server() {
        let mut gone = member(2, None, None);
        gone.silence = Some("connection refused".to_owned());
        let reason = "the certificate has expired".to_owned();
        gone.away.insert(NodeId(1), Away { ms: 123_000, reason, refused: true });
        let view = ClusterView {
            leader: None,
            term: 4,
            members: vec![member(1, Some(status(1, State::FOLLOWER, 4)), None), gone],
            silent: vec![("old:1".to_owned(), "no such host".to_owned())],
        };
        let text = explain(&view);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(
            lines[1..],
            [
                "  server 1 at h1:1: responds, follower in term 4",
                "  server 2 at h2:1: connection refused; server 1 has not reached it for 2m03s (the certificate has expired)",
                "  old:1: no such host",
            ]
        );
        assert!(lines[0].starts_with("There is no leader"), "{text}");
    }
}
