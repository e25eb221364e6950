//! Requests and responses between clients and servers.

use std::num::NonZeroU64;

use raftmap_lincheck::Response;
use raftmap_raft::{Ctx, NodeId};
use raftmap_replica::{Event, Request, RequestKind};
use raftmap_state::TraceContext;

use crate::clients::{Attempt, Next, Reply};
use crate::driver::READ_TIME;
use crate::events::SimEvent;
use crate::oracle::{Checked, broken};
use crate::plan::Spread;
use crate::server::Server;
use crate::time::Time;
use crate::world::World;

/// The latency between clients and servers.
const CLIENT_DELAY: Spread = Spread(Time(50), Time::ms(3));
/// The first ID of the requests of an operator, above those of all clients.
const FIRST_OWN_CTX: u64 = 1 << 60;
const OWN_TIMEOUT_MS: u64 = 10_000;

impl World {
    /// Gives a server a request that is not that of a client.
    pub(crate) fn request(&mut self, id: NodeId, kind: RequestKind) -> Ctx {
        self.own_requests += 1;
        let (ctx, now) = (Ctx(FIRST_OWN_CTX + self.own_requests), self.now);
        let server = self.server(id);
        let deadline_ms = server.clock.now(now).monotonic_ms + OWN_TIMEOUT_MS;
        if let Some(running) = &mut server.running {
            running.requests.insert(ctx, u32::MAX);
        }
        self.deliver(id, Event::Request(Request { ctx, deadline_ms, kind, trace: None }));
        ctx
    }

    /// Lets a client act. `token` numbers its timers: only the latest one counts.
    pub(crate) fn handle_client_timer(&mut self, client: u32, token: u64) -> Checked {
        if self.clients.is_current(client, token) {
            self.cancel_waiting(client);
            let next = self.clients.act(client, self.now, self.oracle.acknowledged());
            self.client_continues(client, next);
        }
        Ok(())
    }

    /// Informs a server that the client of a waiting transaction has disconnected.
    fn cancel_waiting(&mut self, client: u32) {
        let Some(ctx) = self.clients.waited_for(client) else { return };
        let may_wait = |attempt: &Attempt| matches!(attempt.kind, RequestKind::Await { .. });
        if !self.attempts.get(&ctx).is_some_and(may_wait) {
            return;
        }
        let has_request = |server: &&Server| {
            server.running.as_ref().is_some_and(|running| running.requests.contains_key(&ctx))
        };
        if let Some(id) = self.servers.values().find(has_request).map(|server| server.id) {
            self.deliver(id, Event::ClientGone(ctx));
        }
    }

    pub(crate) fn receive_reply(&mut self, client: u32, ctx: Ctx, reply: Reply) -> Checked {
        if !self.clients.waits_for(client, ctx) {
            return Ok(());
        }
        self.trace
            .event(self.now, "reply", &[u64::from(client), ctx.0], || format!("client {client}: {reply:?}"));
        let read_at = match &reply {
            Reply::Read(response) => Some(response.revision()),
            Reply::VersionedRead(index) => Some(index.0),
            _ => None,
        };
        if let (Some(revision), Some(min_revision)) = (read_at, self.clients.min_revision(client))
            && revision < min_revision
        {
            return broken!(
                "stale read: client {client} reads at revision {revision}, but {min_revision} was acknowledged before the read"
            );
        }
        if let (Reply::Answer(answer), Some(ledger)) = (&reply, &mut self.ledger)
            && let Some(write) = self.clients.versioned_write(client)
        {
            ledger.check_response(&write, answer)?;
        }
        let next = self.clients.handle_reply(client, reply, self.now);
        self.client_continues(client, next);
        Ok(())
    }

    fn client_continues(&mut self, client: u32, next: Next) {
        let token = self.clients.set_timer(client);
        match next {
            Next::Finished => {}
            Next::Wait(delay) => self.schedule(delay.max(Time(1)), SimEvent::ClientTimer(client, token)),
            Next::Send(to, attempt) => {
                self.trace.event(self.now, "call", &[u64::from(client), to.0, attempt.ctx.0], || {
                    format!("client {client} → server {to}: {:?}", attempt.kind)
                });
                let remaining = attempt.deadline - self.now;
                self.schedule(remaining, SimEvent::ClientTimer(client, token));
                let delay = CLIENT_DELAY.draw(&mut self.rng);
                self.schedule(delay, SimEvent::Request(to, attempt));
            }
        }
    }

    /// Sends the result of an attempt to its client, unless clients cannot reach the server.
    pub(crate) fn reply_to_client(&mut self, from: NodeId, ctx: Ctx, reply: Reply) {
        let Some(attempt) = self.attempts.remove(&ctx) else { return };
        if self.servers[&from].clients_cut == 0 {
            let delay = CLIENT_DELAY.draw(&mut self.rng);
            self.schedule(delay, SimEvent::Reply(attempt.client, ctx, reply));
        }
    }

    pub(crate) fn reply_to_read(&mut self, from: NodeId, ctx: Ctx, response: Response) {
        self.reply_to_client(from, ctx, Reply::Read(response));
    }

    /// Handles a client's request that arrives at a server.
    pub(crate) fn receive_request(&mut self, id: NodeId, attempt: Attempt) -> Checked {
        let now = self.now;
        let server = self.server(id);
        if server.clients_cut > 0 {
            return Ok(());
        }
        let (ctx, client) = (attempt.ctx, attempt.client);
        let Some(running) = &mut server.running else {
            let delay = READ_TIME.draw(&mut self.rng);
            self.schedule(delay, SimEvent::Reply(client, ctx, Reply::Broken));
            return Ok(());
        };
        running.requests.insert(ctx, client);
        let remaining_ms = (attempt.deadline - now).0 / 1000;
        let deadline_ms = server.clock.now(now).monotonic_ms + remaining_ms;
        let kind = attempt.kind.clone();
        self.attempts.insert(ctx, attempt);
        self.deliver(id, Event::Request(Request { ctx, deadline_ms, kind, trace: trace_of(ctx) }));
        Ok(())
    }
}

/// Adds a trace context to some requests, which must not change the run.
fn trace_of(ctx: Ctx) -> Option<TraceContext> {
    let number = NonZeroU64::new(ctx.0).filter(|number| number.get() % 4 == 0)?;
    Some(TraceContext::new(number.into(), number))
}
