//! Loops over a map, which follow their reader.

use std::time::Duration;

use futures::future::try_join_all;
use raftmap_client::{Client, Map, MapError};

use crate::typed::{all, start};
use crate::wait::soon;

/// Keys from `00000` on, whose values have 100 bytes.
async fn fill(client: &Client, map: &str, count: usize) -> Map<String, String> {
    let entries: Vec<_> =
        (0..count).map(|nth| (format!("{nth:05}"), format!("\"{}\"", "v".repeat(98)))).collect();
    for entries in entries.chunks(5000) {
        client.map(map).put_many(entries.iter().cloned()).await.unwrap();
    }
    client.typed(map)
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_are_large_and_have_one_revision() {
    let (_node, embedded, remote) = start().await;
    for client in [embedded, remote] {
        fill(&client, "", 25_000).await;
        let (mut pages, mut sizes, mut revisions) = (client.scan().await.unwrap(), Vec::new(), Vec::new());
        while let Some(page) = pages.next_page().await.unwrap() {
            client.put(format!("later{}", sizes.len()), "1").await.unwrap();
            sizes.push(page.entries.len());
            revisions.push(page.revision);
        }
        assert!(sizes[0] > 1000 && sizes.len() > 3, "{sizes:?}");
        assert!(revisions.iter().all(|revision| *revision == revisions[0]));
        let count = client.scan().count().await.unwrap().keys;
        assert_eq!((sizes.iter().sum::<usize>(), count), (25_000, 25_000 + sizes.len() as u64));
        client.clear().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_has_a_prefix_a_range_an_order_and_a_limit() {
    let (_node, embedded, remote) = start().await;
    for client in [embedded, remote] {
        let map = fill(&client, "", 300).await;
        let scan = || map.scan().prefix("001").range("00195"..);
        assert_eq!(all(scan().reverse().limit(2).keys()).await, ["00199", "00198"]);
        assert_eq!(all(scan().limit(1).iter()).await[0].0, "00195");
        let counts = [scan(), scan().limit(3), scan().limit(0), scan().prefix("002"), map.scan()];
        assert_eq!(try_join_all(counts.map(|scan| scan.count())).await.unwrap(), [5, 3, 0, 0, 300]);
    }
}

/// More loops than the 320 snapshots that a server has.
#[tokio::test(flavor = "multi_thread")]
async fn any_number_of_slow_loops_over_small_maps_can_be_open() {
    let (_node, _, client) = start().await;
    let map = fill(&client, "", 500).await;
    let mut loops = Vec::new();
    for _ in 0..400 {
        let mut entries = map.iter();
        soon("a first entry", entries.try_next()).await.unwrap();
        loops.push(entries);
    }
    assert_eq!(map.len().await.unwrap(), 500);
    for rest in loops {
        assert_eq!(all(rest).await.len(), 499);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_loops_and_counts_waits_instead_of_failing() {
    let (_node, _, client) = start().await;
    let map = fill(&client, "", 60).await;
    let both = async || Ok::<_, MapError>([map.len().await?, all(map.iter()).await.len()]);
    // Several times the server's limit for open scans. All must finish within one timeout, even on a busy machine.
    assert_eq!(try_join_all((0..250).map(|_| both())).await.unwrap(), [[60, 60]; 250]);
}

#[tokio::test(flavor = "multi_thread")]
async fn long_loops_leave_room_for_other_scans() {
    let (_node, _, client) = start().await;
    let map = fill(&client, "", 12_000).await;
    let mut loops = Vec::new();
    for _ in 0..100 {
        let mut entries = map.iter();
        soon("a first entry", entries.try_next()).await.unwrap();
        loops.push(entries);
    }
    assert_eq!(map.len().await.unwrap(), 12_000);
    assert_eq!(all(loops.swap_remove(0)).await.len(), 11_999);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: it is slower than the server's limit for a stalled scan"]
async fn a_loop_keeps_its_revision_however_slowly_it_reads() {
    let (_node, _, client) = start().await;
    let map = fill(&client, "", 50_000).await;
    let read = async |pause: Duration, pauses: usize| {
        let (mut entries, mut seen) = (map.iter(), 0);
        while let Some((key, value)) = entries.try_next().await? {
            assert_eq!(value.len(), 98, "{key}");
            seen += 1;
            if (1000..1000 + pauses).contains(&seen) {
                tokio::time::sleep(pause).await;
                map.insert(format!("4{:04}", seen), &"changed".to_owned()).await?;
            }
        }
        Ok::<_, MapError>(seen)
    };
    let seen = tokio::try_join!(read(Duration::from_secs(1), 45), read(Duration::from_secs(45), 1));
    assert_eq!(seen.unwrap(), (50_000, 50_000));
}
