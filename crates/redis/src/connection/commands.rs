//! Commands that concern all keys, the server or the connection.

use std::sync::Arc;

use bytes::Bytes;
use raftmap_node::users::Rights;
use raftmap_redis_data::command::{ConnectionCommand, describe, is};
use raftmap_redis_data::refusal::{NO_PERMISSION, Refusal};
use raftmap_redis_data::reply::{OK, Reply};
use raftmap_redis_data::source::database_of;

use super::Connection;
use super::copies::CopiesWanted;
use super::scripts::check_mode;
use crate::map::MapError;
use crate::map::scan::{self, KeyFilter};
use crate::pubsub::TopicKind;
use crate::server;
use crate::server::{info, sentinel};

impl Connection<'_> {
    /// Runs a command that concerns all keys, the server or the connection.
    pub(super) async fn run_connection_command(
        &mut self,
        connection_command: ConnectionCommand,
        words: Vec<Bytes>,
        rights: Arc<Rights>,
    ) -> Result<Reply, MapError> {
        if let Some(help) = connection_command.help(&words) {
            return Ok(help);
        }
        let map_rights = self.map.rights(&rights);
        Ok(match connection_command {
            ConnectionCommand::Ping if self.is_subscribed_mode() => {
                let message = words.into_iter().next().unwrap_or_default();
                Reply::Array(vec![Reply::text("pong"), Reply::Bulk(message)])
            }
            ConnectionCommand::Ping => server::ping(&words)?,
            ConnectionCommand::Echo => Reply::Bulk(words[0].clone()),
            ConnectionCommand::Select => {
                self.map = self.shared.databases.get(database_of(&words[0])?);
                OK
            }
            ConnectionCommand::Asking => OK,
            ConnectionCommand::ReadOnly | ConnectionCommand::ReadWrite => {
                self.has_sent_readonly = connection_command == ConnectionCommand::ReadOnly;
                OK
            }
            ConnectionCommand::Unwatch => {
                self.watched.clear();
                OK
            }
            ConnectionCommand::Client => self.client(&words, &rights).await?,
            ConnectionCommand::Cluster => {
                self.shared.server.cluster.wait_for_start().await;
                self.cluster(&words)?
            }
            ConnectionCommand::Command => describe(&words)?,
            ConnectionCommand::Latency => server::latency(&words)?,
            ConnectionCommand::SlowLog => server::slowlog(&words)?,
            ConnectionCommand::Config => Box::pin(self.config(&words, &rights)).await?,
            ConnectionCommand::Info => {
                info::info(&self.shared.server, &self.shared.databases, &self.route, &rights, &words).await
            }
            ConnectionCommand::Script => Box::pin(self.script(&words, &rights)).await?,
            // There are no functions to delete.
            ConnectionCommand::Function if is(&words[0], "FLUSH") => check_mode(&words[1..]).map(|()| OK)?,
            ConnectionCommand::Function => {
                return Err(Refusal::new("ERR functions are not supported: use EVAL").into());
            }
            ConnectionCommand::Time => self.shared.server.clock.time().await?,
            ConnectionCommand::Sentinel => {
                self.shared.server.cluster.wait_for_start().await;
                sentinel::sentinel(&words, &self.shared.server, &self.route, self.accepted.user_number())?
            }
            ConnectionCommand::Subscribe => self.subscribe(TopicKind::Channel, &words, &rights).await?,
            ConnectionCommand::PSubscribe => self.subscribe(TopicKind::Pattern, &words, &rights).await?,
            ConnectionCommand::SSubscribe => self.subscribe(TopicKind::Shard, &words, &rights).await?,
            ConnectionCommand::Unsubscribe => self.unsubscribe(TopicKind::Channel, words),
            ConnectionCommand::PUnsubscribe => self.unsubscribe(TopicKind::Pattern, words),
            ConnectionCommand::SUnsubscribe => self.unsubscribe(TopicKind::Shard, words),
            ConnectionCommand::PubSub => self.about_topics(&words, &rights)?,
            ConnectionCommand::Role => sentinel::role(&self.shared.server),
            ConnectionCommand::Wait | ConnectionCommand::WaitAof => {
                CopiesWanted::parse(connection_command, &words)?.wait(self.shared).await
            }
            ConnectionCommand::Scan => {
                let (cursor, count, filter) = scan::parse(&words)?;
                let cursors = self.shared.databases.cursors();
                let (next, keys) =
                    scan::scan_page(self.map, cursors, (cursor, count), &filter, map_rights, &self.claim)
                        .await?;
                let keys = keys.into_iter().map(Reply::Bulk).collect();
                Reply::Array(vec![Reply::text(next.to_string()), Reply::Array(keys)])
            }
            ConnectionCommand::Keys => {
                let filter = KeyFilter { pattern: words.into_iter().next(), kind: None };
                scan::all_keys(self.map, &filter, map_rights, self.shared.limits.reply(), &self.claim).await?
            }
            ConnectionCommand::DbSize if map_rights.read().cover(b"", b"") => {
                Reply::Integer(self.map.count_keys().await?.keys.cast_signed())
            }
            // Only the keys that this user may read.
            ConnectionCommand::DbSize => {
                let mut count = 0;
                let count_key = |_| {
                    count += 1;
                    Ok(())
                };
                scan::for_each(self.map, &KeyFilter::default(), map_rights, count_key).await?;
                Reply::Integer(count)
            }
            ConnectionCommand::RandomKey => {
                let key = scan::random_key(self.map, self.shared.databases.cursors(), map_rights).await?;
                key.map_or(Reply::Null, Reply::Bulk)
            }
            ConnectionCommand::FlushDb | ConnectionCommand::FlushAll => {
                check_mode(&words)?;
                self.clear(connection_command, &rights).await?
            }
            _ => return Err(Refusal::new("ERR Command not allowed inside a transaction").into()),
        })
    }

    /// Permits and records an act on all databases or clients.
    pub(super) fn act_on_server(&self, rights: &Rights, command: &str, about: &str) -> Result<(), Refusal> {
        self.shared.databases.check_whole_server(rights, command)?;
        self.accepted.acted(command, about);
        Ok(())
    }

    /// Removes the keys of the selected database, or of all.
    async fn clear(&self, connection_command: ConnectionCommand, rights: &Rights) -> Result<Reply, MapError> {
        if connection_command == ConnectionCommand::FlushAll {
            self.act_on_server(rights, "FLUSHALL", "")?;
            self.shared.databases.clear().await.inspect_err(|_| self.accepted.act_failed("FLUSHALL"))?;
        } else if self.map.may_clear(rights) {
            self.map.clear().await?;
        } else {
            return Err(NO_PERMISSION.into());
        }
        Ok(OK)
    }
}
