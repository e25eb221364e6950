//! `CONFIG`.

use bytes::Bytes;
use raftmap_node::users::Rights;
use raftmap_redis_data::command::{Outcome, is, wrong_number};
use raftmap_redis_data::refusal::Refusal;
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
            [set, pairs @ ..] if is(set, "SET") => {
                let permit = |new: NewSettings| {
                    self.act_on_server(rights, "CONFIG SET", &new.to_string()).map(|()| new)
                };
                match NewSettings::parse(pairs).and_then(permit) {
                    Ok(new) => {
                        let set = server.set_settings(&new).await;
                        if let Some(revision) = set.inspect_err(|_| self.accepted.act_failed("CONFIG SET"))? {
                            self.shared.mesh.announce_settings(revision).await;
                        }
                        if server.data_size.limit_bytes() > 0 {
                            server.data_size.refresh(&self.shared.databases).await;
                        }
                        Ok(OK)
                    }
                    Err(refusal) => Err(refusal),
                }
            }
            [reset] if is(reset, "RESETSTAT") => {
                self.act_on_server(rights, "CONFIG RESETSTAT", "").map(|()| {
                    server.reset_stats();
                    OK
                })
            }
            _ => Err(Refusal::new("ERR only CONFIG GET, SET and RESETSTAT are supported")),
        })
    }
}
