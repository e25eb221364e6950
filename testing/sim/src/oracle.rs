//! Raft's guarantees, checked after each step by an observer that sees all servers.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;

use raftmap_raft::{Base, Entry, HardState, LogIndex, Membership, NodeId, Payload, Term, Write, WriteId};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A broken guarantee, as a sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation(pub String);

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

pub(crate) type Checked = Result<(), Violation>;

macro_rules! broken {
    ($($text:tt)*) => {
        Err($crate::oracle::Violation(format!($($text)*)))
    };
}
pub(crate) use broken;

/// The term of an entry, and a hash of its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Fingerprint {
    term: Term,
    content: u64,
}

impl Fingerprint {
    fn of(entry: &Entry) -> Self {
        let content = match &entry.payload {
            Payload::Noop => 0,
            payload => xxh3_64_with_seed(&payload.to_bytes(), u64::from(payload.kind())),
        };
        Self { term: entry.term, content }
    }
}

/// The observer's knowledge of one server.
#[derive(Debug, Default)]
struct ServerView {
    /// The server's log. The entries that its state machine holds after a compaction are included.
    log: Vec<Fingerprint>,
    /// The part of the log that was reported as durable, and has not been found lost since.
    disk: Vec<Fingerprint>,
    /// Truncations that were not reported as durable yet. After a crash, each may be on disk or not.
    cuts: Vec<Cut>,
    hard_state: HardState,
    leads: Option<Term>,
    /// Whether the server started with a damaged disk and has not been repaired.
    is_damaged: bool,
    /// The highest index that the server has acknowledged in each term. A paused leader can receive an acknowledgement
    /// long after it was sent.
    acks: BTreeMap<Term, LogIndex>,
    /// Like `acks`, but only those that were sent with an intact disk, or whose entries a repair has restored.
    valid_acks: BTreeMap<Term, LogIndex>,
}

/// A truncation of a log that is being written.
#[derive(Clone, Debug)]
struct Cut {
    write: WriteId,
    kind: CutKind,
}

#[derive(Clone, Debug)]
enum CutKind {
    Truncation {
        to: usize,
        /// The first entry that the same batch appends.
        next: Option<Fingerprint>,
    },
    /// A snapshot replaces the whole log. The entries are those that the snapshot covers.
    Snapshot(Vec<Fingerprint>),
}

impl Cut {
    /// Whether this truncation can have turned the durable log `disk` into `log`, which was found at a restart.
    fn explains(&self, log: &[Fingerprint], disk: &[Fingerprint]) -> bool {
        match &self.kind {
            CutKind::Truncation { to, next } => {
                log.starts_with(&disk[..(*to).min(disk.len())])
                    && log.get(*to).is_none_or(|fingerprint| Some(fingerprint) == next.as_ref())
            }
            CutKind::Snapshot(covered) => log.starts_with(covered),
        }
    }
}

/// An entry that a server has applied.
#[derive(Clone, Copy, Debug)]
struct Committed {
    fingerprint: Fingerprint,
    /// The latest term with a leader when the entry was first applied. The entry was committed in this term or earlier.
    by: Term,
}

#[derive(Debug)]
pub(crate) struct Oracle {
    /// All memberships that were ever in a log, by the index and term of their entries.
    memberships: BTreeMap<(LogIndex, Term), Membership>,
    servers: BTreeMap<NodeId, ServerView>,
    leaders: BTreeMap<Term, NodeId>,
    committed: Vec<Committed>,
    /// For the log matching check: the content hash of each entry, and the term of the entry before it. The hash maps
    /// are never iterated over, so that runs are deterministic.
    appended: HashMap<(LogIndex, Term), (u64, Option<Term>)>,
    digests: HashMap<LogIndex, u128>,
    /// The highest revision that any client has received.
    acknowledged: u64,
}

fn as_usize(index: LogIndex) -> usize {
    usize::try_from(index.0).expect("logs fit into memory")
}

impl Oracle {
    pub(crate) fn new(nodes: u64, voters: u64) -> Self {
        let initial = Membership::of_voters((1..=voters).map(NodeId));
        Self {
            memberships: BTreeMap::from([((LogIndex(0), Term(0)), initial)]),
            servers: (1..=nodes).map(|id| (NodeId(id), ServerView::default())).collect(),
            leaders: BTreeMap::new(),
            committed: Vec::new(),
            appended: HashMap::new(),
            digests: HashMap::new(),
            acknowledged: 0,
        }
    }

    fn server(&mut self, id: NodeId) -> &mut ServerView {
        self.servers.get_mut(&id).expect("it is a server")
    }

    /// Whether any log has ever contained the server as a member.
    pub(crate) fn was_member(&self, id: NodeId) -> bool {
        self.memberships.values().any(|membership| membership.all().contains(&id))
    }

    /// The membership with the highest index in any log.
    pub(crate) fn latest_membership(&self) -> &Membership {
        self.memberships.values().next_back().expect("the initial membership stays")
    }

    /// Whether the servers for which `holds` is true were a majority when the entry at `index` was committed. The
    /// membership at that time is the one at the entry's append, or a later one. `in_log` selects the memberships that
    /// are in the relevant log.
    fn is_majority(
        &self,
        index: LogIndex,
        in_log: impl Fn(LogIndex, Term) -> bool,
        holds: impl Fn(NodeId) -> bool,
    ) -> bool {
        let known = self.memberships.iter().filter(|((at, term), _)| at.0 == 0 || in_log(*at, *term));
        let at_append = known.clone().take_while(|((at, _), _)| *at <= index).last();
        let later = known.skip_while(|((at, _), _)| *at <= index);
        at_append.into_iter().chain(later).any(|(_, membership)| {
            let majority = |voters: &BTreeSet<NodeId>| {
                voters.is_empty() || 2 * voters.iter().filter(|id| holds(**id)).count() > voters.len()
            };
            majority(&membership.voters) && majority(&membership.voters_outgoing)
        })
    }

    /// The highest revision that any client has received.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    pub(crate) fn committed(&self) -> usize {
        self.committed.len()
    }

    /// The first `index` entries, which must be committed. After a compaction, the state machine covers them.
    fn compacted_entries(&self, id: NodeId, index: LogIndex) -> Result<Vec<Fingerprint>, Violation> {
        match self.committed.get(..as_usize(index)) {
            Some(committed) => Ok(committed.iter().map(|committed| committed.fingerprint).collect()),
            None => broken!("the log of server {id} starts after {index}, which no server has applied"),
        }
    }

    /// Checks the log of a server that starts: `entries` after `base`. Everything durable must be there, unless the
    /// server reports that its disk is damaged.
    pub(crate) fn started(
        &mut self,
        id: NodeId,
        base: LogIndex,
        entries: &[Entry],
        hard_state: HardState,
    ) -> Checked {
        let mut log = self.compacted_entries(id, base)?;
        log.extend(entries.iter().map(Fingerprint::of));
        let server = self.server(id);
        let explained = || server.cuts.iter().any(|cut| cut.explains(&log, &server.disk));
        if !hard_state.damaged && !log.starts_with(&server.disk) && !explained() {
            let same = log.iter().zip(&server.disk).take_while(|(a, b)| a == b).count();
            return broken!(
                "server {id} restarts with {} entries, of which the first {same} are unchanged, but had {} on disk, and does \
                 not report that it is damaged",
                log.len(),
                server.disk.len()
            );
        }
        let before = server.hard_state;
        let forgotten = hard_state.term < before.term
            || (hard_state.term == before.term && before.vote.is_some() && hard_state.vote != before.vote);
        if forgotten {
            return broken!("server {id} restarts with {hard_state:?}, but had {before:?} on disk");
        }
        let is_damaged = hard_state.damaged;
        let ServerView { acks, mut valid_acks, is_damaged: was_damaged, .. } = std::mem::take(server);
        // The server was repaired and recorded that, but stopped before the simulator noticed.
        if was_damaged && !is_damaged {
            valid_acks.clone_from(&acks);
        }
        *server = ServerView {
            disk: log.clone(),
            log,
            hard_state,
            is_damaged,
            acks,
            valid_acks,
            ..ServerView::default()
        };
        Ok(())
    }

    /// Whether the server's disk records that its log is damaged. A new server records that until a leader has sent it
    /// the log.
    pub(crate) fn is_marked_damaged(&self, id: NodeId) -> bool {
        self.servers.get(&id).is_some_and(|server| server.hard_state.damaged)
    }

    /// Handles the loss of a disk. Earlier acknowledgements still count, since they were true.
    pub(crate) fn wiped(&mut self, id: NodeId) {
        let server = self.server(id);
        let (acks, valid_acks) = (std::mem::take(&mut server.acks), std::mem::take(&mut server.valid_acks));
        *server = ServerView { acks, valid_acks, ..ServerView::default() };
    }

    pub(crate) fn stopped(&mut self, id: NodeId) {
        let server = self.server(id);
        server.leads = None;
        server.log.clear();
    }

    /// Checks a write to a server's log before it is on disk.
    pub(crate) fn appends(&mut self, id: NodeId, write: &Write) -> Checked {
        let server = self.servers.get_mut(&id).expect("it is a server");
        if let Some(to) = write.truncate_to {
            if let Some(term) = server.leads {
                return broken!(
                    "server {id} leads term {term} and truncates its log to {to}: leaders only append"
                );
            }
            server.log.truncate(as_usize(to));
            let next = write.entries.first().map(Fingerprint::of);
            server.cuts.push(Cut { write: write.id, kind: CutKind::Truncation { to: as_usize(to), next } });
        }
        if let Some(base) = &write.base {
            self.log_start_changes(id, write.id, base)?;
        }
        let server = self.servers.get_mut(&id).expect("it is a server");
        for entry in &write.entries {
            if as_usize(entry.index) != server.log.len() + 1 {
                return broken!("server {id} has {} entries and appends {}", server.log.len(), entry.index);
            }
            let fingerprint = Fingerprint::of(entry);
            let before = server.log.last().map(|fingerprint| fingerprint.term);
            let known =
                self.appended.entry((entry.index, entry.term)).or_insert((fingerprint.content, before));
            if *known != (fingerprint.content, before) {
                return broken!(
                    "log matching: entry {} of term {} on server {id} differs from that of other servers, or follows another \
                     entry",
                    entry.index,
                    entry.term
                );
            }
            server.log.push(fingerprint);
            if let Payload::Membership(membership) = &entry.payload {
                self.memberships.insert((entry.index, entry.term), Membership::clone(membership));
            }
        }
        Ok(())
    }

    /// Checks the new beginning of a log, after a compaction or a snapshot.
    fn log_start_changes(&mut self, id: NodeId, write: WriteId, base: &Base) -> Checked {
        let compacted = self.compacted_entries(id, base.position.index)?;
        if compacted.last().map_or(Term(0), |fingerprint| fingerprint.term) != base.position.term {
            return broken!(
                "the log of server {id} starts after {:?}, which is not committed",
                base.position
            );
        }
        let server = self.server(id);
        if server.log.get(compacted.len().wrapping_sub(1)) != compacted.last() {
            if let Some(term) = server.leads {
                return broken!("server {id} leads term {term} and replaces its log by a snapshot");
            }
            server.log.clone_from(&compacted);
            server.cuts.push(Cut { write, kind: CutKind::Snapshot(compacted) });
        }
        Ok(())
    }

    /// Handles a write that the server's log has reported as durable.
    pub(crate) fn durable(&mut self, id: NodeId, write: &Write) {
        if let Some(base) = &write.base {
            // `appends` has checked this.
            let compacted = self.compacted_entries(id, base.position.index).unwrap_or_default();
            let server = self.server(id);
            if server.disk.get(compacted.len().wrapping_sub(1)) != compacted.last() {
                server.disk = compacted;
            }
            server.cuts.retain(|cut| cut.write > write.id);
        }
        let server = self.server(id);
        if let Some(hard_state) = write.hard_state {
            server.hard_state = hard_state;
        }
        if let Some(to) = write.truncate_to {
            server.disk.truncate(as_usize(to));
            server.cuts.retain(|cut| cut.write > write.id);
        }
        server.disk.extend(write.entries.iter().map(Fingerprint::of));
    }

    /// Checks that the entries that a server acknowledges are on its disk, and that it reports any damage to that disk.
    pub(crate) fn acknowledges_entries(
        &mut self,
        id: NodeId,
        term: Term,
        matched: LogIndex,
        is_damaged: bool,
    ) -> Checked {
        let server = self.server(id);
        if server.is_damaged && !is_damaged {
            return broken!(
                "server {id} has a damaged disk, and accepts entries up to {matched} without reporting it"
            );
        }
        let acks = server.acks.entry(term).or_default();
        *acks = matched.max(*acks);
        // An acknowledgement can be sent before a repair and observed after it.
        if !is_damaged || !server.is_damaged {
            server.valid_acks.insert(term, *acks);
        }
        let at = as_usize(matched);
        if at > 0 && (server.disk.len() < at || server.disk[at - 1] != server.log[at - 1]) {
            return broken!(
                "durable before promised: server {id} accepts entries up to {matched}, but only {} are on its disk",
                server.disk.len()
            );
        }
        Ok(())
    }

    /// Checks that a server's vote is on disk.
    pub(crate) fn votes(&self, id: NodeId, term: Term, candidate: NodeId) -> Checked {
        let on_disk = self.servers[&id].hard_state;
        if (on_disk.term, on_disk.vote) == (term, Some(candidate)) {
            return Ok(());
        }
        broken!(
            "durable before promised: server {id} votes for {candidate} in term {term}, but its disk has {on_disk:?}"
        )
    }

    pub(crate) fn follows(&mut self, id: NodeId) {
        self.server(id).leads = None;
    }

    pub(crate) fn leads(&mut self, id: NodeId, term: Term) -> Checked {
        let other = *self.leaders.entry(term).or_insert(id);
        if other != id {
            return broken!("election safety: {other} and {id} both lead term {term}");
        }
        let earlier = self.committed.partition_point(|committed| committed.by < term);
        let server = self.server(id);
        server.leads = Some(term);
        let log = std::mem::take(&mut server.log);
        let lost = (0..earlier).find(|at| log.get(*at) != Some(&self.committed[*at].fingerprint));
        self.server(id).log = log;
        match lost {
            Some(at) => broken!(
                "leader completeness: server {id} leads term {term} without the committed entry {}",
                at + 1
            ),
            None => Ok(()),
        }
    }

    /// Handles a repair, after which the server has everything it has acknowledged.
    pub(crate) fn repaired(&mut self, id: NodeId) {
        let server = self.server(id);
        server.is_damaged = false;
        server.valid_acks = server.acks.clone();
    }

    /// Checks that a leader applies an entry of its term only after a majority with intact disks has acknowledged it.
    fn check_majority(&self, id: NodeId, entries: &[Entry]) -> Checked {
        let leads = self.servers[&id].leads;
        let own = entries.iter().rev().find(|entry| Some(entry.term) == leads);
        let (Some(term), Some(last)) = (leads, own) else { return Ok(()) };
        let valid_acks =
            |server: &ServerView| server.valid_acks.get(&term).is_some_and(|upto| *upto >= last.index);
        let holds = |other: NodeId| other == id || valid_acks(&self.servers[&other]);
        let log = &self.servers[&id].log;
        let in_log = |at: LogIndex, term| {
            log.get(as_usize(at) - 1).is_some_and(|fingerprint| fingerprint.term == term)
        };
        if !self.is_majority(last.index, in_log, holds) {
            let others: Vec<_> =
                self.servers.keys().filter(|other| **other != id && holds(**other)).collect();
            return broken!(
                "server {id} leads term {term} and applies {}, but of the others only {others:?} have acknowledged it with intact \
                 disks",
                last.index
            );
        }
        Ok(())
    }

    /// Checks entries that a server applies.
    pub(crate) fn applies(&mut self, id: NodeId, entries: &[Entry]) -> Checked {
        self.check_majority(id, entries)?;
        let by = self.leaders.last_key_value().map_or(Term(0), |leader| *leader.0);
        for entry in entries {
            let (at, fingerprint) = (as_usize(entry.index), Fingerprint::of(entry));
            if self.servers[&id].disk.get(at - 1) != Some(&fingerprint) {
                return broken!("server {id} applies {}, which is not on its disk", entry.index);
            }
            match self.committed.get(at - 1) {
                Some(committed) if committed.fingerprint == fingerprint => {}
                Some(_) => {
                    return broken!(
                        "state machine safety: server {id} applies another entry at {}",
                        entry.index
                    );
                }
                None if at == self.committed.len() + 1 => self.committed.push(Committed { fingerprint, by }),
                None => {
                    return broken!(
                        "server {id} applies {} before any server has applied the entry before it",
                        entry.index
                    );
                }
            }
        }
        Ok(())
    }

    /// Checks that a server's state after `index` entries is the same as that of the others.
    pub(crate) fn applied(&mut self, id: NodeId, index: LogIndex, digest: u128) -> Checked {
        let known = *self.digests.entry(index).or_insert(digest);
        if known != digest {
            return broken!("state mismatch: server {id} differs from others after the same {index} entries");
        }
        Ok(())
    }

    /// Whether this is the state of the servers after `index` entries.
    pub(crate) fn has_state(&self, index: LogIndex, digest: u128) -> bool {
        index == LogIndex(0) || self.digests.get(&index) == Some(&digest)
    }

    /// Checks a write that is acknowledged to a client: it must be on disk on a majority. Damaged servers count,
    /// since they had the entry when they acknowledged it, and recover it before they vote again.
    pub(crate) fn client_receives(&mut self, revision: LogIndex, damaged: &BTreeSet<NodeId>) -> Checked {
        let at = as_usize(revision);
        let Some(committed) = self.committed.get(at - 1) else {
            return broken!("revision {revision} is acknowledged, but no server has applied it");
        };
        let on_disk = |id: &NodeId| self.servers[id].disk.get(at - 1) == Some(&committed.fingerprint);
        let committed_at = |at: LogIndex| self.committed.get(as_usize(at) - 1);
        let in_log = |at, term| committed_at(at).is_none_or(|committed| committed.fingerprint.term == term);
        if !self.is_majority(revision, in_log, |id| damaged.contains(&id) || on_disk(&id)) {
            let holders: Vec<_> = self.servers.keys().filter(|id| on_disk(id)).collect();
            return broken!(
                "on disk on a majority: revision {revision} is acknowledged, but only {holders:?} have it on disk"
            );
        }
        self.acknowledged = self.acknowledged.max(revision.0);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
