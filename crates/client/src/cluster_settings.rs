//! The call `Contents/Settings`.

use std::time::Instant as StdInstant;

use raftmap_proto::v1::{self, SettingsRequest, SettingsResponse};
use tokio::time::Instant;

use crate::calls::Call;
use crate::client::Client;
use crate::error::Error;
use crate::local_service::{LocalAnswer, LocalService, unsupported};
use crate::network::Link;
use crate::retry::Failed;

impl Client {
    /// Calls `Contents/Settings`.
    ///
    /// # Errors
    /// Like any write: [`Error::NotApplied`] or [`Error::OutcomeUnknown`].
    #[doc(hidden)]
    pub async fn cluster_settings(&self, request: SettingsRequest) -> Result<SettingsResponse, Error> {
        self.call(request).await
    }
}

impl Call for SettingsRequest {
    type Response = SettingsResponse;

    const FAILURE_IS_HARMLESS: bool = false;

    async fn over_network(&self, link: &Link, until: Instant) -> Result<SettingsResponse, Failed> {
        link.unary(v1::CONTENTS_SETTINGS_SPEC, self, until).await
    }

    fn in_process<'a>(&self, _: &'a dyn LocalService, _: StdInstant) -> LocalAnswer<'a, SettingsResponse> {
        unsupported("the settings need the client port")
    }
}
