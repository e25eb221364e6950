//! `CONFIG`.

use bytes::Bytes;
use raftmap_node::users::Rights;
use raftmap_redis_data::command::{is, wrong_number};
use raftmap_redis_data::refusal::Refusal;
use raftmap_redis_data::reply::{OK, Reply};

use super::Connection;
use crate::map::MapError;
use crate::server::NewSettings;

impl Connection<'_> {
    pub(super) async fn config(&self, words: &[Bytes], rights: &Rights) -> Result<Reply, MapError> {
        let server = &self.shared.server;
        match words {
            [get] if is(get, "GET") => Err(wrong_number("config|get").into()),
            [get, patterns @ ..] if is(get, "GET") => server.get_settings(patterns).await,
            [set, pairs @ ..] if is(set, "SET") => {
                let new = NewSettings::parse(pairs)?;
                self.act_on_server(rights, "CONFIG SET", &new.to_string())?;
                let set = server.set_settings(&new).await;
                if let Some(revision) = set.inspect_err(|_| self.accepted.act_failed("CONFIG SET"))? {
                    self.shared.mesh.announce_settings(revision).await;
                }
                if server.data_size.limit_bytes() > 0 {
                    server.data_size.refresh(&self.shared.databases).await;
                }
                Ok(OK)
            }
            [reset] if is(reset, "RESETSTAT") => {
                self.act_on_server(rights, "CONFIG RESETSTAT", "")?;
                server.reset_stats();
                Ok(OK)
            }
            _ => Err(Refusal::new("ERR only CONFIG GET, SET and RESETSTAT are supported").into()),
        }
    }
}
