//! Acts on the errors that a client gets. Libraries often swallow them, or drop the job that they were about to store.

use raftmap_node::front::OverLimit;
use raftmap_node::observe::limits::SharedLimit;
use raftmap_redis_data::limits::exceeded_by;
use raftmap_redis_data::reply::Reply;
use raftmap_redis_lua::Script;

use super::Connection;
use crate::server::data_size::OUT_OF_MEMORY;
use crate::server::stats::code_of;

impl Connection<'_> {
    /// Notes the errors in the reply to the command `name`, including those of a transaction's commands.
    pub(super) fn note_errors(&mut self, name: &'static str, script: Option<&Script>, reply: &Reply) {
        match reply {
            Reply::Error(error) => self.note_error(name, script, error),
            Reply::Array(replies) if name == "exec" => {
                for reply in replies {
                    if let Reply::Error(error) = reply {
                        self.note_error(name, script, error);
                    }
                }
            }
            _ => {}
        }
    }

    /// Notes an error. The `name` of the command is empty if it is unknown.
    pub(super) fn note_error(&mut self, name: &'static str, script: Option<&Script>, error: &str) {
        let limit = exceeded_by(error);
        if let Some(limit) = limit {
            self.shared.server.acceptor.note_over_limit(&OverLimit {
                address: self.address,
                command: if name.is_empty() { "unknown" } else { name },
                script: script.map(|script| script.hash.as_str()),
                database: self.map_for_keys().database,
                limit,
                reason: error,
            });
        }
        if matches!(code_of(error), "OOM" | "LOADING") {
            SharedLimit::named_in(error).inspect(|limit| limit.count_refusal());
        }
        // Redis gives most errors, too, and an item does not return there.
        if limit == Some("disk space") || error.contains(&*OUT_OF_MEMORY.0) {
            self.deliveries.note_full();
        } else if limit.is_some_and(|limit| limit != "size of a reply") || code_of(error) == "LOADING" {
            self.deliveries.note_refusal();
        }
    }
}
