//! Answers the requests of another server.

use std::collections::HashMap;

use raftmap_node::node::NodeId;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::messages::{Answer, Request, SILENCE_MAX};
use super::outgoing::ANSWER_TIMEOUT;
use super::servers::Mesh;
use crate::map::cursors::Cursors;
use crate::pubsub::{Counts, Topic};
use crate::relay::transport::{Inbox, Outbox};
use crate::server::Server;
use crate::server::clients::ClientFilter;

/// The client that asks is not among those of this server.
const NO_CLIENT: u64 = 0;

/// Another server's part of the counts. It is subtracted on drop.
struct Reported<'a> {
    counts: &'a Counts,
    topics: HashMap<Topic, usize>,
}

impl Reported<'_> {
    fn set(&mut self, topic: &Topic, count: usize) {
        let before =
            if count == 0 { self.topics.remove(topic) } else { self.topics.insert(topic.clone(), count) };
        self.counts.replace(topic, before.unwrap_or(0), count);
    }
}

impl Drop for Reported<'_> {
    fn drop(&mut self) {
        self.topics.iter().for_each(|(topic, count)| self.counts.replace(topic, *count, 0));
    }
}

/// Serves a link whose hello was read, until it fails, the server opens another one, or the port closes.
pub(crate) async fn answer(
    mesh: &Mesh,
    this: &Server,
    cursors: &Cursors,
    server: NodeId,
    inbox: Inbox,
    outbox: &Outbox,
    stop: &CancellationToken,
) {
    let ended = stop.child_token();
    mesh.update(server, |contact| {
        contact.hellos += 1;
        std::mem::replace(&mut contact.incoming, ended.clone()).cancel();
    });
    outbox.send(Answer::Done.encode());
    ended.run_until_cancelled(answer_requests(mesh, this, cursors, server, inbox, outbox)).await;
}

async fn answer_requests(
    mesh: &Mesh,
    this: &Server,
    cursors: &Cursors,
    server: NodeId,
    mut inbox: Inbox,
    outbox: &Outbox,
) -> Option<()> {
    let mut reported = Reported { counts: &this.broker.counts, topics: HashMap::new() };
    let (clients, mut has_reported) = (&this.clients, false);
    loop {
        let answer = match Request::decode(timeout(SILENCE_MAX, inbox.next()).await.ok()??)? {
            Request::Hello(_) => return None,
            Request::Counts(counts) => {
                counts.iter().for_each(|(topic, count)| reported.set(topic, *count));
                Answer::Done
            }
            Request::Heartbeat => {
                if !std::mem::replace(&mut has_reported, true) {
                    mesh.update(server, |contact| contact.has_reported = true);
                }
                Answer::Done
            }
            Request::List(options) => {
                Answer::Listed(clients.list(&ClientFilter::of_list(&options).ok()?, NO_CLIENT).into())
            }
            Request::Kill(options) => {
                Answer::Killed(clients.kill(&ClientFilter::of_kill(&options).ok()?, NO_CLIENT))
            }
            Request::KeepScripts(batch) => {
                this.scripts.merge(batch);
                Answer::Done
            }
            Request::FindScripts(hashes) => {
                Answer::Scripts(this.scripts.select(hashes.iter().map(|it| &it[..])))
            }
            Request::KeepCursor(advance) => {
                cursors.record(advance);
                Answer::Done
            }
            Request::GetStamp => Answer::Stamp(this.scripts.latest_stamp()),
            Request::CountCopies(index) => {
                let counted = this.cluster.count_copies(index).await;
                counted.map_or(Answer::Done, |(index, count)| Answer::Copies(index, count))
            }
            Request::LoadSettings(revision) => {
                // A server that lags for longer finds the settings when it has caught up.
                drop(timeout(ANSWER_TIMEOUT, this.catch_up_with_settings(Some(revision))).await);
                Answer::Done
            }
        };
        outbox.send(answer.encode());
    }
}
