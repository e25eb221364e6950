//! Runs a transaction over several maps until it commits.
//!
//! The first attempt takes no turn, since its keys are not known yet. After a conflict, the call waits behind the
//! client's other calls for these keys, and reads them all at once. After further ones, it also takes a turn at the leader.

use tokio::time::{Instant, timeout_at};

use super::MapError;
use super::attempts::CONFLICTS_BEFORE_TURN;
use super::error::timed_out;
use super::transaction::{Interruption, Transaction};
use crate::client::Client;
use crate::error::Error;
use crate::several_maps::needing_newer_servers;
use crate::turns::Name;

impl Client {
    /// Runs a transaction over any typed maps of this client. If `body` returns `Ok`, its writes are applied atomically
    /// and once, at a moment at which all its reads still hold.
    ///
    /// `body` runs again if another client has changed a key that it has read, so it should have no other effects. It
    /// never sees a mix of two states. The timeout covers all attempts, and their waits.
    ///
    /// ```no_run
    /// # use raftmap_client::{Client, Map};
    /// # type Error = Box<dyn std::error::Error + Send + Sync>;
    /// # async fn example(client: Client, stock: Map<String, u32>, orders: Map<u64, String>) -> Result<(), Error> {
    /// client
    ///     .transaction(async |tx| {
    ///         let count = tx.get(&stock, "tea").await?.unwrap_or(0);
    ///         tx.insert(&stock, "tea", &count.checked_sub(1).ok_or("sold out")?)?;
    ///         Ok(tx.insert(&orders, 7, &"tea".to_owned())?)
    ///     })
    ///     .await
    /// # }
    /// ```
    ///
    /// # Errors
    /// Nothing is written if `body` fails, after the timeout, or if a server of the cluster is too old. A commit with an
    /// [unknown outcome](MapError::maybe_applied) is not repeated: the call fails.
    pub async fn transaction<T, E: From<MapError>, F: Future<Output = Result<T, E>>>(
        &self,
        mut body: impl FnMut(Transaction) -> F,
    ) -> Result<T, E> {
        let timeout = self.timeouts(None).call;
        let (deadline, mut names, mut conflicts) = (Instant::now() + timeout, Vec::<Name>::new(), 0);
        let failed = |error| MapError::from(needing_newer_servers(error, "transactions over several maps"));
        let mut own_turn = None;
        loop {
            // In another cluster, the same revision of a key can have another value.
            let (client, left) = (self.pinned(), deadline.saturating_duration_since(Instant::now()));
            let is_in_old_cluster =
                |error: &Error| !error.maybe_applied() && client.is_stranded() && !self.is_stranded();
            let mut earlier = match names.is_empty() {
                true => None,
                false => match client.get_from_maps(&names, conflicts >= CONFLICTS_BEFORE_TURN, left).await {
                    Err(error) if is_in_old_cluster(&error) => continue,
                    read => Some(read.map_err(failed)?),
                },
            };
            let leader_turn = earlier.as_mut().and_then(|snapshot| snapshot.turn.take());
            let transaction = Transaction::new(client.clone(), deadline, earlier.map(|it| (&names[..], it)));
            let result = body(transaction.clone()).await;
            let state = transaction.end();
            let read = state.read_names();
            let committed = match (state.interruption.clone(), state.to_commit().filter(|_| result.is_ok())) {
                (Some(Interruption::Failed(error)), _) => Err(error),
                (Some(Interruption::Conflict(_)), _) => {
                    drop(leader_turn);
                    Ok(Some(false))
                }
                (None, None) => return result,
                // It would make the call lose that has waited longest.
                (None, Some(_)) if own_turn.is_none() && self.turns().has_any(&read) => Ok(None),
                (None, Some(maps)) => client.commit_to_maps(maps, leader_turn).await.map(Some),
            };
            own_turn.iter().for_each(crate::turns::Turn::record_progress);
            match committed {
                Ok(Some(true)) => return result,
                Ok(Some(false)) => conflicts += 1,
                Ok(None) => {}
                Err(error) if is_in_old_cluster(&error) => {}
                Err(error) => return Err(failed(error).into()),
            }
            if Instant::now() >= deadline {
                let cause = format!("other transactions were faster {conflicts} times");
                return Err(MapError::from(timed_out(&read, timeout, &cause)).into());
            }
            if own_turn.is_none() || read.iter().any(|name| names.binary_search(name).is_err()) {
                // Keys of earlier attempts stay, since a closure may alternate between two sets.
                names.extend(read);
                names.sort_unstable();
                names.dedup();
                // First, or this call would wait for itself.
                drop(own_turn.take());
                own_turn = timeout_at(deadline, self.turns().take(&names, timeout)).await.ok().flatten();
                if own_turn.is_none() {
                    let cause = "it has waited behind other calls of this client";
                    return Err(MapError::from(timed_out(&names, timeout, cause)).into());
                }
            }
        }
    }
}
