//! Identifies callers as replicated users, and finds their rights.

use std::collections::HashMap;
use std::fmt;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, UNIX_EPOCH};

use futures::future::BoxFuture;
use raftmap_node::api::{Call, Code, Failure, FailureOutcome, by_deadline};
use raftmap_node::front::{Authentication, Directory, Login, UserSource};
use raftmap_node::users::Rights;
use raftmap_node::{Backend, Node, ReadAndWrite};
use raftmap_raft::LogIndex;
use raftmap_state::{Records, locked};
use rustls::pki_types::CertificateDer;
use tokio::sync::Semaphore;

use super::accounts::{Accounts, TOKEN_KEY};
use super::jwt::JwtKey;
use super::tokens::Tokens;
use crate::certificate;
use crate::error::{self, Error};

/// How replicated users log in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LoginSettings {
    /// Whether the common name of a client's certificate is its user.
    pub(crate) by_certificate: bool,
    pub(crate) token_ttl: Duration,
    pub(crate) extends_tokens: bool,
    pub(crate) bcrypt_cost: u32,
}

pub(crate) struct ReplicatedUsers {
    node: Node,
    pub(crate) settings: LoginSettings,
    tokens: Tokens,
    jwt_key: Option<JwtKey>,
    everything: Arc<Rights>,
    known: Mutex<Known>,
    /// Limits the threads that hash passwords, so that logins cannot take all cores.
    hashing: Arc<Semaphore>,
}

/// The rights that were needed since the users last changed.
#[derive(Default)]
struct Known {
    version: LogIndex,
    roles: HashMap<String, Rights>,
    /// With the generations of their passwords.
    users: HashMap<String, (u64, Arc<Rights>)>,
}

impl ReplicatedUsers {
    pub(crate) fn new(
        node: Node,
        settings: LoginSettings,
        jwt_key: Option<JwtKey>,
        cores: NonZeroUsize,
    ) -> Self {
        Self {
            node,
            settings,
            tokens: Tokens::new(settings.token_ttl, settings.extends_tokens),
            jwt_key,
            everything: Arc::new(Rights::everything()),
            known: Mutex::default(),
            hashing: Arc::new(Semaphore::new(cores.get().div_ceil(2))),
        }
    }

    /// Runs slow work on a password, once it has a permit.
    pub(crate) async fn hash<T: Send + 'static>(
        &self,
        deadline: Instant,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let permit = async { Ok(Arc::clone(&self.hashing).acquire_owned().await) };
        let permit = by_deadline(deadline, FailureOutcome::NotApplied, permit).await?;
        let done = tokio::task::spawn_blocking(move || (work(), permit).0);
        done.await.map_err(|_| error::STOPPED)
    }

    pub(crate) fn allows_passwords(&self) -> bool {
        self.jwt_key.as_ref().is_none_or(|key| key.allows_passwords)
    }

    /// The key that signs the tokens of logins, from the one that the cluster keeps. It depends on the key of
    /// `--auth-token jwt`, so that a new key revokes them.
    pub(crate) fn token_key(&self, of_cluster: &[u8]) -> Vec<u8> {
        [of_cluster, self.jwt_key.as_ref().map_or(&[], |key| &key.bytes)].concat()
    }

    fn login_of_own(&self, records: &Records, token: &str) -> Option<Login> {
        let key = records.get(TOKEN_KEY).filter(|_| self.allows_passwords())?;
        self.tokens.check(&self.token_key(key), token, self.node.cluster_clock().now_ms())
    }

    /// As in etcd, each change of users or roles revokes the tokens that were issued for an earlier revision.
    fn login_of_issuer(&self, records: &Records, token: &str) -> Option<Login> {
        let claims = self.jwt_key.as_ref()?.check(token, UNIX_EPOCH.elapsed().ok()?.as_secs_f64())?;
        let is_current = claims.revision >= Accounts(records).revision();
        is_current.then_some(Login { name: claims.user, password_generation: None })
    }

    fn user(&self, records: &Records, name: &str) -> Option<(u64, Arc<Rights>)> {
        let (accounts, version) = (Accounts(records), records.version(Records::USERS));
        let mut known = locked(&self.known);
        if known.version != version {
            *known = Known { version, ..Known::default() };
        }
        if !known.users.contains_key(name) {
            let (account, mut rights) = (accounts.user(name).ok()?, Rights::none());
            for role in account.user.roles {
                rights.add(known.roles.entry(role).or_insert_with_key(|role| accounts.rights_of(role)));
            }
            known.users.insert(name.to_owned(), (account.password_generation, Arc::new(rights)));
        }
        known.users.get(name).cloned()
    }
}

fn invalid_token() -> Failure {
    Failure::not_applied(Code::Unauthenticated, "the token is invalid or has expired: log in again")
}

impl Directory for ReplicatedUsers {
    fn source(&self) -> Option<UserSource> {
        Some(UserSource::Log)
    }

    fn has_user(&self, name: &str) -> bool {
        let records = self.node.records();
        Accounts(&records).is_enabled() && Accounts(&records).user(name).is_ok()
    }

    fn of_connection(&self, chain: Option<&[CertificateDer<'_>]>) -> Authentication {
        let chain = chain.filter(|_| self.settings.by_certificate);
        match chain.and_then(|chain| certificate::common_name(chain.first()?)) {
            Some(name) => Authentication::Login(Login { name, password_generation: None }),
            None => Authentication::Anonymous,
        }
    }

    fn of_token(&self, token: &str) -> Result<Option<Authentication>, Failure> {
        let records = self.node.records();
        if !Accounts(&records).is_enabled() {
            return Ok(None);
        }
        let login = self.login_of_own(&records, token).or_else(|| self.login_of_issuer(&records, token));
        login.map(|login| Some(Authentication::Login(login))).ok_or_else(invalid_token)
    }

    fn rights(&self, caller: &Authentication) -> Result<Arc<Rights>, Failure> {
        let records = self.node.records();
        if !Accounts(&records).is_enabled() {
            return Ok(Arc::clone(&self.everything));
        }
        let Authentication::Login(Login { name, password_generation }) = caller else {
            let reason = "authentication is enabled: log in, or present the certificate of a user";
            return Err(Failure::not_applied(Code::Unauthenticated, reason).in_field(error::USER_FIELD));
        };
        match (self.user(&records, name), password_generation) {
            (Some((_, rights)), None) => Ok(rights),
            (Some((generation, rights)), Some(of_token)) if generation == *of_token => Ok(rights),
            (None, None) => Ok(Arc::new(Rights::none())),
            (_, Some(_)) => Err(invalid_token()),
        }
    }

    fn admin_requirement(&self, _: &Authentication) -> String {
        "an operator certificate, here that of a user with the role root".to_owned()
    }

    fn catch_up(&self, call: Call) -> BoxFuture<'_, bool> {
        let is_ready = *self.node.readiness().borrow();
        Box::pin(async move { is_ready && self.node.confirm_read(call).await.is_ok() })
    }
}

impl fmt::Debug for ReplicatedUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReplicatedUsers")
    }
}
