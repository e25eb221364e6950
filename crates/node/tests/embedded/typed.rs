//! The typed map, on one embedded node.

use std::collections::BTreeMap;
use std::error::Error;
use std::ops::Bound;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use raftmap_client::typed::{Codec, CodecError, Event, Iter, Ttl, WrongType};
use raftmap_client::{Client, Map, MapError};
use raftmap_node::Node;
use serde_json::Value;
use tempfile::TempDir;

use crate::open::members;
use crate::wait::{soon, until};

pub(crate) const HOUR: Duration = Duration::from_secs(3600);

/// The node must stay alive. Its two clients do not share queues: one is embedded, and one uses the network.
pub(crate) async fn start() -> ((TempDir, Node), Client, Client) {
    let (folder, (members, endpoints)) =
        (tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap(), members(1));
    let node = Node::open(folder.path().join("data"), 1, members).insecure().await.unwrap();
    let client = node.client();
    until("named maps", async || client.map("any").get("key").await.ok()).await;
    let other = Client::connect(endpoints, raftmap_client::Security::Insecure).await.unwrap();
    ((folder, node), client, other)
}

pub(crate) async fn all<T>(iter: Iter<T>) -> Vec<T> {
    iter.try_collect().await.unwrap()
}

fn wrong<T>(result: Result<T, MapError>) -> WrongType {
    match result.map(drop) {
        Err(MapError::WrongType(wrong)) => *wrong,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_map_behaves_alike_embedded_and_over_the_network() {
    let (_node, embedded, remote) = start().await;
    for client in [embedded, remote] {
        let stock: Map<String, u32> = client.typed("stock");
        assert!(stock.is_empty().await.unwrap());
        for (name, count) in [("pears", 2), ("apples", 3), ("figs", 0)] {
            stock.insert(name, &count).await.unwrap();
        }
        assert_eq!(stock.update(String::from("apples"), |count| count.unwrap() + 1).await.unwrap(), 4);
        assert_eq!((stock.get("apples").await.unwrap(), stock.get("nuts").await.unwrap()), (Some(4), None));
        assert!(stock.contains_key("figs").await.unwrap() && !stock.contains_key("nuts").await.unwrap());
        assert_eq!(all(stock.keys()).await, ["apples", "figs", "pears"]);
        assert_eq!(all(stock.range("b".."pears")).await, [("figs".to_owned(), 0)]);
        assert_eq!(all(stock.range("figs"..="pears")).await.len(), 2);
        let last = "figs".to_owned();
        assert_eq!(
            all(stock.range((Bound::Excluded(&last), Bound::Unbounded))).await,
            [("pears".to_owned(), 2)]
        );
        assert_eq!((all(stock.range(&last..=&last)).await.len(), all(stock.range(..)).await.len()), (1, 3));
        assert_eq!(all(stock.range(.."")).await, []);
        let counts = futures::future::try_join_all((0..64).map(|_| stock.len())).await;
        assert_eq!(counts.unwrap(), [3; 64], "more calls than scans can be open");
        assert_eq!(
            (stock.remove("pears").await.unwrap(), stock.remove("pears").await.unwrap()),
            (Some(2), None)
        );
        stock.clear().await.unwrap();
        assert_eq!(all(stock.iter()).await, []);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn many_keys_are_inserted_and_a_range_is_paged_and_removed() {
    let (_node, embedded, remote) = start().await;
    for client in [embedded, remote] {
        let numbers: Map<i32, i32> = client.typed("numbers");
        numbers.insert_many((-5..1000).map(|number| (number, number))).await.unwrap();
        numbers.insert_many_with_ttl(&BTreeMap::from([(0, 7)]), HOUR).await.unwrap();
        numbers.insert_many(BTreeMap::<i32, i32>::new()).await.unwrap();
        assert!(matches!(numbers.ttl(0).await.unwrap(), Ttl::Left(_)));
        assert_eq!(all(numbers.scan().after(-1).limit(2).iter()).await, [(0, 7), (1, 1)]);
        let backwards = numbers.scan().after(-1).reverse().keys().try_next().await.unwrap_err();
        assert!(backwards.to_string().contains("range(..last_key)"), "{backwards}");
        let removal = tokio::spawn(numbers.scan().range(0..998).remove());
        assert_eq!(removal.await.unwrap().unwrap(), 998);
        assert_eq!(numbers.scan().range(5..5).remove().await.unwrap(), 0);
        assert_eq!(numbers.scan().reverse().limit(1).remove().await.unwrap(), 1);
        assert!(numbers.scan().remove().await.unwrap_err().to_string().contains("Map::clear"));
        assert_eq!(all(numbers.scan().after(-3).keys()).await, [-2, -1, 998]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_is_watched_and_mirrored() {
    let (_node, client, _) = start().await;
    let words: Map<String, u32> = client.typed("words");
    words.insert_many([("a", 0), ("b/1", 1), ("c", 0)]).await.unwrap();
    let watch = words.scan().prefix("b/").watch().await.unwrap();
    let mut mirror = words.scan().prefix("b/").mirror().await.unwrap();
    words.insert_many([("b0", 0), ("b/2", 0), ("b/2", 2)]).await.unwrap();
    let events: Vec<_> = soon("the events", watch.take(3).try_collect()).await.unwrap();
    assert_eq!(events, [Event::Reset, Event::Inserted("b/1".into(), 1), Event::Inserted("b/2".into(), 2)]);
    soon("the change", mirror.changed()).await.unwrap();
    assert_eq!(mirror.iter().map(|entry| entry.unwrap().1).collect::<Vec<_>>(), [1, 2]);
    assert!(words.scan().limit(1).mirror().await.is_err() && words.scan().reverse().watch().await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_and_values_are_stored_as_in_the_other_languages() {
    let (_node, client, _) = start().await;
    let cases: Value = serde_json::from_str(include_str!("../../../../tests/typed/stored.json")).unwrap();
    let texts = |name: &str, field: Option<&str>| -> Vec<String> {
        let text = |case: &Value| field.map_or(case, |field| &case[field]).as_str().unwrap().to_owned();
        cases[name].as_array().unwrap().iter().map(text).collect()
    };
    let (signed, unsigned) = (client.typed::<i64, ()>("numbers"), client.typed::<u64, ()>("numbers"));
    let numbers = texts("integer_keys", Some("number"));
    for number in numbers.iter().rev() {
        match number.parse::<i64>() {
            Ok(number) => signed.insert(number, &()).await.unwrap(),
            Err(_) => unsigned.insert(number.parse::<u64>().unwrap(), &()).await.unwrap(),
        }
    }
    assert_eq!(
        all(client.typed::<String, ()>("numbers").keys()).await,
        texts("integer_keys", Some("stored"))
    );
    let mut read: Vec<_> = all(signed.range(..0)).await.iter().map(|(key, ())| key.to_string()).collect();
    read.extend(all(unsigned.range(0..)).await.iter().map(|(key, ())| key.to_string()));
    assert_eq!(read, numbers);

    let strays = texts("no_integer_keys", None).into_iter().filter(|key| !key.is_empty());
    let count = strays.clone().count();
    client.map("strays").put_many(strays.map(|key| (key, "null"))).await.unwrap();
    assert_eq!(client.typed::<i64, ()>("strays").keys().map(wrong).count().await, count);
    assert_eq!(client.typed::<u64, ()>("strays").keys().map(wrong).count().await, count);

    let values = client.typed::<String, Value>("");
    for stored in texts("values", None) {
        client.put("theirs", stored.clone()).await.unwrap();
        values.insert("ours", &values.get("theirs").await.unwrap().unwrap()).await.unwrap();
        assert_eq!(client.get("ours").await.unwrap().unwrap().value, stored);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn numbers_come_back_exactly_or_are_refused() {
    let (_node, client, _) = start().await;
    let numbers = client.typed::<u8, Vec<f64>>("");
    let sample: Vec<f64> = (1..1000).map(|number| f64::from(number).sqrt() / 7.0).collect();
    numbers.insert(1, &sample).await.unwrap();
    let error = numbers.insert(1, &vec![f64::NAN]).await.unwrap_err();
    assert!(error.to_string().contains("NaN") && !error.maybe_applied(), "{error}");
    assert_eq!(numbers.get(1).await.unwrap(), Some(sample));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_of_another_type_names_its_key_and_costs_no_other() {
    let (_node, client, _) = start().await;
    let stock: Map<String, u32> = client.typed("stock");
    client.map("stock").put_many([("apples", "many"), ("pears", "2")]).await.unwrap();
    let error = wrong(stock.get("apples").await).to_string();
    assert!(
        error.starts_with("the key \"apples\" of the map \"stock\" has a value that is no u32"),
        "{error}"
    );
    assert_eq!(wrong(stock.update("apples", |_| 1).await).key, "apples");
    let mut entries = stock.iter();
    assert_eq!(wrong(entries.try_next().await).key, "apples");
    assert_eq!(entries.try_next().await.unwrap(), Some(("pears".to_owned(), 2)));
    let mut events = stock.watch().await.unwrap().skip(1);
    assert_eq!(wrong(events.try_next().await).key, "apples");
    assert_eq!(events.try_next().await.unwrap(), Some(Event::Inserted("pears".to_owned(), 2)));
    let mirror = stock.mirror().await.unwrap();
    assert_eq!((wrong(mirror.get("apples")).key, mirror.get("pears").unwrap()), ("apples".into(), Some(2)));

    let removed = stock.remove("apples").await;
    assert!(!removed.as_ref().unwrap_err().maybe_applied());
    assert_eq!((wrong(removed).value, stock.len().await.unwrap()), ("many".into(), 2));
    assert_eq!(stock.scan().range("apples"..="apples").remove().await.unwrap(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_codec_can_be_replaced() {
    struct BigEndian;
    impl Codec<u16> for BigEndian {
        fn encode(&self, value: &u16) -> Result<Vec<u8>, CodecError> {
            Ok(value.to_be_bytes().into())
        }

        fn decode(&self, stored: &[u8]) -> Result<u16, CodecError> {
            Ok(u16::from_be_bytes(stored.try_into()?))
        }
    }
    let (_node, client, _) = start().await;
    let ports: Map<Vec<u8>, u16> = client.typed_with("", BigEndian);
    ports.insert(b"\xff", &0x4142).await.unwrap();
    assert_eq!(client.get(&b"\xff"[..]).await.unwrap().unwrap().value, "AB");
    assert_eq!(all(ports.iter()).await, [(vec![0xff], 0x4142)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_writes_its_changes_or_nothing() {
    type Failure = Box<dyn Error + Send + Sync>;
    let (_node, client, _) = start().await;
    let purses: Map<String, u32> = client.typed("");
    client.put_many([("ann", "50"), ("bob", " 1 "), ("eve", "7")]).await.unwrap();
    let moved = purses.transact(["eve", "cy", "ann", "bob", "ann"], |purses| {
        assert_eq!(purses.len(), 3);
        *purses.get_mut("ann").unwrap() -= 10;
        purses.insert("cy".into(), 10);
        Ok::<_, Failure>(purses.remove("eve"))
    });
    assert_eq!(moved.await.unwrap(), Some(7));
    let expected = [("ann".to_owned(), 40), ("bob".to_owned(), 1), ("cy".to_owned(), 10)];
    assert_eq!(all(purses.iter()).await, expected);
    assert_eq!(client.get("bob").await.unwrap().unwrap().value, " 1 ", "an unchanged value is not written");

    for (other_key, result, part) in
        [("ann", Err("too little"), "too little"), ("dan", Ok(()), "\"dan\": add it")]
    {
        let failed = purses.transact(["ann"], |purses: &mut BTreeMap<_, _>| {
            purses.extend([("ann".to_owned(), 0), (other_key.to_owned(), 0)]);
            result.map_err(Failure::from)
        });
        let error = failed.await.unwrap_err();
        assert!(error.to_string().contains(part), "{error}");
    }
    assert_eq!(all(purses.iter()).await, expected);
}

/// Runs a call of another client in the middle of a closure.
fn meanwhile<T>(call: impl Future<Output = Result<T, MapError>>) {
    tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(call)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_is_repeated_if_a_key_that_it_only_read_has_changed() {
    let (_node, client, other) = start().await;
    let (ours, theirs) = (client.typed::<String, u32>(""), other.typed::<String, u32>(""));
    let mut seen = Vec::new();
    let copy = ours.transact(["from", "to"], |map| {
        let from = map.get("from").copied().unwrap_or(0);
        seen.push(from);
        if from < 2 {
            meanwhile(theirs.insert("from", &(from + 1)));
        }
        Ok::<_, MapError>(map.insert("to".into(), from))
    });
    assert_eq!((copy.await.unwrap(), ours.get("to").await.unwrap()), (None, Some(2)));
    assert_eq!(seen, [0, 1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_keeps_the_expiry_time_even_if_it_is_set_meanwhile() {
    let (_node, client, other) = start().await;
    let (ours, theirs) = (client.typed::<String, u32>(""), other.typed::<String, u32>(""));
    let expiry = async || client.get("visits").await.unwrap().unwrap().expires_at_ms;
    ours.insert_with_ttl("visits", &0, HOUR).await.unwrap();
    let before = expiry().await;
    ours.update("visits", |_| 1).await.unwrap();
    assert!(before.is_some() && expiry().await == before);

    ours.insert("visits", &1).await.unwrap();
    let mut runs = 0;
    let count = |count: Option<u32>| {
        runs += 1;
        if runs == 1 {
            meanwhile(theirs.expire("visits", HOUR));
        }
        count.unwrap() + 1
    };
    assert_eq!((ours.update("visits", count).await.unwrap(), expiry().await.is_some()), (2, true));
    assert!(!ours.expire("absent", HOUR).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_and_mirrors_follow_changes_and_expiry() {
    let (_node, client, _) = start().await;
    let orders: Map<u64, bool> = client.typed("orders");
    orders.insert(7, &false).await.unwrap();
    let (events, mut mirror) = (orders.watch_range(7..=7).await.unwrap(), orders.mirror().await.unwrap());
    orders.insert(8, &true).await.unwrap();
    orders.insert(7, &true).await.unwrap();
    assert!(orders.expire(7, Duration::from_millis(50)).await.unwrap());
    let events: Vec<_> = soon("four events", events.take(4).try_collect()).await.unwrap();
    assert_eq!(
        (&events[0], &events[2..]),
        (&Event::Reset, &[Event::Inserted(7, true), Event::Removed(7)][..])
    );
    while mirror.iter().map(Result::unwrap).ne([(8, true)]) {
        soon("a change", mirror.changed()).await.unwrap();
    }
    assert!(orders.watch_range(7..7).await.is_err());
}
