//! The history of a cluster: request rates and events.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use raftmap_node::survey::{ClusterView, MemberView};

use crate::client::explain;
use crate::monitor::status;

/// For how many seconds rates are kept.
const HISTORY_SECONDS: usize = 120;
/// How many events are kept.
const EVENTS_MAX: usize = 200;
/// The shortest time over which a rate is measured.
const SECOND: Duration = Duration::from_secs(1);

/// A line in the list of events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Event {
    /// Time since the start.
    pub(crate) at: Duration,
    pub(crate) kind: Kind,
    pub(crate) text: String,
}

/// The kind of an event, which determines how it is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A good event, such as an election that succeeded.
    Good,
    /// An action of the user or an operator.
    Done,
    /// A problem.
    Bad,
}

/// The latest view of a cluster and its history.
#[derive(Debug)]
pub(crate) struct History {
    began: Instant,
    view: ClusterView,
    /// The last known condition of each member, as text.
    conditions: BTreeMap<u64, String>,
    /// The ID and term of the leader in the previous view.
    last_leader: Option<(u64, u64)>,
    counters: Counters,
    /// Requests per second of all servers together. The latest second is last.
    pub(crate) writes: VecDeque<u64>,
    pub(crate) reads: VecDeque<u64>,
    /// The events, the latest one last.
    pub(crate) events: VecDeque<Event>,
}

/// The request counters of the servers at the last measurement.
#[derive(Debug)]
struct Counters {
    at: Instant,
    /// The writes and reads of each server.
    by_server: BTreeMap<u64, (u64, u64)>,
}

impl History {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            began: now,
            view: ClusterView::default(),
            conditions: BTreeMap::new(),
            last_leader: None,
            counters: Counters { at: now, by_server: BTreeMap::new() },
            writes: VecDeque::new(),
            reads: VecDeque::new(),
            events: VecDeque::new(),
        }
    }

    /// The latest view of the cluster.
    pub(crate) fn view(&self) -> &ClusterView {
        &self.view
    }

    /// The time since the start.
    pub(crate) fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.began)
    }

    /// Adds an event.
    pub(crate) fn note(&mut self, now: Instant, kind: Kind, text: String) {
        let event = Event { at: self.age(now), kind, text };
        push_bounded(&mut self.events, EVENTS_MAX, event);
    }

    /// Updates the history with a new view of the cluster.
    pub(crate) fn update(&mut self, now: Instant, view: ClusterView) {
        self.update_rates(now, &view);
        self.compare_members(now, &view);
        self.compare_leader(now, &view);
        self.view = view;
    }

    fn update_rates(&mut self, now: Instant, view: &ClusterView) {
        let elapsed = now.saturating_duration_since(self.counters.at);
        if elapsed < SECOND {
            return;
        }
        let own = view.members.iter().filter_map(|member| member.own.as_ref());
        let by_server: BTreeMap<u64, (u64, u64)> =
            own.map(|own| (own.id, (own.writes_answered, own.reads_answered))).collect();
        let (mut writes, mut reads) = (0, 0);
        for (id, current) in &by_server {
            // A new server's counter has no previous value to compare with. A counter that is lower than before was
            // reset by a restart.
            let Some(before) = self.counters.by_server.get(id) else { continue };
            let since = |current: u64, before: u64| if current < before { current } else { current - before };
            writes += since(current.0, before.0);
            reads += since(current.1, before.1);
        }
        push_bounded(&mut self.writes, HISTORY_SECONDS, per_second(writes, elapsed));
        push_bounded(&mut self.reads, HISTORY_SECONDS, per_second(reads, elapsed));
        self.counters.at = now;
        // Keep the counters of servers that do not respond at the moment, to compare with later.
        self.counters.by_server.extend(by_server);
    }

    fn compare_members(&mut self, now: Instant, view: &ClusterView) {
        let is_first_view = self.conditions.is_empty();
        for member in &view.members {
            let (id, current) = (member.id.0, condition(member, view));
            let previous = self.conditions.insert(id, current.clone());
            match previous {
                None if !is_first_view => {
                    self.note(now, Kind::Good, format!("server {id} is a member: {current}"))
                }
                Some(previous) if previous != current => {
                    let kind =
                        if current == HEALTHY || current == "learner" { Kind::Good } else { Kind::Bad };
                    self.note(now, kind, format!("server {id}: {current}"));
                }
                _ => {}
            }
        }
        let gone: Vec<u64> = self
            .conditions
            .keys()
            .filter(|id| view.members.iter().all(|member| member.id.0 != **id))
            .copied()
            .collect();
        // If no server responded, the members are unknown.
        for id in gone.into_iter().filter(|_| !view.members.is_empty()) {
            self.conditions.remove(&id);
            self.note(now, Kind::Done, format!("server {id} was removed"));
        }
    }

    fn compare_leader(&mut self, now: Instant, view: &ClusterView) {
        // Without any response, the table has no rows that could give the reasons.
        for (address, reason) in view.silent.iter().filter(|_| view.members.is_empty()) {
            if self.view.silent.iter().all(|known| known.0 != *address) {
                self.note(now, Kind::Bad, format!("no answer from {address}: {reason}"));
            }
        }
        let leader = view.leader.map(|leader| (leader.0, view.leader_term()));
        if leader == self.last_leader {
            return;
        }
        match leader {
            Some((id, term)) => {
                let own = view
                    .members
                    .iter()
                    .find(|member| member.id.0 == id)
                    .and_then(|member| member.own.as_ref());
                let voters = own.map(|own| own.elected_by.clone()).unwrap_or_default();
                let votes = if voters.is_empty() {
                    String::new()
                } else {
                    format!(", with the votes of {}", listed(&voters))
                };
                self.note(now, Kind::Good, format!("server {id} leads in term {term}{votes}"));
            }
            None if !self.view.members.is_empty() => self.note(now, Kind::Bad, explain::without_leader(view)),
            None => {}
        }
        self.last_leader = leader;
    }
}

/// The condition of a member without problems.
const HEALTHY: &str = "responds";

/// The condition of a member in a few words. Details are left out, because each change of the text becomes an event.
fn condition(member: &MemberView, view: &ClusterView) -> String {
    match &member.own {
        None => "does not respond".to_owned(),
        Some(_) => match status::notes(member, view).first() {
            None => HEALTHY.to_owned(),
            Some(note) => note.split([':', ',']).next().unwrap_or(note).to_owned(),
        },
    }
}

/// Formats a list of IDs: `1`, `1 and 2`, `1, 2 and 3`.
fn listed(ids: &[u64]) -> String {
    let texts: Vec<String> = ids.iter().map(u64::to_string).collect();
    match texts.split_last() {
        Some((last, rest)) if !rest.is_empty() => format!("{} and {last}", rest.join(", ")),
        _ => texts.concat(),
    }
}

fn per_second(count: u64, elapsed: Duration) -> u64 {
    let us = elapsed.as_micros().max(1);
    u64::try_from(u128::from(count) * 1_000_000 / us).unwrap_or(u64::MAX)
}

/// Appends an item, and drops the oldest one if there are more than `max`.
pub(crate) fn push_bounded<T>(items: &mut VecDeque<T>, max: usize, item: T) {
    if items.len() == max {
        items.pop_front();
    }
    items.push_back(item);
}

#[cfg(test)]
mod tests {
    use raftmap_client::MemberStatus;
    use raftmap_proto::v1::member_status::State;
    use raftmap_raft::NodeId;

    use super::*;

    fn member(id: u64, state: State, writes: u64) -> MemberView {
        let elected_by = if state == State::LEADER { vec![1, 2] } else { Vec::new() };
        let own = MemberStatus {
            id,
            state: state.into(),
            term: 4,
            writes_answered: writes,
            elected_by,
            reachable: true,
            ..MemberStatus::default()
        };
        MemberView { own: Some(own), ..MemberView::unknown(NodeId(id), format!("h{id}:1")) }
    }

    fn view(members: Vec<MemberView>) -> ClusterView {
        let leader = members.iter().find(|member| member.says_leader()).map(|member| member.id);
        ClusterView { leader, term: 4, members, silent: Vec::new() }
    }

    fn texts(history: &History) -> Vec<&str> {
        history.events.iter().map(|event| event.text.as_str()).collect()
    }

    #[test]
    fn each_change_is_reported_once() {
        let began = Instant::now();
        let mut history = History::new(began);
        let both = || view(vec![member(1, State::LEADER, 0), member(2, State::FOLLOWER, 0)]);
        history.update(began, both());
        history.update(began, both());
        assert_eq!(texts(&history), ["server 1 leads in term 4, with the votes of 1 and 2"]);
        let mut silent = both();
        silent.members[0].own = None;
        silent.leader = None;
        history.update(began, silent.clone());
        history.update(began, silent);
        assert_eq!(texts(&history)[1..], ["server 1: does not respond", "no leader"]);
        history.update(began, view(vec![member(2, State::FOLLOWER, 0), member(3, State::FOLLOWER, 0)]));
        assert_eq!(texts(&history)[3..], ["server 3 is a member: responds", "server 1 was removed"]);
    }

    #[test]
    fn rates_include_all_servers_and_continue_after_a_restart() {
        let began = Instant::now();
        let mut history = History::new(began);
        let at = |seconds, counts: [u64; 2]| {
            let members = (1..).zip(counts).map(|(id, count)| member(id, State::FOLLOWER, count)).collect();
            (began + Duration::from_secs(seconds), view(members))
        };
        for (now, view) in [at(1, [1000, 50]), at(2, [1500, 50]), at(4, [10, 250])] {
            history.update(now, view);
        }
        assert_eq!(history.writes, [0, 500, 105]);
    }

    #[test]
    fn ids_are_listed_in_words() {
        assert_eq!([listed(&[1]), listed(&[1, 2]), listed(&[1, 2, 3])], ["1", "1 and 2", "1, 2 and 3"]);
    }
}
