//! The servers that the client knows, and which of them to use.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use raftmap_proto::v1::MembersResponse;
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;

use super::affinity::Verdict;
use super::cluster_mark::ClusterMark;
use super::connection::{Greeting, SLOW_CONNECT_TIMEOUT};
use super::endpoint::Endpoint;
use super::home::Home;
use super::link::Link;
use crate::retry::{Failed, Next};
use crate::security::Secured;

/// How many counts and scans can wait for their first result at once. Each needs one of the few snapshots that a server
/// shares among all its clients.
const OPENINGS_MAX: usize = 16;

/// The maximum number of reads in flight. Further ones wait before their first attempt, so that the wait does not count
/// towards its timeout.
pub(crate) const READS_MAX: usize = 4096;

/// The interval of periodic refreshes of the members.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// The refresh interval while a server cannot be reached, so that it is used again soon after it returns.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The refresh interval while the client is idle. It then asks one server only, and closes the connection again.
const IDLE_REFRESH_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// How long one server may take to return the members.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a refresh waits for slow servers. Responses that arrive later are still used.
const REFRESH_WAIT_MAX: Duration = Duration::from_millis(200);
/// The minimum time between two refreshes.
const REFRESH_PAUSE: Duration = Duration::from_millis(100);
/// The maximum number of members that the client uses. Further ones in a member list are ignored.
const SERVERS_MAX: usize = 64;

/// Which server to use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// The leader if it is known. Any other server forwards the request to it.
    Leader,
    /// Any server, by round robin.
    Any,
}

/// The settings of a network client.
pub(crate) struct Config {
    pub(crate) seeds: Vec<Endpoint>,
    /// `None`: connections are not secured.
    pub(crate) secured: Option<Arc<Secured>>,
    /// Whether to connect to members that are not among the seeds.
    pub(crate) discover: bool,
    /// After how long without a call the client closes its connections.
    pub(crate) idle_timeout: Duration,
}

/// The servers of a cluster.
pub(crate) struct Cluster {
    config: Config,
    home: Arc<Home>,
    servers: Mutex<Servers>,
    /// Permits for [`READS_MAX`] reads.
    pub(crate) reads: Semaphore,
    /// Permits for [`OPENINGS_MAX`] counts and scans.
    pub(crate) openings: Semaphore,
}

struct Servers {
    /// The client addresses of the members, by ID. They are merged from several responses, because a server may not
    /// know all of them.
    addresses: BTreeMap<u64, String>,
    /// The log index of the membership in `addresses`.
    membership_index: u64,
    /// First the members by ID, then seeds that are not members, then former members that are still connected.
    links: Vec<Arc<Link>>,
    /// How many of `links`, from the first, are preferred: the members, or all if no member is known.
    preferred: usize,
    leader: Option<Arc<Link>>,
    /// The leader of `term`, even if calls to it have failed since.
    leader_of_term: Option<Arc<Link>>,
    /// The latest term whose leader is known.
    term: u64,
    /// The round-robin position, for when the leader is not known.
    next_index: usize,
    /// When a call last used a server.
    last_used: Instant,
}

impl Cluster {
    pub(crate) fn new(config: Config) -> Self {
        let given = config.seeds.iter().map(|seed| seed.as_str().to_owned()).collect();
        let home = Home::new(given, config.secured.clone());
        let servers = Servers::new(&config, &home);
        Self {
            config,
            home,
            servers: Mutex::new(servers),
            reads: Semaphore::new(READS_MAX),
            openings: Semaphore::new(OPENINGS_MAX),
        }
    }

    fn servers(&self) -> MutexGuard<'_, Servers> {
        self.servers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn seeds(&self) -> &[Endpoint] {
        &self.config.seeds
    }

    pub(crate) fn mark(&self) -> ClusterMark {
        self.home.mark()
    }

    /// The given endpoints that lead to another cluster, if no server of the client's own cluster responds.
    pub(crate) fn foreign_endpoints(&self) -> Option<Vec<String>> {
        let links = self.servers().links.clone();
        if links.iter().any(|link| link.is_open() || !link.is_deprioritized()) {
            return None;
        }
        let foreign = links.iter().filter(|link| link.connection.is_foreign()).map(|link| link.server());
        let given: Vec<_> =
            foreign.filter(|server| self.home.affinity().is_given(server)).map(str::to_owned).collect();
        (!given.is_empty()).then_some(given)
    }

    /// Chooses a server. One that failed recently is only chosen if all did.
    pub(crate) fn pick(&self, target: Target) -> Arc<Link> {
        let mut servers = self.servers();
        servers.last_used = Instant::now();
        match (&servers.leader, target) {
            (Some(leader), Target::Leader) if !leader.is_deprioritized() => Arc::clone(leader),
            _ => servers.next(),
        }
    }

    /// Returns `link`, or another connected server if `link` takes too long to connect. This way, a newly learned
    /// address that is unreachable from here does not replace one that works.
    pub(crate) async fn reachable(&self, link: Arc<Link>, deadline: Instant) -> Arc<Link> {
        if self.other_open_link(&link).is_none() {
            // After an idle time, what is known of the members may be outdated.
            self.home.refresh_requested.notify_one();
            return link;
        }
        let until = deadline.min(Instant::now() + SLOW_CONNECT_TIMEOUT);
        let failed = match tokio::time::timeout_at(until, link.connection.channel_of_any_version()).await {
            Ok(Ok(_)) => return link,
            Ok(Err(failed)) => failed,
            Err(_) => Failed::not_sent(link.server(), "it takes too long to connect"),
        };
        match self.other_open_link(&link) {
            // A timeout of the whole call does not count against the server.
            Some(other) if Instant::now() < deadline => {
                self.record_failure(&link, &failed);
                other
            }
            _ => link,
        }
    }

    /// Another connected server, preferably one that has not failed recently.
    fn other_open_link(&self, link: &Arc<Link>) -> Option<Arc<Link>> {
        let servers = self.servers();
        let others = servers.links.iter().filter(|other| other.is_open() && !Arc::ptr_eq(other, link));
        others.min_by_key(|other| other.is_deprioritized()).cloned()
    }

    /// Updates the leader and deprioritizes the server after a failed attempt at `link`.
    pub(crate) fn record_failure(&self, link: &Arc<Link>, failed: &Failed) {
        let server_works = failed.next != Next::Elsewhere;
        if server_works && failed.leader.is_none() {
            return;
        }
        let mut servers = self.servers();
        if servers.leader.as_ref().is_some_and(|leader| Arc::ptr_eq(leader, link)) {
            servers.leader = None;
        }
        if !server_works {
            link.deprioritize();
        }
        // A leader hint has no term, so it is only used if nothing better is known.
        if servers.leader.is_none() {
            let hinted = failed.leader.as_deref().and_then(|hint| self.link_to(&servers, hint));
            servers.leader = hinted.filter(|hinted| !hinted.is_deprioritized());
        }
        drop(servers);
        self.home.refresh_requested.notify_one();
    }

    /// The link to `server`. Creates one if `discover` allows it.
    fn link_to(&self, servers: &Servers, server: &str) -> Option<Arc<Link>> {
        let endpoint = Endpoint::parse(server).ok()?;
        let mut known = servers.links.iter().chain(&servers.leader);
        if let Some(link) = known.find(|link| link.server() == endpoint.as_str()) {
            return Some(Arc::clone(link));
        }
        if !self.config.discover {
            return None;
        }
        Some(Link::start(endpoint, &self.home))
    }

    /// Updates the members and the leader from a response of the client's cluster, unless it is older than what is known.
    pub(crate) fn adopt(&self, response: &MembersResponse) {
        let mut servers = self.servers();
        let newer = response.membership_index >= servers.membership_index;
        if self.config.discover && newer && !response.members.is_empty() {
            self.adopt_members(&mut servers, response);
        }
        if response.term >= servers.term {
            let leader = response.members.iter().find(|member| member.leader);
            let leader = leader.and_then(|member| self.link_to(&servers, &member.client_address));
            // Of two responses with the same term, one may be from before the election was won.
            if leader.is_some() || response.term > servers.term {
                servers.leader.clone_from(&leader);
            }
            if let Some(leader) = leader {
                leader.connection.set_superseded(false);
                let previous = servers.leader_of_term.replace(Arc::clone(&leader));
                if let Some(previous) = previous.filter(|previous| !Arc::ptr_eq(previous, &leader)) {
                    previous.connection.set_superseded(true);
                }
            }
            servers.term = response.term;
        }
    }

    fn adopt_members(&self, servers: &mut Servers, response: &MembersResponse) {
        servers.membership_index = response.membership_index;
        servers.addresses.retain(|id, _| response.members.iter().any(|member| member.id == *id));
        for member in response.members.iter().take(SERVERS_MAX) {
            if let Ok(endpoint) = Endpoint::parse(&member.client_address) {
                servers.addresses.insert(member.id, endpoint.as_str().to_owned());
            }
        }
        let mut links: Vec<Arc<Link>> = Vec::new();
        let mut preferred = 0;
        let members = servers.addresses.values().map(|address| (1, address.as_str()));
        let seeds = self.config.seeds.iter().map(|seed| (0, seed.as_str()));
        for (prefer, server) in members.chain(seeds) {
            if links.iter().all(|link| link.server() != server) {
                links.extend(self.link_to(servers, server));
                preferred += prefer;
            }
        }
        // Keep former addresses while their connections work, because the new ones may be unreachable from here.
        for link in &servers.links {
            if link.is_open() && links.iter().all(|known| !Arc::ptr_eq(known, link)) {
                links.push(Arc::clone(link));
            }
        }
        // A server that was unknown until now may know of newer members.
        if links.iter().any(|link| servers.links.iter().all(|known| !Arc::ptr_eq(known, link))) {
            self.home.refresh_requested.notify_one();
        }
        servers.preferred = if preferred == 0 { links.len() } else { preferred };
        servers.links = links;
    }

    /// Requests the members from all servers, and adopts each response as it arrives.
    fn request_members(self: &Arc<Self>) -> JoinSet<Result<(), Failed>> {
        let links = self.servers().links.clone();
        links
            .into_iter()
            .map(|link| {
                let cluster = Arc::clone(self);
                async move { cluster.greet(&link).await.map(drop) }
            })
            .collect()
    }

    /// Waits until one server has responded. If none does, returns the failure of each.
    pub(crate) async fn reach(self: &Arc<Self>) -> Result<(), Vec<Failed>> {
        let mut requests = self.request_members();
        let mut failures = Vec::new();
        while let Some(response) = requests.join_next().await {
            match response {
                Ok(Ok(())) => {
                    requests.detach_all();
                    return Ok(());
                }
                Ok(Err(failed)) => failures.push(failed),
                Err(panicked) => failures.push(Failed::not_sent("", panicked.to_string())),
            }
        }
        Err(failures)
    }

    /// Refreshes the members when a call triggers it and at regular intervals, until the refresher is dropped.
    pub(crate) fn keep_fresh(self: &Arc<Self>) -> Refresher {
        Refresher(Mutex::new(self.home.runtime.handle().spawn(Arc::clone(self).refresh())))
    }

    async fn refresh(self: Arc<Self>) {
        loop {
            let last = Instant::now();
            let interval = match self.is_idle() {
                true => self.refresh_while_idle().await,
                false => self.refresh_from_all().await,
            };
            drop(tokio::time::timeout(interval, self.home.refresh_requested.notified()).await);
            tokio::time::sleep_until(last + REFRESH_PAUSE).await;
        }
    }

    /// Returns when to refresh the members again.
    async fn refresh_from_all(self: &Arc<Self>) -> Duration {
        // Failures are ignored: calls to the same server report them to their callers. Servers that do not respond
        // do not delay the others.
        let round = tokio::spawn(self.request_members().join_all());
        let _timed_out = tokio::time::timeout(REFRESH_WAIT_MAX, round).await;
        if !self.mark().is_certain() {
            // Learned addresses are not used until the identity is known.
            return REFRESH_PAUSE;
        }
        let are_all_open = self.servers().links.iter().all(|link| link.is_open());
        let interval = if are_all_open { REFRESH_INTERVAL } else { RETRY_INTERVAL };
        interval.min(self.config.idle_timeout)
    }

    fn is_idle(&self) -> bool {
        self.servers().last_used.elapsed() >= self.config.idle_timeout
    }

    /// Asks one server for the members, since all addresses of a cluster may change while a client is idle. Then closes
    /// the connections that no call uses. Returns when to refresh the members again.
    async fn refresh_while_idle(&self) -> Duration {
        let mut links = self.servers().links.clone();
        links.sort_by_key(|link| !link.is_open());
        for link in &links {
            if self.greet(link).await.is_ok_and(|greeting| greeting.verdict == Verdict::Own) {
                break;
            }
        }
        // A call may have been made meanwhile.
        if self.is_idle() {
            links.clone_from(&self.servers().links);
            for link in links {
                link.connection.release().await;
            }
        }
        IDLE_REFRESH_INTERVAL
    }

    /// Requests the members, and adopts them if the server belongs to the client's cluster.
    async fn greet(&self, link: &Link) -> Result<Greeting, Failed> {
        let greeting = link.greet(Instant::now() + REFRESH_TIMEOUT).await?;
        if greeting.verdict == Verdict::Own {
            self.adopt(&greeting.members);
        }
        Ok(greeting)
    }
}

/// Refreshes a client's view of the cluster until it is dropped.
pub(crate) struct Refresher(Mutex<JoinHandle<()>>);

impl Refresher {
    fn task(&self) -> MutexGuard<'_, JoinHandle<()>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the task again, if its runtime has shut down.
    pub(crate) fn restart_if_ended(&self, cluster: &Arc<Cluster>) {
        let mut task = self.task();
        if task.is_finished() {
            *task = cluster.home.runtime.handle().spawn(Arc::clone(cluster).refresh());
        }
    }
}

impl Drop for Refresher {
    fn drop(&mut self) {
        self.task().abort();
    }
}

impl Servers {
    /// Knows only the seeds.
    fn new(config: &Config, home: &Arc<Home>) -> Self {
        let mut links: Vec<Arc<Link>> = Vec::new();
        for seed in &config.seeds {
            if links.iter().all(|link| link.server() != seed.as_str()) {
                links.push(Link::start(seed.clone(), home));
            }
        }
        Self {
            addresses: BTreeMap::new(),
            membership_index: 0,
            preferred: links.len(),
            next_index: fastrand::usize(..links.len()),
            links,
            leader: None,
            leader_of_term: None,
            term: 0,
            last_used: Instant::now(),
        }
    }

    /// The next server by round robin that has not failed recently, preferably a member.
    fn next(&mut self) -> Arc<Link> {
        self.next_index = self.next_index.wrapping_add(1);
        let (preferred, others) = self.links.split_at(self.preferred);
        let next_of = |links: &[Arc<Link>]| {
            let (before, from) = links.split_at(self.next_index % links.len().max(1));
            from.iter().chain(before).find(|link| !link.is_deprioritized()).cloned()
        };
        let next = next_of(preferred).or_else(|| next_of(others));
        next.unwrap_or_else(|| Arc::clone(&self.links[self.next_index % self.links.len()]))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use raftmap_proto::v1::failure::Code;
    use raftmap_proto::v1::{Failure, Member};

    use super::*;

    fn cluster(seeds: &[&str], discover: bool) -> Cluster {
        let seeds = seeds.iter().map(|seed| Endpoint::parse(seed).unwrap()).collect();
        Cluster::new(Config { seeds, secured: None, discover, idle_timeout: Duration::MAX })
    }

    fn members(term: u64, index: u64, addresses: &[&str], leader: Option<&str>) -> MembersResponse {
        let member = |(position, address): (usize, &&str)| Member {
            id: position as u64 + 1,
            client_address: (*address).to_owned(),
            leader: leader == Some(*address),
            ..Member::default()
        };
        let members = addresses.iter().enumerate().map(member).collect();
        MembersResponse { term, membership_index: index, members, ..MembersResponse::default() }
    }

    fn known(cluster: &Cluster) -> Vec<String> {
        cluster.servers().links.iter().map(|link| link.server().to_owned()).collect()
    }

    fn leader(cluster: &Cluster) -> Option<String> {
        cluster.servers().leader.as_ref().map(|link| link.server().to_owned())
    }

    #[tokio::test]
    async fn newer_members_and_the_leader_of_the_latest_term_are_used() {
        let cluster = cluster(&["a:1"], true);
        cluster.adopt(&members(5, 20, &["b:1", "c:1"], Some("b:1")));
        assert_eq!(known(&cluster), ["b:1", "c:1", "a:1"]);
        assert_eq!(leader(&cluster).as_deref(), Some("b:1"));
        cluster.adopt(&members(4, 10, &["a:1"], Some("a:1")));
        assert_eq!(known(&cluster), ["b:1", "c:1", "a:1"], "an older list");
        assert_eq!(leader(&cluster).as_deref(), Some("b:1"), "a leader of an older term");
        cluster.adopt(&members(5, 20, &["b:1", "c:1"], None));
        assert_eq!(leader(&cluster).as_deref(), Some("b:1"), "from before the election of this term was won");
        cluster.adopt(&members(6, 20, &["b:1", "c:1"], None));
        assert_eq!(leader(&cluster), None, "a new term without a known leader");
    }

    #[tokio::test]
    async fn a_response_without_an_address_does_not_remove_it() {
        let cluster = cluster(&["a:1"], true);
        cluster.adopt(&members(1, 1, &["a:1", "b:1", "c:1"], None));
        cluster.adopt(&members(1, 1, &["a:1", "", "c:2"], None));
        assert_eq!(known(&cluster), ["a:1", "b:1", "c:2"]);
        cluster.adopt(&members(1, 1, &[], None));
        assert_eq!(known(&cluster), ["a:1", "b:1", "c:2"]);
        cluster.adopt(&members(1, 2, &["a:1", ""], None));
        assert_eq!(known(&cluster), ["a:1", "b:1"]);
    }

    #[tokio::test]
    async fn seeds_that_are_not_members_are_used_only_if_all_members_failed() {
        let cluster = cluster(&["proxy:1"], true);
        cluster.adopt(&members(1, 1, &["a:1", "b:1"], None));
        let picked: Vec<Arc<Link>> = (0..4).map(|_| cluster.pick(Target::Any)).collect();
        assert!(picked.iter().all(|link| link.server() != "proxy:1"));
        for link in &picked[..2] {
            cluster.record_failure(link, &Failed::not_sent(link.server(), "no route"));
        }
        assert_eq!(cluster.pick(Target::Any).server(), "proxy:1");
    }

    /// An address behind a firewall does not respond at all. While that lasts, other servers are preferred.
    #[tokio::test]
    async fn an_unreachable_leader_is_used_last() {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = socket.listen(0).unwrap();
        let unreachable_address = listener.local_addr().unwrap();
        let mut queue = Vec::new();
        while let Ok(connected) =
            tokio::time::timeout(SLOW_CONNECT_TIMEOUT, tokio::net::TcpStream::connect(unreachable_address))
                .await
        {
            queue.push(connected.unwrap());
        }
        let unreachable_address = unreachable_address.to_string();
        let cluster = cluster(&["a:1"], true);
        cluster.adopt(&members(1, 1, &[&unreachable_address], Some(&unreachable_address)));
        let link = cluster.pick(Target::Leader);
        assert_eq!(link.server(), unreachable_address);
        let connecting =
            tokio::spawn(async move { link.connection.channel_of_any_version().await.map(drop) });
        let others = async {
            while cluster.pick(Target::Leader).server() == unreachable_address {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), others).await.expect("another server is used");
        assert!(!connecting.is_finished(), "it still tries to connect");
    }

    #[tokio::test]
    async fn a_leader_hint_is_used_only_if_nothing_better_is_known() {
        let cluster = cluster(&["a:1", "b:1", "c:1"], true);
        let hint = |server: &str, leader: &str| {
            Failed::refused(
                server,
                Failure { code: Code::NO_LEADER.into(), leader: leader.to_owned(), ..Failure::default() },
            )
        };
        let a = Arc::clone(&cluster.servers().links[0]);
        cluster.record_failure(&a, &hint("a:1", "d:1"));
        assert_eq!(leader(&cluster).as_deref(), Some("d:1"));
        cluster.record_failure(&a, &hint("a:1", "b:1"));
        assert_eq!(
            leader(&cluster).as_deref(),
            Some("d:1"),
            "a late hint from a server that is not the leader"
        );
        let d = cluster.pick(Target::Leader);
        cluster.record_failure(&d, &hint("d:1", "a:1"));
        assert_eq!(leader(&cluster), None, "the hint names a server that failed a moment ago");
    }

    #[tokio::test]
    async fn new_servers_trigger_a_refresh() {
        let cluster = cluster(&["a:1"], true);
        cluster.adopt(&members(1, 1, &["a:1", "b:1"], None));
        assert!(cluster.home.refresh_requested.notified().now_or_never().is_some());
        cluster.adopt(&members(1, 1, &["a:1", "b:1"], None));
        assert!(cluster.home.refresh_requested.notified().now_or_never().is_none());
    }

    #[tokio::test]
    async fn a_link_stays_while_its_server_is_a_member() {
        let cluster = cluster(&["a:1"], true);
        let previous = Arc::clone(&cluster.servers().links[0]);
        cluster.adopt(&members(1, 1, &["b:1", "a:1"], None));
        assert!(
            Arc::ptr_eq(&previous, &cluster.servers().links[1]),
            "the link was replaced, and its connection with it"
        );
    }

    #[tokio::test]
    async fn without_discovery_only_the_seeds_are_used_and_one_of_them_may_lead() {
        let cluster = cluster(&["a:1", "b:1"], false);
        cluster.adopt(&members(1, 1, &["c:1"], Some("c:1")));
        assert_eq!((known(&cluster), leader(&cluster)), (vec!["a:1".to_owned(), "b:1".to_owned()], None));
        cluster.adopt(&members(1, 1, &["c:1", "b:1"], Some("b:1")));
        assert_eq!(leader(&cluster).as_deref(), Some("b:1"));
    }

    #[tokio::test]
    async fn invalid_and_excess_addresses_are_ignored() {
        let cluster = cluster(&["a:1"], true);
        let many: Vec<String> = (0..100).map(|n| format!("m{n}:1")).collect();
        let mut addresses = vec!["", "no port", "m0:1"];
        addresses.extend(many.iter().map(String::as_str));
        cluster.adopt(&members(1, 1, &addresses, Some("no port")));
        assert!(known(&cluster).len() <= SERVERS_MAX);
        assert_eq!(known(&cluster)[0], "m0:1");
        assert_eq!(leader(&cluster), None);
    }

    #[tokio::test]
    async fn a_failed_server_is_used_last() {
        let cluster = cluster(&["a:1", "b:1"], true);
        cluster.adopt(&members(1, 1, &["a:1", "b:1"], Some("a:1")));
        let first = cluster.pick(Target::Leader);
        assert_eq!(first.server(), "a:1");
        cluster.record_failure(&first, &Failed::lost("a:1", "the connection broke"));
        for _ in 0..3 {
            assert_eq!(cluster.pick(Target::Leader).server(), "b:1");
        }
        // Another server may still regard it as the leader.
        cluster.adopt(&members(1, 1, &["a:1", "b:1"], Some("a:1")));
        assert_eq!(cluster.pick(Target::Leader).server(), "b:1");
        cluster.record_failure(&cluster.pick(Target::Any), &Failed::lost("b:1", "the connection broke"));
        let picked: Vec<String> = (0..2).map(|_| cluster.pick(Target::Any).server().to_owned()).collect();
        assert!(picked.contains(&"a:1".to_owned()) && picked.contains(&"b:1".to_owned()), "{picked:?}");
    }

    #[tokio::test]
    async fn a_rejected_request_does_not_count_against_the_server() {
        let cluster = cluster(&["a:1", "b:1"], true);
        cluster.adopt(&members(1, 1, &["a:1", "b:1"], Some("a:1")));
        let invalid = Failure { code: Code::INVALID.into(), ..Failure::default() };
        cluster.record_failure(&cluster.pick(Target::Leader), &Failed::refused("a:1", invalid));
        assert_eq!(cluster.pick(Target::Leader).server(), "a:1");
    }
}
