//! A list that producers fill and consumers empty.
//!
//! Items are unique. None may come from nowhere, vanish or be overtaken, and no pop may find nothing while an item must be
//! there. A pop without a response may have taken one item, which its receipt puts back later. After a failure, an item
//! can come twice.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use redis::{Connection, RedisResult, cmd};

use super::steps::{BLOCK_MS, item, repeat};
use crate::redis_session::{Call, Outcome, RETRY_DELAY, Session, transaction};

/// How long receipts may take to bring items back.
const RECEIPTS_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Default)]
struct History {
    pushes: BTreeMap<u64, Call<()>>,
    pops: Vec<Call<Option<u64>>>,
    /// At the end: the list, and a set that gets each item together with the list.
    stored: Vec<u64>,
    committed: BTreeSet<u64>,
}

pub(super) fn run(
    key: &str,
    mut producers: [Session; 2],
    mut consumers: [Session; 2],
) -> Result<usize, String> {
    let set = format!("{key}-committed");
    let push = |session: &mut Session, number| {
        let mut both = redis::pipe();
        both.cmd("RPUSH").arg(key).arg(item(number)).cmd("SADD").arg(&set).arg(number);
        Ok((number, session.call(|redis| transaction(redis, &both))?))
    };
    let (pushes, pops) = thread::scope(|scope| {
        let pushes = scope.spawn(|| repeat(&mut producers, push));
        let pops = repeat(&mut consumers, |session, number| session.call(|redis| pop(redis, key, number)));
        (pushes.join().expect("no step panics"), pops)
    });
    let mut history = History { pushes: pushes?.into_iter().collect(), pops: pops?, ..History::default() };
    let (mut both, began) = (redis::pipe(), Instant::now());
    both.cmd("LRANGE").arg(key).arg(0).arg(-1).cmd("SMEMBERS").arg(&set);
    loop {
        (history.stored, history.committed) = consumers[0].read(|redis| transaction(redis, &both))?;
        if history.vanished().is_empty() || began.elapsed() > RECEIPTS_TIMEOUT {
            history.check().map_err(|reason| format!("{key}: {reason}"))?;
            return Ok(history.pushes.values().filter_map(Call::done).count());
        }
        sleep(10 * RETRY_DELAY);
    }
}

fn pop(redis: &mut Connection, key: &str, number: u64) -> RedisResult<Option<u64>> {
    if number.is_multiple_of(3) {
        return cmd("LPOP").arg(key).query(redis);
    }
    let popped: Option<(String, u64)> =
        cmd("BLPOP").arg(key).arg(f64::from(BLOCK_MS) / 1000.0).query(redis)?;
    Ok(popped.map(|(_, item)| item))
}

impl History {
    fn delivered(&self) -> impl Iterator<Item = (u64, &Call<Option<u64>>)> {
        self.pops.iter().filter_map(|pop| Some(((*pop.done()?)?, pop)))
    }

    /// The items that were delivered or are still stored, as often as that is.
    fn found(&self) -> impl Iterator<Item = u64> {
        self.delivered().map(|(item, _)| item).chain(self.stored.iter().copied())
    }

    fn vanished(&self) -> BTreeSet<u64> {
        &self.committed - &self.found().collect()
    }

    fn check(&self) -> Result<(), String> {
        for (item, push) in &self.pushes {
            match (&push.outcome, self.committed.contains(item)) {
                (Outcome::Done(()), false) => return Err(format!("the push of {item} was lost")),
                (Outcome::NotApplied, true) => {
                    return Err(format!("the push of {item} was refused, but applied"));
                }
                _ => {}
            }
        }
        if let Some(item) = self.found().find(|item| !self.committed.contains(item)) {
            return Err(format!("{item} was delivered, but not committed"));
        }
        match self.vanished().first() {
            Some(item) => Err(format!("{item} was lost")),
            None => self.check_order(),
        }
    }

    /// Each item that was passed over needs its own pop without a response.
    fn check_order(&self) -> Result<(), String> {
        let mut first_pops = BTreeMap::<u64, Instant>::new();
        for (item, pop) in self.delivered() {
            first_pops.entry(item).and_modify(|began| *began = pop.began.min(*began)).or_insert(pop.began);
        }
        // An item whose push has ended before the first time must have left by the second one.
        let proof = |pop: &Call<Option<u64>>| match pop.done()? {
            Some(item) => Some((self.pushes.get(item)?.began, pop.ended)),
            None => Some((pop.began, pop.ended)),
        };
        let proofs: Vec<_> = self.pops.iter().filter_map(proof).collect();
        let mut missed = Vec::new();
        for (item, push) in &self.pushes {
            let later = proofs.iter().filter(|(after, _)| push.done().is_some() && push.ended < *after);
            let gone_by = later.map(|(_, ended)| *ended).min();
            let gone_by = gone_by.filter(|time| first_pops.get(item).is_none_or(|began| time < began));
            missed.extend(gone_by.map(|time| (time, item)));
        }
        missed.sort_unstable();
        let mut unknown: Vec<_> =
            self.pops.iter().filter(|pop| pop.is_unknown()).map(|pop| pop.began).collect();
        unknown.sort_unstable();
        match missed
            .iter()
            .enumerate()
            .find(|(nth, (time, _))| unknown.get(*nth).is_none_or(|began| time < began))
        {
            Some((_, (_, item))) => Err(format!("{item} was passed over")),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Items 1 and 2 are pushed, and then these pops run one after the other. 0 stands for an empty list.
    fn check(pops: &[Option<u64>], stored: &[u64]) -> String {
        let (start, mut step) = (Instant::now() - Duration::from_secs(1), 0);
        let mut next = || {
            step += 1;
            start + Duration::from_millis(step)
        };
        let push = |item| (item, Call { began: next(), ended: next(), outcome: Outcome::Done(()) });
        let pushes = [1, 2].map(push).into();
        let outcome = |item: u64| Outcome::Done((item > 0).then_some(item));
        let pop = |item: &Option<u64>| Call {
            began: next(),
            ended: next(),
            outcome: item.map_or(Outcome::Unknown, outcome),
        };
        let pops = pops.iter().map(pop).collect();
        let history = History { pushes, pops, stored: stored.to_vec(), committed: [1, 2].into() };
        history.check().err().unwrap_or_default()
    }

    #[test]
    fn an_item_may_come_twice_but_must_not_vanish_or_be_passed_over() {
        assert_eq!(check(&[Some(1), Some(2), Some(0)], &[]), "");
        assert_eq!(check(&[None, Some(2)], &[]), "1 was lost");
        assert_eq!(check(&[None, Some(2), Some(1)], &[]), "");
        assert_eq!(check(&[Some(1)], &[]), "2 was lost");
        assert_eq!(check(&[Some(2), None], &[]), "1 was lost");
        assert_eq!(check(&[Some(2), Some(1)], &[]), "1 was passed over");
        assert_eq!(check(&[Some(1), Some(0)], &[2]), "2 was passed over");
        assert_eq!(check(&[Some(1)], &[1, 2]), "");
        assert_eq!(check(&[Some(3)], &[1, 2]), "3 was delivered, but not committed");
    }
}
