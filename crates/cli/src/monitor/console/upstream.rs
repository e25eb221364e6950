//! The server to which the console forwards calls. If it fails, the next call goes to another member of its cluster.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Response, header};
use raftmap_client::{Client, HttpConnection, Security, explain_certificate_dates};
use raftmap_proto::v1::MembersResponse;
use tokio::sync::{Mutex, OnceCell};
use tokio::time::timeout;

const MEMBERS: &str = "/raftmap.v1.Cluster/Members";

/// How long a server may take to say which cluster it belongs to, and who its members are.
const IDENTITY_TIMEOUT: Duration = Duration::from_secs(2);

/// A server responds at the deadline of a call at the latest, so one that is later than this hangs. The page waits a
/// little longer, because a call that it has aborted shows nothing.
const GRACE: Duration = Duration::from_millis(300);

pub(super) struct Upstream {
    /// The addresses that the user gave.
    endpoints: Vec<String>,
    security: Security,
    route: Mutex<Route>,
    /// Decides which cluster the console stays with.
    client: OnceCell<Client>,
}

struct Route {
    /// The endpoints and the other members. The first is in use, or is tried next.
    addresses: VecDeque<String>,
    connection: Option<Arc<HttpConnection>>,
}

impl Route {
    fn move_on(&mut self) {
        self.connection = None;
        if let Some(failed) = self.addresses.pop_front() {
            self.addresses.push_back(failed);
        }
    }

    /// Takes the addresses from a response to `Cluster/Members`, unless it is an error.
    fn learn(&mut self, response: &Response<Bytes>, endpoints: &[String]) {
        let body = response.status().is_success().then(|| response.body());
        let Some(Ok(MembersResponse { members, .. })) = body.map(|body| serde_json::from_slice(body)) else {
            return;
        };
        let members: Vec<_> = members.into_iter().map(|member| member.client_address).collect();
        let in_use = self.addresses.front().cloned();
        self.addresses
            .retain(|it| endpoints.contains(it) || members.contains(it) || Some(it) == in_use.as_ref());
        for address in members {
            if !address.is_empty() && !self.addresses.contains(&address) {
                self.addresses.push_back(address);
            }
        }
    }
}

impl Upstream {
    pub(super) fn new(endpoints: Vec<String>, security: Security) -> Self {
        let route = Mutex::new(Route { addresses: endpoints.iter().cloned().collect(), connection: None });
        Self { endpoints, security, route, client: OnceCell::new() }
    }

    /// The URL scheme of the servers' client ports.
    pub(super) fn scheme(&self) -> &'static str {
        if matches!(self.security, Security::Tls(_)) { "https" } else { "http" }
    }

    /// Sends a call once. A failed call may have been processed, so the page decides whether to repeat it.
    pub(super) async fn post(
        &self,
        path: PathAndQuery,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<Response<Bytes>, String> {
        let connection = self.connection().await?;
        let lists_members = path.path() == MEMBERS;
        let limit = time_limit(&headers).unwrap_or(Duration::MAX);
        let response = timeout(limit, connection.post(path, headers, body)).await;
        let response = response.unwrap_or_else(|_| Err("the server has not responded in time".to_owned()));
        if response.is_ok() && !lists_members {
            return response;
        }
        let mut route = self.route.lock().await;
        // Calls to a failed server end one by one, and only the first may move on.
        if route.connection.as_ref().is_some_and(|in_use| Arc::ptr_eq(in_use, &connection)) {
            match &response {
                Ok(members) => route.learn(members, &self.endpoints),
                Err(_) => route.move_on(),
            }
        }
        response
    }

    /// Returns the open connection, or connects to the next server that can be reached.
    pub(super) async fn connection(&self) -> Result<Arc<HttpConnection>, String> {
        let mut route = self.route.lock().await;
        if let Some(open) = route.connection.as_ref().filter(|open| !open.is_closed()) {
            return Ok(Arc::clone(open));
        }
        let mut reasons = Vec::new();
        for address in route.addresses.clone() {
            match self.open(&address).await {
                Ok((opened, members)) => {
                    route.learn(&members, &self.endpoints);
                    return Ok(Arc::clone(route.connection.insert(Arc::new(opened))));
                }
                Err(reason) => reasons.push(format!("{address}: {reason}")),
            }
            route.move_on();
        }
        Err(reasons.join("\n"))
    }

    /// Connects to a server of the console's cluster, and asks it for the members.
    async fn open(&self, address: &str) -> Result<(HttpConnection, Response<Bytes>), String> {
        let connection = HttpConnection::open(address, &self.security).await.map_err(|error| {
            let error = error.to_string();
            explain_certificate_dates(&error, "the server's", "this machine's").unwrap_or(error)
        })?;
        let headers =
            HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
        let asking = connection.post(PathAndQuery::from_static(MEMBERS), headers, Bytes::from_static(b"{}"));
        let members =
            timeout(IDENTITY_TIMEOUT, asking).await.map_err(|_| "the server does not respond")??;
        match self.leads_elsewhere(address).await {
            Some(true) => {
                Err("this address leads to another cluster; to use that one, run the command again"
                    .to_owned())
            }
            // From here, the address of a member can lead anywhere, for example if an endpoint is a forwarded port.
            None if !self.endpoints.iter().any(|given| given == address) => {
                Err("the server does not say which cluster it belongs to".to_owned())
            }
            _ => Ok((connection, members)),
        }
    }

    /// Whether a server belongs to another cluster. `None`: it refuses or does not respond.
    async fn leads_elsewhere(&self, address: &str) -> Option<bool> {
        let builder = |endpoints: Vec<String>| {
            Client::builder(endpoints, self.security.clone()).timeout(IDENTITY_TIMEOUT)
        };
        let own = self.client.get_or_try_init(|| builder(self.endpoints.clone()).connect()).await.ok()?;
        let found = builder(vec![address.to_owned()]).discover(false).connect().await.ok()?.cluster_mark();
        if found.contradicts(&own.cluster_mark()) {
            // A call lets the client notice that its cluster was upgraded.
            let _unreachable = own.cluster_identity().await;
        }
        Some(found.contradicts(&own.cluster_mark()))
    }
}

/// How long a call may take, if the page has given it a deadline.
fn time_limit(headers: &HeaderMap) -> Option<Duration> {
    let ms = headers.get("connect-timeout-ms")?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_millis(ms).saturating_add(GRACE))
}
