//! Awaited conditions: the state machine reports the same as an evaluation on the map after each entry.

use proptest::collection::vec;
use proptest::prelude::*;
use raftmap_raft::Payload;
use raftmap_state::{Awaited, Body, LEVEL, MapName, SessionLimits};

use crate::common::{Server, at, put, tag, tagged, write};
use crate::differential::{condition, request};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn awaited_conditions_match_the_map(
        awaited in vec((vec(condition(), 0..3), 0..40usize), 1..8),
        steps in vec((prop::option::of(request()), 0..20u64, prop::bool::weighted(0.05)), 1..40),
    ) {
        let mut server = Server::in_memory();
        let mut time_ms = 100;
        server.run(&at(time_ms, Body::RaiseLevel(LEVEL))).unwrap();
        for (number, (request, elapsed_ms, new_term)) in steps.into_iter().enumerate() {
            for (id, (conditions, first_step)) in awaited.iter().enumerate() {
                if *first_step == number {
                    let conditions = Awaited::Conditions { map: MapName::default(), conditions: conditions.clone() };
                    server.machine.subscribe(id as u64, conditions).unwrap();
                }
            }
            time_ms += elapsed_ms;
            if new_term {
                server.append(Payload::Noop);
                server.catch_up(1);
            } else {
                let _refused = server.run(&at(time_ms, request.map_or(Body::Time, write)));
            }
            let view = server.machine.reader().open_view().unwrap();
            let holds = |(conditions, first_step): &(Vec<_>, usize)| {
                *first_step <= number && view.meets(&MapName::default(), conditions).unwrap()
            };
            let expected: Vec<u64> = (0..).zip(&awaited).filter(|(_, wait)| holds(wait)).map(|(id, _)| id).collect();
            prop_assert_eq!(server.machine.satisfied(), expected);
        }
        for id in 0..awaited.len() as u64 {
            server.machine.unsubscribe(id);
        }
        prop_assert!(server.machine.satisfied().is_empty() && server.machine.awaited().is_empty());
    }
}

#[test]
fn a_write_with_a_final_outcome_need_not_wait() {
    let mut server = Server::in_memory();
    let limits = SessionLimits { idle_expiry_ms: 1_000, ..SessionLimits::default() };
    let session = server.open_session(limits);
    let first = tag(session, 1);
    server.machine.subscribe(1, Awaited::Outcome(first)).unwrap();
    server.machine.subscribe(2, Awaited::Outcome(tag(session, 2))).unwrap();
    assert_eq!(server.machine.satisfied(), [0; 0]);
    server.run(&at(100, tagged(put("a", "1"), first))).unwrap();
    assert_eq!(server.machine.satisfied(), [1]);
    server.machine.subscribe(3, Awaited::Outcome(first)).unwrap();
    let unknown = raftmap_state::SessionId(session.0 + 1);
    server.machine.subscribe(4, Awaited::Outcome(tag(unknown, 1))).unwrap();
    assert_eq!(server.machine.satisfied(), [1, 3, 4]);
}
