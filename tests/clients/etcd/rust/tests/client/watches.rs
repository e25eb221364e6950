//! Watches.

use etcd_client::{Client, EventType, WatchOptions};

use crate::{Outcome, connect, endpoints, next, put};

#[tokio::test]
async fn a_watch_starts_at_an_old_revision_reports_progress_and_is_canceled() -> Outcome {
    let mut client = connect().await?;
    let start = put(&mut client, "rs/watch/a", "1").await?;
    client.delete("rs/watch/a", None).await?;
    let options = WatchOptions::new().with_prefix().with_start_revision(start).with_watch_id(7);
    let mut stream = client.watch("rs/watch/", Some(options)).await?;
    let created = next(&mut stream).await?;
    assert_eq!((created.created(), created.watch_id()), (true, 7));
    let last = put(&mut client, "rs/watch/b", "2").await?;

    let mut seen = Vec::new();
    while seen.len() < 3 {
        let response = next(&mut stream).await?;
        let events = response.events().iter();
        seen.extend(events.map(|event| (event.event_type(), event.kv().unwrap().mod_revision())));
    }
    assert_eq!(seen, [(EventType::Put, start), (EventType::Delete, start + 1), (EventType::Put, last)]);

    stream.request_progress().await?;
    let progress = next(&mut stream).await?;
    assert!(progress.events().is_empty() && progress.header().unwrap().revision() >= last);
    stream.cancel(7).await?;
    let canceled = next(&mut stream).await?;
    assert_eq!((canceled.canceled(), canceled.watch_id()), (true, 7));
    Ok(())
}

#[tokio::test]
async fn a_watch_of_a_compacted_revision_is_canceled() -> Outcome {
    // One server, because another may not have applied the compaction yet.
    let mut client = Client::connect(&endpoints()[1..2], None).await?;
    let old = put(&mut client, "rs/gone", "1").await?;
    let new = put(&mut client, "rs/gone", "2").await?;
    client.compact(new, None).await?;
    let mut stream = client.watch("rs/gone", Some(WatchOptions::new().with_start_revision(old))).await?;
    assert!(next(&mut stream).await?.created());
    let canceled = next(&mut stream).await?;
    assert_eq!((canceled.canceled(), canceled.compact_revision()), (true, new));
    Ok(())
}
