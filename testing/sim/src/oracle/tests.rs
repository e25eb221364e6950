//! Each test violates a guarantee, and checks that the oracle reports it.

use bytes::Bytes;

use super::*;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);

fn entry(index: u64, term: u64, content: &'static str) -> Entry {
    let payload = Payload::Command(Bytes::from_static(content.as_bytes()));
    Entry { term: Term(term), index: LogIndex(index), payload }
}

fn write(entries: Vec<Entry>) -> Write {
    Write { id: WriteId(1), entries, ..Write::default() }
}

/// Appends entries to a server's log, and makes them durable.
fn append_durably(oracle: &mut Oracle, id: NodeId, entries: Vec<Entry>) {
    let write = write(entries);
    oracle.appends(id, &write).unwrap();
    oracle.durable(id, &write);
}

fn assert_violates(checked: Checked, rule: &str) {
    let violation = checked.expect_err(rule);
    assert!(violation.0.contains(rule), "{violation}");
}

#[test]
fn two_leaders_in_a_term_are_detected() {
    let mut oracle = Oracle::new(3, 3);
    oracle.leads(A, Term(1)).unwrap();
    oracle.leads(B, Term(2)).unwrap();
    assert_violates(oracle.leads(B, Term(1)), "election safety");
}

#[test]
fn a_leader_that_truncates_its_log_is_detected() {
    let mut oracle = Oracle::new(3, 3);
    append_durably(&mut oracle, A, vec![entry(1, 1, "a")]);
    let cut = Write { truncate_to: Some(LogIndex(0)), ..Write::default() };
    oracle.leads(A, Term(1)).unwrap();
    assert_violates(oracle.appends(A, &cut), "leaders only append");
    oracle.follows(A);
    oracle.appends(A, &cut).unwrap();
}

#[test]
fn logs_that_do_not_match_are_detected() {
    let mut oracle = Oracle::new(3, 3);
    append_durably(&mut oracle, A, vec![entry(1, 1, "a"), entry(2, 2, "b")]);
    assert_violates(oracle.appends(B, &write(vec![entry(1, 1, "other")])), "log matching");
    let mut oracle = Oracle::new(3, 3);
    append_durably(&mut oracle, A, vec![entry(1, 1, "a"), entry(2, 2, "b")]);
    append_durably(&mut oracle, B, vec![entry(1, 2, "c")]);
    assert_violates(oracle.appends(B, &write(vec![entry(2, 2, "b")])), "log matching");
}

#[test]
fn a_leader_without_a_committed_entry_is_detected() {
    let mut oracle = Oracle::new(3, 3);
    oracle.leads(A, Term(1)).unwrap();
    append_durably(&mut oracle, C, vec![entry(1, 1, "a")]);
    oracle.applies(C, &[entry(1, 1, "a")]).unwrap();
    assert_violates(oracle.leads(B, Term(2)), "leader completeness");
}

#[test]
fn a_leader_that_counts_a_damaged_server_is_detected() {
    let leads_with = |is_damaged| {
        let mut oracle = Oracle::new(3, 3);
        for id in [A, B] {
            append_durably(&mut oracle, id, vec![entry(1, 1, "a")]);
        }
        oracle.leads(A, Term(1)).unwrap();
        oracle
            .started(
                B,
                LogIndex(0),
                &[entry(1, 1, "a")],
                HardState { damaged: is_damaged, ..HardState::default() },
            )
            .unwrap();
        oracle.acknowledges_entries(B, Term(1), LogIndex(1), is_damaged).unwrap();
        oracle
    };
    let mut repaired = leads_with(true);
    repaired.repaired(B);
    repaired.applies(A, &[entry(1, 1, "a")]).unwrap();
    let mut restarted_intact = leads_with(true);
    restarted_intact.started(B, LogIndex(0), &[entry(1, 1, "a")], HardState::default()).unwrap();
    restarted_intact.applies(A, &[entry(1, 1, "a")]).unwrap();
    leads_with(false).applies(A, &[entry(1, 1, "a")]).unwrap();
    assert_violates(leads_with(true).applies(A, &[entry(1, 1, "a")]), "have acknowledged it");
}

#[test]
fn a_late_leader_of_an_earlier_term_may_lack_entries_of_later_terms() {
    let mut oracle = Oracle::new(5, 5);
    oracle.leads(A, Term(3)).unwrap();
    append_durably(&mut oracle, C, vec![entry(1, 3, "a")]);
    oracle.applies(C, &[entry(1, 3, "a")]).unwrap();
    oracle.leads(B, Term(2)).unwrap();
}

#[test]
fn two_entries_at_one_index_are_detected_when_applied() {
    let mut oracle = Oracle::new(3, 3);
    append_durably(&mut oracle, A, vec![entry(1, 1, "a")]);
    append_durably(&mut oracle, B, vec![entry(1, 2, "b")]);
    oracle.applies(A, &[entry(1, 1, "a")]).unwrap();
    assert_violates(oracle.applies(B, &[entry(1, 2, "b")]), "state machine safety");
}

#[test]
fn acknowledging_applying_or_voting_before_the_sync_is_detected() {
    let mut oracle = Oracle::new(3, 3);
    oracle.appends(A, &write(vec![entry(1, 1, "a")])).unwrap();
    assert_violates(oracle.acknowledges_entries(A, Term(1), LogIndex(1), false), "durable before promised");
    assert_violates(oracle.applies(A, &[entry(1, 1, "a")]), "not on its disk");
    assert_violates(oracle.votes(A, Term(1), B), "durable before promised");
    let vote = HardState { term: Term(1), vote: Some(B), damaged: false };
    oracle.durable(A, &Write { hard_state: Some(vote), ..Write::default() });
    oracle.votes(A, Term(1), B).unwrap();
}

#[test]
fn an_unreported_loss_of_entries_is_detected() {
    let mut oracle = Oracle::new(3, 3);
    append_durably(&mut oracle, A, vec![entry(1, 1, "a"), entry(2, 1, "b")]);
    assert_violates(
        oracle.started(A, LogIndex(0), &[entry(1, 1, "a")], HardState::default()),
        "had 2 on disk",
    );
    let damaged = HardState { damaged: true, ..HardState::default() };
    oracle.started(A, LogIndex(0), &[entry(1, 1, "a")], damaged).unwrap();
    let vote = HardState { term: Term(3), vote: Some(B), damaged: false };
    oracle.durable(A, &Write { hard_state: Some(vote), ..Write::default() });
    let forgotten = HardState { term: Term(3), vote: None, damaged: false };
    assert_violates(oracle.started(A, LogIndex(0), &[entry(1, 1, "a")], forgotten), "on disk");
}

#[test]
fn a_pending_truncation_may_be_on_disk_or_not() {
    let before = [entry(1, 1, "a"), entry(2, 1, "b"), entry(3, 1, "c")];
    let with_cut = || {
        let mut oracle = Oracle::new(3, 3);
        append_durably(&mut oracle, A, before.to_vec());
        let cut = Write {
            id: WriteId(2),
            truncate_to: Some(LogIndex(1)),
            entries: vec![entry(2, 2, "x"), entry(3, 2, "y")],
            ..Write::default()
        };
        oracle.appends(A, &cut).unwrap();
        (oracle, cut)
    };
    let started =
        |oracle: &mut Oracle, log: &[Entry]| oracle.started(A, LogIndex(0), log, HardState::default());
    started(&mut with_cut().0, &before).unwrap();
    started(&mut with_cut().0, &before[..1]).unwrap();
    started(&mut with_cut().0, &[entry(1, 1, "a"), entry(2, 2, "x")]).unwrap();
    assert_violates(started(&mut with_cut().0, &before[..2]), "had 3 on disk");
    assert_violates(started(&mut with_cut().0, &[entry(1, 1, "a"), entry(2, 2, "z")]), "had 3 on disk");
    let (mut oracle, cut) = with_cut();
    oracle.durable(A, &cut);
    assert_violates(started(&mut oracle, &before[..1]), "had 3 on disk");
}

#[test]
fn an_acknowledgement_without_a_majority_is_detected() {
    let mut oracle = Oracle::new(3, 3);
    append_durably(&mut oracle, A, vec![entry(1, 1, "a")]);
    assert_violates(oracle.client_receives(LogIndex(1), &BTreeSet::new()), "no server has applied it");
    oracle.applies(A, &[entry(1, 1, "a")]).unwrap();
    assert_violates(oracle.client_receives(LogIndex(1), &BTreeSet::new()), "on disk on a majority");
    append_durably(&mut oracle, B, vec![entry(1, 1, "a")]);
    oracle.client_receives(LogIndex(1), &BTreeSet::new()).unwrap();
    assert_eq!(oracle.acknowledged(), 1);
}

#[test]
fn different_states_are_detected() {
    let mut oracle = Oracle::new(3, 3);
    oracle.applied(A, LogIndex(1), 7).unwrap();
    assert_violates(oracle.applied(B, LogIndex(1), 8), "state mismatch");
}
