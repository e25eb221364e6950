//! The links to the other servers with a Redis port, and requests to all of them.
//!
//! **Invariant:** the last count of a topic's subscribers that a server receives over a link is the current one. A
//! request has the whole count, not a difference, and each count is read and queued under the lock of the links.
//!
//! For example, server 1 has two subscribers of `news`, and a third client subscribes:
//!
//! 1. Server 1 sends the count 3 to servers 2 and 3, and confirms the subscription when both have answered. So a later
//!    `PUBLISH news` at server 2 counts all three.
//! 2. If server 3 does not answer within 1 s, it is *late*, and the client gets its confirmation anyway.
//! 3. Server 3 still receives each new count, but no client waits for it, and `CLIENT LIST` leaves it out. That ends when
//!    it answers a request within 500 ms.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use raftmap_node::node::NodeId;
use raftmap_raft::LogIndex;
use raftmap_state::locked;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::messages::{Answer, Request};
use super::outgoing::{ANSWER_TIMEOUT, Answers, Outgoing};
use crate::map::places::Advance;
use crate::pubsub::{Broker, Topic};

/// A request with topics or scripts ends once it has reached this size.
pub(super) const REQUEST_BYTES: usize = 256 << 10;

/// The state of the two links with another server: the one that this server opens, and the one that it accepts.
#[derive(Default)]
pub(super) struct Contact {
    /// Whether the last attempt to open a link has succeeded. `None` until the first attempt has ended.
    pub(super) is_reached: Option<bool>,
    /// How many links the other server has opened to this one.
    pub(super) hellos: u64,
    /// Closes the latest of those links, when a newer one replaces it.
    pub(super) incoming: CancellationToken,
    /// Whether the other server has sent all its counts at least once.
    pub(super) has_reported: bool,
}

#[derive(Default)]
pub(crate) struct Mesh {
    /// Counts are read and sent under this lock, so that an outdated count never follows a newer one.
    links: Mutex<BTreeMap<NodeId, Outgoing>>,
    pub(super) contacts: watch::Sender<BTreeMap<NodeId, Contact>>,
    /// Whether this server has exchanged counts with the others since its start, or has stopped waiting for that.
    pub(super) has_joined: watch::Sender<bool>,
}

/// Encodes this server's counts of some topics, in requests of about [`REQUEST_BYTES`].
fn counts<'a>(broker: &'a Broker, topics: &'a [Topic]) -> impl Iterator<Item = Vec<u8>> {
    let mut bytes = 0;
    let ends_request = move |topic: &Topic| {
        bytes += topic.bytes();
        let is_full = bytes >= REQUEST_BYTES;
        if is_full {
            bytes = 0;
        }
        is_full
    };
    topics.split_inclusive(ends_request).map(move |topics| {
        Request::Counts(topics.iter().map(|topic| (topic.clone(), broker.local_count(topic))).collect())
            .encode()
    })
}

impl Mesh {
    pub(super) fn links(&self) -> MutexGuard<'_, BTreeMap<NodeId, Outgoing>> {
        locked(&self.links)
    }

    pub(super) fn update(&self, server: NodeId, change: impl FnOnce(&mut Contact)) {
        self.contacts.send_modify(|contacts| change(contacts.entry(server).or_default()));
    }

    /// Adds the link to a server, and sends it all counts.
    pub(super) fn add(&self, server: NodeId, mut link: Outgoing, broker: &Broker) {
        let mut links = self.links();
        counts(broker, &broker.local_topics()).for_each(|request| drop(link.send(request)));
        links.insert(server, link);
    }

    /// Whether any other server knows the subscribers of this one.
    pub(crate) fn has_links(&self) -> bool {
        !self.links().is_empty()
    }

    /// Waits for the links to the other servers, if this one has just become ready for the first time.
    pub(crate) async fn joined(&self) {
        if !*self.has_joined.borrow() {
            let mut has_joined = self.has_joined.subscribe();
            drop(timeout(ANSWER_TIMEOUT, has_joined.wait_for(|has_joined| *has_joined)).await);
        }
    }

    /// Sends this server's counts of some topics. Returns the answers to the last request only, because servers answer in
    /// order.
    pub(crate) fn announce(&self, broker: &Broker, topics: &[Topic]) -> Answers {
        let (mut links, mut last) = (self.links(), Answers::default());
        if !links.is_empty() {
            for request in counts(broker, topics) {
                last = Answers(links.values_mut().filter_map(|link| link.send(request.clone())).collect());
            }
        }
        last
    }

    /// Sends a request to the servers that are not late.
    pub(super) fn ask(&self, request: &Request) -> Answers {
        let mut links = self.links();
        let prompt = links.values_mut().filter(|link| !link.is_late());
        Answers(prompt.filter_map(|link| link.send(request.encode())).collect())
    }

    /// Tells the other servers a cursor. No client waits for that: a server that misses it searches for its key.
    pub(crate) fn share_cursor(&self, advance: &Advance) {
        for link in self.links().values_mut().filter(|link| link.has_same_version && !link.is_late()) {
            drop(link.send(Request::KeepCursor(advance.clone()).encode()));
        }
    }

    /// Waits until the other servers use the settings of a revision, or are late.
    pub(crate) async fn announce_settings(&self, revision: LogIndex) {
        self.ask(&Request::LoadSettings(revision)).wait().await;
    }

    /// The lines of `CLIENT LIST` from the other servers. The caller has checked the options.
    pub(crate) async fn list_clients(&self, options: &[Bytes]) -> String {
        let mut all = String::new();
        for answer in self.ask(&Request::List(options.to_vec())).collect().await {
            if let Answer::Listed(lines) = answer {
                all.push_str(&String::from_utf8_lossy(&lines));
            }
        }
        all
    }

    /// Runs `CLIENT KILL` at the other servers, and returns the sum of their replies. The caller has checked the options.
    pub(crate) async fn kill_clients(&self, options: &[Bytes]) -> usize {
        let answers = self.ask(&Request::Kill(options.to_vec())).collect().await;
        answers.into_iter().map(|answer| if let Answer::Killed(count) = answer { count } else { 0 }).sum()
    }
}
