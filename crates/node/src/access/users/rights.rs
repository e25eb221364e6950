//! The rights of a user.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftmap_state::versioned::Keys;
use raftmap_state::{Condition, Delete, Get, KeyRange, MapName, Operation, Put, Scan, Txn};

use super::prefixes::{Prefixes, Quoted};
use crate::api::{Code, Failure};

/// The rights of a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rights {
    /// The rights in the default map.
    default: MapRights,
    /// The rights in maps that a role names.
    maps: BTreeMap<MapName, MapRights>,
    /// The rights in all other maps, except the versioned one.
    others: MapRights,
    /// The rights in the versioned map. A role must name it: it may hold the secrets of programs that came later.
    etcd: MapRights,
    admin: bool,
}

/// The rights in one map.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MapRights {
    read: Prefixes,
    write: Prefixes,
}

impl Rights {
    pub(super) fn new(
        default: MapRights,
        mut maps: BTreeMap<MapName, MapRights>,
        others: MapRights,
        admin: bool,
    ) -> Self {
        let etcd = maps.remove(&MapName::versioned()).unwrap_or_default();
        Self { default, maps, others, etcd, admin }
    }

    /// No rights.
    pub fn none() -> Self {
        Self::new(MapRights::default(), BTreeMap::new(), MapRights::default(), false)
    }

    /// All keys of all maps, but no cluster administration.
    pub fn all_keys() -> Self {
        Self {
            etcd: MapRights::all(),
            ..Self::new(MapRights::all(), BTreeMap::new(), MapRights::all(), false)
        }
    }

    /// All rights.
    pub fn everything() -> Self {
        Self { admin: true, ..Self::all_keys() }
    }

    /// Rights in the versioned map only.
    pub fn of_etcd(read: Prefixes, write: Prefixes) -> Self {
        Self { etcd: MapRights::new(read, write), ..Self::none() }
    }

    /// Rights in some maps only: for each, the keys to read and those to write.
    pub fn of_maps(maps: Vec<(MapName, Prefixes, Prefixes)>) -> Self {
        let mut maps: BTreeMap<_, _> =
            maps.into_iter().map(|(map, read, write)| (map, MapRights::new(read, write))).collect();
        Self::new(maps.remove(&MapName::default()).unwrap_or_default(), maps, MapRights::default(), false)
    }

    /// Adds the rights of `more`.
    pub fn add(&mut self, more: &Self) {
        self.default.add(&more.default);
        for name in more.maps.keys() {
            self.maps.entry(name.clone()).or_insert_with(|| self.others.clone());
        }
        for (name, rights) in &mut self.maps {
            rights.add(more.in_map(name));
        }
        self.others.add(&more.others);
        self.etcd.add(&more.etcd);
        self.admin |= more.admin;
    }

    /// The rights in a map.
    pub fn in_map(&self, map: &MapName) -> &MapRights {
        match map {
            _ if map.is_default() => &self.default,
            _ if map.is_versioned() => &self.etcd,
            _ => self.maps.get(map).unwrap_or(&self.others),
        }
    }

    /// Whether the user may learn how many keys all maps have together.
    pub(crate) fn may_count_all(&self) -> bool {
        self.admin || [&self.default, &self.others].iter().all(|map| map.read.cover(b"", b""))
    }

    /// The rights in the versioned map, which etcd's clients use.
    pub fn in_etcd(&self) -> &MapRights {
        &self.etcd
    }

    /// Whether the user may change the cluster and take backups.
    pub fn admin(&self) -> bool {
        self.admin
    }

    /// Checks that the user may write any keys at all. This is required for everything that adds log entries, since
    /// those cost all servers a write.
    ///
    /// # Errors
    /// Fails with [`Code::Denied`] if the user lacks the right.
    pub fn check_any_write(&self) -> Result<(), Failure> {
        let named = self.maps.values().chain([&self.others]);
        if named.chain([&self.default]).any(|rights| !rights.write.is_empty()) {
            return Ok(());
        }
        Err(Failure::not_applied(Code::Denied, "this user has no write permission"))
    }
}

impl MapRights {
    pub(super) fn new(read: Prefixes, write: Prefixes) -> Self {
        Self { read, write }
    }

    fn all() -> Self {
        Self::new(Prefixes::all(), Prefixes::all())
    }

    pub(super) fn add(&mut self, more: &Self) {
        self.read.add(&more.read);
        self.write.add(&more.write);
    }

    /// The keys that may be read.
    pub fn read(&self) -> &Prefixes {
        &self.read
    }

    /// The keys that may be written.
    pub fn write(&self) -> &Prefixes {
        &self.write
    }

    /// Checks that the user may remove all keys at once.
    ///
    /// # Errors
    /// Fails with [`Code::Denied`] if the user lacks the right.
    pub fn check_drop(&self) -> Result<(), Failure> {
        if self.write.is_all {
            return Ok(());
        }
        let reason = format!("this user cannot write every key of the map: it can write {}", self.write);
        Err(Failure::not_applied(Code::Denied, reason))
    }

    /// Checks that the user may read these keys.
    ///
    /// # Errors
    /// Fails with [`Code::Denied`] if the user lacks the right.
    pub fn check_get(&self, get: &Get) -> Result<(), Failure> {
        get.keys.iter().try_for_each(|key| self.check_read(key))
    }

    /// Checks that the user may read this range.
    ///
    /// # Errors
    /// Fails with [`Code::Denied`] if the user lacks the right.
    pub fn check_scan(&self, scan: &Scan) -> Result<(), Failure> {
        self.check_range(&scan.start, &scan.end)
    }

    /// Checks that the user may read these ranges. An empty list means all keys.
    ///
    /// # Errors
    /// Fails with [`Code::Denied`] if the user lacks the right.
    pub fn check_watch(&self, ranges: &[KeyRange]) -> Result<(), Failure> {
        if ranges.is_empty() {
            return self.check_range(&[], &[]);
        }
        ranges.iter().try_for_each(|range| self.check_range(&range.start, &range.end))
    }

    fn check_range(&self, start: &[u8], end: &[u8]) -> Result<(), Failure> {
        if self.read.cover(start, end) {
            return Ok(());
        }
        let reason = format!("this user cannot read the whole range: it can read {}", self.read);
        Err(Failure::not_applied(Code::Denied, reason))
    }

    /// Checks that the user may set these keys. Returning previous values also requires the right to read.
    ///
    /// # Errors
    /// Fails with [`Code::Denied`] if the user lacks the right.
    pub fn check_put(&self, put: &Put) -> Result<(), Failure> {
        put.entries.iter().try_for_each(|entry| self.check_change(&entry.key, put.return_previous))
    }

    /// Checks that the user may delete these keys, as [`Self::check_put`] does. The number of deleted keys needs no
    /// right to read.
    ///
    /// # Errors
    /// Fails with [`Code::Denied`] if the user lacks the right.
    pub fn check_delete(&self, delete: &Delete) -> Result<(), Failure> {
        delete.keys.iter().try_for_each(|key| self.check_change(key, delete.return_previous))
    }

    /// Checks that the user may run this transaction, whichever branch is taken. Its result reveals the state of all
    /// keys in it, so it requires the right to read them.
    ///
    /// # Errors
    /// Fails with [`Code::Denied`] if the user lacks the right.
    pub fn check_txn(&self, txn: &Txn) -> Result<(), Failure> {
        // A transaction that only reads adds a log entry, too.
        if self.write.is_empty() {
            return Err(Failure::not_applied(Code::Denied, "this user has no write permission"));
        }
        txn.conditions.iter().try_for_each(|Condition { key, .. }| self.check_read(key))?;
        txn.then.iter().chain(&txn.otherwise).try_for_each(|operation| match operation {
            Operation::Get(key) => self.check_read(key),
            Operation::Rename(entry) => {
                [&entry.key, &entry.to].into_iter().try_for_each(|key| self.check_change(key, true))
            }
            // The response contains current or previous values.
            operation => self.check_change(operation.key(), true),
        })
    }

    /// Checks that the user may read these keys of the versioned map.
    ///
    /// # Errors
    /// Fails with [`Code::Denied`] if the user lacks the right.
    pub fn check_read_keys(&self, keys: &Keys) -> Result<(), Failure> {
        match keys {
            Keys::One(key) => self.check_read(key),
            Keys::Range(range) => self.check_range(&range.start, &range.end),
        }
    }

    /// Checks that the user may change these keys of the versioned map.
    ///
    /// # Errors
    /// Fails with [`Code::Denied`] if the user lacks the right.
    pub fn check_write_keys(&self, keys: &Keys) -> Result<(), Failure> {
        match keys {
            Keys::One(key) => self.check_change(key, false),
            Keys::Range(range) if self.write.cover(&range.start, &range.end) => Ok(()),
            Keys::Range(_) => {
                let reason = format!("this user cannot write the whole range: it can write {}", self.write);
                Err(Failure::not_applied(Code::Denied, reason))
            }
        }
    }

    pub(crate) fn check_change(&self, key: &Bytes, returns_previous: bool) -> Result<(), Failure> {
        if !self.write.contains(key) {
            return Err(denied("write", key, &self.write));
        }
        if returns_previous { self.check_read(key) } else { Ok(()) }
    }

    fn check_read(&self, key: &Bytes) -> Result<(), Failure> {
        if self.read.contains(key) { Ok(()) } else { Err(denied("read", key, &self.read)) }
    }
}

fn denied(what: &str, key: &[u8], allowed: &Prefixes) -> Failure {
    let reason = format!("this user cannot {what} {}: it can {what} {allowed}", Quoted(key));
    Failure::not_applied(Code::Denied, reason)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;
    use raftmap_state::{Expected, PutEntry, RenameEntry};

    use super::*;

    fn prefixes(all: &[&[u8]]) -> Prefixes {
        all.iter().map(|prefix| Bytes::copy_from_slice(prefix)).collect()
    }

    /// Rights in the default map alone.
    fn of_default(read: Prefixes, write: Prefixes) -> Rights {
        Rights { default: MapRights::new(read, write), ..Rights::none() }
    }

    fn shop() -> MapRights {
        MapRights::new(prefixes(&[b"orders/", b"prices/"]), prefixes(&[b"orders/", b"inbox/"]))
    }

    fn key(key: &'static str) -> Bytes {
        Bytes::from_static(key.as_bytes())
    }

    fn put(name: &'static str, return_previous: bool) -> Put {
        let entry = PutEntry { key: key(name), ..PutEntry::default() };
        Put { entries: vec![entry], return_previous }
    }

    #[test]
    fn a_key_is_allowed_by_its_prefix() {
        let get = |name| shop().check_get(&Get { keys: vec![key("orders/1"), key(name)] });
        assert_eq!(get("prices/1"), Ok(()));
        let failure = get("stock/7").unwrap_err();
        assert_eq!(failure.code, Code::Denied);
        assert_eq!(
            failure.reason,
            "this user cannot read \"stock/7\": it can read keys that begin with \"orders/\", \"prices/\""
        );
        assert!(get("orders").is_err());
        assert!(Rights::none().default.check_get(&Get { keys: vec![key("a")] }).is_err());
    }

    #[test]
    fn returning_previous_values_requires_the_right_to_read() {
        let rights = shop();
        assert_eq!(rights.check_put(&put("inbox/1", false)), Ok(()));
        assert!(rights.check_put(&put("inbox/1", true)).is_err());
        assert_eq!(rights.check_put(&put("orders/1", true)), Ok(()));
        assert!(rights.check_put(&put("prices/1", false)).is_err());
        let delete =
            |name, return_previous| rights.check_delete(&Delete { keys: vec![key(name)], return_previous });
        assert_eq!(delete("inbox/1", false), Ok(()));
        assert!(delete("inbox/1", true).is_err());
        assert!(delete("prices/1", false).is_err());
    }

    #[test]
    fn all_branches_of_a_transaction_are_checked() {
        let rights = shop();
        let entry = |name| Operation::Put(PutEntry { key: key(name), ..PutEntry::default() });
        let fine = Txn {
            conditions: vec![Condition { key: key("prices/1"), expected: Expected::Exists(true) }],
            then: vec![entry("orders/1")],
            otherwise: vec![Operation::Get(key("prices/1"))],
        };
        assert_eq!(rights.check_txn(&fine), Ok(()));
        let condition = Condition { key: key("stock/1"), expected: Expected::Exists(true) };
        let forbidden = [
            Txn { conditions: vec![condition], ..fine.clone() },
            Txn { then: vec![entry("prices/1")], ..fine.clone() },
            // It would return the previous value.
            Txn { then: vec![entry("inbox/1")], ..fine.clone() },
            Txn {
                then: vec![Operation::Rename(RenameEntry { key: key("orders/1"), to: key("prices/1") })],
                ..fine.clone()
            },
            Txn { otherwise: vec![Operation::Delete(key("prices/1"))], ..fine.clone() },
            Txn { otherwise: vec![Operation::Get(key("stock/1"))], ..fine },
        ];
        for each in forbidden {
            assert!(rights.check_txn(&each).is_err(), "{each:?}");
        }
    }

    #[test]
    fn users_who_can_only_read_add_no_log_entries() {
        let reader = of_default(Prefixes::all(), Prefixes::default());
        let reads = Txn { then: vec![Operation::Get(key("a"))], ..Txn::default() };
        assert!(reader.default.check_txn(&reads).is_err());
        assert!(reader.check_any_write().is_err());
        assert_eq!(Rights::all_keys().default.check_txn(&reads), Ok(()));
    }

    #[test]
    fn a_range_must_be_within_one_prefix() {
        let scan =
            |start, end| shop().check_scan(&Scan { start: key(start), end: key(end), ..Scan::default() });
        assert_eq!(scan("orders/", "orders0"), Ok(()));
        assert_eq!(scan("orders/a", "orders/b"), Ok(()));
        assert!(scan("orders/", "").is_err());
        assert!(scan("", "orders0").is_err());
        assert!(scan("orders", "orders0").is_err());
        assert!(scan("orders/", "orders0a").is_err());
        assert!(scan("orders/", "prices0").is_err());
        let all = |start, end| {
            Rights::all_keys().default.check_scan(&Scan {
                start: key(start),
                end: key(end),
                ..Scan::default()
            })
        };
        assert_eq!(all("", ""), Ok(()));
        // No key follows those with this prefix.
        assert!(prefixes(&[&[0xff, 0xff]]).cover(&[0xff, 0xff, 1], &[]));
        assert!(!prefixes(&[&[0xff, 0xff]]).cover(&[0xff], &[]));
    }

    #[test]
    fn users_of_a_role_share_its_prefixes() {
        let (role, mut user) = (Rights { default: shop(), ..Rights::none() }, Rights::none());
        user.add(&role);
        assert_eq!(user, role);
        assert!(Arc::ptr_eq(&user.default.read().parts[0], &role.default.read().parts[0]));
        assert!(Arc::ptr_eq(&user.default.write().parts[0], &role.default.write().parts[0]));
    }

    #[test]
    fn rights_in_a_map_are_those_of_all_roles() {
        let map = |name: &str| MapName::new(name).unwrap();
        let role = |named: &str, read: &[&[u8]], others: &[&[u8]]| {
            let only_read = |read| MapRights::new(prefixes(read), Prefixes::default());
            let maps = BTreeMap::from([(map(named), only_read(read))]);
            Rights::new(MapRights::default(), maps, only_read(others), false)
        };
        let mut user = Rights::none();
        user.add(&role("carts", &[b"a"], &[b"x"]));
        user.add(&role("users", &[b"b"], &[b"y"]));
        let reads = |name, key: &[u8]| user.in_map(&map(name)).read().contains(key);
        for (name, keys) in [("carts", "ay"), ("users", "xb"), ("other", "xy"), ("", "")] {
            let allowed: String =
                "abxy".chars().filter(|key| reads(name, key.to_string().as_bytes())).collect();
            let expected: String = "abxy".chars().filter(|key| keys.contains(*key)).collect();
            assert_eq!(allowed, expected, "{name}");
        }
    }

    #[test]
    fn only_a_user_who_may_write_every_key_drops_a_map() {
        let drop_by = |write| of_default(Prefixes::all(), write).in_map(&MapName::default()).check_drop();
        assert_eq!(drop_by(Prefixes::all()), Ok(()));
        assert_eq!(drop_by(prefixes(&[b"a"])).unwrap_err().code, Code::Denied);
    }

    #[test]
    fn a_refusal_names_a_few_prefixes_of_all_roles() {
        let many =
            |letter: char| (0..20).map(|n| Bytes::from(format!("{letter}{n:02}"))).collect::<Prefixes>();
        let role = |read| of_default(read, Prefixes::default());
        let mut user = Rights::none();
        assert_eq!(user.default.read().to_string(), "nothing");
        user.add(&role(prefixes(&[b"b", b"c"])));
        user.add(&role(prefixes(&[b"c", b"a"])));
        assert_eq!(user.default.read().to_string(), "keys that begin with \"a\", \"b\", \"c\"");
        user.add(&role(many('d')));
        let message = user.default.read().to_string();
        assert!(message.ends_with("\"d04\" and others"), "{message}");
        user.add(&role(Prefixes::all()));
        assert_eq!(user.default.read().to_string(), "every key");
    }

    fn short() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(prop_oneof![Just(0_u8), Just(1), Just(0xfe), Just(0xff)], 0..4)
    }

    proptest! {
        #[test]
        fn a_set_contains_the_keys_with_its_prefixes(all in prop::collection::vec(short(), 0..6), key in short()) {
            let expected = all.iter().any(|prefix| key.starts_with(prefix));
            let made: Prefixes = all.into_iter().map(Bytes::from).collect();
            prop_assert_eq!(made.contains(&key), expected);
        }

        #[test]
        fn several_roles_allow_all_of_their_prefixes(
            roles in prop::collection::vec(prop::collection::vec(short(), 0..4), 0..4),
            start in short(), end in short(),
        ) {
            let made = |role: &Vec<Vec<u8>>| role.iter().cloned().map(Bytes::from).collect::<Prefixes>();
            let mut together = Rights::none();
            for role in &roles {
                together.add(&of_default(made(role), Prefixes::default()));
            }
            let merged = made(&roles.concat());
            prop_assert_eq!(together.default.read().is_empty(), merged.is_empty());
            prop_assert_eq!(together.default.read().contains(&start), merged.contains(&start));
            prop_assert_eq!(together.default.read().cover(&start, &end), merged.cover(&start, &end));
        }

        #[test]
        fn covered_ranges_contain_only_allowed_keys(
            all in prop::collection::vec(short(), 0..4), start in short(), end in short(), key in short(),
        ) {
            let made: Prefixes = all.into_iter().map(Bytes::from).collect();
            let within = key >= start && (end.is_empty() || key < end);
            if made.cover(&start, &end) && within {
                prop_assert!(made.contains(&key));
            }
        }
    }
}
