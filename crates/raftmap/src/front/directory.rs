//! Users that come from the cluster's log instead of a file.

use std::fmt::Debug;
use std::sync::Arc;

use futures::future::BoxFuture;
use rustls::pki_types::CertificateDer;

use crate::api::{Call, Failure};
use crate::users::Rights;

/// A user that has proved its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    /// Its name.
    pub name: String,
    /// The password with which it got its token; `None` if it has presented a certificate.
    pub password_generation: Option<u64>,
}

/// Identifies the callers of a [`super::SharedPort`], and knows their rights.
pub trait Directory: Debug + Send + Sync + 'static {
    /// The user that a verified certificate names, if any.
    fn of_certificate(&self, certificate: &CertificateDer<'_>) -> Option<Login>;

    /// The user of a token. `None`: tokens are ignored at present.
    ///
    /// # Errors
    /// Fails if the token is invalid.
    fn of_token(&self, token: &str) -> Result<Option<Login>, Failure>;

    /// The current rights of a user, or of callers without a name.
    ///
    /// # Errors
    /// Fails if the caller may do nothing at all.
    fn rights(&self, login: Option<&Login>) -> Result<Arc<Rights>, Failure>;

    /// Waits until this server knows all users and tokens that others have confirmed. `false`: it cannot find out.
    fn catch_up(&self, call: Call) -> BoxFuture<'_, bool>;
}
