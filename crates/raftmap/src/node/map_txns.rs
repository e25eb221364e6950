//! Carries out the calls of the service `Transactions`.

use raftmap_replica::RequestKind;
use raftmap_state::{Commit, LEVEL_OF_MAP_TXNS, Scope, Turn, TurnStep, TxnAnswer};

use super::Node;
use crate::api::map_txns::{MultiCommit, MultiGet, MultiGetAnswer};
use crate::api::{Call, Code, Consistency, Failure, ReadAndWrite, ReadOptions};

const TOO_OLD: &str = "transactions over several maps need newer servers: upgrade all servers of the cluster";

impl Node {
    /// Reads in a turn for the keys of `held`, unless there are none.
    pub(super) async fn get_from_maps(
        &self,
        MultiGet { gets }: MultiGet,
        held: Scope,
        call: Call,
    ) -> Result<MultiGetAnswer, Failure> {
        let (mut options, mut turn, deadline) = (ReadOptions::default(), None, call.deadline);
        if !held.is_empty() {
            self.check_map_txn_level(&call).await?;
            let taken = self.begin_turn(held, call.clone()).await;
            // On this code, clients make their next attempt longer, so that it reaches the front of a long queue.
            let late =
                || Failure::not_applied(Code::Deadline, "other transactions had their turn for these keys");
            let (taken, min_revision) =
                taken.map_err(|failure| if failure.was_held() { late() } else { failure })?;
            (turn, options) = (Some(taken), ReadOptions { consistency: Consistency::Stale, min_revision });
        }
        self.await_readable(options, call).await?;
        let keys = gets.iter().map(|(_, get)| get.keys.len()).sum();
        let (state, answer_bytes_max) = (self.shared.state.get(), self.shared.limits.answer_bytes_max);
        let read = move || state.reader.open_view()?.get_from_maps(&gets, answer_bytes_max);
        let answer = self.finish_read(self.read_keys(keys, deadline, read).await?)?;
        let cluster_time_ms = self.cluster_clock().now_ms();
        Ok(MultiGetAnswer { answer, cluster_time_ms, turn: turn.map(|turn| turn.hand_over()) })
    }

    pub(super) async fn commit_to_maps(
        &self,
        MultiCommit { parts, session, turn }: MultiCommit,
        call: Call,
    ) -> Result<TxnAnswer, Failure> {
        if let (true, Some(turn)) = (parts.is_empty(), turn) {
            let revision = self.step_turn(turn, TurnStep::End, call).await?;
            return Ok(TxnAnswer { revision, succeeded: true, results: Vec::new() });
        }
        let (guard, mut commit) =
            (self.guard(), Commit::of_maps(&parts, session, self.shared.limits.answer_bytes_max));
        drop(parts);
        commit.turn = turn.map(|id| Turn { id, step: TurnStep::End });
        let written = async {
            if commit.size_bytes() > self.shared.entry_bytes_max {
                commit = Box::pin(self.stage(commit, || call.clone())).await?;
            }
            self.write_entry(RequestKind::Commit(Box::new(commit), guard), call).await
        };
        match written.await {
            Err(failure) if failure.code == Code::Unsupported => {
                Err(Failure { reason: TOO_OLD.into(), ..failure })
            }
            written => Ok(written?.into_txn()),
        }
    }

    /// Refuses a turn whose commit would be refused.
    async fn check_map_txn_level(&self, call: &Call) -> Result<(), Failure> {
        if self.feature_level() < LEVEL_OF_MAP_TXNS {
            // This server may lag.
            self.await_readable(ReadOptions::default(), call.clone()).await?;
        }
        let is_supported = self.feature_level() >= LEVEL_OF_MAP_TXNS;
        if is_supported { Ok(()) } else { Err(Failure::not_applied(Code::Unsupported, TOO_OLD)) }
    }
}
