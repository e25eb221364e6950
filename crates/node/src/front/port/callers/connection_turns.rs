//! The turns that were taken on one connection. They end when it closes, so a client that is killed holds no keys.

use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use raftmap_replica::TURN_SILENCE_MS_MAX;
use raftmap_state::{TurnId, locked};

use crate::api::map_txns::ClientTurn;

#[derive(Debug)]
struct Taken {
    turn: ClientTurn,
    /// A proxy sends the requests of many users on one connection.
    user: String,
    at: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct ConnectionTurns(Mutex<Vec<Taken>>);

impl ConnectionTurns {
    /// Those that the leader has not ended by itself.
    fn running(&self) -> MutexGuard<'_, Vec<Taken>> {
        let mut taken = locked(&self.0);
        let is_over = |it: &mut Taken| it.at.elapsed() > Duration::from_millis(TURN_SILENCE_MS_MAX);
        taken.extract_if(.., is_over).for_each(|over| over.turn.disown());
        taken
    }

    pub(crate) fn add(&self, turn: ClientTurn, user: String) {
        // The earlier owner stems from an attempt whose response was lost.
        self.disown(turn.id());
        self.running().push(Taken { turn, user, at: Instant::now() });
    }

    /// Leaves a turn to its commit.
    pub(crate) fn disown(&self, id: TurnId) {
        self.running().extract_if(.., |it| it.turn.id() == id).for_each(|taken| taken.turn.disown());
    }

    /// For a commit that was refused unread, so that its turn is not known.
    pub(crate) fn end_all_of(&self, user: &str) {
        self.running().retain(|taken| taken.user != user);
    }
}

impl Drop for ConnectionTurns {
    fn drop(&mut self) {
        self.running().clear();
    }
}
