//! Tuples and UUIDs as the keys of typed maps.

use futures::StreamExt;
use raftmap_client::Map;
use raftmap_client::typed::Key;
use serde_json::Value;
use uuid::Uuid;

use crate::typed::{all, start};

/// The cases have the integers of both `i64` and `u64`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Integer {
    Negative(i64),
    Other(u64),
}

impl Key for Integer {
    fn encode(&self) -> Vec<u8> {
        match self {
            Self::Negative(number) => number.encode(),
            Self::Other(number) => number.encode(),
        }
    }

    fn decode(stored: &[u8]) -> Option<Self> {
        u64::decode(stored).map(Self::Other).or_else(|| i64::decode(stored).map(Self::Negative))
    }
}

fn text(case: &Value) -> &str {
    case.as_str().unwrap()
}

fn integer(case: &Value) -> Integer {
    text(case).parse().map_or_else(|_| Integer::Negative(text(case).parse().unwrap()), Integer::Other)
}

fn bytes(case: &Value) -> Vec<u8> {
    let hex = text(case);
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

fn uuid(case: &Value) -> Uuid {
    text(case).parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn tuples_are_stored_as_in_the_other_languages() {
    let (_node, client, _) = start().await;
    let cases: Value = serde_json::from_str(include_str!("../../../../tests/typed/tuple-keys.json")).unwrap();
    let list = |name: &str| cases[name].as_array().unwrap().iter();
    let tuples: Map<(String, Integer, Vec<u8>, Uuid), ()> = client.typed("tuples");
    let key =
        |parts: &Value| (text(&parts[0]).to_owned(), integer(&parts[1]), bytes(&parts[2]), uuid(&parts[3]));
    let keys: Vec<_> = list("keys").map(|case| key(&case["key"])).collect();
    tuples.insert_many(keys.iter().map(|key| (key, ()))).await.unwrap();
    let stored = |case: &Value| case["stored"].as_str().map_or_else(|| bytes(&case["stored_hex"]), Vec::from);
    let expected: Vec<_> = list("keys").map(stored).collect();
    assert_eq!(all(client.typed::<Vec<u8>, ()>("tuples").keys()).await, expected);
    assert_eq!(all(tuples.keys()).await, keys);
    assert!(keys.is_sorted());

    for case in list("prefixes") {
        let scan = match &case["prefix"].as_array().unwrap()[..] {
            [a] => tuples.scan().prefix((text(a),)),
            [a, b] => tuples.scan().prefix((text(a), integer(b))),
            [a, b, c] => tuples.scan().prefix((text(a), integer(b), bytes(c))),
            _ => tuples.scan().prefix(key(&case["prefix"])),
        };
        assert_eq!(case["count"], scan.count().await.unwrap(), "{case}");
    }

    tuples.clear().await.unwrap();
    client.map("tuples").put_many(list("no_keys").map(|key| (text(key).to_owned(), "null"))).await.unwrap();
    let refused: Vec<_> = tuples.keys().map(|key| key.is_err()).collect().await;
    assert_eq!(refused, vec![true; list("no_keys").len()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_parts_of_keys_and_bounds_can_be_borrowed() {
    let (_node, client, _) = start().await;
    let bookings: Map<(String, String, u32), u8> = client.typed("bookings");
    let (room, day) = ("hall".to_owned(), "2027-01-05");
    bookings.insert(("hall", day, 600), &1).await.unwrap();
    bookings.insert((&room, "2027-01-06", 90), &2).await.unwrap();
    assert_eq!(bookings.update((room.clone(), day, &600), |it| it.unwrap() + 1).await.unwrap(), 2);
    assert_eq!(all(bookings.range(("hall", day, 0)..("hall", day, 601))).await.len(), 1);
    assert_eq!(bookings.scan().start(("hall", day)).end(("hall", "2027-01-06")).count().await.unwrap(), 1);
    assert_eq!(bookings.scan().prefix((&room,)).after(("hall", day, 600)).count().await.unwrap(), 1);
    assert_eq!(bookings.scan().end(("",)).count().await.unwrap(), 0);

    client.typed::<Uuid, u8>("ids").insert(Uuid::from_u128(0xabc << 100), &1).await.unwrap();
    assert!(client.map("ids").get("0000abc0-0000-0000-0000-000000000000").await.unwrap().is_some());
}
