//! Ranges, puts, deletes, transactions and compaction. Each call on keys runs as a transaction.

mod compact;
mod duplicates;
mod fuzz;
mod operation;
mod range_stream;
mod reply;
mod request;

use std::collections::BTreeSet;
use std::sync::Arc;

use raftmap_node::Backend;
use raftmap_node::api::{Code, Consistency, Failure, ReadOptions};
use raftmap_node::node::VersionedView;
use raftmap_state::versioned::{self, Outcome, Position, Request, TxnOutcome};

pub(crate) use self::compact::{compact, defragment};
pub use self::fuzz::fuzz_request;
pub(crate) use self::operation::Operation;
pub(crate) use self::range_stream::range_stream;
use self::reply::ReplyBuilder;
pub(crate) use self::request::keys_of;
use crate::call::Call;
use crate::error::Error;
use crate::lease;
use crate::wire::{Document, Reply};

/// Runs an operation, and encodes its response.
pub(crate) async fn run(call: &Arc<Call>, operation: Operation) -> Result<Reply, Error> {
    operation.check_limits(call.shared.node.limits(), call.shared.own().map(|own| own.txn_operations_max))?;
    duplicates::check(&operation)?;
    call.check(|rights| operation.check_rights(rights))?;
    if operation.is_read_only() {
        read(call, operation).await?.into_reply(call).await
    } else {
        write(call, operation).await
    }
}

/// Runs an operation that changes nothing. It needs no log entry.
async fn read(call: &Call, operation: Operation) -> Result<Document, Error> {
    let view = call.view(operation.is_serializable()).await?;
    // The rights may have changed while the request waited.
    call.check(|rights| operation.check_rights(rights))?;
    let (format, header, keys) = (call.format, call.shared.header(view.revision()), operation.keys_read());
    let counts = Arc::clone(&call.shared.counts);
    let read = move |view: &VersionedView| {
        let outcome = match &operation {
            Operation::Txn(_) => view.decide(&operation.to_txn())?,
            _ => TxnOutcome { revision_before: view.revision(), ..TxnOutcome::default() },
        };
        ReplyBuilder::new(format, Some((view, &counts))).build(&operation, &outcome, header)
    };
    call.read(&view, keys, read).await?
}

/// Applies an operation, and then reads what its response includes.
async fn write(call: &Arc<Call>, operation: Operation) -> Result<Reply, Error> {
    let mut leases = BTreeSet::new();
    operation.add_leases(&mut leases);
    for lease in leases {
        Box::pin(lease::check_owner(call, lease)).await?;
    }
    let answer = call.shared.write(Request::Txn(operation.to_txn()), call.guard(), call.node_call()).await?;
    let Outcome::Txn(outcome) = answer.result? else { unreachable!("a transaction has another result") };
    let (format, header) = (call.format, call.shared.header(answer.revision));
    let keys = operation.keys_read_by(&outcome);
    if keys == 0 {
        let document =
            ReplyBuilder::new(format, None).build(&operation, &outcome, header).expect("nothing is read");
        return document?.into_reply(call).await;
    }
    let read = async {
        let options = ReadOptions { consistency: Consistency::Stale, min_revision: answer.index };
        let view = call.shared.node.open_versioned(options, call.node_call()).await?;
        call.check(|rights| operation.check_rights(rights))?;
        if !view.keeps(Position::after(outcome.revision_before)) {
            return Err(versioned::Rejection::Compacted.into());
        }
        let counts = Arc::clone(&call.shared.counts);
        let read = move |view: &VersionedView| {
            ReplyBuilder::new(format, Some((view, &counts))).build(&operation, &outcome, header)
        };
        let document = call.read(&view, keys, read).await??;
        drop(view);
        document.into_reply(call).await
    };
    // Any other error would tell the client that nothing was applied.
    Box::pin(read).await.map_err(|error: Error| {
        let cause = error.failure.map_or(error.message.into_owned(), |failure| failure.reason);
        Failure::unknown(Code::Deadline, format!("the write was applied, but its response is lost: {cause}"))
            .into()
    })
}
