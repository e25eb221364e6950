//! The directory of a server with raftmap's own certificates, and perhaps a users file ([`crate::users`]). Without that
//! file, a certificate of the cluster gives access to all maps.

use std::sync::{Arc, LazyLock};

use rustls::pki_types::CertificateDer;
use tokio::sync::watch;

use super::directory::{Authentication, Directory, UserSource};
use crate::api::{Code, Failure};
use crate::tls::identity::{ClusterName, Identity, Role};
use crate::users::{Rights, Token, Users};

// The most common rights, allocated once, because they are needed for each message.
static EVERYTHING: LazyLock<Arc<Rights>> = LazyLock::new(|| Arc::new(Rights::everything()));
pub(crate) static ALL_KEYS: LazyLock<Arc<Rights>> = LazyLock::new(|| Arc::new(Rights::all_keys()));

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

#[doc(hidden)]
impl Directory for Admission {
    fn source(&self) -> Option<UserSource> {
        matches!(self, Self::Users { .. }).then_some(UserSource::File)
    }

    fn has_user(&self, name: &str) -> bool {
        matches!(self, Self::Users { users, .. } if users.borrow().rights_of(name).is_some())
    }

    fn of_connection(&self, chain: Option<&[CertificateDer<'_>]>) -> Authentication {
        let cluster = match self {
            Self::Everyone | Self::Users { cluster: None, .. } => return Authentication::Anonymous,
            Self::Users { .. } if chain.is_none() => return Authentication::Anonymous,
            Self::Certificates(cluster) | Self::Users { cluster: Some(cluster), .. } => cluster,
        };
        match Identity::of_peer(chain, cluster) {
            Ok(identity) => Authentication::Certificate(identity.role),
            Err(error) => Authentication::Rejected(error),
        }
    }

    /// Without a users file, tokens are ignored, so that clients can send them before the servers know them.
    fn of_token(&self, token: &str) -> Result<Option<Authentication>, Failure> {
        let Self::Users { users, .. } = self else { return Ok(None) };
        let token = token
            .parse::<Token>()
            .map_err(|error| Failure::not_applied(Code::Unauthenticated, error.to_string()))?;
        let (name, hash) = (token.name().to_owned(), token.hash());
        if users.borrow().rights_of_token(&name, &hash).is_none() {
            return Err(wrong_token(&name));
        }
        Ok(Some(Authentication::Token { name, hash }))
    }

    fn rights(&self, caller: &Authentication) -> Result<Arc<Rights>, Failure> {
        match (self, caller) {
            (_, Authentication::Certificate(Role::Operator(_))) => Ok(Arc::clone(&EVERYTHING)),
            (Self::Everyone, Authentication::Anonymous)
            | (Self::Certificates(_), Authentication::Certificate(_)) => Ok(Arc::clone(&ALL_KEYS)),
            // Servers ask each other for the list of members. Their certificates allow no more than that.
            (Self::Users { .. }, Authentication::Certificate(Role::Node(_))) => Ok(Arc::new(Rights::none())),
            (Self::Users { users, .. }, Authentication::Certificate(Role::Client(name))) => {
                users.borrow().rights_of(name).cloned().ok_or_else(|| {
                    Failure::not_applied(Code::Denied, format!("{name} is not in this server's users file"))
                })
            }
            (Self::Users { users, .. }, Authentication::Token { name, hash }) => {
                users.borrow().rights_of_token(name, hash).cloned().ok_or_else(|| wrong_token(name))
            }
            _ => Err(Failure::not_applied(
                Code::Unauthenticated,
                "authentication required: present a client certificate, or send a token in the header \
                 `authorization: Bearer TOKEN`",
            )),
        }
    }

    fn admin_requirement(&self, caller: &Authentication) -> String {
        let detail = match (self, caller) {
            (Self::Users { .. }, Authentication::Certificate(role)) => {
                format!(" or a role with `admin = true`, which {role} does not have")
            }
            (_, Authentication::Token { name, .. }) => {
                format!(" or a role with `admin = true`, which {name} does not have")
            }
            (_, Authentication::Certificate(role)) => format!(", not that of {role}"),
            _ => ", but this server does not request client certificates".to_owned(),
        };
        format!("an operator certificate{detail}")
    }
}

fn wrong_token(name: &str) -> Failure {
    Failure::not_applied(Code::Unauthenticated, format!("the token of {name} is invalid or was revoked"))
}
