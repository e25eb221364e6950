//! Reads, writes, transactions and compaction.

use etcd_client::{
    Compare, CompareOp, DeleteOptions, GetOptions, SortOrder, SortTarget, Txn, TxnOp, TxnOpResponse,
};

use crate::{Outcome, connect, put, refusal, values};

#[tokio::test]
async fn prefixes_are_sorted_counted_and_read_at_old_revisions() -> Outcome {
    let mut client = connect().await?;
    put(&mut client, "rs/keys/b", "b").await?;
    let old = put(&mut client, "rs/keys/c", "c").await?;
    put(&mut client, "rs/keys/a", "a").await?;
    let prefix = || GetOptions::new().with_prefix();

    let newest = prefix().with_sort(SortTarget::Mod, SortOrder::Descend).with_limit(2);
    let page = client.get("rs/keys/", Some(newest)).await?;
    assert_eq!((values(page.kvs()), page.count(), page.more()), (vec!["a", "c"], 3, true));
    let counted = client.get("rs/keys/", Some(prefix().with_count_only())).await?;
    assert_eq!((counted.kvs().len(), counted.count()), (0, 3));

    let deleted = client.delete("rs/keys/", Some(DeleteOptions::new().with_prefix().with_prev_key())).await?;
    assert_eq!((deleted.deleted(), values(deleted.prev_kvs())), (3, vec!["a", "b", "c"]));
    assert_eq!(client.get("rs/keys/", Some(prefix())).await?.count(), 0);
    assert_eq!(values(client.get("rs/keys/", Some(prefix().with_revision(old))).await?.kvs()), ["b", "c"]);
    Ok(())
}

#[tokio::test]
async fn a_transaction_compares_a_prefix_and_reads_between_its_writes() -> Outcome {
    let mut client = connect().await?;
    let revision = put(&mut client, "rs/txn/a", "1").await?;
    let read = || TxnOp::get("rs/txn/", Some(GetOptions::new().with_prefix()));
    let write = || TxnOp::put("rs/txn/b", "2", None);
    let txn = Txn::new()
        .when([Compare::mod_revision("rs/txn/", CompareOp::Less, revision + 1).with_prefix()])
        .and_then([read(), write(), read()])
        .or_else([read()]);

    for (succeeds, reads) in [(true, vec!["1", "1 2"]), (false, vec!["1 2"])] {
        let response = client.txn(txn.clone()).await?;
        let seen = response.op_responses().into_iter().filter_map(|step| match step {
            TxnOpResponse::Get(got) => Some(values(got.kvs()).join(" ")),
            _ => None,
        });
        assert_eq!(response.succeeded(), succeeds);
        assert_eq!(seen.collect::<Vec<_>>(), reads);
    }
    let twice = client.txn(Txn::new().and_then([write(), write()])).await;
    assert_eq!(refusal(twice), "etcdserver: duplicate key given in txn request");
    Ok(())
}

#[tokio::test]
async fn a_compacted_revision_cannot_be_read() -> Outcome {
    let mut client = connect().await?;
    let old = put(&mut client, "rs/compact", "1").await?;
    let new = put(&mut client, "rs/compact", "2").await?;
    client.compact(new, None).await?;
    let at = |revision| Some(GetOptions::new().with_revision(revision));
    assert_eq!(values(client.get("rs/compact", at(new)).await?.kvs()), ["2"]);
    let compacted = client.get("rs/compact", at(old)).await;
    assert_eq!(refusal(compacted), "etcdserver: mvcc: required revision has been compacted");
    let future = client.compact(new + 1000, None).await;
    assert_eq!(refusal(future), "etcdserver: mvcc: required revision is a future revision");
    Ok(())
}
