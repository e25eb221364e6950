//! `CONFIG`.

use bytes::Bytes;
use raftmap::users::Rights;
use raftmap_redis_data::command::{Outcome, is, wrong_number};
use raftmap_redis_data::refusal::{NO_PERMISSION, Refusal};
use raftmap_redis_data::reply::OK;

use super::Connection;
use crate::map::MapError;
use crate::server::NewSettings;

impl Connection<'_> {
    pub(super) async fn config(&self, words: &[Bytes], rights: &Rights) -> Result<Outcome, MapError> {
        let server = &self.shared.server;
        Ok(match words {
            [get] if is(get, "GET") => Err(wrong_number("config|get")),
            [get, patterns @ ..] if is(get, "GET") => Ok(server.get_settings(patterns).await?),
            // These apply to all clients, so they require permission to write all keys.
            [name, ..] if (is(name, "SET") || is(name, "RESETSTAT")) && !rights.write().cover(b"", b"") => {
                Err(NO_PERMISSION)
            }
            [set, pairs @ ..] if is(set, "SET") => match NewSettings::parse(pairs) {
                Ok(new) => {
                    if let Some(revision) = server.set_settings(&new).await? {
                        self.shared.mesh.announce_settings(revision).await;
                    }
                    Ok(OK)
                }
                Err(refusal) => Err(refusal),
            },
            [reset] if is(reset, "RESETSTAT") => {
                server.stats.reset();
                Ok(OK)
            }
            _ => Err(Refusal::new("ERR only CONFIG GET, SET and RESETSTAT are supported")),
        })
    }
}
