//! Authenticates callers and decides which calls they may make.
//!
//! A connection is authenticated by its certificate; a request can carry a token instead. Either one determines the
//! rights ([`crate::users`]). Without a users file, a certificate of the cluster gives access to all maps.

use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Instant;

use http::{HeaderMap, header};
use raftmap_state::{KeyRange, MapName, Scan, SessionId};
use rustls::pki_types::CertificateDer;
use tokio::sync::watch;

use super::directory::{Directory, Login};
use super::sessions::Owner;
use crate::api::{Call, Code, Failure};
use crate::tls::identity::{ClusterName, Identity, IdentityError, Role};
use crate::users::{Rights, Token, TokenHash, Users};

/// The service for cluster administration.
const CLUSTER_SERVICE: &str = "raftmap.v1.Cluster/";

/// The health service, for load balancers. It needs no authentication beyond the TLS handshake.
const HEALTH_SERVICE: &str = "grpc.health.v1.Health/";

// The most common rights, allocated once, because they are needed for each message.
static EVERYTHING: LazyLock<Arc<Rights>> = LazyLock::new(|| Arc::new(Rights::everything()));
static ALL_KEYS: LazyLock<Arc<Rights>> = LazyLock::new(|| Arc::new(Rights::all_keys()));

/// Which clients the port admits.
#[derive(Clone, Debug)]
pub enum Admission {
    /// Clients with a certificate of this cluster.
    Certificates(ClusterName),
    /// All clients, without authentication (`--client-auth none`, `--insecure`).
    Everyone,
    /// The users of a users file, each with its own rights, and operators.
    Users {
        /// The cluster whose certificates authenticate users, by name. `None`: only tokens do.
        cluster: Option<ClusterName>,
        /// The current users.
        users: watch::Receiver<Arc<Users>>,
    },
}

impl Admission {
    fn users(&self) -> Option<&watch::Receiver<Arc<Users>>> {
        match self {
            Self::Users { users, .. } => Some(users),
            Self::Certificates(_) | Self::Everyone => None,
        }
    }

    fn authentication(&self, chain: Option<&[CertificateDer<'_>]>) -> Authentication {
        let cluster = match self {
            Self::Everyone => return Authentication::NotRequired,
            Self::Users { cluster: None, .. } => return Authentication::Missing,
            Self::Users { cluster: Some(_), .. } if chain.is_none() => return Authentication::Missing,
            Self::Certificates(cluster) | Self::Users { cluster: Some(cluster), .. } => cluster,
        };
        match Identity::of_peer(chain, cluster) {
            Ok(identity) => Authentication::Certificate(identity.role),
            Err(error) => Authentication::Rejected(error),
        }
    }
}

/// Where the users of a port come from.
pub(super) enum Admits {
    Own(Admission),
    Directory(Arc<dyn Directory>),
}

impl Admits {
    /// The caller of a new connection, which has presented `chain`.
    pub(super) fn caller(&self, address: SocketAddr, chain: Option<&[CertificateDer<'_>]>) -> Caller {
        match self {
            Self::Own(admission) => Caller::new(address, admission, chain),
            Self::Directory(directory) => {
                let login = chain.and_then(|chain| directory.of_certificate(chain.first()?));
                Caller::of(
                    address,
                    Authentication::InDirectory(Arc::clone(directory), login),
                    None,
                    Arc::default(),
                )
            }
        }
    }
}

/// The client that makes a request, identified by its connection or by a token in the request. Clones share their
/// state.
#[derive(Clone, Debug)]
pub(super) struct Caller(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    address: SocketAddr,
    authentication: Authentication,
    users: Option<watch::Receiver<Arc<Users>>>,
    /// Set once the certificate of the connection is no longer trusted.
    distrusted: Arc<AtomicBool>,
    /// The last used session: the ID that the client knows, and the one that the cluster stores. Cached, since a client
    /// uses one session for a long time.
    session: Mutex<Option<(SessionId, SessionId)>>,
}

#[derive(Debug)]
enum Authentication {
    /// Authenticated by certificate.
    Certificate(Role),
    /// Authenticated by token. The token may have been revoked since.
    Token { name: String, hash: TokenHash },
    /// The directory decides, also for callers without a name.
    InDirectory(Arc<dyn Directory>, Option<Login>),
    /// The port requires no authentication.
    NotRequired,
    /// The client presented neither a certificate nor a token.
    Missing,
    /// The certificate is from the right CA, but is not valid here.
    Rejected(IdentityError),
}

impl Caller {
    pub(super) fn new(
        address: SocketAddr,
        admission: &Admission,
        chain: Option<&[CertificateDer<'_>]>,
    ) -> Self {
        let (authentication, users) = (admission.authentication(chain), admission.users().cloned());
        Self::of(address, authentication, users, Arc::default())
    }

    fn of(
        address: SocketAddr,
        authentication: Authentication,
        users: Option<watch::Receiver<Arc<Users>>>,
        distrusted: Arc<AtomicBool>,
    ) -> Self {
        Self(Arc::new(Inner { address, authentication, users, distrusted, session: Mutex::default() }))
    }

    /// A caller without the required certificate. A token cannot replace it.
    pub(super) fn without_certificate(address: SocketAddr) -> Self {
        let authentication = Authentication::Rejected(IdentityError::NoCertificate);
        Self::of(address, authentication, None, Arc::default())
    }

    /// Identifies the caller of `path`: by the token in `headers`, else by the connection. Tokens are ignored where no
    /// users file exists, so that clients can send them before the servers know them, and where no authentication is
    /// required.
    ///
    /// A wrong token does not affect the connection, because a proxy sends requests of many clients on one. Guessing is
    /// hopeless: tokens have 256 random bits.
    ///
    /// # Errors
    /// Fails if the header is malformed, or if the token is unknown or revoked.
    fn of_request(&self, path: &str, headers: &HeaderMap) -> Result<Self, Failure> {
        if path.starts_with(HEALTH_SERVICE) {
            return Ok(self.clone());
        }
        let mut values = headers.get_all(header::AUTHORIZATION).iter();
        let has_users =
            self.0.users.is_some() || matches!(self.0.authentication, Authentication::InDirectory(..));
        let Some(value) = values.next().filter(|_| has_users) else {
            return Ok(self.clone());
        };
        let refused = |reason: String| Err(Failure::not_applied(Code::Unauthenticated, reason));
        // With several headers, one may come from a proxy, and must not be mistaken for the caller's own.
        let only = Some(value).filter(|_| values.next().is_none());
        let Some(text) = only.and_then(|value| value.to_str().ok()).and_then(bearer) else {
            return refused("invalid authorization header: send exactly one, with `Bearer TOKEN`".to_owned());
        };
        self.with_token(text)
    }

    /// Like [`Self::of_request`]. A directory that refuses the caller or ignores its token may lag, so it catches up.
    pub(super) async fn identify(
        &self,
        path: &str,
        headers: &HeaderMap,
        deadline: Instant,
    ) -> Result<Self, Failure> {
        let caller = self.of_request(path, headers);
        let is_settled = |caller: &Self| {
            caller.rights().is_ok()
                && (caller.login().is_some() || !headers.contains_key(header::AUTHORIZATION))
        };
        if let Authentication::InDirectory(directory, _) = &self.0.authentication
            && !path.starts_with(HEALTH_SERVICE)
            && !caller.as_ref().is_ok_and(is_settled)
            && directory.catch_up(Call { request_id: String::new(), deadline, trace: None }).await
        {
            return self.of_request(path, headers);
        }
        caller
    }

    /// Identifies the caller by a token. Without a users file, tokens are ignored.
    ///
    /// # Errors
    /// Fails if the token is malformed, unknown or revoked.
    pub(super) fn with_token(&self, text: &str) -> Result<Self, Failure> {
        if let Authentication::InDirectory(directory, _) = &self.0.authentication
            && let login @ Some(_) = directory.of_token(text)?
        {
            let authentication = Authentication::InDirectory(Arc::clone(directory), login);
            return Ok(Self::of(self.0.address, authentication, None, Arc::clone(&self.0.distrusted)));
        }
        self.0.users.as_ref().map_or_else(|| Ok(self.clone()), |users| self.authenticate_token(users, text))
    }

    /// The user of a directory that the caller is, if any.
    pub(super) fn login(&self) -> Option<&Login> {
        match &self.0.authentication {
            Authentication::InDirectory(_, login) => login.as_ref(),
            _ => None,
        }
    }

    fn authenticate_token(&self, users: &watch::Receiver<Arc<Users>>, token: &str) -> Result<Self, Failure> {
        let refused = |reason: String| Err(Failure::not_applied(Code::Unauthenticated, reason));
        let token: Token = match token.parse() {
            Ok(token) => token,
            Err(error) => return refused(error.to_string()),
        };
        let (name, hash) = (token.name().to_owned(), token.hash());
        if users.borrow().rights_of_token(&name, &hash).is_none() {
            return refused(wrong_token(&name));
        }
        let authentication = Authentication::Token { name, hash };
        Ok(Self::of(self.0.address, authentication, Some(users.clone()), Arc::clone(&self.0.distrusted)))
    }

    /// The client's port number.
    pub(super) fn port(&self) -> u16 {
        self.0.address.port()
    }

    /// Why the certificate was rejected, if it was.
    pub(super) fn refusal(&self) -> Option<&IdentityError> {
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
            | Authentication::InDirectory(_, Some(Login { name, .. })) => Owner::Client(name),
            Authentication::Certificate(Role::Operator(name)) => Owner::Operator(name),
            Authentication::Certificate(Role::Node(_)) => Owner::Server,
            Authentication::NotRequired
            | Authentication::Missing
            | Authentication::Rejected(_)
            | Authentication::InDirectory(_, None) => Owner::Anonymous,
        }
    }

    /// The ID under which the cluster stores the session that this caller knows as `public_id`.
    pub(super) fn stored_session(&self, public_id: SessionId) -> SessionId {
        let mut session = self.0.session.lock().unwrap_or_else(PoisonError::into_inner);
        match *session {
            Some((last_public_id, stored)) if last_public_id == public_id => stored,
            _ => session.insert((public_id, self.owner().stored(public_id))).1,
        }
    }

    /// Whether the server has a users file, so that callers may have different rights.
    pub(super) fn has_users_file(&self) -> bool {
        self.0.users.is_some()
    }

    /// Marks the certificate of the connection as no longer trusted. Its running streams then fail.
    pub(super) fn distrust(&self) {
        self.0.distrusted.store(true, Ordering::Relaxed);
    }

    /// The current rights of the caller.
    ///
    /// # Errors
    /// Fails if the caller may do nothing at all.
    pub(super) fn rights(&self) -> Result<Arc<Rights>, Failure> {
        let unauthenticated = |reason: String| Err(Failure::not_applied(Code::Unauthenticated, reason));
        let denied = |reason| Err(Failure::not_applied(Code::Denied, reason));
        if self.0.distrusted.load(Ordering::Relaxed) {
            return unauthenticated("the certificate of this connection is no longer trusted".to_owned());
        }
        let users = self.0.users.as_ref().map(|users| Arc::clone(&users.borrow()));
        match (&self.0.authentication, users) {
            (Authentication::InDirectory(directory, login), _) => directory.rights(login.as_ref()),
            (Authentication::Rejected(IdentityError::NoCertificate), _) => {
                unauthenticated("this server requires a client certificate".to_owned())
            }
            (Authentication::Rejected(error), _) => denied(error.to_string()),
            (Authentication::Missing, _) => unauthenticated(
                "authentication required: present a client certificate, or send a token in the header \
                 `authorization: Bearer TOKEN`"
                    .to_owned(),
            ),
            (Authentication::Certificate(Role::Operator(_)), _) => Ok(Arc::clone(&EVERYTHING)),
            (Authentication::Certificate(_) | Authentication::NotRequired, None) => Ok(Arc::clone(&ALL_KEYS)),
            // Servers ask each other for the list of members. Their certificates allow no more than that.
            (Authentication::Certificate(Role::Node(_)), Some(_)) => Ok(Arc::new(Rights::none())),
            (Authentication::Certificate(Role::Client(name)), Some(users)) => match users.rights_of(name) {
                Some(rights) => Ok(Arc::clone(rights)),
                None => denied(format!("{name} is not in this server's users file")),
            },
            (Authentication::Token { name, hash }, Some(users)) => match users.rights_of_token(name, hash) {
                Some(rights) => Ok(Arc::clone(rights)),
                None => unauthenticated(wrong_token(name)),
            },
            (Authentication::NotRequired, Some(_)) | (Authentication::Token { .. }, None) => {
                unreachable!("a users file requires authentication, and tokens require a users file")
            }
        }
    }

    /// Returns the caller's rights if it may make the call at `path` (`SERVICE/METHOD`). Cluster calls that the
    /// `.proto` file does not mark as free of side effects need an operator: they change the cluster or return all of
    /// its data.
    ///
    /// # Errors
    /// Fails if the caller is not authenticated, or lacks the right.
    pub(super) fn check(&self, path: &str, side_effects: bool) -> Result<Arc<Rights>, Failure> {
        if path.starts_with(HEALTH_SERVICE) {
            return Ok(self.rights().unwrap_or_else(|_| Arc::new(Rights::none())));
        }
        let rights = self.rights()?;
        if !side_effects || !path.starts_with(CLUSTER_SERVICE) || rights.admin() {
            return Ok(rights);
        }
        let detail = match (&self.0.authentication, &self.0.users) {
            (Authentication::Certificate(role), None) => format!(", not that of {role}"),
            (Authentication::Certificate(role), Some(_)) => {
                format!(" or a role with `admin = true`, which {role} does not have")
            }
            (Authentication::Token { name, .. }, _) => {
                format!(" or a role with `admin = true`, which {name} does not have")
            }
            (Authentication::InDirectory(..), _) => ", here that of a user with the role root".to_owned(),
            _ => ", but this server does not request client certificates".to_owned(),
        };
        Err(Failure::not_applied(Code::Denied, format!("{path} requires an operator certificate{detail}")))
    }

    /// Checks that the caller may still read this range.
    ///
    /// # Errors
    /// Fails if the caller is not authenticated, or lacks the right.
    pub(super) fn check_scan(&self, map: &MapName, range: &Scan) -> Result<(), Failure> {
        self.rights()?.in_map(map).check_scan(range)
    }

    /// Checks that the caller may still watch these ranges.
    ///
    /// # Errors
    /// Fails if the caller is not authenticated, or lacks the right.
    pub(super) fn check_watch(&self, map: &MapName, ranges: &[KeyRange]) -> Result<(), Failure> {
        self.rights()?.in_map(map).check_watch(ranges)
    }

    /// Checks that the caller is still an operator.
    ///
    /// # Errors
    /// Fails if the caller is not authenticated, or lacks the right.
    pub(super) fn check_admin(&self) -> Result<(), Failure> {
        if self.rights()?.admin() {
            return Ok(());
        }
        Err(Failure::not_applied(Code::Denied, "this client is no longer an operator"))
    }
}

fn wrong_token(name: &str) -> String {
    format!("the token of {name} is invalid or was revoked")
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
            Authentication::Token { name, .. } | Authentication::InDirectory(_, Some(Login { name, .. })) => {
                write!(f, "user/{name} at {}", self.0.address)
            }
            Authentication::NotRequired
            | Authentication::Missing
            | Authentication::Rejected(_)
            | Authentication::InDirectory(_, None) => {
                write!(f, "{}", self.0.address)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use raftmap_raft::NodeId;

    use super::*;

    const GET: &str = "raftmap.v1.Map/Get";

    fn caller(authentication: Authentication) -> Caller {
        caller_with_users(None, authentication)
    }

    fn caller_with_users(
        users: Option<watch::Receiver<Arc<Users>>>,
        authentication: Authentication,
    ) -> Caller {
        let address = ([127, 0, 0, 1], 1).into();
        Caller::of(address, authentication, users, Arc::default())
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
            Authentication::NotRequired,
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
            Authentication::NotRequired,
        ] {
            let caller = caller(authentication);
            assert!(caller.check("raftmap.v1.Map/Put", true).unwrap().write().contains(b"k"));
            assert!(caller.check("raftmap.v1.Cluster/Members", false).is_ok());
        }
    }

    #[test]
    fn a_caller_may_use_several_sessions_in_turn() {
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
            Authentication::NotRequired,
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

        let unauthenticated_caller =
            Caller::new(([127, 0, 0, 1], 1).into(), &Admission::Certificates(ours), None);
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
        assert!(rights.read().contains(b"a/1") && !rights.write().contains(b"a/1"));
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
        assert_eq!(caller_for(Authentication::Missing).rights().unwrap_err().code, Code::Unauthenticated);
    }

    #[test]
    fn a_token_is_valid_until_its_hash_is_removed() {
        let token = Token::generate("ann").unwrap();
        let text = |tokens: &str| {
            format!("[roles.r]\nread = [\"\"]\n[users.ann]\nroles = [\"r\"]\ntokens = [{tokens}]")
        };
        let sender = users(&text(&format!("\"{}\"", token.hash())));
        let connection = caller_with_users(Some(sender.subscribe()), Authentication::Missing);
        let headers = with_token(&format!("bearer {}", token.secret_text()));
        let ann = connection.of_request(GET, &headers).unwrap();
        assert!(ann.rights().unwrap().read().contains(b"k"));
        assert_eq!(ann.to_string(), "user/ann at 127.0.0.1:1");
        assert_eq!(ann.check("raftmap.v1.Cluster/Backup", true).unwrap_err().code, Code::Denied);

        sender.send_replace(Arc::new(Users::parse(&text("")).unwrap()));
        assert_eq!(ann.rights().unwrap_err().code, Code::Unauthenticated);
        assert_eq!(connection.of_request(GET, &headers).unwrap_err().code, Code::Unauthenticated);
    }

    #[test]
    fn a_wrong_token_fails_only_its_request_and_is_not_echoed() {
        let right = Token::generate("ann").unwrap();
        let sender = users(&format!("[users.ann]\nroles = []\ntokens = [\"{}\"]", right.hash()));
        let connection = caller_with_users(Some(sender.subscribe()), Authentication::Missing);
        let guesses = [
            "Basic YTpi".to_owned(),
            "Bearer raftmap~ann~x".to_owned(),
            format!("Bearer {}", Token::generate("ann").unwrap().secret_text()),
            format!("Bearer {}", Token::generate("bob").unwrap().secret_text()),
        ];
        for guess in guesses.iter().cycle().take(100) {
            let failure = connection.of_request(GET, &with_token(guess)).unwrap_err();
            assert_eq!(failure.code, Code::Unauthenticated);
            assert!(!failure.reason.contains(guess), "{failure}");
        }
        let right = with_token(&format!("Bearer {}", right.secret_text()));
        assert!(connection.of_request(GET, &right).is_ok());
    }

    #[test]
    fn health_checks_ignore_tokens() {
        let sender = users("");
        let connection = caller_with_users(Some(sender.subscribe()), Authentication::Missing);
        let check = "grpc.health.v1.Health/Check";
        let caller = connection.of_request(check, &with_token("Bearer raftmap~ann~x")).unwrap();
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
        let anyone = caller(Authentication::NotRequired);
        let same = anyone.of_request(GET, &with_token("Bearer nonsense")).unwrap();
        assert_eq!(*same.rights().unwrap(), Rights::all_keys());
    }
}
