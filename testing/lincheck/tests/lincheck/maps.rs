//! Histories of several maps.

use raftmap_lincheck::{Operation, Options, Outcome, Request, Response, Verdict, check};

use crate::build::{done_txn, get_all, has_revision, put, record, step_put, txn, unknown};

fn drop_stock(call: u64, revision: Option<u64>) -> Operation {
    let operation = unknown(2, call, Request::DropMap { map: "stock".to_owned() });
    let Some(revision) = revision else { return operation };
    Operation { end: Some(call + 5), outcome: Outcome::Done(Response::Put { revision }), ..operation }
}

/// Sells the tea that was stocked at revision 1.
fn sale(succeeded: bool) -> Operation {
    let steps = vec![step_put("stock/tea", "0"), step_put("orders/1", "tea")];
    let request = txn(vec![has_revision("stock/tea", 1)], steps, Vec::new());
    let results = if succeeded { vec![record("1", 1), None] } else { Vec::new() };
    done_txn(1, (20, 30), request, (succeeded, &results), 3)
}

fn verdict(rest: &[Operation]) -> Verdict {
    check(&[&[put(1, (0, 5), "stock/tea", "1", 1)], rest].concat(), &Options::default())
}

#[test]
fn a_transaction_changes_all_its_maps_or_none() {
    let read = |order| get_all(2, (40, 50), &[("stock/tea", record("0", 3)), ("orders/1", order)], 3);
    assert!(verdict(&[sale(true), read(record("tea", 3))]).is_linearizable());
    assert!(matches!(verdict(&[sale(true), read(None)]), Verdict::NotLinearizable(_)));
}

#[test]
fn a_transaction_fails_if_a_map_was_dropped_after_its_read() {
    assert!(verdict(&[drop_stock(10, Some(2)), sale(false)]).is_linearizable());
    let missed = verdict(&[drop_stock(10, Some(2)), sale(true)]);
    assert!(matches!(missed, Verdict::NotLinearizable(_)), "{missed}");
    assert!(missed.to_string().contains("drop the map \"stock\""), "{missed}");
    assert!(verdict(&[drop_stock(10, None), sale(false)]).is_linearizable());
    assert!(matches!(verdict(&[drop_stock(35, None), sale(false)]), Verdict::NotLinearizable(_)));
}

#[test]
fn a_drop_leaves_the_other_maps_alone() {
    let read = |order| get_all(2, (50, 60), &[("stock/tea", None), ("orders/1", order)], 4);
    assert!(verdict(&[sale(true), drop_stock(40, Some(4)), read(record("tea", 3))]).is_linearizable());
    assert!(matches!(
        verdict(&[sale(true), drop_stock(40, Some(4)), read(None)]),
        Verdict::NotLinearizable(_)
    ));
}
