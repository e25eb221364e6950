//! Determines the state of a cluster by combining the status reports of its servers.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, join_all};
use raftmap_client::{
    AccessRefusal, CLUSTER_HEADER, Client, ClusterMark, Lookup, MemberStatus, ReportedIdentity, Security,
    SetupError, SetupFailure, StatusResponse, connect_to_host,
};
use raftmap_proto::v1::SummaryResponse;
use raftmap_proto::v1::member::Role;
use raftmap_proto::v1::member_status::State;
use raftmap_raft::NodeId;
use raftmap_state::locked;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

/// The combined status of a cluster.
#[derive(Clone, Debug, Default)]
pub struct ClusterView {
    /// The leader. If several servers claim to lead, the one with the latest term.
    pub leader: Option<NodeId>,
    /// The latest known term; 0 if no server responded.
    pub term: u64,
    /// The members, by ID.
    pub members: Vec<MemberView>,
    /// Addresses that did not respond and belong to no known member, with the reasons.
    pub silent: Vec<(String, String)>,
}

impl ClusterView {
    /// The number of voters, and how many of them responded, as far as known.
    pub fn voters(&self) -> (usize, usize) {
        let voters = || self.members.iter().filter(|member| member.votes);
        (voters().count(), voters().filter(|member| member.own.is_some()).count())
    }

    /// How many committed entries a member has not applied, if that is known. It can take over once this is small.
    pub fn apply_lag(&self, member: &MemberView) -> Option<u64> {
        let leader = self.members.iter().find(|member| Some(member.id) == self.leader)?;
        member.unapplied(leader.own.as_ref()?)
    }

    /// The leader's term. Another server may know a later one. Without a leader, this is the latest known term.
    pub fn leader_term(&self) -> u64 {
        let leader = self.members.iter().find(|member| Some(member.id) == self.leader);
        leader.and_then(|leader| leader.own.as_ref()).map_or(self.term, |own| own.term)
    }
}

/// The combined status of a member.
#[derive(Clone, Debug)]
pub struct MemberView {
    /// Its ID.
    pub id: NodeId,
    /// Its client address (`host:port`).
    pub client_address: String,
    /// Its own status; `None` if it did not respond.
    pub own: Option<MemberStatus>,
    /// Why it did not respond.
    pub silence: Option<String>,
    /// Its status according to the leader; `None` if there is no leader, or if it is the leader.
    pub by_leader: Option<MemberStatus>,
    /// The servers that are not connected to it, and for how long.
    pub away: BTreeMap<NodeId, Away>,
    /// Whether it is a voter, according to any server.
    pub votes: bool,
}

/// How a server describes its missing connection to another one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Away {
    /// Duration, in milliseconds.
    pub ms: u64,
    /// The reason; empty if unknown.
    pub reason: String,
    /// Whether one side refused the other.
    pub refused: bool,
}

impl MemberView {
    /// A member of which only the address is known.
    pub fn unknown(id: NodeId, client_address: String) -> Self {
        Self {
            id,
            client_address,
            own: None,
            silence: None,
            by_leader: None,
            away: BTreeMap::new(),
            votes: false,
        }
    }

    /// Its last durable entry, according to itself or else to the leader.
    pub fn last_log_index(&self) -> Option<u64> {
        self.own.as_ref().or(self.known_by_leader()).map(|status| status.last_log_index)
    }

    /// How many entries of the leader's log it lacks, if the leader knows that.
    pub fn lag(&self) -> Option<u64> {
        self.known_by_leader().map(|status| status.lag)
    }

    /// See [`ClusterView::apply_lag`].
    fn unapplied(&self, leader: &MemberStatus) -> Option<u64> {
        // The statuses of two servers are from different moments, and either may be the later one.
        let applied =
            self.own.iter().chain(self.known_by_leader()).map(|status| status.applied_index).max()?;
        let is_known = self.own.is_some() || applied > 0;
        is_known.then(|| leader.commit_index.saturating_sub(applied))
    }

    fn known_by_leader(&self) -> Option<&MemberStatus> {
        self.by_leader.as_ref().filter(|status| crate::api::has_responded(status))
    }

    /// Whether it may have lost acknowledged entries. New servers are also marked as damaged by a leader.
    pub fn damaged(&self) -> bool {
        self.own.as_ref().or(self.by_leader.as_ref()).is_some_and(|status| status.damaged)
    }

    /// Whether it claims to be the leader.
    pub fn says_leader(&self) -> bool {
        self.own.as_ref().is_some_and(leads)
    }
}

/// Requests the status of the servers at `endpoints`, then of those that they report. `timeout` applies to each of
/// them.
pub async fn ask(endpoints: &[String], security: &Security, timeout: Duration) -> ClusterView {
    Survey::of(endpoints, security, timeout, timeout).await.view
}

/// The result of [`ask`], with what the commands need besides.
#[derive(Default)]
pub struct Survey {
    /// What the servers have said.
    pub view: ClusterView,
    /// The first refusal of access, with its text.
    pub refusal: Option<(AccessRefusal, String)>,
    /// The time that the slowest successful lookup took, and its address.
    pub slowest_lookup: Option<(Duration, String)>,
    /// For the members that have responded. Their own addresses may lead elsewhere.
    clients: BTreeMap<NodeId, Client>,
}

impl Survey {
    /// See [`ask`]. The `timeout` of a server begins once its name is looked up.
    pub async fn of(
        endpoints: &[String],
        security: &Security,
        timeout: Duration,
        lookup_timeout: Duration,
    ) -> Self {
        let ask = async |endpoint: &String| match look_up(endpoint, lookup_timeout).await {
            Ok(time) => {
                let answer = poll_unless_stopped(endpoint, security, timeout).await;
                ((endpoint.clone(), answer), Some((time, endpoint.clone())))
            }
            Err(reason) => ((endpoint.clone(), Err(Silence { reason, refusal: None })), None),
        };
        let mut asked: (Vec<_>, Vec<_>) = join_all(endpoints.iter().map(ask)).await.into_iter().unzip();
        let cluster = cluster_of(&asked.0, &ClusterMark::default());
        // Two rounds suffice, since every member knows the addresses of all others.
        let (_, learned) = Self::combine(&asked.0, &cluster);
        asked.extend(join_all(learned.iter().map(ask)).await);
        let (responses, lookups) = asked;
        Self { slowest_lookup: lookups.into_iter().flatten().max(), ..Self::combine(&responses, &cluster).0 }
    }

    /// Also returns the addresses of members that remain to be asked.
    fn combine(responses: &[Response], cluster: &ClusterMark) -> (Self, Vec<String>) {
        let (mut this, mut answers, mut silent) = (Self::default(), Vec::new(), Vec::new());
        for (endpoint, result) in responses {
            match result {
                Ok(answer) if answer.mark.contradicts(cluster) => {
                    silent.push((endpoint.clone(), "this address leads to another cluster".to_owned()));
                }
                Ok(Answer { status, client, .. }) => {
                    this.clients.insert(NodeId(status.answered_by), client.clone());
                    answers.push(status.clone());
                }
                Err(Silence { reason, refusal }) => {
                    this.refusal = this.refusal.or_else(|| Some(((*refusal)?, reason.clone())));
                    silent.push((endpoint.clone(), reason.clone()));
                }
            }
        }
        let asked: Vec<String> = responses.iter().map(|(endpoint, _)| endpoint.clone()).collect();
        (Self { view: combine(&answers, silent), ..this }, unasked(&answers, &asked))
    }

    /// Requests the summary of each member that has responded, at the address at which it has.
    pub async fn summaries(&self) -> BTreeMap<NodeId, SummaryResponse> {
        let summary = async |(id, client): (&NodeId, &Client)| Some((*id, client.summary().await.ok()?));
        join_all(self.clients.iter().map(summary)).await.into_iter().flatten().collect()
    }
}

/// Waits for the addresses of an endpoint, and returns how long that took.
async fn look_up(endpoint: &str, timeout: Duration) -> Result<Duration, String> {
    let began = Instant::now();
    // The client explains what is wrong with an invalid endpoint.
    if let Some(mut lookup) = Lookup::of_endpoint(endpoint) {
        lookup.addresses(timeout).await?;
    }
    Ok(began.elapsed())
}

/// A server that refuses connections is given no more time than this.
const STOPPED_AFTER: Duration = Duration::from_secs(2);

/// Polls a server once. Only one that may be slow gets all of a long `timeout`.
async fn poll_unless_stopped(
    endpoint: &str,
    security: &Security,
    timeout: Duration,
) -> Result<Answer, Silence> {
    let first = poll(&mut None, endpoint, security, timeout.min(STOPPED_AFTER)).await;
    let left = timeout.saturating_sub(STOPPED_AFTER);
    let may_answer = matches!(first, Err(Silence { refusal: None, .. })) && !left.is_zero();
    let Some(lookup) = may_answer.then(|| Lookup::of_endpoint(endpoint)).flatten() else { return first };
    let refused = async {
        if connect_to_host(lookup, 0, left).await.is_ok() {
            std::future::pending().await
        }
    };
    let mut client = None;
    tokio::select! {
        () = refused => first,
        second = poll(&mut client, endpoint, security, left) => second,
    }
}

/// The cluster that most of the `given` endpoints lead to. A tie goes to the one `before`, then to the first endpoint.
fn cluster_of(given: &[Response], before: &ClusterMark) -> ClusterMark {
    let answers = given.iter().filter_map(|(_, result)| result.as_ref().ok());
    let marks = answers.map(|answer| &answer.mark).filter(|mark| mark.is_certain());
    let votes = |mark| marks.clone().filter(|other| !other.contradicts(mark)).count();
    marks
        .clone()
        .min_by_key(|mark| (Reverse(votes(*mark)), mark.contradicts(before)))
        .unwrap_or(before)
        .clone()
}

/// An address, and what came from it.
type Response = (String, Result<Answer, Silence>);

#[derive(Clone)]
struct Answer {
    status: StatusResponse,
    mark: ClusterMark,
    client: Client,
}

/// Why a server gave no status.
#[derive(Clone)]
struct Silence {
    reason: String,
    refusal: Option<AccessRefusal>,
}

/// Monitors a cluster: polls each server independently, over a persistent connection. It stops on drop.
pub struct Watch {
    security: Security,
    every: Duration,
    timeout: Duration,
    responses: Arc<Mutex<Responses>>,
    tasks: JoinSet<()>,
    watched: Vec<String>,
    /// Those of `watched` that were not learned.
    given: Vec<String>,
    cluster: ClusterMark,
}

/// The last response of each server, by address.
type Responses = BTreeMap<String, Result<Answer, Silence>>;

impl Watch {
    /// Monitors the servers at `endpoints`, and polls each one at the interval `every`. Call it within a tokio runtime.
    pub fn start(endpoints: &[String], security: Security, every: Duration) -> Self {
        Self::with_timeout(endpoints, security, every, None)
    }

    /// Like [`Self::start`], with a time limit for each poll other than the default.
    pub fn with_timeout(
        endpoints: &[String],
        security: Security,
        every: Duration,
        timeout: Option<Duration>,
    ) -> Self {
        let mut this = Self {
            security,
            every,
            timeout: timeout.unwrap_or(WATCH_TIMEOUT),
            responses: Arc::default(),
            tasks: JoinSet::new(),
            watched: Vec::new(),
            given: Vec::new(),
            cluster: ClusterMark::default(),
        };
        endpoints.iter().for_each(|endpoint| this.watch(endpoint.clone()));
        this
    }

    fn watch(&mut self, endpoint: String) {
        if !self.given.contains(&endpoint) {
            self.given.push(endpoint.clone());
        }
        self.start_polling(endpoint);
    }

    fn start_polling(&mut self, endpoint: String) {
        if self.watched.contains(&endpoint) {
            return;
        }
        self.watched.push(endpoint.clone());
        let (security, every, responses) = (self.security.clone(), self.every, Arc::clone(&self.responses));
        let timeout = self.timeout;
        self.tasks.spawn(async move {
            let mut client = None;
            let mut ticks = tokio::time::interval(every);
            // Missed polls of an unreachable server are not repeated.
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                ticks.tick().await;
                let answer = poll(&mut client, &endpoint, &security, timeout).await;
                locked(&responses).insert(endpoint.clone(), answer);
            }
        });
    }

    /// Returns the latest combined status. Newly reported members are monitored from then on.
    pub fn view(&mut self) -> ClusterView {
        self.survey().view
    }

    /// Like [`Self::view`].
    pub fn survey(&mut self) -> Survey {
        let responses: Vec<Response> = locked(&self.responses).clone().into_iter().collect();
        let given =
            self.given.iter().filter_map(|given| responses.iter().find(|(endpoint, _)| endpoint == given));
        self.cluster = cluster_of(&given.cloned().collect::<Vec<_>>(), &self.cluster);
        let (survey, learned) = Survey::combine(&responses, &self.cluster);
        learned.into_iter().for_each(|address| self.start_polling(address));
        survey
    }
}

/// Time limit for the response to a poll.
const WATCH_TIMEOUT: Duration = Duration::from_secs(1);

fn poll<'a>(
    kept: &'a mut Option<Client>,
    endpoint: &'a str,
    security: &'a Security,
    timeout: Duration,
) -> BoxFuture<'a, Result<Answer, Silence>> {
    Box::pin(async move {
        let client = match kept {
            Some(client) => client.clone(),
            None => kept.insert(connect(endpoint, security, timeout).await?).clone(),
        };
        let status = async {
            // After an upgrade, the identity must be known of all servers at once.
            if client.cluster_mark().identity == ReportedIdentity::Absent {
                client.cluster_identity().await?;
            }
            client.status().await
        };
        let status = status.await.map_err(|error| {
            // A client stays with its cluster, but a monitor shows the one that `cluster_of` chooses.
            if error.cause().field == CLUSTER_HEADER {
                *kept = None;
            }
            Silence { reason: error.cause().to_string(), refusal: AccessRefusal::of(error.cause()) }
        })?;
        Ok(Answer { status, mark: client.cluster_mark(), client })
    })
}

/// Connects to a single server.
async fn connect(endpoint: &str, security: &Security, timeout: Duration) -> Result<Client, Silence> {
    let builder = Client::builder([endpoint], security.clone()).discover(false).timeout(timeout);
    builder.connect_or_explain().await.map_err(|SetupFailure { error, refusal }| match error {
        SetupError::Unreachable(reason) => Silence { reason, refusal },
        error => Silence { reason: error.to_string(), refusal },
    })
}

/// The addresses of members that have not responded and were not asked at that address.
fn unasked(answers: &[StatusResponse], asked: &[String]) -> Vec<String> {
    let mut addresses: Vec<String> = answers
        .iter()
        .flat_map(|answer| &answer.members)
        .filter(|member| answers.iter().all(|answer| answer.answered_by != member.id))
        .map(|member| member.client_address.clone())
        .filter(|address| !address.is_empty() && !asked.contains(address))
        .collect();
    addresses.sort();
    addresses.dedup();
    addresses
}

fn leads(status: &MemberStatus) -> bool {
    status.state == State::LEADER
}

/// A server's own status in its response.
fn own(answer: &StatusResponse) -> Option<&MemberStatus> {
    answer.members.iter().find(|member| member.id == answer.answered_by)
}

/// Combines the responses of all servers.
fn combine(answers: &[StatusResponse], mut silent: Vec<(String, String)>) -> ClusterView {
    let leader_answer = answers
        .iter()
        .filter(|answer| own(answer).is_some_and(leads))
        .max_by_key(|answer| own(answer).map(|status| status.term));
    let leader = leader_answer.map(|answer| NodeId(answer.answered_by));
    let mut members = BTreeMap::new();
    for status in answers.iter().flat_map(|answer| &answer.members) {
        members
            .entry(status.id)
            .or_insert_with(|| MemberView::unknown(NodeId(status.id), status.client_address.clone()));
    }
    for answer in answers {
        for status in &answer.members {
            let Some(member) = members.get_mut(&status.id) else { continue };
            member.votes |= status.role == Role::VOTER;
            if status.away_ms > 0 {
                let (reason, refused) = (status.problem.clone(), status.refused);
                member.away.insert(NodeId(answer.answered_by), Away { ms: status.away_ms, reason, refused });
            }
        }
    }
    for status in answers.iter().filter_map(own) {
        if let Some(member) = members.get_mut(&status.id) {
            member.own = Some(status.clone());
        }
    }
    for member in members.values_mut() {
        if leader.is_some_and(|leader| leader != member.id) {
            let reported =
                leader_answer.and_then(|answer| answer.members.iter().find(|m| m.id == member.id.0));
            member.by_leader = reported.cloned();
        }
        if let Some(index) = silent.iter().position(|(address, _)| *address == member.client_address) {
            member.silence = Some(silent.swap_remove(index).1);
        }
    }
    let term = answers.iter().filter_map(own).map(|status| status.term).max().unwrap_or_default();
    ClusterView { leader, term, members: members.into_values().collect(), silent }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(id: u64, state: State, term: u64) -> MemberStatus {
        MemberStatus {
            id,
            client_address: format!("h{id}:1"),
            state: state.into(),
            term,
            ..MemberStatus::default()
        }
    }

    /// The response of server `by` about three members.
    fn answer(by: u64, state: State, term: u64) -> StatusResponse {
        let members = (1..=3).map(|id| match id == by {
            true => status(id, state, term),
            false => MemberStatus { lag: 10 * by + id, ..status(id, State::STATE_UNSPECIFIED, 0) },
        });
        StatusResponse { answered_by: by, members: members.collect(), ..StatusResponse::default() }
    }

    #[test]
    fn the_leader_with_the_latest_term_is_reported() {
        let answers =
            [answer(1, State::LEADER, 3), answer(2, State::LEADER, 4), answer(3, State::FOLLOWER, 4)];
        let view = combine(&answers, Vec::new());
        assert_eq!((view.leader, view.term), (Some(NodeId(2)), 4));
        assert!(view.members[0].says_leader() && !view.members[2].says_leader());
        let lags: Vec<_> = view.members.iter().map(|m| m.by_leader.as_ref().map(|s| s.lag)).collect();
        assert_eq!(lags, [Some(21), None, Some(23)]);
    }

    #[test]
    fn the_lag_of_a_member_that_has_never_responded_to_the_leader_is_unknown() {
        let mut by_leader = answer(1, State::LEADER, 3);
        by_leader.members[1].last_log_index = 5;
        let view = combine(&[by_leader], Vec::new());
        assert_eq!([view.members[1].lag(), view.members[2].lag()], [Some(12), None]);
    }

    #[test]
    fn a_member_that_does_not_respond_is_listed_with_the_reason() {
        let answers = [answer(1, State::FOLLOWER, 2), answer(3, State::FOLLOWER, 2)];
        let silent = vec![("h2:1".to_owned(), "refused".to_owned()), ("old:1".to_owned(), "gone".to_owned())];
        let view = combine(&answers, silent);
        assert_eq!(view.leader, None);
        assert!(view.members[1].own.is_none());
        assert_eq!(view.members[1].silence.as_deref(), Some("refused"));
        assert_eq!(view.silent, [("old:1".to_owned(), "gone".to_owned())]);
    }

    #[test]
    fn members_are_asked_at_the_addresses_that_others_report() {
        let answers = [answer(1, State::FOLLOWER, 2)];
        assert_eq!(unasked(&answers, &["h1:1".to_owned(), "h3:1".to_owned()]), ["h2:1"]);
        assert_eq!(unasked(&answers, &["other-name-of-h1:1".to_owned()]), ["h2:1", "h3:1"]);
    }
}
