//! Keeps the [scripts](crate::server::scripts) of all servers alike.
//!
//! A server sends each new script to the others, so that it outlasts that server, and all its scripts over each new link,
//! so that they outlast a rolling restart. Before it answers `NOSCRIPT`, it asks the others: the script may still be on
//! its way, or may have been evicted only here.

use std::collections::BTreeSet;

use bytes::Bytes;
use raftmap_node::node::NodeId;

use super::messages::{Answer, Request};
use super::outgoing::Answers;
use super::servers::{Mesh, REQUEST_BYTES};
use crate::server::Server;
use crate::server::scripts::{Known, ScriptBatch};

/// How many scripts one request asks for.
const HASHES_MAX: usize = 1024;

impl Mesh {
    /// Sends scripts to the other servers. One that does not read misses them, and asks when it needs them.
    pub(crate) fn share_scripts(&self, batch: ScriptBatch) -> Answers {
        if !self.has_links() {
            return Answers::default();
        }
        let is_flush = batch.scripts.is_empty();
        let (request, mut links) = (Request::KeepScripts(batch).encode(), self.links());
        let open = links.values_mut().filter(|link| is_flush || !link.is_full());
        Answers(open.filter_map(|link| link.send(request.clone())).collect())
    }

    /// Gets the scripts with these hashes from the other servers, if they have them.
    pub(crate) async fn fetch_scripts(&self, this: &Server, hashes: BTreeSet<Bytes>) {
        for hashes in Vec::from_iter(hashes).chunks(HASHES_MAX) {
            for answer in self.ask(&Request::FindScripts(hashes.to_vec())).collect().await {
                if let Answer::Scripts(batch) = answer {
                    this.scripts.merge(batch);
                }
            }
        }
    }

    /// `SCRIPT FLUSH`. Its stamp must cover the scripts that have not reached this server yet, so it asks for theirs first.
    pub(crate) async fn flush_scripts(&self, this: &Server) {
        let answers = self.ask(&Request::GetStamp).collect().await;
        let stamps = answers.iter().map(|answer| if let Answer::Stamp(stamp) = answer { *stamp } else { 0 });
        let stamp = stamps.fold(this.clock.now_ms(), u64::max);
        self.share_scripts(this.scripts.flush(stamp)).wait().await;
    }

    /// Sends all scripts over a new link, in parts between which other requests fit. Returns only if the link fails.
    pub(super) async fn send_all_scripts(&self, this: &Server, server: NodeId) -> Option<()> {
        let ScriptBatch { flushed, scripts } = this.scripts.all();
        let mut rest = scripts.into_iter();
        loop {
            let request =
                Request::KeepScripts(ScriptBatch { flushed, scripts: next_part(&mut rest) }).encode();
            let answer = self.links().get_mut(&server)?.send_patiently(request);
            answer.await.ok()?;
            if rest.as_slice().is_empty() {
                break;
            }
        }
        drop(rest);
        std::future::pending().await
    }
}

fn next_part(rest: &mut impl Iterator<Item = Known>) -> Vec<Known> {
    let (mut part, mut bytes) = (Vec::new(), 0);
    while bytes < REQUEST_BYTES
        && let Some(known) = rest.next()
    {
        bytes += size_of::<Known>() + known.script.source.len();
        part.push(known);
    }
    part
}
