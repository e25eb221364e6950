//! Carries out the calls of the services `Transactions`, `RangeTransactions` and `Turns`.

use std::sync::Arc;

use bytes::Bytes;
use raftmap_replica::RequestKind;
use raftmap_state::{Claim, Commit, Get, MapName, Operation, Turn, TurnStep, TxnAnswer};

use super::Node;
use super::turns::new_turn_id;
use crate::api::map_txns::{MultiCommit, MultiGet, MultiGetAnswer, WantedTurn};
use crate::api::{Call, Code, Consistency, Failure, ReadOptions};

fn keys_of(gets: &[(MapName, Get)]) -> impl Iterator<Item = (&MapName, &Bytes)> {
    gets.iter().flat_map(|(map, get)| get.keys.iter().map(move |key| (map, key)))
}

impl Node {
    /// Reads in a turn, unless that claims no keys.
    pub(super) async fn get_from_maps(
        &self,
        get: MultiGet,
        WantedTurn { id, read, written, ranges }: WantedTurn,
        call: Call,
    ) -> Result<MultiGetAnswer, Failure> {
        if ranges.is_empty() && keys_of(&read).chain(keys_of(&written)).next().is_none() {
            return self.read_from_maps(get, ReadOptions::default(), call).await;
        }
        let id = id.map_or_else(new_turn_id, Ok)?;
        let claim = Claim::of_transaction(&read, &ranges, &written);
        let keys = keys_of(&read).map(|(map, key)| (map.clone(), key.clone())).collect();
        // On this code, clients make their next attempt longer, so that it reaches the front of a long queue.
        let late =
            || Failure::not_applied(Code::Deadline, "other transactions had their turn for these keys");
        let begun = self.begin_turn(id, claim, keys, &ranges, call.clone()).await;
        let (turn, min_revision) =
            begun.map_err(|failure| if failure.was_held() { late() } else { failure })?;
        let options = ReadOptions { consistency: Consistency::Stale, min_revision };
        Ok(MultiGetAnswer { turn: Some(turn.for_client()), ..self.read_from_maps(get, options, call).await? })
    }

    async fn read_from_maps(
        &self,
        MultiGet { gets, ranges }: MultiGet,
        options: ReadOptions,
        call: Call,
    ) -> Result<MultiGetAnswer, Failure> {
        let deadline = call.deadline;
        self.await_readable(options, call).await?;
        let keys = keys_of(&gets).count();
        let (state, answer_bytes_max) = (self.state()?, self.shared.limits.answer_bytes_max);
        let read = move || {
            let view = state.reader.open_view()?;
            Ok((view.get_from_maps(&gets, answer_bytes_max)?, view, Arc::clone(&state)))
        };
        // The state keeps the files of the view, even if a snapshot replaces it.
        let (answer, view, _state) = self.finish_read(self.read_keys(keys, deadline, read).await?)?;
        let ranges = self.summarize_ranges(view, ranges, deadline).await?;
        Ok(MultiGetAnswer { answer, ranges, cluster_time_ms: self.cluster_clock().now_ms(), turn: None })
    }

    pub(super) async fn commit_to_maps(
        &self,
        MultiCommit { parts, ranges, session, turn }: MultiCommit,
        call: Call,
    ) -> Result<TxnAnswer, Failure> {
        if let (true, Some(turn)) = (parts.is_empty(), turn) {
            let revision = self.step_turn(turn, TurnStep::End, call).await?;
            return Ok(TxnAnswer { revision, succeeded: true, results: Vec::new() });
        }
        let (guard, mut commit) =
            (self.guard(), Commit::of_maps(&parts, session, self.shared.limits.answer_bytes_max));
        for part in &parts {
            let long_keys = part.then.iter().filter_map(Operation::long_key).collect();
            self.admit_long_keys(&part.map, long_keys, Some(call.deadline)).await?;
        }
        let maps = parts.into_iter().filter(|part| !part.then.is_empty()).map(|part| part.map).collect();
        commit.turn = turn.map(|id| Turn { id, step: TurnStep::End });
        let is_large = |commit: &Commit| commit.size_bytes() > self.shared.entry_bytes_max;
        if !ranges.is_empty() && !is_large(&commit) {
            Box::pin(self.add_ranges(&mut commit, &ranges, &call)).await?;
        }
        // It may be large only with its ranges. Staging takes long, so they are compared afterwards in any case.
        if is_large(&commit) {
            commit = Box::pin(self.stage(commit, maps, || call.clone())).await?;
            if !ranges.is_empty() {
                Box::pin(self.add_ranges(&mut commit, &ranges, &call)).await?;
            }
        }
        Ok(self.write_entry(RequestKind::Commit(Box::new(commit), guard), call).await?.into_txn())
    }
}
