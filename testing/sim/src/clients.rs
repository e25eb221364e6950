//! Clients that send requests, retry them, and record the responses.
//!
//! They follow the same rules as the client library: a write with a session tag is retried until its outcome is known;
//! one without is not retried once it may have been applied; reads are always retried.

mod draw;
mod history;
mod several_maps;
mod versioned;

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use raftmap_lincheck::{Operation, Options, Outcome, Response, Verdict, check};
use raftmap_raft::{Ctx, LogIndex, NodeId, Outcome as Certainty};
use raftmap_replica::{Failure, Reason, RequestKind};
use raftmap_state::{Answer, Get, MapName, Refusal, Scan, SessionId, SessionTag};

use self::history::{response_of, response_over_maps};
use crate::locks::{self, Locks};
use crate::oracle::{Checked, broken};
use crate::plan::{Environment, Spread};
use crate::time::Time;

pub(crate) use self::history::recorded_record;

/// The time after which a client tries another server.
const ATTEMPT_TIMEOUT: Time = Time::secs(2);
/// The maximum wait of a transaction for its conditions, in milliseconds. Some clients disconnect before that.
const WAIT_MS_MAX: u64 = 3_000;
/// The total time for a request, with all attempts.
const CALL_TIMEOUT: Time = Time::secs(12);
/// The delay before another attempt.
const RETRY_DELAY: Spread = Spread(Time::ms(5), Time::ms(200));
/// The number of clients that share a session.
const CLIENTS_PER_SESSION: usize = 3;
/// The maximum size of a response to a write.
pub(crate) const RESPONSE_BYTES_MAX: u32 = 4 << 20;

/// An attempt to send a request to a server.
#[derive(Clone, Debug)]
pub(crate) struct Attempt {
    pub(crate) ctx: Ctx,
    pub(crate) client: u32,
    pub(crate) kind: RequestKind,
    pub(crate) read: Option<ReadRequest>,
    /// The time at which the client abandons this attempt.
    pub(crate) deadline: Time,
}

/// What a read asks for.
#[derive(Clone, Debug)]
pub(crate) enum ReadRequest {
    Get(Get),
    FromMaps(Vec<(MapName, Get)>),
    Scan(Scan),
    /// Reads of the versioned map, which are drawn from this seed and the state that they find.
    Versioned {
        seed: u64,
    },
}

/// The response to an attempt.
#[derive(Clone, Debug)]
pub(crate) enum Reply {
    Answer(Answer),
    Read(Response),
    /// The versioned map was read at this index.
    VersionedRead(LogIndex),
    Failed(Failure),
    /// The connection was lost.
    Broken,
}

/// The next action of a client.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "returned and taken apart, never kept")]
pub(crate) enum Next {
    /// Send an attempt to a server, and wait for the response.
    Send(NodeId, Attempt),
    /// Wait this long.
    Wait(Time),
    /// The client is finished.
    Finished,
}

/// All clients of a run, and their history.
pub(crate) struct Clients {
    rng: Rng,
    environment: Environment,
    nodes: u64,
    clients: Vec<Client>,
    sessions: Vec<Session>,
    history: Vec<Operation>,
    /// For each operation in the history, the highest revision that any client had received when it was called.
    acknowledged_before: Vec<u64>,
    next_ctx: u64,
    /// The revision of the versioned map in the last response.
    versioned_revision: i64,
    pub(crate) locks: Locks,
    /// Whether some recorded requests are over several maps.
    pub(crate) uses_several_maps: bool,
    commits_over_maps: u64,
    /// Whether clients finish, and start no new requests.
    closing: bool,
}

struct Client {
    server: NodeId,
    call: Option<Call>,
    /// The attempt whose response the client waits for. Other responses are ignored.
    waits_for: Option<Ctx>,
    /// The number of the client's latest timer. Earlier ones are ignored.
    token: u64,
    seen: LogIndex,
    /// The fencing token of the lock, while the client believes that it holds the lock.
    lock: Option<u64>,
    /// The lease of the versioned map that the client has just been granted, or has renewed.
    granted: Option<i64>,
    /// Whether the client has written once after the end of all faults.
    wrote_last: bool,
    /// Whether the client does nothing but wait for the lock.
    awaits_lock: bool,
}

#[derive(Clone, Debug)]
enum Call {
    OpenSession,
    /// A request in the history.
    Recorded(Recorded),
    /// A request outside the history, since it uses expiry, messages or cluster time.
    Unrecorded(RequestKind),
    Lock(locks::Step, RequestKind),
    Versioned(VersionedCall),
}

#[derive(Clone, Debug)]
struct Recorded {
    history_index: usize,
    kind: RequestKind,
    read: Option<ReadRequest>,
    /// The session and sequence number, which are the same in each attempt.
    number: Option<(SessionId, u64)>,
    deadline: Time,
    may_be_applied: bool,
}

#[derive(Clone, Debug)]
struct VersionedCall {
    kind: RequestKind,
    read: Option<ReadRequest>,
    /// The session and sequence number, which are the same in each attempt.
    number: Option<(SessionId, u64)>,
    /// The lowest log index that a read may see.
    min_index: u64,
    deadline: Time,
}

/// A session that several clients share, like users of one client library.
#[derive(Default)]
struct Session {
    id: Option<SessionId>,
    opening: bool,
    next_sequence: u64,
    unfinished: BTreeSet<u64>,
}

impl Session {
    /// Numbers a new write, if the session is open.
    fn next_number(&mut self) -> Option<(SessionId, u64)> {
        let session_id = self.id?;
        self.next_sequence += 1;
        self.unfinished.insert(self.next_sequence);
        Some((session_id, self.next_sequence))
    }

    fn finish(&mut self, number: Option<(SessionId, u64)>) {
        if let Some((session_id, sequence)) = number
            && self.id == Some(session_id)
        {
            self.unfinished.remove(&sequence);
        }
    }
}

impl Clients {
    pub(crate) fn new(environment: &Environment, nodes: u64, mut rng: Rng) -> Self {
        let client = |rng: &mut Rng| Client {
            server: NodeId(rng.u64(1..=nodes)),
            call: None,
            waits_for: None,
            token: 0,
            seen: LogIndex(0),
            lock: None,
            granted: None,
            wrote_last: false,
            awaits_lock: false,
        };
        let clients: Vec<_> = (0..environment.clients).map(|_| client(&mut rng)).collect();
        let sessions = clients.iter().step_by(CLIENTS_PER_SESSION).map(|_| Session::default()).collect();
        Self {
            rng,
            environment: environment.clone(),
            nodes,
            clients,
            sessions,
            history: Vec::new(),
            acknowledged_before: Vec::new(),
            next_ctx: 1,
            versioned_revision: 1,
            locks: Locks::default(),
            uses_several_maps: false,
            commits_over_maps: 0,
            closing: false,
        }
    }

    pub(crate) fn count(&self) -> u32 {
        u32::try_from(self.clients.len()).expect("few clients")
    }

    /// Makes each client finish its request, and write once more.
    pub(crate) fn close(&mut self) {
        self.closing = true;
    }

    pub(crate) fn all_finished(&self) -> bool {
        self.clients.iter().all(|client| client.call.is_none() && client.wrote_last && !client.awaits_lock)
    }

    pub(crate) fn awaits_lock(&self) -> bool {
        self.clients.iter().any(|client| client.awaits_lock)
    }

    /// Makes a finished client acquire the lock, which another one may hold.
    pub(crate) fn await_lock(&mut self, client: u32) {
        let client = &mut self.clients[client as usize];
        (client.lock, client.awaits_lock) = (None, true);
    }

    /// The number of requests by outcome.
    pub(crate) fn counts(&self) -> BTreeMap<&'static str, u64> {
        let mut counts = BTreeMap::new();
        for operation in &self.history {
            let outcome = match operation.outcome {
                Outcome::Done(_) => "done",
                Outcome::Unknown => "unknown",
                Outcome::NotApplied => "not applied",
            };
            *counts.entry(outcome).or_default() += 1;
        }
        counts.extend(
            (self.commits_over_maps > 0).then_some(("done over several maps", self.commits_over_maps)),
        );
        counts
    }

    /// The map of the requests in the history.
    pub(crate) fn recorded_map(&self) -> &MapName {
        &self.environment.map
    }

    pub(crate) fn history(&self) -> &[Operation] {
        &self.history
    }

    /// Checks that the history is linearizable.
    pub(crate) fn check_history(&self) -> Checked {
        match check(&self.history, &Options::default()) {
            Verdict::Linearizable(_) => Ok(()),
            verdict => broken!("{verdict}"),
        }
    }

    /// Sets a new timer of a client, which cancels the earlier ones.
    pub(crate) fn set_timer(&mut self, client: u32) -> u64 {
        let client = &mut self.clients[client as usize];
        client.token += 1;
        client.token
    }

    pub(crate) fn is_current(&self, client: u32, token: u64) -> bool {
        self.clients[client as usize].token == token
    }

    pub(crate) fn waits_for(&self, client: u32, ctx: Ctx) -> bool {
        self.waited_for(client) == Some(ctx)
    }

    pub(crate) fn waited_for(&self, client: u32) -> Option<Ctx> {
        self.clients[client as usize].waits_for
    }

    /// The minimum revision that the pending request may return, if it is a read with such a guarantee.
    pub(crate) fn min_revision(&self, client: u32) -> Option<u64> {
        match &self.clients[client as usize].call {
            Some(Call::Recorded(Recorded {
                history_index,
                kind: RequestKind::Read { linearizable: true, .. },
                ..
            })) => Some(self.acknowledged_before[*history_index]),
            Some(Call::Versioned(call)) => Some(call.min_index),
            _ => None,
        }
    }

    /// Handles a timer: starts a request, or the next attempt.
    pub(crate) fn act(&mut self, client: u32, now: Time, acknowledged: u64) -> Next {
        let id = client as usize;
        if self.clients[id].waits_for.take().is_some() {
            // The attempt timed out.
            return self.handle_reply(client, Reply::Broken, now);
        }
        if self.clients[id].call.is_none() {
            if self.closing && self.clients[id].wrote_last && !self.clients[id].awaits_lock {
                return Next::Finished;
            }
            let call = self.draw_call(id, now, acknowledged);
            self.clients[id].call = Some(call);
        }
        self.attempt(client, now)
    }

    fn attempt(&mut self, client: u32, now: Time) -> Next {
        let id = client as usize;
        let Some(call) = self.clients[id].call.clone() else { return Next::Finished };
        let (kind, read) = match call {
            // Each attempt has a new ID. The factor spreads the IDs like random ones.
            Call::OpenSession => {
                let session_id = SessionId::random(self.next_ctx.wrapping_mul(0x9E37_79B9_7F4A_7C15));
                (RequestKind::OpenSession(session_id), None)
            }
            Call::Unrecorded(kind) | Call::Lock(_, kind) => (kind, None),
            Call::Versioned(call) => (self.with_session_tag(id, &call.kind, call.number), call.read),
            Call::Recorded(recorded) => {
                if now >= recorded.deadline {
                    let outcome =
                        if recorded.may_be_applied { Outcome::Unknown } else { Outcome::NotApplied };
                    return self.finish(id, outcome, now);
                }
                (self.with_session_tag(id, &recorded.kind, recorded.number), recorded.read)
            }
        };
        let ctx = Ctx(self.next_ctx);
        self.next_ctx += 1;
        self.clients[id].waits_for = Some(ctx);
        let deadline = now + ATTEMPT_TIMEOUT;
        Next::Send(self.clients[id].server, Attempt { ctx, client, kind, read, deadline })
    }

    fn session(&mut self, id: usize) -> &mut Session {
        &mut self.sessions[id / CLIENTS_PER_SESSION]
    }

    fn with_session_tag(
        &self,
        id: usize,
        kind: &RequestKind,
        number: Option<(SessionId, u64)>,
    ) -> RequestKind {
        let mut kind = kind.clone();
        let session = match &mut kind {
            RequestKind::Write(write) | RequestKind::Await { write, .. } => Some(&mut write.session),
            RequestKind::Commit(commit, _) => Some(&mut commit.session),
            _ => None,
        };
        if let (Some(session), Some((session_id, sequence))) = (session, number) {
            let own = &self.sessions[id / CLIENTS_PER_SESSION];
            let unfinished = own.unfinished.first().filter(|_| own.id == Some(session_id));
            let acknowledged_below = unfinished.map_or(sequence, |first| sequence.min(*first));
            *session = Some(SessionTag { session_id, sequence, acknowledged_below });
        }
        kind
    }

    /// Handles the response to an attempt, or its absence.
    pub(crate) fn handle_reply(&mut self, client: u32, reply: Reply, now: Time) -> Next {
        let id = client as usize;
        self.clients[id].waits_for = None;
        let Some(call) = self.clients[id].call.clone() else { return Next::Finished };
        match call {
            Call::OpenSession => {
                let session = self.session(id);
                session.opening = false;
                if let Reply::Answer(Answer::SessionOpened(opened)) = reply {
                    *session =
                        Session { id: Some(opened.session_id), next_sequence: 1, ..Session::default() };
                    self.clients[id].call = None;
                    return Next::Wait(Time(1));
                }
                self.clients[id].call = None;
                self.retry(id, &reply)
            }
            Call::Unrecorded(_) => {
                self.clients[id].call = None;
                self.retry(id, &reply)
            }
            Call::Lock(step, _) => {
                self.clients[id].call = None;
                if let Reply::Answer(Answer::Txn(response)) = &reply {
                    self.clients[id].lock = self.locks.record(step, response);
                    self.clients[id].awaits_lock &= self.clients[id].lock.is_none();
                }
                self.retry(id, &reply)
            }
            Call::Versioned(call) => self.handle_versioned_reply(id, &call, &reply, now),
            Call::Recorded(recorded) => self.handle_recorded_reply(id, recorded, reply, now),
        }
    }

    fn handle_recorded_reply(&mut self, id: usize, mut recorded: Recorded, reply: Reply, now: Time) -> Next {
        let is_write = is_write(&recorded.kind);
        let failed_outcome = if recorded.may_be_applied { Outcome::Unknown } else { Outcome::NotApplied };
        match &reply {
            Reply::Answer(response) => {
                let response = match (&recorded.kind, response) {
                    (RequestKind::Commit(..), Answer::Txn(txn)) => {
                        self.commits_over_maps += u64::from(txn.succeeded);
                        response_over_maps(txn)
                    }
                    _ => response_of(response),
                };
                self.clients[id].seen = self.clients[id].seen.max(LogIndex(response.revision()));
                return self.finish(id, Outcome::Done(response), now);
            }
            Reply::Read(response) => {
                let response = response.clone();
                self.clients[id].seen = self.clients[id].seen.max(LogIndex(response.revision()));
                return self.finish(id, Outcome::Done(response), now);
            }
            Reply::Failed(Failure { reason: Reason::Refused(refusal), .. }) => {
                self.forget_unknown_session(id, refusal);
                return self.finish(id, failed_outcome, now);
            }
            // If a member is gone, the feature level never rises far enough for named maps.
            Reply::Failed(Failure { reason: Reason::Unsupported, .. }) => {
                return self.finish(id, failed_outcome, now);
            }
            Reply::Failed(failure) if failure.outcome == Certainty::NotApplied => {}
            Reply::Failed(_) | Reply::Broken if is_write => {
                recorded.may_be_applied = true;
                if recorded.number.is_none() {
                    self.choose_server(id, &reply);
                    return self.finish(id, Outcome::Unknown, now);
                }
            }
            Reply::Failed(_) | Reply::Broken => {}
            Reply::VersionedRead(_) => unreachable!("no recorded request reads the versioned map"),
        }
        self.clients[id].call = Some(Call::Recorded(recorded));
        self.retry(id, &reply)
    }

    fn forget_unknown_session(&mut self, id: usize, refusal: &Refusal) {
        if let Refusal::SessionUnknown { session_id } = refusal
            && self.session(id).id == Some(*session_id)
        {
            *self.session(id) = Session::default();
        }
    }

    /// Schedules another attempt: at the leader if the failure names one, otherwise at a random server.
    fn retry(&mut self, id: usize, reply: &Reply) -> Next {
        self.choose_server(id, reply);
        Next::Wait(RETRY_DELAY.draw(&mut self.rng))
    }

    fn choose_server(&mut self, id: usize, reply: &Reply) {
        let leader = match reply {
            Reply::Failed(failure) => failure.leader,
            _ => None,
        };
        self.clients[id].server = leader.unwrap_or(NodeId(self.rng.u64(1..=self.nodes)));
    }

    fn finish(&mut self, id: usize, outcome: Outcome, now: Time) -> Next {
        if let Some(Call::Recorded(recorded)) = self.clients[id].call.take() {
            let operation = &mut self.history[recorded.history_index];
            // A request of unknown outcome can still be applied, so it has no end.
            operation.end = (outcome != Outcome::Unknown).then_some(now.0);
            operation.outcome = outcome;
            let wrote = is_write(&recorded.kind) && operation.end.is_some();
            self.clients[id].wrote_last |= self.closing && wrote;
            self.session(id).finish(recorded.number);
        }
        Next::Wait(self.environment.think.draw(&mut self.rng))
    }
}

fn is_write(kind: &RequestKind) -> bool {
    matches!(kind, RequestKind::Write(_) | RequestKind::Await { .. } | RequestKind::Commit(..))
}
