//! Client sessions and their sequence numbers, which make it safe to retry a write (Raft dissertation, section 6.3).
//!
//! The servers keep the responses of a session from the lowest sequence number that the client still needs, up to a
//! maximum count. So the limit is not on how many writes are in flight, but on the distance between their sequence
//! numbers: a slow write delays those that are far ahead of it.
//!
//! For example, a session allows 3 writes. Write 1 is slow, and writes 2 and 3 have ended. Write 4 must wait, because
//! the servers still keep three responses. Once write 1 ends, write 4 is sent with `acknowledged_below` = 4.

use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use raftmap_proto::v1::{OpenSessionResponse, SessionTag};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::retry::Failed;

/// The session of a client, or of a server that retries writes for its clients. It is opened by the first write, and
/// again after the servers have forgotten it. `E` is the reason why it cannot be opened.
pub struct SessionSlot<E> {
    current: RwLock<Option<Arc<Session>>>,
    /// Locked by the task that opens a session, so that all others wait for it. Holds the last failure to open one,
    /// which all tasks that waited for it return as well.
    opening: tokio::sync::Mutex<Option<(Instant, E)>>,
}

impl<E> Default for SessionSlot<E> {
    fn default() -> Self {
        Self { current: RwLock::default(), opening: tokio::sync::Mutex::default() }
    }
}

/// Sessions for transactions that wait at their server. Each has a session of its own, because later writes of a shared
/// session would have to wait for it.
#[derive(Default)]
pub(crate) struct WaitingSessions(Mutex<Vec<SessionSlot<Failed>>>);

impl WaitingSessions {
    pub(crate) fn take(&self) -> WaitingSession<'_> {
        let free = self.0.lock().unwrap_or_else(PoisonError::into_inner).pop();
        WaitingSession { all: self, slot: free.unwrap_or_default() }
    }
}

/// A session for one waiting transaction. It can be reused when this is dropped.
pub(crate) struct WaitingSession<'a> {
    all: &'a WaitingSessions,
    slot: SessionSlot<Failed>,
}

impl Deref for WaitingSession<'_> {
    type Target = SessionSlot<Failed>;

    fn deref(&self) -> &Self::Target {
        &self.slot
    }
}

impl Drop for WaitingSession<'_> {
    fn drop(&mut self) {
        let slot = std::mem::take(&mut self.slot);
        self.all.0.lock().unwrap_or_else(PoisonError::into_inner).push(slot);
    }
}

struct Session {
    id: u64,
    /// How far apart the sequence numbers of pending writes can be.
    in_flight_max: usize,
    /// One permit for each sequence number that may still be used. Closed when the servers have forgotten the session.
    permits: Semaphore,
    window: Mutex<Window>,
}

/// The sequence numbers from `lowest` on, and whether each one's write is done.
struct Window {
    lowest: u64,
    done: VecDeque<bool>,
}

impl Window {
    fn next(&mut self) -> u64 {
        self.done.push_back(false);
        self.lowest + self.done.len() as u64 - 1
    }

    /// Marks `sequence` as done, and removes the lowest numbers that are done. Returns how many it removed.
    fn finish(&mut self, sequence: u64) -> usize {
        let index = usize::try_from(sequence - self.lowest).expect("a sequence in use lies in the window");
        self.done[index] = true;
        let before = self.done.len();
        while self.done.front() == Some(&true) {
            self.done.pop_front();
            self.lowest += 1;
        }
        before - self.done.len()
    }
}

/// The sequence number of one write. Dropping it acknowledges the response, so that the servers can forget it.
pub struct Sequence {
    session: Arc<Session>,
    number: u64,
}

impl Sequence {
    /// Takes the next number of `session`. The caller has a permit for it.
    fn next(session: Arc<Session>) -> Self {
        let number = session.window.lock().unwrap_or_else(PoisonError::into_inner).next();
        Self { session, number }
    }

    /// The tag for the next attempt of the write. Only its acknowledgement differs between attempts.
    pub fn tag(&self) -> SessionTag {
        let window = self.session.window.lock().unwrap_or_else(PoisonError::into_inner);
        SessionTag { session_id: self.session.id, sequence: self.number, acknowledged_below: window.lowest }
    }
}

impl Drop for Sequence {
    fn drop(&mut self) {
        let mut window = self.session.window.lock().unwrap_or_else(PoisonError::into_inner);
        let forgotten = window.finish(self.number);
        drop(window);
        self.session.permits.add_permits(forgotten);
    }
}

impl<E: Clone> SessionSlot<E> {
    /// Takes the next sequence number of the current session. Calls `open` if there is none, and waits while the
    /// session is full.
    pub async fn sequence<F>(&self, open: impl Fn() -> F) -> Result<Sequence, E>
    where
        F: Future<Output = Result<OpenSessionResponse, E>>,
    {
        loop {
            let session = match self.current() {
                Some(session) => session,
                None => self.open(&open).await?,
            };
            let Ok(permit) = session.permits.acquire().await else { continue };
            permit.forget();
            return Ok(Sequence::next(session));
        }
    }

    /// Takes the next sequence number, if there is a session and it is not full.
    pub fn try_sequence(&self) -> Option<Sequence> {
        let session = self.current()?;
        session.permits.try_acquire().ok()?.forget();
        Some(Sequence::next(session))
    }

    /// How many writes the current session allows in flight, if there is one.
    pub(crate) fn in_flight_max(&self) -> Option<usize> {
        self.current().map(|session| session.in_flight_max)
    }

    /// Discards the session of `sequence`, which the servers have forgotten. The next write opens another one.
    pub fn forget(&self, sequence: &Sequence) {
        let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
        if current.as_ref().is_some_and(|session| Arc::ptr_eq(session, &sequence.session)) {
            *current = None;
        }
        sequence.session.permits.close();
    }

    fn current(&self) -> Option<Arc<Session>> {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    async fn open<F>(&self, open: &impl Fn() -> F) -> Result<Arc<Session>, E>
    where
        F: Future<Output = Result<OpenSessionResponse, E>>,
    {
        let began = Instant::now();
        let mut last_failure = self.opening.lock().await;
        if let Some(opened_meanwhile) = self.current() {
            return Ok(opened_meanwhile);
        }
        if let Some((at, failed)) = &*last_failure
            && *at >= began
        {
            return Err(failed.clone());
        }
        let opened = match open().await {
            Ok(opened) => opened,
            Err(failed) => {
                *last_failure = Some((Instant::now(), failed.clone()));
                return Err(failed);
            }
        };
        let in_flight_max = usize::try_from(opened.max_in_flight).unwrap_or(usize::MAX);
        let in_flight_max = in_flight_max.clamp(1, Semaphore::MAX_PERMITS);
        let session = Arc::new(Session {
            id: opened.session_id,
            in_flight_max,
            permits: Semaphore::new(in_flight_max),
            window: Mutex::new(Window { lowest: 1, done: VecDeque::new() }),
        });
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(&session));
        Ok(session)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    async fn opened() -> Result<OpenSessionResponse, Failed> {
        Ok(OpenSessionResponse { session_id: 7, max_in_flight: 3, ..OpenSessionResponse::default() })
    }

    fn assert_full(slot: &SessionSlot<Failed>) {
        let issued = slot.sequence(opened).now_or_never();
        assert!(issued.is_none(), "a sequence number beyond the limit was issued");
    }

    #[tokio::test]
    async fn the_acknowledgement_is_the_lowest_sequence_still_needed() {
        let slot = SessionSlot::default();
        let first = slot.sequence(opened).await.unwrap();
        let second = slot.sequence(opened).await.unwrap();
        let third = slot.sequence(opened).await.unwrap();
        assert_eq!(third.tag(), SessionTag { session_id: 7, sequence: 3, acknowledged_below: 1 });
        drop(second);
        assert_eq!(third.tag().acknowledged_below, 1, "the first one is needed");
        drop(first);
        assert_eq!(third.tag().acknowledged_below, 3);
    }

    #[tokio::test]
    async fn a_slow_write_delays_writes_too_far_ahead_of_it() {
        let slot = SessionSlot::default();
        let slow = slot.sequence(opened).await.unwrap();
        for _ in 0..2 {
            drop(slot.sequence(opened).await.unwrap());
        }
        assert_full(&slot);
        drop(slow);
        assert_eq!(slot.sequence(opened).await.unwrap().tag().sequence, 4);
    }

    #[tokio::test]
    async fn writes_waiting_for_a_forgotten_session_continue_in_the_next_one() {
        let slot = Arc::new(SessionSlot::default());
        let mut sequences = Vec::new();
        for _ in 0..3 {
            sequences.push(slot.sequence(opened).await.unwrap());
        }
        let waiting = tokio::spawn({
            let slot = Arc::clone(&slot);
            async move { slot.sequence(opened).await.unwrap().tag() }
        });
        tokio::task::yield_now().await;
        slot.forget(&sequences[0]);
        assert_eq!(waiting.await.unwrap().sequence, 1);
    }

    #[tokio::test]
    async fn a_session_is_opened_once_for_all_waiting_writes() {
        let slot = SessionSlot::default();
        let openings = std::sync::atomic::AtomicU32::new(0);
        let open = || async {
            openings.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            tokio::task::yield_now().await;
            opened().await
        };
        let (a, b) = tokio::join!(slot.sequence(open), slot.sequence(open));
        assert_ne!(a.unwrap().tag().sequence, b.unwrap().tag().sequence);
        assert_eq!(openings.into_inner(), 1);
    }
}
