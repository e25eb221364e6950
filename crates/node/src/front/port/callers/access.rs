//! Authenticates callers and decides which calls they may make.
//!
//! A connection is authenticated by its certificate; a request can carry a token instead. Either one determines the
//! rights, which the port's [`Directory`] knows.

use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use http::{HeaderMap, header};
use raftmap_state::{KeyRange, MapName, Scan, SessionId, locked};
use rustls::pki_types::CertificateDer;

use super::admission::Admission;
use super::connection_turns::ConnectionTurns;
use super::directory::{Authentication, Directory, Login, UserSource};
use super::sessions::Owner;
use crate::api::{Call, Code, Failure};
use crate::tls::identity::{IdentityError, Role};
use crate::users::Rights;

/// The service for cluster administration.
const CLUSTER_SERVICE: &str = "raftmap.v1.Cluster/";

/// The health service, for load balancers. It needs no authentication beyond the TLS handshake.
const HEALTH_SERVICE: &str = "grpc.health.v1.Health/";

/// The client that makes a request, identified by its connection or by a token in the request. Clones share their
/// state.
#[derive(Clone, Debug)]
pub(crate) struct Caller(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    address: SocketAddr,
    authentication: Authentication,
    directory: Arc<dyn Directory>,
    connection: Arc<OfConnection>,
    /// The last used session: the ID that the client knows, and the one that the cluster stores. Cached, since a client
    /// uses one session for a long time.
    session: Mutex<Option<(SessionId, SessionId)>>,
}

/// What all callers on one connection share.
#[derive(Debug, Default)]
struct OfConnection {
    /// Set once its certificate is no longer trusted.
    distrusted: AtomicBool,
    turns: ConnectionTurns,
}

impl Caller {
    /// The caller of a new connection, which has presented `chain`.
    pub(crate) fn new(
        address: SocketAddr,
        directory: &Arc<dyn Directory>,
        chain: Option<&[CertificateDer<'_>]>,
    ) -> Self {
        Self::of(address, directory.of_connection(chain), Arc::clone(directory), Arc::default())
    }

    fn of(
        address: SocketAddr,
        authentication: Authentication,
        directory: Arc<dyn Directory>,
        connection: Arc<OfConnection>,
    ) -> Self {
        Self(Arc::new(Inner { address, authentication, directory, connection, session: Mutex::default() }))
    }

    /// A caller without the required certificate. It gets a directory without users, so that no token can replace that.
    pub(crate) fn without_certificate(address: SocketAddr) -> Self {
        let authentication = Authentication::Rejected(IdentityError::NoCertificate);
        Self::of(address, authentication, Arc::new(Admission::Everyone), Arc::default())
    }

    /// [Identifies](Self::identify) the caller of `path` in raftmap's own API.
    ///
    /// # Errors
    /// Fails if the header `authorization` is malformed, or if its token is invalid.
    pub(crate) async fn of_request(
        &self,
        path: &str,
        headers: &HeaderMap,
        call: impl FnOnce() -> Call,
    ) -> Result<Self, Failure> {
        if path.starts_with(HEALTH_SERVICE) || self.0.directory.source().is_none() {
            return Ok(self.clone());
        }
        self.identify(token_in(headers)?, call).await
    }

    /// Identifies the caller of a request: by its token, else by the connection. If replicated users refuse the caller
    /// or ignore its token, this server may lag. It then catches up within `call`, and asks once more.
    ///
    /// A wrong token does not affect the connection, because a proxy sends requests of many clients on one. Guessing is
    /// hopeless: tokens have 256 random bits.
    ///
    /// # Errors
    /// Fails if the token is malformed, unknown or revoked.
    pub(crate) async fn identify(
        &self,
        token: Option<&str>,
        call: impl FnOnce() -> Call,
    ) -> Result<Self, Failure> {
        let directory = &self.0.directory;
        let find_holder = || token.map_or(Ok(None), |token| self.holder_of(token));
        let is_accepted = |holder: &Result<Option<Self>, Failure>| match holder {
            Ok(Some(holder)) => holder.rights().is_ok(),
            Ok(None) => token.is_none() && self.rights().is_ok(),
            Err(_) => false,
        };
        let mut holder = find_holder();
        if directory.source() == Some(UserSource::Log)
            && !is_accepted(&holder)
            && directory.catch_up(call()).await
        {
            holder = find_holder();
        }
        Ok(holder?.unwrap_or_else(|| self.clone()))
    }

    /// Like [`Self::identify`], for ports with an [`Admission`], which never lags.
    ///
    /// # Errors
    /// Fails if the token is malformed, unknown or revoked.
    pub(crate) fn with_token(&self, token: &str) -> Result<Self, Failure> {
        Ok(self.holder_of(token)?.unwrap_or_else(|| self.clone()))
    }

    /// `None`: tokens are ignored at present.
    fn holder_of(&self, token: &str) -> Result<Option<Self>, Failure> {
        let Inner { address, directory, connection, .. } = &*self.0;
        let holder = directory.of_token(token)?;
        Ok(holder.map(|holder| Self::of(*address, holder, Arc::clone(directory), Arc::clone(connection))))
    }

    /// The replicated user that the caller is, if any.
    pub(crate) fn login(&self) -> Option<&Login> {
        match &self.0.authentication {
            Authentication::Login(login) => Some(login),
            _ => None,
        }
    }

    /// Whether the caller has presented neither a certificate nor a token.
    pub(crate) fn is_anonymous(&self) -> bool {
        matches!(self.0.authentication, Authentication::Anonymous)
    }

    /// The turns of its connection.
    pub(crate) fn turns(&self) -> &ConnectionTurns {
        &self.0.connection.turns
    }

    /// The client's port number.
    pub(crate) fn port(&self) -> u16 {
        self.0.address.port()
    }

    /// Why the certificate was rejected, if it was.
    pub(crate) fn refusal(&self) -> Option<&IdentityError> {
        match &self.0.authentication {
            Authentication::Rejected(error) => Some(error),
            _ => None,
        }
    }

    /// The owner of the sessions that this caller opens.
    fn owner(&self) -> Owner<'_> {
        match &self.0.authentication {
            Authentication::Certificate(Role::Client(name))
            | Authentication::Token { name, .. }
            | Authentication::Login(Login { name, .. }) => Owner::Client(name),
            Authentication::Certificate(Role::Operator(name)) => Owner::Operator(name),
            Authentication::Certificate(Role::Node(_)) => Owner::Server,
            Authentication::Anonymous | Authentication::Rejected(_) => Owner::Anonymous,
        }
    }

    /// Stands for the user, alike at all servers and on all connections.
    pub(crate) fn user_number(&self) -> u64 {
        self.owner().stored(SessionId::random(0)).0
    }

    /// The ID under which the cluster stores the session that this caller knows as `public_id`.
    pub(crate) fn stored_session(&self, public_id: SessionId) -> SessionId {
        let mut session = locked(&self.0.session);
        match *session {
            Some((last_public_id, stored)) if last_public_id == public_id => stored,
            _ => session.insert((public_id, self.owner().stored(public_id))).1,
        }
    }

    /// Whether the server has a users file, so that callers may have different rights.
    pub(crate) fn has_users_file(&self) -> bool {
        self.0.directory.source() == Some(UserSource::File)
    }

    /// Whether the server has a user with this name.
    pub(crate) fn knows_user(&self, name: &str) -> bool {
        self.0.directory.has_user(name)
    }

    /// Marks the certificate of the connection as no longer trusted. Its running streams then fail.
    pub(crate) fn distrust(&self) {
        self.0.connection.distrusted.store(true, Ordering::Relaxed);
    }

    /// The current rights of the caller.
    ///
    /// # Errors
    /// Fails if the caller may do nothing at all.
    pub(crate) fn rights(&self) -> Result<Arc<Rights>, Failure> {
        let unauthenticated = |reason: String| Err(Failure::not_applied(Code::Unauthenticated, reason));
        let denied = |reason| Err(Failure::not_applied(Code::Denied, reason));
        if self.0.connection.distrusted.load(Ordering::Relaxed) {
            return unauthenticated("the certificate of this connection is no longer trusted".to_owned());
        }
        match &self.0.authentication {
            Authentication::Rejected(IdentityError::NoCertificate) => {
                unauthenticated("this server requires a client certificate".to_owned())
            }
            Authentication::Rejected(error) => denied(error.to_string()),
            caller => self.0.directory.rights(caller),
        }
    }

    /// Returns the caller's rights if it may make the call at `path` (`SERVICE/METHOD`). Cluster calls that the
    /// `.proto` file does not mark as free of side effects need an operator: they change the cluster or return all of
    /// its data.
    ///
    /// # Errors
    /// Fails if the caller is not authenticated, or lacks the right.
    pub(crate) fn check(&self, path: &str, side_effects: bool) -> Result<Arc<Rights>, Failure> {
        if path.starts_with(HEALTH_SERVICE) {
            return Ok(self.rights().unwrap_or_else(|_| Arc::new(Rights::none())));
        }
        let rights = self.rights()?;
        if !side_effects || !path.starts_with(CLUSTER_SERVICE) || rights.admin() {
            return Ok(rights);
        }
        let requirement = self.0.directory.admin_requirement(&self.0.authentication);
        Err(Failure::not_applied(Code::Denied, format!("{path} requires {requirement}")))
    }

    /// Checks that the caller may still read this range.
    ///
    /// # Errors
    /// Fails if the caller is not authenticated, or lacks the right.
    pub(crate) fn check_scan(&self, map: &MapName, range: &Scan) -> Result<(), Failure> {
        self.rights()?.in_map(map).check_scan(range)
    }

    /// Checks that the caller may still watch these ranges.
    ///
    /// # Errors
    /// Fails if the caller is not authenticated, or lacks the right.
    pub(crate) fn check_watch(&self, map: &MapName, ranges: &[KeyRange]) -> Result<(), Failure> {
        self.rights()?.in_map(map).check_watch(ranges)
    }

    /// Checks that the caller is still an operator.
    ///
    /// # Errors
    /// Fails if the caller is not authenticated, or lacks the right.
    pub(crate) fn check_admin(&self) -> Result<(), Failure> {
        if self.rights()?.admin() {
            return Ok(());
        }
        Err(Failure::not_applied(Code::Denied, "this client is no longer an operator"))
    }
}

/// The token of a request to raftmap's own API, if it has one.
fn token_in(headers: &HeaderMap) -> Result<Option<&str>, Failure> {
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    let Some(value) = values.next() else { return Ok(None) };
    // With several headers, one may come from a proxy, and must not be mistaken for the caller's own.
    let token = value.to_str().ok().and_then(bearer).filter(|_| values.next().is_none());
    let reason = "invalid authorization header: send exactly one, with `Bearer TOKEN`";
    token.map(Some).ok_or_else(|| Failure::not_applied(Code::Unauthenticated, reason))
}

/// Extracts the token from the header `authorization` (RFC 6750, section 2.1).
fn bearer(value: &str) -> Option<&str> {
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token.trim_start_matches(' '))
}

/// The role or user, and the address, for logs.
impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0.authentication {
            Authentication::Certificate(role) => write!(f, "{role} at {}", self.0.address),
            Authentication::Token { name, .. } | Authentication::Login(Login { name, .. }) => {
                write!(f, "user/{name} at {}", self.0.address)
            }
            Authentication::Anonymous | Authentication::Rejected(_) => {
                write!(f, "{}", self.0.address)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;
    use std::time::Instant;

    use futures::FutureExt;
    use futures::future::BoxFuture;
    use raftmap_raft::NodeId;
    use tokio::sync::watch;

    use super::*;
    use crate::tls::identity::ClusterName;
    use crate::users::{Token, Users};

    const GET: &str = "raftmap.v1.Map/Get";

    fn caller(authentication: Authentication) -> Caller {
        caller_with_users(None, authentication)
    }

    fn caller_with_users(
        users: Option<watch::Receiver<Arc<Users>>>,
        authentication: Authentication,
    ) -> Caller {
        let address = ([127, 0, 0, 1], 1).into();
        let admission = match (users, &authentication) {
            (Some(users), _) => Admission::Users { cluster: None, users },
            (None, Authentication::Anonymous) => Admission::Everyone,
            (None, _) => Admission::Certificates("ours".parse().unwrap()),
        };
        Caller::of(address, authentication, Arc::new(admission), Arc::default())
    }

    fn request(connection: &Caller, path: &str, headers: &HeaderMap) -> Result<Caller, Failure> {
        let call = || Call { request_id: String::new(), deadline: Instant::now(), trace: None };
        connection.of_request(path, headers, call).now_or_never().unwrap()
    }

    fn users(text: &str) -> watch::Sender<Arc<Users>> {
        watch::channel(Arc::new(Users::parse(text).unwrap())).0
    }

    fn with_token(text: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(header::AUTHORIZATION, text.parse().unwrap());
        headers
    }

    #[test]
    fn only_an_operator_changes_the_cluster() {
        let change = |authentication| caller(authentication).check("raftmap.v1.Cluster/RemoveMember", true);
        assert!(change(Authentication::Certificate(Role::Operator("ann".into()))).is_ok());
        for authentication in [
            Authentication::Certificate(Role::Client("c".into())),
            Authentication::Certificate(Role::Node(NodeId(1))),
            Authentication::Anonymous,
        ] {
            assert_eq!(change(authentication).unwrap_err().code, Code::Denied);
        }
    }

    #[test]
    fn every_certificate_of_the_cluster_gives_access_to_the_map() {
        for authentication in [
            Authentication::Certificate(Role::Client("c".into())),
            Authentication::Certificate(Role::Operator("o".into())),
            Authentication::Certificate(Role::Node(NodeId(1))),
            Authentication::Anonymous,
        ] {
            let caller = caller(authentication);
            assert!(
                caller
                    .check("raftmap.v1.Map/Put", true)
                    .unwrap()
                    .in_map(&MapName::default())
                    .write()
                    .contains(b"k")
            );
            assert!(caller.check("raftmap.v1.Cluster/Members", false).is_ok());
        }
    }

    #[test]
    fn a_caller_may_use_several_sessions_one_after_another() {
        let caller = caller(Authentication::Certificate(Role::Client("c".into())));
        for public_id in [4711, 4712, 4712, 4711].map(SessionId::random) {
            assert_eq!(caller.stored_session(public_id), caller.owner().stored(public_id));
        }
    }

    #[test]
    fn health_checks_need_no_authentication() {
        let theirs: ClusterName = "theirs".parse().unwrap();
        let other = IdentityError::OtherCluster { ours: "ours".parse().unwrap(), theirs };
        for authentication in [
            Authentication::Rejected(other),
            Authentication::Rejected(IdentityError::NoCertificate),
            Authentication::Anonymous,
        ] {
            assert!(caller(authentication).check("grpc.health.v1.Health/Check", true).is_ok());
        }
    }

    #[test]
    fn a_refusal_states_its_reason() {
        let ours: ClusterName = "ours".parse().unwrap();
        let theirs = "theirs".parse().unwrap();
        let other_cluster =
            caller(Authentication::Rejected(IdentityError::OtherCluster { theirs, ours: ours.clone() }));
        let failure = other_cluster.check("raftmap.v1.Map/Get", false).unwrap_err();
        assert_eq!(failure.code, Code::Denied);
        assert_eq!(failure.reason, "the certificate is for cluster theirs, this is cluster ours");

        let unauthenticated_caller = caller(Admission::Certificates(ours).of_connection(None));
        assert_eq!(
            unauthenticated_caller.check("raftmap.v1.Map/Get", false).unwrap_err().code,
            Code::Unauthenticated
        );
    }

    #[test]
    fn with_a_users_file_a_certificate_has_the_rights_of_its_user() {
        let sender = users("[roles.r]\nread = [\"a/\"]\nadmin = true\n[users.ann]\nroles = [\"r\"]");
        let caller_for = |authentication| caller_with_users(Some(sender.subscribe()), authentication);
        let ann = caller_for(Authentication::Certificate(Role::Client("ann".into())));
        let rights = ann.check("raftmap.v1.Cluster/Backup", true).unwrap();
        assert!(
            rights.in_map(&MapName::default()).read().contains(b"a/1")
                && !rights.in_map(&MapName::default()).write().contains(b"a/1")
        );
        let bob = caller_for(Authentication::Certificate(Role::Client("bob".into())));
        assert_eq!(bob.rights().unwrap_err().code, Code::Denied);
        assert_eq!(
            *caller_for(Authentication::Certificate(Role::Node(NodeId(1)))).rights().unwrap(),
            Rights::none()
        );
        assert_eq!(
            *caller_for(Authentication::Certificate(Role::Operator("o".into()))).rights().unwrap(),
            Rights::everything()
        );
        assert_eq!(caller_for(Authentication::Anonymous).rights().unwrap_err().code, Code::Unauthenticated);
    }

    #[test]
    fn a_token_is_valid_until_its_hash_is_removed() {
        let token = Token::generate("ann").unwrap();
        let text = |tokens: &str| {
            format!("[roles.r]\nread = [\"\"]\n[users.ann]\nroles = [\"r\"]\ntokens = [{tokens}]")
        };
        let sender = users(&text(&format!("\"{}\"", token.hash())));
        let connection = caller_with_users(Some(sender.subscribe()), Authentication::Anonymous);
        let headers = with_token(&format!("bearer {}", token.secret_text()));
        let ann = request(&connection, GET, &headers).unwrap();
        assert!(ann.rights().unwrap().in_map(&MapName::default()).read().contains(b"k"));
        assert_eq!(ann.to_string(), "user/ann at 127.0.0.1:1");
        assert_eq!(ann.check("raftmap.v1.Cluster/Backup", true).unwrap_err().code, Code::Denied);

        sender.send_replace(Arc::new(Users::parse(&text("")).unwrap()));
        assert_eq!(ann.rights().unwrap_err().code, Code::Unauthenticated);
        assert_eq!(request(&connection, GET, &headers).unwrap_err().code, Code::Unauthenticated);
    }

    #[test]
    fn a_wrong_token_fails_only_its_request_and_is_not_echoed() {
        let right = Token::generate("ann").unwrap();
        let sender = users(&format!("[users.ann]\nroles = []\ntokens = [\"{}\"]", right.hash()));
        let connection = caller_with_users(Some(sender.subscribe()), Authentication::Anonymous);
        let guesses = [
            "Basic YTpi".to_owned(),
            "Bearer raftmap~ann~x".to_owned(),
            format!("Bearer {}", Token::generate("ann").unwrap().secret_text()),
            format!("Bearer {}", Token::generate("bob").unwrap().secret_text()),
        ];
        for guess in guesses.iter().cycle().take(100) {
            let failure = request(&connection, GET, &with_token(guess)).unwrap_err();
            assert_eq!(failure.code, Code::Unauthenticated);
            assert!(!failure.reason.contains(guess), "{failure}");
        }
        let right = with_token(&format!("Bearer {}", right.secret_text()));
        assert!(request(&connection, GET, &right).is_ok());
    }

    /// Replicated users, whose tokens are their names. Without any, authentication is disabled.
    #[derive(Debug)]
    struct Lagging {
        applied: &'static [&'static str],
        committed: &'static [&'static str],
        catch_ups: AtomicUsize,
    }

    impl Lagging {
        fn users(&self) -> &[&str] {
            if self.catch_ups.load(Ordering::Relaxed) == 0 { self.applied } else { self.committed }
        }
    }

    fn login(name: &str) -> Authentication {
        Authentication::Login(Login { name: name.to_owned(), password_generation: None })
    }

    impl Directory for Lagging {
        fn source(&self) -> Option<UserSource> {
            Some(UserSource::Log)
        }

        fn of_connection(&self, chain: Option<&[CertificateDer<'_>]>) -> Authentication {
            chain.map_or(Authentication::Anonymous, |_| login("root"))
        }

        fn of_token(&self, token: &str) -> Result<Option<Authentication>, Failure> {
            self.rights(&login(token))?;
            Ok((!self.users().is_empty()).then(|| login(token)))
        }

        fn rights(&self, caller: &Authentication) -> Result<Arc<Rights>, Failure> {
            let is_user =
                matches!(caller, Authentication::Login(login) if self.users().contains(&&*login.name));
            let rights = (is_user || self.users().is_empty()).then(|| Arc::new(Rights::everything()));
            rights.ok_or_else(|| Failure::not_applied(Code::Unauthenticated, "no such user"))
        }

        fn admin_requirement(&self, _: &Authentication) -> String {
            String::new()
        }

        fn catch_up(&self, _: Call) -> BoxFuture<'_, bool> {
            self.catch_ups.fetch_add(1, Ordering::Relaxed);
            Box::pin(async { true })
        }
    }

    #[test]
    fn a_server_catches_up_once_before_it_refuses_a_caller_or_ignores_a_token() {
        let (disabled, root, both): (&[&str], &[&str], &[&str]) = (&[], &["root"], &["root", "ann"]);
        for case @ (applied, committed, has_certificate, token, expected) in [
            (both, both, false, Some("ann"), ("ann", 0)),
            (both, both, true, None, ("root", 0)),
            (disabled, disabled, false, None, ("anonymous", 0)),
            (root, both, false, Some("ann"), ("ann", 1)),
            (disabled, both, false, Some("ann"), ("ann", 1)),
            (disabled, both, true, Some("ann"), ("ann", 1)),
            (root, disabled, false, None, ("anonymous", 1)),
            (root, root, true, Some("ann"), ("refused", 1)),
            (root, root, false, None, ("refused", 1)),
        ] {
            let lagging = Arc::new(Lagging { applied, committed, catch_ups: AtomicUsize::new(0) });
            let directory: Arc<dyn Directory> = Arc::<Lagging>::clone(&lagging);
            let connection =
                Caller::new(([127, 0, 0, 1], 1).into(), &directory, has_certificate.then_some(&[][..]));
            let headers = token.map(|token| with_token(&format!("Bearer {token}"))).unwrap_or_default();
            let caller = request(&connection, GET, &headers).ok().filter(|caller| caller.rights().is_ok());
            let name =
                caller.as_ref().map_or("refused", |it| it.login().map_or("anonymous", |login| &login.name));
            assert_eq!((name, lagging.catch_ups.load(Ordering::Relaxed)), expected, "{case:?}");
        }
    }

    #[test]
    fn health_checks_ignore_tokens() {
        let sender = users("");
        let connection = caller_with_users(Some(sender.subscribe()), Authentication::Anonymous);
        let check = "grpc.health.v1.Health/Check";
        let caller = request(&connection, check, &with_token("Bearer raftmap~ann~x")).unwrap();
        assert_eq!(*caller.check(check, true).unwrap(), Rights::none());
    }

    #[test]
    fn an_untrusted_caller_has_no_rights() {
        let client = caller(Authentication::Certificate(Role::Client("c".into())));
        assert!(client.rights().is_ok());
        client.clone().distrust();
        assert_eq!(client.rights().unwrap_err().code, Code::Unauthenticated);
    }

    #[test]
    fn without_a_users_file_tokens_are_ignored() {
        let anyone = caller(Authentication::Anonymous);
        let same = request(&anyone, GET, &with_token("Bearer nonsense")).unwrap();
        assert_eq!(*same.rights().unwrap(), Rights::all_keys());
    }
}
