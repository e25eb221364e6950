//! Compares random commands with simple models. A sorted set begins with long members in the form of earlier versions, so
//! that both forms are mixed. Commits and the steps of removals come at random times.

use fastrand::Rng;

use super::members::{call, job};
use super::*;
use crate::collection::STORES_OLD_MEMBERS;
use crate::dump::is_complete;

const KEY: &str = "k";

trait Model: Default {
    /// Runs a random change and some reads, and checks their replies.
    fn step(&mut self, draft: &mut Draft, rng: &mut Rng, is_upgraded: bool);

    /// Checks everything, and removes nearly all. Returns how many rows may stay.
    fn finish(self, draft: &mut Draft) -> usize;
}

fn can_be_imported(source: &dyn Source) -> bool {
    let Some(KeyHead { record, elements: Some(id), .. }) = source.head(0, &KEY.into()) else { return true };
    is_complete(&record.value, source.elements(id, (&[], &[u8::MAX]), false))
}

fn compare<M: Model>(seed: u64, steps: usize) {
    println!("seed {seed}");
    let (mut database, mut rng) = (Database::new(), Rng::with_seed(seed));
    let (mut model, mut had_new_form) = (M::default(), false);
    for (is_upgraded, drafts) in [(false, steps / 10), (true, steps * 4 / 10)] {
        STORES_OLD_MEMBERS.set(!is_upgraded);
        for _ in 0..drafts {
            database
                .measure(|draft| (0..rng.usize(1..4)).for_each(|_| model.step(draft, &mut rng, is_upgraded)));
            had_new_form |= database.has_new_form(KEY);
            if rng.usize(..4) == 0 {
                assert!(can_be_imported(&*database.source()));
                database.measure(|draft| draft.tend(&KEY.into()));
            }
        }
    }
    assert!(had_new_form);
    let (rows_max, _) = database.measure(|draft| model.finish(draft));
    database.tend(KEY, NOW_MS);
    assert!(database.rows(KEY) <= rows_max, "{} rows are left", database.rows(KEY));
}

#[test]
fn sorted_sets_agree_with_a_model() {
    compare::<SortedSet<1>>(1, 60);
    compare::<SortedSet<3>>(2, 60);
}

#[test]
fn lists_agree_with_a_model() {
    compare::<List>(1, 80);
}

#[test]
fn pending_entries_agree_with_a_model() {
    compare::<Deliveries>(1, 60);
}

/// `MODEL_SEEDS` sets the number of runs.
#[test]
#[ignore = "needs time: longer runs"]
fn collections_agree_with_their_models_in_long_runs() {
    for seed in (10..).take(std::env::var("MODEL_SEEDS").map_or(1, |count| count.parse().unwrap())) {
        compare::<SortedSet<1>>(seed, 150);
        compare::<SortedSet<3>>(seed, 150);
        compare::<List>(seed, 200);
        compare::<Deliveries>(seed, 100);
    }
}

#[track_caller]
fn expect(draft: &mut Draft, line: &str, more: &[Bytes], expected: &Reply) {
    let reply = call(draft, line, more);
    assert!(reply == *expected, "{line:.80}: {:.300} instead of {:.300}", text(&reply), text(expected));
}

fn array<'a>(items: impl IntoIterator<Item = &'a Bytes>) -> Reply {
    Reply::Array(items.into_iter().cloned().map(Reply::Bulk).collect())
}

/// Scores and members in order. There are `SCORES` different scores.
#[derive(Default)]
struct SortedSet<const SCORES: u8>(Vec<(u8, Bytes)>);

/// The lengths are near the bounds of the forms, and many members are prefixes of others.
fn member(rng: &mut Rng, is_upgraded: bool) -> Bytes {
    let lengths = [0, 126, 128, 300, 16_380, 16_380, 16_383, 17_000];
    let (first, len) =
        if is_upgraded { (rng.usize(..4), rng.usize(..8)) } else { (rng.usize(..2), rng.usize(..6)) };
    let mut member = vec![[0, b'a', b'j', u8::MAX][first]; lengths[len]];
    member.extend((0..rng.usize(..5)).map(|_| [0, b'a', b'j', u8::MAX][rng.usize(..4)]));
    member.into()
}

impl<const SCORES: u8> SortedSet<SCORES> {
    fn remove(&mut self, member: &Bytes) -> bool {
        self.0.iter().position(|(_, other)| other == member).map(|rank| self.0.remove(rank)).is_some()
    }

    fn add(&mut self, draft: &mut Draft, score: u8, member: Bytes) {
        let is_new = Reply::bool(!self.remove(&member));
        expect(draft, &format!("ZADD k {score}"), std::slice::from_ref(&member), &is_new);
        let new = (score, member);
        self.0.insert(self.0.partition_point(|other| *other < new), new);
    }

    /// Random lexical bounds, and the ranks between them.
    fn bounds(&self, rng: &mut Rng) -> ([Bytes; 2], std::ops::Range<usize>) {
        let mut members = [(); 2].map(|()| match self.0.get(rng.usize(..=2 * self.0.len())) {
            Some((_, member)) => member.clone(),
            None => member(rng, true),
        });
        members.sort();
        let [(min, start), (max, end)] = [0, 1].map(|nth| {
            let (bound, is_after) = (&members[nth], rng.bool());
            let bracket = if is_after == (nth == 0) { b"(" } else { b"[" };
            let rank = self.0.partition_point(|(_, it)| if is_after { it <= bound } else { it < bound });
            (Bytes::from([bracket, &bound[..]].concat()), rank)
        });
        ([min, max], start..end.max(start))
    }

    fn read(&self, draft: &mut Draft, rng: &mut Rng) {
        let (rank, members) = (rng.usize(..self.0.len()), self.0.iter().map(|(_, member)| member));
        expect(draft, "ZCARD k", &[], &Reply::count(self.0.len()));
        expect(draft, "ZRANK k", std::slice::from_ref(&self.0[rank].1), &Reply::count(rank));
        expect(
            draft,
            &format!("ZRANGE k {rank} {}", rank + 9),
            &[],
            &array(members.clone().skip(rank).take(10)),
        );
        expect(draft, "ZREVRANGE k 0 -1", &[], &array(members.clone().rev()));
        let random = call(draft, "ZRANDMEMBER k", &[]);
        assert!(members.clone().any(|member| Reply::Bulk(member.clone()) == random));
        if SCORES == 1 {
            let (bounds, ranks) = self.bounds(rng);
            expect(draft, "ZLEXCOUNT k", &bounds, &Reply::count(ranks.len()));
            expect(draft, "ZRANGEBYLEX k", &bounds, &array(members.take(ranks.end).skip(ranks.start)));
        }
    }
}

impl<const SCORES: u8> Model for SortedSet<SCORES> {
    fn step(&mut self, draft: &mut Draft, rng: &mut Rng, is_upgraded: bool) {
        let (len, score) = (self.0.len(), rng.u8(..SCORES));
        match rng.usize(..24) {
            choice if choice >= 10 || len < 100 => {
                (0..12).for_each(|_| self.add(draft, rng.u8(..SCORES), member(rng, is_upgraded)));
            }
            // Converging members use up the labels. Those among them that are removed meanwhile are hidden.
            0 if is_upgraded => {
                let first = rng.usize(..300);
                for nth in 0..80 {
                    [nth, 200 - nth]
                        .into_iter()
                        .for_each(|nth| self.add(draft, score, job(200, first + nth)));
                    if nth == 55 && rng.bool() {
                        let last = (score, job(200, first + 50));
                        let count = self.0.partition_point(|other| *other <= last);
                        let line = format!("ZREMRANGEBYRANK k 0 {}", count - 1);
                        expect(draft, &line, &[], &Reply::count(self.0.drain(..count).len()));
                    }
                }
            }
            0..=2 => {
                for member in [self.0[rng.usize(..len)].1.clone(), member(rng, true)] {
                    let existed = Reply::bool(self.remove(&member));
                    expect(draft, "ZREM k", &[member], &existed);
                }
            }
            3..=5 => self.add(draft, score, self.0[rng.usize(..len)].1.clone()),
            6 => {
                let (first, last) = (rng.usize(..len / 3), rng.usize(len / 3..len));
                let removed = Reply::count(self.0.drain(first..=last).len());
                expect(draft, &format!("ZREMRANGEBYRANK k {first} {last}"), &[], &removed);
            }
            7 if SCORES == 1 => {
                let (bounds, ranks) = self.bounds(rng);
                expect(draft, "ZREMRANGEBYLEX k", &bounds, &Reply::count(self.0.drain(ranks).len()));
            }
            7 => {
                self.0.retain(|(other, _)| *other != score);
                expect(
                    draft,
                    &format!("ZREMRANGEBYSCORE k {score} {score}"),
                    &[],
                    &Reply::count(len - self.0.len()),
                );
            }
            choice => {
                let (count, name) = (rng.usize(1..60), if choice == 8 { "ZPOPMIN" } else { "ZPOPMAX" });
                let popped = (1..=count).map(|nth| self.0.remove(if choice == 8 { 0 } else { len - nth }));
                let popped = popped.map(|(score, member)| (Reply::Bulk(member), Reply::Double(score.into())));
                expect(draft, &format!("{name} k {count}"), &[], &Reply::Pairs(popped.collect()));
            }
        }
        if !self.0.is_empty() {
            self.read(draft, rng);
        }
    }

    fn finish(self, draft: &mut Draft) -> usize {
        expect(draft, "ZUNION 1 k", &[], &array(self.0.iter().map(|(_, member)| member)));
        call(draft, "ZADD k 9 last", &[]);
        expect(draft, "ZREMRANGEBYSCORE k 0 8", &[], &Reply::count(self.0.len()));
        // Two for the member, and one for each level.
        5
    }
}

#[derive(Default)]
struct List(Vec<Bytes>);

/// Most items are frequent, so that their removal leaves many gaps. The others show a wrong order.
fn item(rng: &mut Rng) -> Bytes {
    let number = if rng.usize(..4) > 0 { rng.u32(..3) } else { rng.u32(..) };
    number.to_string().into()
}

impl Model for List {
    fn step(&mut self, draft: &mut Draft, rng: &mut Rng, _: bool) {
        let (len, new) = (self.0.len(), item(rng));
        let (index, count) = (rng.usize(..len.max(1)), rng.usize(1..100));
        match rng.usize(..12) {
            choice if choice >= 9 || len < 300 => {
                // A gap of a whole block ends a run.
                let items = if count == 1 { vec![new; 4200] } else { (0..600).map(|_| item(rng)).collect() };
                let line = if rng.bool() {
                    self.0.splice(..0, items.iter().rev().cloned());
                    "LPUSH k"
                } else {
                    self.0.extend_from_slice(&items);
                    "RPUSH k"
                };
                expect(draft, line, &items, &Reply::count(self.0.len()));
            }
            0..=2 => {
                let (limit, from_right) = ([count, 200, len][rng.usize(..3)], rng.bool());
                let mut found: Vec<usize> = (0..len).filter(|index| self.0[*index] == new).collect();
                found.drain(if from_right {
                    0..found.len().saturating_sub(limit)
                } else {
                    limit.min(found.len())..found.len()
                });
                found.iter().rev().for_each(|index| drop(self.0.remove(*index)));
                let line = format!("LREM k {}{limit}", if from_right { "-" } else { "" });
                expect(draft, &line, &[new], &Reply::count(found.len()));
            }
            3 => {
                let pivot = self.0[index].clone();
                self.0.insert(self.0.iter().position(|item| *item == pivot).unwrap(), new.clone());
                expect(draft, "LINSERT k BEFORE", &[pivot, new], &Reply::count(len + 1));
            }
            4 => {
                self.0[index] = new.clone();
                call(draft, &format!("LSET k {index}"), &[new]);
            }
            5 => expect(draft, &format!("LPOP k {count}"), &[], &array(self.0.drain(..count).as_slice())),
            6 => expect(
                draft,
                &format!("RPOP k {count}"),
                &[],
                &array(self.0.split_off(len - count).iter().rev()),
            ),
            7 => {
                self.0.rotate_right(1);
                expect(draft, "RPOPLPUSH k k", &[], &Reply::Bulk(self.0[0].clone()));
            }
            _ => {
                let (first, last) = (index / 2, rng.usize(len / 2..len));
                self.0 = self.0[first..=last].to_vec();
                call(draft, &format!("LTRIM k {first} {last}"), &[]);
            }
        }
        expect(draft, "LLEN k", &[], &Reply::count(self.0.len()));
        expect(
            draft,
            &format!("LRANGE k {index} {}", index + 49),
            &[],
            &array(self.0.iter().skip(index).take(50)),
        );
    }

    fn finish(self, draft: &mut Draft) -> usize {
        expect(draft, "LRANGE k 0 -1", &[], &array(&self.0));
        call(draft, "LTRIM k 0 0", &[]);
        1
    }
}

/// The consumer of each pending entry.
#[derive(Default)]
struct Deliveries(BTreeMap<usize, usize>);

const ENTRIES: usize = 300;

/// With names this long, a step removes only 130 pending entries.
fn consumer(nth: usize) -> Bytes {
    job(4000, nth)
}

impl Deliveries {
    fn check(&self, draft: &mut Draft, only: Option<usize>) {
        let Reply::Array(all) = call(draft, "XPENDING k g - + 999", only.map(consumer).as_slice()) else {
            panic!("not an array")
        };
        let names = [0, 1].map(consumer);
        let expected: Vec<_> =
            self.0.iter().filter(|(_, nth)| only.is_none_or(|only| only == **nth)).collect();
        assert_eq!(all.len(), expected.len());
        for (found, (id, nth)) in all.iter().zip(expected) {
            let expected = [Reply::text(format!("{id}-0")), Reply::Bulk(names[*nth].clone())];
            assert!(matches!(found, Reply::Array(found) if found.starts_with(&expected)), "{id}");
        }
    }
}

impl Model for Deliveries {
    fn step(&mut self, draft: &mut Draft, rng: &mut Rng, _: bool) {
        if !draft.exists(&KEY.into()) {
            (1..=ENTRIES).for_each(|id| drop(call(draft, &format!("XADD k {id} f v"), &[])));
            call(draft, "XGROUP CREATE k g $", &[]);
        }
        let (nth, before, choice) = (rng.usize(..2), self.0.len(), rng.usize(..7));
        let ids: Vec<usize> = (1..=ENTRIES).filter(|_| choice == 0 || rng.usize(..15) == 0).collect();
        let listed = ids.iter().map(|id| Bytes::from(id.to_string()));
        match choice {
            0..=3 => {
                let words = [consumer(nth), "0".into()].into_iter().chain(listed);
                call(draft, "XCLAIM k g", &Vec::from_iter(words.chain(["FORCE".into(), "JUSTID".into()])));
                self.0.extend(ids.iter().map(|id| (*id, nth)));
            }
            4 => {
                self.0.retain(|id, _| !ids.contains(id));
                expect(draft, "XACK k g 999", &Vec::from_iter(listed), &Reply::count(before - self.0.len()));
            }
            _ => {
                self.0.retain(|_, other| *other != nth);
                expect(
                    draft,
                    "XGROUP DELCONSUMER k g",
                    &[consumer(nth)],
                    &Reply::count(before - self.0.len()),
                );
            }
        }
        self.check(draft, rng.bool().then(|| rng.usize(..2)));
    }

    fn finish(self, draft: &mut Draft) -> usize {
        self.check(draft, None);
        (0..2).for_each(|nth| drop(call(draft, "XGROUP DELCONSUMER k g", &[consumer(nth)])));
        assert_eq!(run_on(draft, "XPENDING k g"), "0 nil nil nil");
        ENTRIES + 1
    }
}
