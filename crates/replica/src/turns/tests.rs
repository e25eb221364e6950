use raftmap_state::{Command, ExtendEntry, KeyRange, Operation, PackedTxn, Scope, SessionId, StageId};

use super::*;

/// A leader whose tickets are names. Its log has them, with `*` if expiry is held and `!` if the commit fails.
struct Leader {
    turns: Turns<&'static str>,
    now_ms: u64,
    log: Vec<String>,
    /// How many entries are not applied yet.
    lag: u64,
    /// The time up to which keys had expired at the last entry.
    reached_ms: u64,
}

fn keys(keys: &'static str) -> Scope {
    let mut scope = Scope::default();
    scope.add_keys(&MapName::default(), &keys.split(' ').map(Bytes::from).collect::<Vec<_>>());
    scope
}

fn delete(key: &'static str) -> PackedTxn {
    let mut txn = PackedTxn::default();
    txn.then(&Operation::Delete(key.into()));
    txn
}

fn in_turn(mut txn: PackedTxn, id: u64, step: TurnStep) -> PackedTxn {
    txn.set_turn(Turn { id: TurnId(id), step });
    txn
}

/// A turn that reads and writes keys that never expire.
fn begin(id: u64, scope: Scope) -> PackedTxn {
    begin_with(id, Claim { written: scope.clone(), read: scope, expiring: Vec::new() })
}

fn begin_with(id: u64, claim: Claim) -> PackedTxn {
    in_turn(PackedTxn::default(), id, TurnStep::Begin(claim))
}

fn reading(id: u64, read: &'static str, written: &'static str) -> PackedTxn {
    begin_with(id, Claim { read: keys(read), written: keys(written), expiring: Vec::new() })
}

/// A turn for a key that expires at this time.
fn expiring(id: u64, key: &'static str, time_ms: u64) -> PackedTxn {
    begin_with(
        id,
        Claim { read: keys(key), written: keys(key), expiring: vec![(MapName::default(), time_ms)] },
    )
}

fn end(id: u64) -> PackedTxn {
    in_turn(PackedTxn::default(), id, TurnStep::End)
}

fn if_unwritten(since: u64, scope: Scope) -> PackedTxn {
    let mut txn = delete("own");
    txn.when_unwritten(Unwritten { since: LogIndex(since), scope });
    txn
}

impl Leader {
    fn new() -> Self {
        Self { turns: Turns::new(LogIndex(0)), now_ms: 0, log: Vec::new(), lag: 0, reached_ms: 0 }
    }

    fn time(&self) -> TurnTime {
        TurnTime { monotonic_ms: self.now_ms, cluster_ms: self.now_ms }
    }

    /// The time up to which keys have expired.
    fn expired_ms(&self) -> u64 {
        self.turns
            .held_expiry(self.now_ms)
            .first()
            .map_or(self.now_ms, |(_, ceiling_ms)| self.reached_ms.max(*ceiling_ms))
    }

    fn send(&mut self, name: &'static str, txn: PackedTxn) {
        self.send_body(name, Body::Commit(txn.into_commit(MapName::default()).unwrap().into()));
    }

    fn send_body(&mut self, name: &'static str, body: Body) {
        self.propose(Proposal::new(name, body, Some(NodeId(2)), self.now_ms + 9000));
        self.pass(0);
    }

    fn propose(&mut self, proposal: Proposal<&'static str>) {
        let index = LogIndex(self.log.len() as u64 + 1);
        self.reached_ms = self.expired_ms();
        let holds_expiry = !self.turns.held_expiry(self.now_ms).is_empty();
        let Admitted { ticket, body } = match self.turns.admit(self.time(), index, proposal) {
            Ok(admitted) => admitted,
            Err(held) => return self.turns.hold(*held),
        };
        let fails = matches!(&body, Body::Commit(commit) if commit.unwritten.is_some());
        self.log.push([ticket, if holds_expiry { "*" } else { "" }, if fails { "!" } else { "" }].concat());
        let command = Command { stamped_time_ms: None, trace: None, body };
        self.turns.proposed(index, &command.body, &command.encode());
    }

    fn pass(&mut self, ms: u64) {
        self.now_ms += ms;
        while let released = self.turns.take_released(self.time(), LogIndex(self.log.len() as u64 - self.lag))
            && !released.is_empty()
        {
            released.into_iter().for_each(|proposal| self.propose(proposal));
        }
    }

    fn log(&self) -> String {
        self.log.join(" ")
    }
}

#[test]
fn a_turn_holds_the_writes_of_its_keys_and_lets_them_pass_before_anything_expires() {
    let mut leader = Leader::new();
    leader.send("begin", expiring(1, "a", 10));
    leader.pass(9);
    leader.send("a", delete("a"));
    leader.send("early", delete("b"));
    leader.pass(1);
    leader.send("b", delete("b"));
    leader.send("end", in_turn(delete("a"), 1, TurnStep::End));
    leader.send("later", delete("a"));
    assert_eq!(leader.log(), "begin early b* end* a* later");
}

#[test]
fn turns_on_the_same_keys_follow_each_other_and_pass_no_held_write() {
    let mut leader = Leader::new();
    leader.send("first", begin(1, keys("a")));
    leader.send("second", begin(2, keys("a b")));
    leader.send("third", begin(3, keys("b")));
    leader.send("apart", begin(4, keys("c")));
    let mut staged = PackedTxn::default().into_commit(MapName::default()).unwrap();
    staged.blocks = Blocks::Staged { stage: StageId(1), parts: 1, request_hash: 0 };
    leader.send_body("staged", Body::Commit(staged.into()));
    leader.send("last", begin(5, keys("d")));
    [1, 4, 2, 3].into_iter().for_each(|id| leader.send("end", end(id)));
    assert_eq!(leader.log(), "first apart end second end end third end staged last");
}

#[test]
fn a_turn_that_ends_while_it_waits_never_begins() {
    let mut leader = Leader::new();
    leader.send("first", begin(1, keys("a")));
    leader.send("second", begin(2, keys("a")));
    leader.send("cancel", end(2));
    leader.send("end", end(1));
    leader.send("a", delete("a"));
    assert_eq!((leader.log().as_str(), leader.turns.held_bytes()), ("first cancel second end a", 0));
}

#[test]
fn turns_wait_for_each_other_only_if_one_writes_what_the_other_reads() {
    let mut leader = Leader::new();
    leader.send("ann", reading(1, "price ann", "ann last"));
    leader.send("bob", reading(2, "price bob", "bob last"));
    leader.send("last", delete("last"));
    leader.send("raise", reading(3, "margin", "price"));
    leader.send("eve", reading(4, "price eve", "eve"));
    [1, 2, 3].into_iter().for_each(|id| leader.send("end", end(id)));
    assert_eq!(leader.log(), "ann bob last end end raise end eve");
}

#[test]
fn a_commit_beyond_its_claim_waits_for_the_turns_that_read_its_keys() {
    let mut leader = Leader::new();
    (1..=3).for_each(|id| leader.send("begin", reading(id, "price", "own")));
    leader.send("first", in_turn(delete("price"), 1, TurnStep::End));
    leader.send("second", in_turn(delete("price"), 2, TurnStep::End));
    leader.send("reader", in_turn(if_unwritten(3, keys("price")), 3, TurnStep::End));
    assert_eq!(leader.log(), "begin begin begin reader first second");
}

#[test]
fn a_large_write_waits_only_for_turns_in_its_maps() {
    let mut leader = Leader::new();
    leader.send("begin", begin(1, keys("a")));
    for map in ["", "other"] {
        let mut staged = PackedTxn::default().into_commit(MapName::default()).unwrap();
        staged.blocks = Blocks::Staged { stage: StageId(1), parts: 1, request_hash: 0 };
        staged.staged_maps = Some(vec![MapName::new(map).unwrap()]);
        leader.send_body(if map.is_empty() { "default" } else { map }, Body::Commit(staged.into()));
    }
    leader.send("end", end(1));
    assert_eq!(leader.log(), "begin other end default");
}

#[test]
fn overlapping_turns_cannot_stop_expiry_for_ever() {
    let mut leader = Leader::new();
    leader.send("first", expiring(1, "a", 10));
    leader.pass(40);
    leader.send("soon", expiring(2, "b", 20));
    leader.pass(40);
    leader.send("overdue", expiring(3, "c", 30));
    leader.send("later", expiring(4, "d", 85));
    leader.send("lasting", begin(5, keys("e")));
    assert_eq!((leader.log().as_str(), leader.expired_ms()), ("first soon* later* lasting*", 9));
    leader.pass(10);
    leader.send("end", end(1));
    assert_eq!((leader.log.len(), leader.expired_ms()), (5, 19));
    leader.send("end", end(2));
    leader.send("end", end(4));
    assert_eq!((leader.log[6].as_str(), leader.expired_ms()), ("overdue*", 84));
}

/// Turns of any length arrive for ever, for overdue keys and for others.
#[test]
fn a_key_expires_at_most_two_turns_late_and_each_turn_begins() {
    const LONGEST_MS: u64 = 90;
    const NAMES: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
    let mut leader = Leader::new();
    let below = |limit: u64, now_ms: u64, id: u64| {
        ((now_ms * 31 + id).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32) % limit
    };
    // For each key, when its turn has arrived, and when it will end.
    let mut turns = [None::<(u64, Option<u64>)>; NAMES.len()];
    for _ in 0..20_000 {
        leader.pass(1);
        let now_ms = leader.now_ms;
        for (id, (name, turn)) in (0..).zip(NAMES.iter().zip(&mut turns)) {
            let runs = leader.turns.running.iter().any(|running| running.id == TurnId(id));
            match *turn {
                None => {
                    let earlier_ms = if id % 2 == 0 { 150 } else { u64::MAX };
                    leader.send(
                        name,
                        expiring(id, name, (now_ms + below(200, now_ms, id)).saturating_sub(earlier_ms)),
                    );
                    *turn = Some((now_ms, None));
                }
                Some((arrived_ms, None)) if runs => {
                    *turn = Some((arrived_ms, Some(now_ms + below(LONGEST_MS, now_ms, id))))
                }
                Some((arrived_ms, None)) => assert!(now_ms - arrived_ms <= 2 * LONGEST_MS + 10),
                Some((_, Some(ends_ms))) if ends_ms <= now_ms => {
                    leader.send("end", end(id));
                    *turn = None;
                }
                Some(_) => {}
            }
        }
        assert!(now_ms - leader.expired_ms() <= 3 * LONGEST_MS);
    }
}

#[test]
fn after_a_long_turn_is_applied_owners_have_time_to_renew() {
    let mut leader = Leader::new();
    leader.send("begin", expiring(1, "a", 10));
    leader.pass(3000);
    leader.lag = 1;
    leader.send("end", end(1));
    leader.pass(2000);
    leader.lag = 0;
    leader.pass(0);
    leader.pass(499);
    leader.send("renewal", delete("lock"));
    leader.pass(1);
    leader.send("later", delete("lock"));
    assert_eq!(leader.log(), "begin end* renewal* later");
}

#[test]
fn a_turn_ends_with_its_holder() {
    let mut leader = Leader::new();
    leader.send("begin", begin(1, keys("a")));
    leader.send("a", delete("a"));
    leader.pass(4000);
    leader.send("alive", in_turn(PackedTxn::default(), 1, TurnStep::Continue));
    leader.pass(TURN_SILENCE_MS_MAX - 1);
    assert_eq!(leader.log(), "begin alive");
    leader.pass(1);
    assert_eq!(leader.log(), "begin alive a");

    let mut leader = Leader::new();
    leader.send("begin", begin(1, keys("a")));
    leader.turns.end_of_peer(leader.time(), NodeId(2));
    leader.pass(0);
    assert!(!leader.turns.is_active());
}

#[test]
fn a_command_is_not_held_beyond_its_time() {
    let mut leader = Leader::new();
    leader.send("begin", begin(1, keys("a")));
    leader.send("a", delete("a"));
    assert!(leader.turns.take_overdue(8999).is_empty() && leader.turns.held_bytes() > 0);
    assert_eq!(leader.turns.take_overdue(9000)[0].ticket, "a");
    assert_eq!(leader.turns.held_bytes(), 0);
}

#[test]
fn a_staged_commit_is_not_held_until_its_parts_are_gone() {
    let mut leader = Leader::new();
    leader.send("begin", begin(1, keys("a")));
    let mut staged = PackedTxn::default().into_commit(MapName::default()).unwrap();
    staged.blocks = Blocks::Staged { stage: StageId(1), parts: 1, request_hash: 0 };
    leader.propose(Proposal::new("staged", Body::Commit(staged.into()), None, u64::MAX));
    assert_eq!([14_999, 15_000].map(|now_ms| leader.turns.take_overdue(now_ms).len()), [0, 1]);
}

#[test]
fn a_held_write_does_not_stop_its_session() {
    let mut leader = Leader::new();
    leader.send("begin", begin(1, keys("a")));
    let mut send = |name, key, (session, sequence)| {
        let mut commit = delete(key).into_commit(MapName::default()).unwrap();
        commit.session = Some(SessionTag { session_id: SessionId(session), sequence, acknowledged_below: 1 });
        leader.send_body(name, Body::Commit(commit.into()));
        Vec::from_iter(leader.turns.take_overdue(0).into_iter().map(|it| it.ticket))
    };
    let early = [send("old", "a", (1, 1)), send("other", "a", (2, 1)), send("new", "a", (1, 200))];
    assert!(early.concat().is_empty() && send("near", "b", (1, 256)).is_empty());
    assert_eq!(send("far", "b", (1, 288)), ["old"]);
}

#[test]
fn a_renewal_waits_only_if_its_key_is_named_or_the_turn_is_widened() {
    let (mut range, mut widened) = (Scope::default(), keys("a"));
    range.add_range(&MapName::default(), &KeyRange::default());
    widened.widen();
    for (scope, expected) in
        [(range, "begin renew end"), (keys("lock"), "begin end renew"), (widened, "begin end renew")]
    {
        let (mut leader, mut renewal) = (Leader::new(), PackedTxn::default());
        renewal.then(&Operation::Extend(ExtendEntry { key: "lock".into(), ttl_ms: 5.try_into().ok() }));
        leader.send("begin", begin(1, scope.clone()));
        leader.send("renew", renewal);
        leader.send("end", in_turn(if_unwritten(1, scope), 1, TurnStep::End));
        assert_eq!(leader.log(), expected);
    }
}

#[test]
fn a_key_that_gets_a_ttl_in_a_listed_range_does_not_expire_during_the_turn() {
    let mut range = Scope::default();
    range.add_range(&MapName::default(), &KeyRange { start: "a".into(), end: "c".into() });
    for (key, expired_ms) in [("b", 10), ("outside", 110)] {
        let (mut leader, mut extension) = (Leader::new(), PackedTxn::default());
        extension.then(&Operation::Extend(ExtendEntry { key: key.into(), ttl_ms: 5.try_into().ok() }));
        leader.send("begin", begin(1, range.clone()));
        leader.pass(10);
        leader.send("extend", extension);
        leader.pass(100);
        assert_eq!(leader.expired_ms(), expired_ms, "{key}");
    }
}

#[test]
fn keys_are_unwritten_unless_a_later_entry_has_them() {
    let (mut leader, mut range) = (Leader::new(), Scope::default());
    range.add_range(&MapName::default(), &KeyRange { start: "a".into(), end: "c".into() });
    leader.send("b", delete("b"));
    leader.send("key", if_unwritten(0, keys("b")));
    leader.send("range", if_unwritten(0, range.clone()));
    leader.send("after-failures", if_unwritten(0, keys("own")));
    leader.send("other", if_unwritten(0, keys("c")));
    leader.send("since", if_unwritten(1, range));
    assert_eq!(leader.log(), "b key! range! after-failures other since");
}

#[test]
fn what_the_leader_has_forgotten_counts_as_written_except_in_a_turn() {
    let mut leader = Leader::new();
    leader.send("begin", begin(1, keys("a")));
    (0..5000).for_each(|_| leader.send("b", delete("b")));
    leader.send("more", in_turn(if_unwritten(1, keys("a c")), 1, TurnStep::Continue));
    leader.send("earlier", in_turn(if_unwritten(0, keys("a")), 1, TurnStep::Continue));
    leader.send("without", if_unwritten(1, keys("a")));
    leader.send("within", in_turn(if_unwritten(1, keys("a")), 1, TurnStep::Continue));
    assert_eq!(leader.log[5001..], ["more!", "earlier!", "without!", "within"]);
}

#[test]
fn a_turn_notices_that_another_one_has_written_beyond_its_keys() {
    let mut leader = Leader::new();
    leader.send("one", begin(1, keys("a")));
    leader.send("other", begin(2, keys("b")));
    leader.send("beyond", in_turn(delete("a"), 2, TurnStep::Continue));
    leader.send("end", in_turn(if_unwritten(1, keys("a")), 1, TurnStep::End));
    assert_eq!(leader.log(), "one other beyond end!");
}

#[test]
fn each_ceiling_is_logged_when_time_passes_it_although_a_lower_one_holds_its_map() {
    let mut leader = Leader::new();
    leader.send("begin 1", expiring(1, "a", 100));
    leader.send("begin 2", expiring(2, "b", 300));
    let needs_entry = [50, 150, 250, 350, 450].map(|time_ms| {
        let needs_entry = leader.turns.has_unlogged_ceiling(time_ms);
        leader.turns.ceilings_logged(time_ms);
        needs_entry
    });
    assert_eq!(needs_entry, [false, true, false, true, false]);
    assert_eq!(leader.turns.held_expiry(350), leader.turns.held_expiry(150));
}

#[test]
fn a_turn_keeps_its_keys_when_cluster_time_is_set_back() {
    let mut leader = Leader::new();
    leader.now_ms = 90_000;
    leader.send("begin", expiring(1, "a", 90_100));
    leader.turns.time_corrected(TurnTime { monotonic_ms: 90_000, cluster_ms: 500 });
    assert_eq!(leader.turns.held_expiry(500), [(MapName::default(), 0)]);
}
