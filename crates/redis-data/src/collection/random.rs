//! Chooses random elements of a collection. Of a large one, only the chosen elements are read.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::large::Large;
use super::members::digest_at;
use super::ranks::{LAST_POSITION, link_at};
use super::{Collection, Form};
use crate::source::Pairs;

/// A random element is chosen among this many elements after a random digest. This reduces the bias from unequal gaps
/// between digests.
const WINDOW: usize = 32;

fn random_indexes(len: usize, count: usize, are_distinct: bool) -> Vec<usize> {
    let mut indexes = match are_distinct {
        true => fastrand::choose_multiple(0..len, count),
        false => (0..count).map(|_| fastrand::usize(..len)).collect(),
    };
    fastrand::shuffle(&mut indexes);
    indexes
}

impl Collection {
    /// Chooses `count` elements that may repeat, or up to `count` distinct ones.
    pub(crate) fn random(&self, count: usize, are_distinct: bool) -> Pairs<'_> {
        let len = self.len();
        match &self.form {
            _ if len == 0 => Box::new(std::iter::empty()),
            _ if are_distinct && count >= len => self.iter(),
            Form::Small(small) => {
                let indexes = random_indexes(len, count, are_distinct).into_iter();
                let elements = indexes.filter_map(|index| small.elements.get_index(index));
                Box::new(elements.map(|(name, value)| (name.clone(), value.clone())))
            }
            Form::Large(large) => {
                let mut read = HashMap::new();
                Box::new(large.random_digests(count, are_distinct).into_iter().filter_map(move |digest| {
                    let pair = || Some(large.pair(digest, large.get(digest)?));
                    if are_distinct { pair() } else { read.entry(digest).or_insert_with(pair).clone() }
                }))
            }
        }
    }
}

impl Large {
    fn random_digests(&self, count: usize, are_distinct: bool) -> Vec<u128> {
        // Sample only for a small count. For a larger one, reading all names once is faster.
        if count < self.len / WINDOW {
            let mut seen = HashSet::new();
            // The number of attempts is limited, because an unfinished import has fewer rows than its length.
            let attempts = (0..WINDOW * (count + 1)).map_while(|_| self.random_digest());
            return attempts.filter(|digest| !are_distinct || seen.insert(*digest)).take(count).collect();
        }
        let all: Box<dyn Iterator<Item = u128>> = match self.hidden.is_empty() {
            true => Box::new(self.digests(0)),
            false => {
                Box::new(self.links((&[], LAST_POSITION), false).map(|(at, link)| digest_at(&at, &link)))
            }
        };
        let indexes = random_indexes(self.len, count, are_distinct);
        let mut chosen: BTreeMap<usize, Option<u128>> = indexes.iter().map(|index| (*index, None)).collect();
        for (index, digest) in all.enumerate() {
            chosen.entry(index).and_modify(|chosen| *chosen = Some(digest));
        }
        indexes.iter().filter_map(|index| chosen[index]).collect()
    }

    fn random_digest(&self) -> Option<u128> {
        if !self.hidden.is_empty() {
            let position = self.position_at(fastrand::usize(..self.len));
            return Some(digest_at(&position, &link_at(&self.rows, &position)));
        }
        let wrapped = std::iter::once_with(|| self.digests(0)).flatten();
        self.digests(fastrand::u128(..)).chain(wrapped).nth(fastrand::usize(..WINDOW))
    }
}
