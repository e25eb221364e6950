//! Describes the state of servers in words.

use raftmap_client::MemberStatus;
use raftmap_node::node::LOST_MAJORITY;
use raftmap_node::survey::{Away, ClusterView};
use raftmap_proto::v1::member_status::State;
use raftmap_raft::NodeId;

/// What a cluster that [`is_forming`] waits for.
pub(crate) const FORMATION: &str =
    "a new cluster needs all its initial members to run and be connected once, and then a majority is enough";

/// Whether only new servers responded, and one of them is an initial member. A server that joins is new, too.
pub(crate) fn is_forming(view: &ClusterView) -> bool {
    let has_voter = view.members.iter().any(|member| member.votes && member.own.is_some());
    has_voter && own_statuses(view).all(|own| own.is_new)
}

/// Why there may be a leader, although no server that has responded leads.
pub(crate) fn why_leader_is_unknown(view: &ClusterView) -> Option<&'static str> {
    if own_statuses(view).next().is_none() {
        return Some("no server answered");
    }
    let may_follow_a_silent_one = |own: &MemberStatus| {
        let mut silent = view.members.iter().filter(|member| member.votes && member.own.is_none());
        own.state == State::FOLLOWER
            && !own.is_new
            && own.problem.is_empty()
            && silent.any(|member| !member.away.contains_key(&NodeId(own.id)))
    };
    own_statuses(view).any(may_follow_a_silent_one).then_some("only followers answered")
}

/// What to show in place of the leader.
pub(crate) fn without_leader(view: &ClusterView) -> String {
    why_leader_is_unknown(view).map_or_else(|| "no leader".to_owned(), |why| format!("leader unknown: {why}"))
}

/// The state of each server, one per line. It explains why a request got no response.
pub(crate) fn explain(view: &ClusterView) -> String {
    let mut lines = vec![match view.leader {
        Some(leader) => format!("Server {leader} now leads in term {}:", view.term),
        None if own_statuses(view).next().is_none() => "No server answered:".to_owned(),
        None if why_leader_is_unknown(view).is_some() => "Only followers answered:".to_owned(),
        None if is_forming(view) => format!("There is no leader; {FORMATION}:"),
        None => "There is no leader; a majority of these servers must run and be connected:".to_owned(),
    }];
    for member in &view.members {
        let state = match &member.own {
            Some(own) if own.is_new => "responds, is new and does not vote yet".to_owned(),
            Some(own) => format!("responds, {} in term {}", role(own), own.term),
            None => member.silence.clone().unwrap_or_else(|| "was not asked".to_owned()),
        };
        let away = member.away.iter().map(|(from, away)| {
            format!("; server {from} has not reached it for {}{}", uptime(away.ms), why(away))
        });
        lines.push(format!(
            "  server {} at {}: {state}{}",
            member.id,
            member.client_address,
            away.collect::<String>()
        ));
    }
    lines.extend(view.silent.iter().map(|(address, reason)| format!("  {address}: {reason}")));
    let (voters, responding) = view.voters();
    let has_no_leader = view.leader.is_none() && why_leader_is_unknown(view).is_none();
    if has_no_leader && (1..=voters / 2).contains(&responding) && !is_forming(view) {
        lines.push(format!("{LOST_MAJORITY}."));
    }
    lines.join("\n")
}

pub(crate) fn role(status: &MemberStatus) -> &'static str {
    match status.state.as_known() {
        Some(State::LEADER) => "leader",
        Some(State::FOLLOWER) => "follower",
        Some(State::CANDIDATE) => "candidate",
        Some(State::PRE_CANDIDATE) => "pre-candidate",
        Some(State::STATE_UNSPECIFIED) | None => "unknown",
    }
}

pub(crate) fn own_statuses(view: &ClusterView) -> impl Iterator<Item = &MemberStatus> {
    view.members.iter().filter_map(|member| member.own.as_ref())
}

fn why(away: &Away) -> String {
    if away.reason.is_empty() { String::new() } else { format!(" ({})", away.reason) }
}

pub(crate) fn uptime(ms: u64) -> String {
    let seconds = ms / 1000;
    match (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60, seconds % 60) {
        (0, 0, 0, seconds) => format!("{seconds}s"),
        (0, 0, minutes, seconds) => format!("{minutes}m{seconds:02}s"),
        (0, hours, minutes, _) => format!("{hours}h{minutes:02}m"),
        (days, hours, ..) => format!("{days}d{hours:02}h"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uptimes_are_short() {
        let texts = [0, 59_999, 60_000, 3_600_000, 90_000_000].map(uptime);
        assert_eq!(texts, ["0s", "59s", "1m00s", "1h00m", "1d01h"]);
    }
}
