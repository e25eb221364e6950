//! Answers a batch that has only `GET` and `MGET` straight from the state. That gives twice the rate of planning
//! units and running them on a draft.
//!
//! This path only returns strings and nulls. If a request is not allowed, or a value needs a closer look, the whole batch
//! runs like any other.

use raftmap_node::front::Io;
use raftmap_redis_data::command::{self, is};
use raftmap_redis_data::draft::Lookups;
use raftmap_redis_data::reply::Reply;
use raftmap_redis_data::request::Request;

use super::asked::Asked;
use super::measured::Measured;
use super::{Connection, ConnectionEnd};
use crate::map::{MapError, Snapshot};

/// A batch with more keys runs on drafts, which divide the work.
const KEYS_MAX: usize = 1024;

pub(super) enum Gets {
    Answered,
    /// Nothing was answered. If a fresh snapshot was opened, the draft can use it and save a round trip.
    NeedDraft(Option<Snapshot>),
}

impl Connection<'_> {
    pub(super) async fn answer_gets(
        &mut self,
        requests: &[Request],
        measured: &mut Measured,
        io: &mut Io,
    ) -> Result<Gets, ConnectionEnd> {
        if !self.admit_gets(requests).await {
            return Ok(Gets::NeedDraft(None));
        }
        let keys = requests.iter().flat_map(|request| &request[1..]).cloned().collect();
        let strings = match self.map.snapshot(true).await {
            Ok(snapshot) => match self.map.strings(&snapshot, keys).await.transpose() {
                Some(strings) => strings,
                None => return Ok(Gets::NeedDraft(Some(snapshot))),
            },
            Err(error) => Err(error),
        };
        if let Ok(strings) = &strings {
            let misses = strings.iter().filter(|reply| reply.is_null()).count() as u64;
            self.shared.server.stats.count_lookups(Lookups { hits: strings.len() as u64 - misses, misses });
        }
        let mut strings = strings.map(Vec::into_iter);
        for request in requests {
            let is_single = is(&request[0], "GET");
            let outcome = match &mut strings {
                Ok(strings) if is_single => Ok(strings.next().expect("each key has a reply")),
                Ok(strings) => Ok(Reply::Array(strings.take(request.len() - 1).collect())),
                Err(error) => Err(MapError::clone(error)),
            };
            self.last_command = if is_single { "get" } else { "mget" };
            self.muting.next_request();
            let asked = Asked { name: self.last_command, is_muted: self.muting.is_muted(), script: None };
            self.answer(asked, outcome, measured, io).await?;
        }
        self.claim.release();
        measured.count(&self.accepted, &self.shared.server.stats);
        Ok(Gets::Answered)
    }

    /// Whether all requests are gets that may run now.
    async fn admit_gets(&mut self, requests: &[Request]) -> bool {
        let is_get = |request: &Request| is(&request[0], "GET") || is(&request[0], "MGET");
        let keys = || requests.iter().map(|request| request.len() - 1).sum();
        if self.queued.is_some() || !requests.iter().all(is_get) || !(1..=KEYS_MAX).contains(&keys()) {
            return false;
        }
        for request in requests {
            let Ok(command) = self.check_mode(request, command::find(request)) else { return false };
            if self.admit(command, &request[1..]).await.is_err() {
                return false;
            }
        }
        true
    }
}
