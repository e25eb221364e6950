//! The ranks that stay in memory between drafts spare reads of rows, and never change a reply.

use super::*;
use crate::draft::KeptRanks;

impl Database {
    /// Runs a command as a lane does.
    fn run_in_lane(&mut self, kept: &Arc<KeptRanks>, line: &str) {
        let mut draft = self.draft().with_kept_ranks(kept);
        run_on(&mut draft, line);
        let (txn, ranks) = draft.pack();
        assert!(txn.is_none_or(|txn| self.commit(txn.unpack())));
        kept.keep(ranks, &self.0.applied().index.into());
    }
}

/// The set `z` has the members 0 to 999, with those scores.
fn with_busy_set() -> (Database, Arc<KeptRanks>) {
    let (mut database, kept) = (Database::new(), Arc::new(KeptRanks::new(KeptRanks::FULL_BYTES)));
    database.run(&format!("ZADD z {}", words(500, |nth| format!("{nth} {nth}"))));
    database.run_in_lane(&kept, &format!("ZADD z {}", words(500, |nth| format!("{0} {0}", 500 + nth))));
    (database, kept)
}

#[test]
fn a_command_that_changes_nothing_leaves_them_right() {
    let (mut database, kept) = (Database::with_long_keys(), Arc::new(KeptRanks::new(KeptRanks::FULL_BYTES)));
    let busy = format!("ZADD z {}", words(50, |nth| format!("20000 m{nth}")));
    for line in [&busy, "ZREMRANGEBYSCORE z 0 4999", "ZADD z XX 5 500", "ZADD z 30000 last"] {
        database.run_in_lane(&kept, line);
    }
    database.check("ZCARD z -> 5051 \n ZRANK z last -> 5050");
}

#[test]
fn readers_use_them_and_leave_them_for_others() {
    let (database, kept) = with_busy_set();
    for member in ["700", "999"] {
        let (draft, source) = database.counting_draft();
        let mut draft = draft.with_borrowed_ranks(&kept);
        assert_eq!(run_on(&mut draft, &format!("ZRANK z {member}")), member);
        assert_eq!(source.rows(), 0, "rows for {member}");
        kept.keep(draft.pack().1, &LogIndex(0).into());
    }
}

#[test]
fn a_reader_stays_at_its_revision_while_a_lane_changes_the_set() {
    let (mut database, kept) = with_busy_set();
    let [mut early, mut late] = [(); 2].map(|()| database.draft().with_borrowed_ranks(&kept));
    assert_eq!(run_on(&mut early, "ZRANK z 700"), "700");
    database.run_in_lane(&kept, "ZREM z 1 699");
    for reader in [&mut early, &mut late] {
        assert_eq!([run_on(reader, "ZRANK z 700"), run_on(reader, "ZRANGE z 800 800")], ["700", "800"]);
    }
    assert_eq!(run_on(&mut database.draft().with_borrowed_ranks(&kept), "ZRANK z 700"), "698");
}

#[test]
fn a_draft_that_has_borrowed_them_sees_its_own_changes() {
    let (database, kept) = with_busy_set();
    for (change, rank) in [("ZADD z -1 new", "701"), ("ZREM z 1", "699"), ("ZREMRANGEBYRANK z 0 599", "100")]
    {
        let mut draft = database.draft().with_borrowed_ranks(&kept);
        run_on(&mut draft, change);
        assert_eq!(run_on(&mut draft, "ZRANK z 700"), rank, "{change}");
    }
}
