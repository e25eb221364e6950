//! Serves raftmap's API and another protocol on the same addresses, with one limit of connections. Installers of etcd
//! open no further port.

use std::io;
use std::sync::Arc;

use futures::future::join_all;
use http::{HeaderMap, Request, Response};
use hyper::body::Incoming;
use tokio_util::sync::CancellationToken;

use super::own_api::OwnApi;
use super::own_api::console::is_from_browser;
use super::own_api::gate::plain_http;
use super::port::callers::access::Caller;
use super::port::callers::directory::Directory;
use super::port::config::ClientPortConfig;
use super::port::connections::accept::Acceptor;
use super::port::http::handler::{AnyBody, Handler, Responding};
use super::port::http::http_server::{Entrance, HttpServer};
use super::port::http::http_service::{HttpService, ServiceHandler};
use super::port::http::takeover::Duplex;
use super::port::memory::stall::Stall;
use super::port::meters::Meters;
use crate::api::Failure;
use crate::listen::OpenPort;

/// How the paths of raftmap's calls start.
const OWN_PREFIXES: [&str; 2] = ["/raftmap.v1.", plain_http::PREFIX];

/// The open listeners. Dropping it closes them.
pub struct SharedPort(Vec<OpenPort>);

impl SharedPort {
    /// Serves `api`, and each entrance's service, until `stop` is cancelled. Needs a tokio runtime.
    ///
    /// # Errors
    /// Fails if a listener cannot be used.
    pub fn open<S: HttpService>(
        entrances: Vec<(Entrance, Arc<S>)>,
        directory: Arc<dyn Directory>,
        config: ClientPortConfig,
        api: OwnApi,
        stop: CancellationToken,
    ) -> io::Result<Self> {
        let (meters, config) = (Arc::new(Meters::new(config.audit.clone())), Arc::new(config));
        let Some((_, first)) = entrances.first() else { return Ok(Self(Vec::new())) };
        let first = ServiceHandler::new(Arc::clone(first), &config, &meters, &api.limits);
        let own = (api.start)(&config, &meters, &stop);
        let acceptor = Arc::new(Acceptor::new(directory, &config, meters));
        let open = |(entrance, service)| {
            let handler = Arc::new(ByPath { own: Arc::clone(&own), other: Arc::new(first.beside(service)) });
            HttpServer::new(Arc::clone(&acceptor), Arc::clone(&config), stop.clone(), handler).open(entrance)
        };
        entrances.into_iter().map(open).collect::<Result<_, _>>().map(Self)
    }

    /// Accepts no further connections, and returns once all are closed.
    pub async fn close(self) {
        join_all(self.0.into_iter().map(OpenPort::close)).await;
    }
}

struct ByPath<S> {
    own: Arc<dyn Handler>,
    other: Arc<ServiceHandler<S>>,
}

impl<S: HttpService> ByPath<S> {
    fn is_own(&self, request: &Request<Incoming>) -> bool {
        let has_own_path = OWN_PREFIXES.iter().any(|prefix| request.uri().path().starts_with(prefix));
        // The other service refuses browsers.
        has_own_path && !is_from_browser(request.headers()) && !self.other.service.refuses(request)
    }
}

impl<S: HttpService> Handler for ByPath<S> {
    fn handle(self: Arc<Self>, caller: Caller, request: Request<Incoming>, stall: Arc<Stall>) -> Responding {
        if self.is_own(&request) {
            Arc::clone(&self.own).handle(caller, request, stall)
        } else {
            Arc::clone(&self.other).handle(caller, request, stall)
        }
    }

    fn is_probe(&self, path: &str) -> bool {
        self.own.is_probe(path) || self.other.is_probe(path)
    }

    /// A page's GET to its own site has no header that marks a browser. Its POST has, which etcd's calls need.
    fn may_serve_a_page(&self, request: &Request<Incoming>) -> bool {
        self.is_own(request)
    }

    fn reject(&self, request: &HeaderMap, failure: &Failure) -> Response<AnyBody> {
        self.other.reject(request, failure)
    }

    fn adapt(&self, connection: Box<dyn Duplex>) -> Box<dyn Duplex> {
        self.other.adapt(connection)
    }
}
