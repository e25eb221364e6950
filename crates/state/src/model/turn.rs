//! What a commit asks of the leader, which knows every write that precedes it in the log: to hold back other writes
//! during a *turn*, and to confirm that some keys were not written since a revision.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftmap_raft::LogIndex;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::key_range::{self, KeyRange, merged};
use super::map_name::MapName;
use super::request::Get;

/// A range of keys in a map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MapRange {
    /// The map.
    pub map: MapName,
    /// The keys.
    pub range: KeyRange,
}

/// The random number that the commits of a turn share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TurnId(pub u64);

/// The part of a commit in a turn. The leader removes it before it proposes the commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Turn {
    /// The turn.
    pub id: TurnId,
    /// What the commit does to it.
    pub step: TurnStep,
}

/// What a commit does to its turn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TurnStep {
    /// After this commit, the keys that the turn reads neither change nor expire.
    Begin(Claim),
    /// Shows that the holder of the turn still runs.
    Continue,
    /// The turn ends after this commit.
    End,
}

/// What a turn needs. Two turns can run at once unless one writes a key that the other reads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    /// Other writes to these keys wait.
    pub read: Scope,
    /// The keys that its commit is expected to write.
    pub written: Scope,
    /// For each map in which keys of `read` expire, the cluster time at which the first one does.
    pub expiring: Vec<(MapName, u64)>,
}

impl Claim {
    /// Assumes that all keys are read and written, and are about to expire. Below [`crate::LEVEL_OF_CLAIMS`], servers
    /// know no other claims.
    pub fn exclusive(scope: Scope) -> Self {
        let expiring = scope.maps().map(|map| (map.clone(), 0)).collect();
        Self { written: scope.clone(), read: scope, expiring }
    }

    /// The claim of a transaction over several maps, without its expiry times. With written keys, it needs
    /// [`crate::LEVEL_OF_CLAIMS`].
    pub fn of_transaction(read: &[(MapName, Get)], ranges: &[MapRange], written: &[(MapName, Get)]) -> Self {
        let mut claim = Self::default();
        claim.read.add_ranges(ranges);
        read.iter().for_each(|(map, get)| claim.read.add_keys(map, &get.keys));
        let bound_bytes = written.iter().flat_map(|(_, get)| &get.keys).map(|key| 2 * key.len() + 1);
        let is_small = bound_bytes.sum::<usize>() <= Scope::RANGE_BYTES_MAX;
        for (map, Get { keys }) in written {
            if is_small || ranges.iter().any(|it| it.map == *map) {
                // As hashes, they could be in any range, so all turns with a range of the map would have to wait.
                let range_of = |key: &Bytes| MapRange {
                    map: map.clone(),
                    range: KeyRange { start: key.clone(), end: [&key[..], &[0]].concat().into() },
                };
                claim.written.add_ranges(&Vec::from_iter(keys.iter().map(range_of)));
            } else {
                claim.written.add_keys(map, keys);
            }
        }
        claim
    }

    pub(crate) fn is_exclusive(&self) -> bool {
        let at_once = self.read.maps().map(|map| (map, 0));
        self.read == self.written && self.expiring.iter().map(|(map, time_ms)| (map, *time_ms)).eq(at_once)
    }

    /// Records that a key of `map` expires at this cluster time.
    pub fn add_expiry(&mut self, map: &MapName, time_ms: u64) {
        match self.expiring.iter_mut().find(|(known, _)| known == map) {
            Some((_, first_ms)) => *first_ms = time_ms.min(*first_ms),
            None => self.expiring.push((map.clone(), time_ms)),
        }
    }

    /// Whether a turn with this claim keeps a key of `map` that would expire at this time.
    pub fn keeps(&self, map: &MapName, time_ms: u64) -> bool {
        self.expiring.iter().any(|(known, first_ms)| known == map && *first_ms <= time_ms)
    }

    /// Adds those expiry times that a turn with this claim does not keep. Returns whether there are any, so that the turn
    /// must begin again. If it `is_repeated` already, no write can outdo the new claim.
    pub fn add_unkept(&mut self, mut times: Vec<(MapName, u64)>, is_repeated: bool) -> bool {
        times.retain(|(map, time_ms)| !self.keeps(map, *time_ms));
        times.iter().for_each(|(map, time_ms)| self.add_expiry(map, if is_repeated { 0 } else { *time_ms }));
        !times.is_empty()
    }

    /// Whether one of the two may write a key that the other reads.
    pub fn may_collide(&self, other: &Self) -> bool {
        self.written.may_overlap(&other.read) || other.written.may_overlap(&self.read)
    }
}

/// The condition that no entry after `since` writes a key in `scope`. The leader removes it if it holds, so a commit
/// that still has it in the log fails.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unwritten {
    /// The revision at which the keys were read.
    pub since: LogIndex,
    /// The keys, whether they exist or not.
    pub scope: Scope,
}

impl Unwritten {
    /// A condition that does not hold.
    pub fn never() -> Self {
        Self::default()
    }

    /// Whether this is [`Self::never`].
    pub fn is_never(&self) -> bool {
        self.scope.is_empty()
    }
}

/// Stands for a key of a map. A collision only costs a wait or a retry.
pub(crate) fn key_hash(map: &MapName, key: &[u8]) -> u64 {
    xxh3_64_with_seed(key, xxh3_64(map.as_bytes()))
}

/// Some keys of some maps. It may have more keys than were added.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope(pub(crate) Vec<MapScope>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MapScope {
    pub(crate) map: MapName,
    /// Sorted, and without duplicates.
    pub(crate) hashes: Vec<u64>,
    /// Sorted, and none touches the next.
    pub(crate) ranges: Vec<KeyRange>,
    /// Whether it was [widened](Scope::widen).
    pub(crate) is_widened: bool,
}

/// The keys that a command may change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Written {
    /// It changes no key of an ordinary map.
    Nothing,
    /// These keys of a map, with their hashes.
    Keys(MapName, Vec<(Bytes, u64)>),
    /// Only the TTLs of these keys.
    Ttls(MapName, Vec<(Bytes, u64)>),
    /// Any key of a map.
    Map(MapName),
    /// What a transaction changes in each of its maps.
    Parts(Vec<Written>),
    /// Any key of any map.
    Anything,
}

impl Written {
    /// What it changes in each map.
    pub fn parts(&self) -> impl Iterator<Item = &Self> {
        if let Self::Parts(parts) = self { parts.iter() } else { std::slice::from_ref(self).iter() }
    }

    /// The map that it changes, if there is exactly one.
    pub fn map(&self) -> Option<&MapName> {
        match self {
            Self::Keys(map, _) | Self::Ttls(map, _) | Self::Map(map) => Some(map),
            Self::Nothing | Self::Parts(_) | Self::Anything => None,
        }
    }

    /// Whether it names each key.
    pub fn is_exact(&self) -> bool {
        match self {
            Self::Nothing | Self::Keys(..) | Self::Ttls(..) => true,
            Self::Parts(parts) => parts.iter().all(Self::is_exact),
            Self::Map(_) | Self::Anything => false,
        }
    }
}

fn contains(outer: &KeyRange, inner: &KeyRange) -> bool {
    outer.start <= inner.start && (outer.end.is_empty() || (!inner.end.is_empty() && inner.end <= outer.end))
}

impl MapScope {
    fn has_hash(&self, hash: u64) -> bool {
        self.hashes.binary_search(&hash).is_ok()
    }

    fn add_hashes(&mut self, hashes: impl Iterator<Item = u64>) {
        self.hashes.extend(hashes);
        self.hashes.sort_unstable();
        self.hashes.dedup();
    }

    fn is_whole(&self) -> bool {
        self.ranges == [KeyRange::default()]
    }

    fn has_in_range(&self, key: &[u8]) -> bool {
        key_range::contains(&self.ranges, key)
    }

    fn range_bytes(&self) -> usize {
        self.ranges.iter().map(|range| range.start.len() + range.end.len()).sum()
    }

    /// Makes its ranges one, with these and all keys between them.
    fn join_ranges<'a>(&mut self, added: impl IntoIterator<Item = &'a KeyRange>) {
        let all = std::mem::take(&mut self.ranges).into_iter().chain(added.into_iter().cloned());
        self.ranges.extend(all.reduce(|one, other| KeyRange {
            end: if !one.end.is_empty() && other.ends_after(&one.end) { other.end } else { one.end },
            start: one.start.min(other.start),
        }));
    }

    /// The first of its ranges that does not end before `range` starts.
    fn range_near(&self, range: &KeyRange) -> Option<&KeyRange> {
        self.ranges.get(self.ranges.partition_point(|own| !own.ends_after(&range.start)))
    }

    /// A hash does not tell whether its key is in a range, unless that range has only one key.
    fn may_have_single_key_in(&self, range: &KeyRange) -> bool {
        if range.end.strip_suffix(&[0]) == Some(&range.start[..]) {
            return self.has_hash(key_hash(&self.map, &range.start));
        }
        !self.hashes.is_empty()
    }

    fn may_overlap(&self, other: &Self) -> bool {
        let intersects = |range| self.range_near(range).is_some_and(|own| own.intersection(range).is_some());
        self.ranges.iter().any(|range| other.may_have_single_key_in(range))
            || other.ranges.iter().any(|range| self.may_have_single_key_in(range))
            || other.ranges.iter().any(intersects)
            || self.hashes.iter().any(|hash| other.has_hash(*hash))
    }

    fn covers(&self, other: &Self) -> bool {
        let has_range = |inner| self.range_near(inner).is_some_and(|outer| contains(outer, inner));
        self.is_whole()
            || (other.ranges.iter().all(has_range) && other.hashes.iter().all(|hash| self.has_hash(*hash)))
    }
}

impl Scope {
    /// With more single keys of a map, a scope has the whole map. That keeps its command small.
    pub const KEYS_MAX: usize = 1 << 14;
    /// Likewise, ranges with longer bounds become one.
    const RANGE_BYTES_MAX: usize = 128 << 10;

    fn of(&self, map: &MapName) -> Option<&MapScope> {
        self.0.iter().find(|part| part.map == *map)
    }

    fn change(&mut self, map: &MapName, change: impl FnOnce(&mut MapScope)) {
        let nth = self.0.iter().position(|part| part.map == *map).unwrap_or_else(|| {
            self.0.push(MapScope {
                map: map.clone(),
                hashes: Vec::new(),
                ranges: Vec::new(),
                is_widened: false,
            });
            self.0.len() - 1
        });
        let part = &mut self.0[nth];
        change(part);
        if part.range_bytes() > Self::RANGE_BYTES_MAX {
            part.join_ranges([]);
        }
        // Otherwise single keys stay, even in a whole map: a turn holds new TTLs only for those.
        if part.hashes.len() > Self::KEYS_MAX || part.is_widened {
            (part.hashes, part.ranges) = (Vec::new(), vec![KeyRange::default()]);
        }
    }

    /// Whether nothing was added.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The maps of which it has keys.
    pub fn maps(&self) -> impl Iterator<Item = &MapName> {
        self.0.iter().map(|part| &part.map)
    }

    /// Adds single keys.
    pub fn add_keys<'a>(&mut self, map: &MapName, keys: impl IntoIterator<Item = &'a Bytes>) {
        let mut hashes = keys.into_iter().map(|key| key_hash(map, key)).take(Self::KEYS_MAX + 1).peekable();
        if hashes.peek().is_some() {
            self.change(map, |part| part.add_hashes(hashes));
        }
    }

    /// Adds a range of keys, and all between it and the other ranges of its map.
    pub fn add_range(&mut self, map: &MapName, range: &KeyRange) {
        self.change(map, |part| part.join_ranges([range]));
    }

    /// Adds ranges, but no keys between them. Needs [`crate::LEVEL_OF_RANGE_TXNS`].
    pub fn add_ranges<'a>(&mut self, ranges: impl IntoIterator<Item = &'a MapRange>) {
        let mut by_map = BTreeMap::<_, Vec<_>>::new();
        ranges.into_iter().for_each(|it| by_map.entry(&it.map).or_default().push(it.range.clone()));
        for (map, added) in by_map {
            self.change(map, |part| part.ranges = merged([std::mem::take(&mut part.ranges), added].concat()));
        }
    }

    /// Adds the keys of another scope, and all between the ranges of a map.
    pub fn add(&mut self, other: &Self) {
        for MapScope { map, hashes, ranges, is_widened } in &other.0 {
            self.change(map, |part| {
                part.add_hashes(hashes.iter().copied());
                part.join_ranges(ranges);
                part.is_widened |= is_widened;
            });
        }
    }

    /// Adds all keys of the maps of which it has some. A turn then [holds](Self::holds) all their writes.
    pub fn widen(&mut self) {
        for part in &mut self.0 {
            (part.hashes, part.ranges, part.is_widened) = (Vec::new(), vec![KeyRange::default()], true);
        }
    }

    /// Whether the two may have a key in common.
    pub fn may_overlap(&self, other: &Self) -> bool {
        self.0.iter().any(|part| other.of(&part.map).is_some_and(|other| part.may_overlap(other)))
    }

    /// Whether it is sure to have all keys of `other`.
    pub fn covers(&self, other: &Self) -> bool {
        other.0.iter().all(|part| self.of(&part.map).is_some_and(|own| own.covers(part)))
    }

    /// Whether a command may change one of its keys.
    pub fn is_hit_by(&self, written: &Written) -> bool {
        match written {
            Written::Nothing => false,
            Written::Keys(map, keys) | Written::Ttls(map, keys) => self.of(map).is_some_and(|part| {
                keys.iter().any(|(key, hash)| part.has_hash(*hash) || part.has_in_range(key))
            }),
            Written::Map(map) => self.of(map).is_some(),
            Written::Parts(parts) => parts.iter().any(|part| self.is_hit_by(part)),
            Written::Anything => !self.is_empty(),
        }
    }

    /// Whether a turn holds back a command. A new TTL changes no listing while its keys do not expire, and the owner of a lock
    /// gives it up if its renewal is late.
    pub fn holds(&self, written: &Written) -> bool {
        match written {
            Written::Parts(parts) => parts.iter().any(|part| self.holds(part)),
            Written::Ttls(map, keys) => self
                .of(map)
                .is_some_and(|part| part.is_widened || keys.iter().any(|(_, hash)| part.has_hash(*hash))),
            _ => self.is_hit_by(written),
        }
    }

    /// About the size of its encoding.
    pub(crate) fn bytes(&self) -> usize {
        let of_part =
            |part: &MapScope| part.map.as_bytes().len() + size_of_val(&part.hashes[..]) + part.range_bytes();
        self.0.iter().map(of_part).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scope(keys: &[&'static str], ranges: &[(&'static str, &'static str)]) -> Scope {
        let (mut scope, map) = (Scope::default(), MapName::default());
        scope.add_keys(&map, &keys.iter().map(|key| Bytes::from(*key)).collect::<Vec<_>>());
        for (start, end) in ranges {
            scope.add_range(&map, &KeyRange { start: (*start).into(), end: (*end).into() });
        }
        scope
    }

    fn hits(scope: &Scope, map: &str, key: &'static str) -> bool {
        let map = MapName::new(map).unwrap();
        scope.is_hit_by(&Written::Keys(map.clone(), vec![(key.into(), key_hash(&map, key.as_bytes()))]))
    }

    #[test]
    fn a_scope_has_its_keys_and_all_between_its_ranges() {
        let scope = scope(&["x"], &[("d", "e"), ("b", "c")]);
        let hit = ["a", "b", "c", "dz", "e", "x", "y"].map(|key| hits(&scope, "", key));
        assert_eq!(hit, [false, true, true, true, false, true, false]);
        assert!(!hits(&scope, "other", "x") && !hits(&scope, "other", "b"));
    }

    fn separate(ranges: &[(&str, &str)]) -> Scope {
        let range = |(start, end): &(&str, &str)| MapRange {
            map: MapName::default(),
            range: KeyRange { start: start.to_string().into(), end: end.to_string().into() },
        };
        let mut scope = Scope::default();
        scope.add_ranges(&ranges.iter().map(range).collect::<Vec<_>>());
        scope
    }

    #[test]
    fn separate_ranges_leave_out_the_keys_between_them() {
        let scope = separate(&[("f", ""), ("b", "c"), ("c", "d"), ("z", "a")]);
        assert_eq!(
            ["a", "b", "c", "d", "e", "z"].map(|key| hits(&scope, "", key)),
            [false, true, true, false, false, true]
        );
        let others = [("a", "b"), ("d", "f"), ("bb", "cc"), ("c", "g"), ("x", "")].map(|it| separate(&[it]));
        assert_eq!(others.each_ref().map(|other| scope.may_overlap(other)), [false, false, true, true, true]);
        assert_eq!(others.each_ref().map(|other| scope.covers(other)), [false, false, true, false, true]);
    }

    #[test]
    fn a_whole_map_still_holds_new_ttls_for_its_single_keys() {
        let (map, mut scope) = (MapName::default(), separate(&[("", "")]));
        scope.add_keys(&map, &["a".into()]);
        let renewal = |key: &'static str| {
            Written::Ttls(map.clone(), vec![(key.into(), key_hash(&map, key.as_bytes()))])
        };
        assert!(scope.holds(&renewal("a")) && !scope.holds(&renewal("b")));
    }

    #[test]
    fn ranges_with_long_bounds_become_one() {
        let long = "x".repeat(Scope::RANGE_BYTES_MAX);
        assert_eq!(separate(&[("a", "b"), ("c", &long), ("y", "z")]), separate(&[("a", "z")]));
    }

    #[test]
    fn too_many_keys_become_the_whole_map() {
        let keys: Vec<_> = (0..=Scope::KEYS_MAX).map(|nth| Bytes::from(nth.to_string())).collect();
        let (mut all, mut most) = (Scope::default(), Scope::default());
        all.add_keys(&MapName::default(), &keys);
        most.add_keys(&MapName::default(), &keys[1..]);
        assert!(hits(&all, "", "other") && !hits(&most, "", "other"));
        assert!(all.covers(&most) && !most.covers(&all));
    }

    #[test]
    fn doubt_counts_as_an_overlap_but_not_as_covered() {
        let (key, range) = (scope(&["b"], &[]), scope(&[], &[("a", "c")]));
        assert!(key.may_overlap(&range) && range.may_overlap(&key) && !range.covers(&key));
        assert!(!key.may_overlap(&scope(&["a"], &[])) && !range.may_overlap(&scope(&[], &[("c", "")])));
        assert!(range.covers(&scope(&[], &[("b", "c")])) && !range.covers(&scope(&[], &[("b", "")])));
    }

    #[test]
    fn turns_that_read_keys_beside_their_ranges_collide_only_on_a_common_key() {
        let claim = |room: &'static str, read: &'static str| {
            let map = MapName::default();
            let keys = |key: &'static str| [(map.clone(), Get { keys: vec![key.into()] })];
            let range = KeyRange { start: room.into(), end: format!("{room}~").into() };
            Claim::of_transaction(&keys(read), &[MapRange { map: map.clone(), range }], &keys(room))
        };
        assert!(!claim("hall", "price").may_collide(&claim("loft", "price")));
        assert!(claim("hall", "loft").may_collide(&claim("loft", "price")));
    }

    #[test]
    fn a_turn_without_ranges_collides_only_with_the_ranges_that_have_its_keys() {
        let of_keys = |keys: Vec<Bytes>| {
            let keys = [(MapName::default(), Get { keys })];
            Claim::of_transaction(&keys, &[], &keys)
        };
        let of_range = Claim { read: separate(&[("b", "c")]), ..Claim::default() };
        assert!(!of_keys(vec!["a".into(), "c".into()]).may_collide(&of_range));
        assert!(of_keys(vec!["a".into(), "bb".into()]).may_collide(&of_range));

        // Many keys stay apart from other keys, and their claim stays small.
        let many = of_keys((0..1000).map(|nth| format!("{:0100}", 2 * nth).into()).collect());
        assert!(!many.may_collide(&of_keys(vec![format!("{:0100}", 1).into()])));
        assert_eq!(many.written.bytes(), 8000);
    }
}
