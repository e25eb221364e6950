//! What a port asks about its callers, wherever the users come from.

use std::fmt::Debug;
use std::sync::Arc;

use futures::future::BoxFuture;
use rustls::pki_types::CertificateDer;

use crate::api::{Call, Failure};
use crate::tls::identity::{IdentityError, Role};
use crate::users::{Rights, TokenHash};

/// A replicated user that has proved its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    /// Its name.
    pub name: String,
    /// The password with which it got its token; `None` if it has presented a certificate.
    pub password_generation: Option<u64>,
}

/// What a caller has proved about itself. Its rights can change afterwards.
#[derive(Debug)]
pub enum Authentication {
    /// Nothing.
    Anonymous,
    /// It has a certificate of the cluster.
    Certificate(Role),
    /// It has a token of the users file.
    Token {
        /// The user.
        name: String,
        /// Identifies the token.
        hash: TokenHash,
    },
    /// It is a replicated user.
    Login(Login),
    /// Its certificate is missing, or not valid here.
    Rejected(IdentityError),
}

/// Where users come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserSource {
    /// This server's users file.
    File,
    /// The cluster's log, of which this server may not have applied the end.
    Log,
}

/// Identifies the callers of a port, and knows their rights.
pub trait Directory: Debug + Send + Sync + 'static {
    /// `None`: there are no users, so tokens mean nothing.
    fn source(&self) -> Option<UserSource>;

    /// Whether a user with this name exists, and its rights are in force.
    fn has_user(&self, _name: &str) -> bool {
        false
    }

    /// The caller of a connection with this verified chain of certificates.
    fn of_connection(&self, chain: Option<&[CertificateDer<'_>]>) -> Authentication;

    /// The holder of a token. `None`: tokens are ignored at present.
    ///
    /// # Errors
    /// Fails if the token is invalid.
    fn of_token(&self, token: &str) -> Result<Option<Authentication>, Failure>;

    /// The current rights of a caller that was not rejected.
    ///
    /// # Errors
    /// Fails if the caller may do nothing at all.
    fn rights(&self, caller: &Authentication) -> Result<Arc<Rights>, Failure>;

    /// What `caller` would need to manage the cluster. It completes the sentence "this call requires".
    fn admin_requirement(&self, caller: &Authentication) -> String;

    /// For [`UserSource::Log`]: waits until this server knows all users and tokens that others have confirmed. `false`:
    /// it cannot find out.
    fn catch_up(&self, _call: Call) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }
}
