//! Chooses random elements of a collection.

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;

use super::large::RANDOM_WINDOW;
use super::{Collection, Form};
use crate::reply::REPLY_BYTES_MAX;
use crate::source::Pairs;

impl Collection {
    /// Chooses `count` elements that may repeat, or up to `count` distinct ones.
    pub(crate) fn random(&self, count: usize, are_distinct: bool) -> Pairs<'_> {
        let len = self.len();
        match &self.form {
            _ if len == 0 => Box::new(std::iter::empty()),
            // Sample only for a small count. For a larger one, reading all elements once is faster.
            Form::Large(large) if count < len / RANDOM_WINDOW => {
                let mut seen = HashSet::new();
                let is_new = move |(name, _): &(Bytes, Bytes)| !are_distinct || seen.insert(name.clone());
                // The number of attempts is limited, because an unfinished import has fewer rows than its length.
                let attempts = (0..RANDOM_WINDOW * (count + 1)).map_while(|_| large.random());
                Box::new(attempts.filter(is_new).take(count))
            }
            _ if are_distinct && count >= len => self.iter(),
            _ => {
                let mut positions = match are_distinct {
                    true => fastrand::choose_multiple(0..len, count),
                    false => (0..count).map(|_| fastrand::usize(..len)).collect(),
                };
                fastrand::shuffle(&mut positions);
                let mut chosen: BTreeMap<usize, Option<(Bytes, Bytes)>> =
                    positions.iter().map(|position| (*position, None)).collect();
                let mut bytes = 0;
                for (position, (name, value)) in self.iter().enumerate() {
                    let Some(element) = chosen.get_mut(&position) else { continue };
                    bytes += name.len() + value.len();
                    *element = Some((name, value));
                    // These are already too large for a reply, so the command fails.
                    if bytes > REPLY_BYTES_MAX {
                        break;
                    }
                }
                Box::new(positions.into_iter().filter_map(move |position| chosen[&position].clone()))
            }
        }
    }
}
