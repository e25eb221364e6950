//! `WAIT` and `WAITAOF`: wait until other servers have all writes so far.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use raftmap_node::front::Io;
use raftmap_redis_data::command::{ConnectionCommand, wrong_number};
use raftmap_redis_data::refusal::{NOT_AN_INTEGER, Refusal};
use raftmap_redis_data::reply::Reply;
use raftmap_redis_data::request::integer;
use tokio::time::timeout;

use super::deliveries::client_is_gone;
use super::shared::Shared;
use super::{Connection, ConnectionEnd};

/// For this long, a wait holds back the replies before it. It usually ends at once, and then all share one write.
/// That gives `SET` with `WAIT` and `WAITAOF` 1.6 times the rate.
const SHORT_WAIT: Duration = Duration::from_millis(10);

/// A valid `WAIT` or `WAITAOF`.
pub(super) struct CopiesWanted {
    servers: usize,
    timeout: Duration,
    is_aof: bool,
}

impl CopiesWanted {
    pub(super) fn parse(command: ConnectionCommand, words: &[Bytes]) -> Result<Self, Refusal> {
        let is_aof = command == ConnectionCommand::WaitAof;
        if is_aof && !matches!(integer(&words[0]), Some(0 | 1)) {
            return Err(Refusal("ERR value is out of range, value must between 0 and 1".into()));
        }
        let [servers, timeout_ms] = &words[usize::from(is_aof)..] else { return Err(wrong_number("wait")) };
        let servers = usize::try_from(integer(servers).ok_or(NOT_AN_INTEGER)?).unwrap_or(0);
        let timeout_ms =
            integer(timeout_ms).ok_or(Refusal("ERR timeout is not an integer or out of range".into()))?;
        let timeout_ms =
            u32::try_from(timeout_ms).map_err(|_| Refusal("ERR timeout is negative or too large".into()))?;
        // 0 means no limit.
        let timeout_ms = if timeout_ms == 0 { u32::MAX } else { timeout_ms };
        Ok(Self { servers, timeout: Duration::from_millis(timeout_ms.into()), is_aof })
    }

    /// Waits for the copies. The reply says how many other servers certainly have one.
    pub(super) async fn wait(self, shared: &Shared) -> Reply {
        let copies = shared.mesh.wait_for_copies(&shared.server.cluster, self.servers, self.timeout).await;
        match self.is_aof {
            // Every acknowledged write is on the disks of a majority.
            true => Reply::Array(vec![Reply::Integer(1), Reply::count(copies)]),
            false => Reply::count(copies),
        }
    }
}

impl Connection<'_> {
    /// Waits for the copies, unless the connection ends first.
    pub(super) async fn wait_while_connected(
        &mut self,
        wanted: CopiesWanted,
        io: &mut Io,
    ) -> Result<Reply, ConnectionEnd> {
        let mut waiting = pin!(wanted.wait(self.shared));
        if let Ok(reply) = timeout(SHORT_WAIT, &mut waiting).await {
            return Ok(reply);
        }
        self.send(io).await?;
        tokio::select! {
            biased;
            reply = waiting => Ok(reply),
            () = client_is_gone(io) => Err(ConnectionEnd::Unknown),
            () = self.listed.entry.killed.cancelled() => Err(ConnectionEnd::Unknown),
        }
    }
}
