//! Keeps the fields of a stored value that its type does not know, when an update writes it again.
//!
//! An update changes only what its closure has changed. To tell what that is, it compares three forms of the value:
//!
//! ```text
//! stored    {"visits":1,"email":"a"}
//! before    {"visits":1}               decoded and encoded again: the type drops `email`
//! after     {"visits":2}               the closure's result: it has changed `visits`
//! written   {"visits":2,"email":"a"}
//! ```
//!
//! `tests/typed/kept-fields.json` has the cases, for all clients.

use std::cell::LazyCell;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::{self, Display, Formatter};

use serde_json::value::RawValue;

/// Deeper values count as a whole. serde_json decodes none.
const DEPTH_MAX: usize = 128;

/// Numbers and texts stay as they are written, since no Rust type holds every number.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Json {
    Object(BTreeMap<String, Json>, Order),
    Array(Vec<Json>),
    Other(String),
}

/// The names of an object's fields, as they are written. Comparisons ignore it, since a hash map has a random order.
#[derive(Clone, Debug, Eq)]
struct Order(Vec<String>);

impl Ord for Order {
    fn cmp(&self, _: &Self) -> Ordering {
        Ordering::Equal
    }
}

impl PartialOrd for Order {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Order {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Json {
    fn parse(bytes: &[u8]) -> Option<Self> {
        Self::of(serde_json::from_slice(bytes).ok()?, DEPTH_MAX)
    }

    fn of(raw: &RawValue, depth: usize) -> Option<Self> {
        let text = raw.get();
        Some(match text.as_bytes().first() {
            Some(b'{') if depth > 0 => {
                let fields: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
                let mut names: Vec<_> = fields.keys().cloned().collect();
                names.sort_by_cached_key(|name| fields[name].get().as_ptr());
                let field = |(name, value)| Some((name, Self::of(value, depth - 1)?));
                Self::Object(fields.into_iter().map(field).collect::<Option<_>>()?, Order(names))
            }
            Some(b'[') if depth > 0 => {
                let items: Vec<&RawValue> = serde_json::from_str(text).ok()?;
                Self::Array(items.into_iter().map(|item| Self::of(item, depth - 1)).collect::<Option<_>>()?)
            }
            _ => Self::Other(text.to_owned()),
        })
    }

    /// Sorts all arrays for a comparison, because a set can write its items in any order.
    fn sorted(mut self) -> Self {
        self.sort();
        self
    }

    fn sort(&mut self) {
        match self {
            Self::Object(fields, _) => fields.values_mut().for_each(Self::sort),
            Self::Array(items) => {
                items.iter_mut().for_each(Self::sort);
                items.sort_unstable();
            }
            Self::Other(_) => {}
        }
    }

    /// Adds the fields that only `after` has. These are the type's defaults in parts that have kept their stored form.
    fn complete(&mut self, after: &Self) {
        match (self, after) {
            (Self::Object(fields, Order(order)), Self::Object(known, Order(names))) => {
                order.extend(names.iter().filter(|name| !fields.contains_key(*name)).cloned());
                for (name, value) in known {
                    fields
                        .entry(name.clone())
                        .and_modify(|it| it.complete(value))
                        .or_insert_with(|| value.clone());
                }
            }
            (Self::Array(items), Self::Array(known)) if items.len() == known.len() => {
                items.iter_mut().zip(known).for_each(|(item, known)| item.complete(known));
            }
            (other @ Self::Other(_), Self::Object(..)) => *other = after.clone(),
            _ => {}
        }
    }

    /// The path of a field that `known` lacks.
    fn unknown_field(&self, known: Option<&Self>) -> Option<String> {
        match (self, known) {
            (Self::Object(fields, _), Some(Self::Object(known, _))) => {
                fields.iter().find_map(|(name, value)| {
                    let Some(known) = known.get(name) else { return Some(format!(".{name}")) };
                    Some(format!(".{name}{}", value.unknown_field(Some(known))?))
                })
            }
            (Self::Object(fields, _), None) => fields.keys().next().map(|name| format!(".{name}")),
            (Self::Array(items), None | Some(Self::Array(_))) => {
                let field = items.iter().enumerate().find_map(|(nth, item)| {
                    let known = match known {
                        Some(Self::Array(known)) if known.len() == items.len() => Some(&known[nth]),
                        _ => None,
                    };
                    Some(format!("[{nth}]{}", item.unknown_field(known)?))
                });
                // The same items in another order are those of a set.
                field.filter(|_| known.is_none_or(|known| known.clone().sorted() != self.clone().sorted()))
            }
            _ => None,
        }
    }
}

impl Display for Json {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let comma = |nth| if nth == 0 { "" } else { "," };
        match self {
            Self::Object(fields, Order(names)) => {
                f.write_str("{")?;
                for (nth, name) in names.iter().enumerate() {
                    write!(f, "{}{}:{}", comma(nth), serde_json::Value::from(name.as_str()), fields[name])?;
                }
                f.write_str("}")
            }
            Self::Array(items) => {
                f.write_str("[")?;
                items.iter().enumerate().try_for_each(|(nth, item)| write!(f, "{}{item}", comma(nth)))?;
                f.write_str("]")
            }
            Self::Other(text) => f.write_str(text),
        }
    }
}

/// Returns the bytes to write in place of `stored`. `recode` decodes bytes with the type, and encodes them again.
///
/// # Errors
/// The path of a field that cannot be kept.
pub(super) fn keep(
    stored: &[u8],
    encoded: Vec<u8>,
    recode: impl Fn(&[u8]) -> Option<Vec<u8>>,
) -> Result<Vec<u8>, String> {
    let parse_all = || {
        let before = stored.contains(&b'{').then(|| recode(stored))?.filter(|before| before != stored)?;
        Some((Json::parse(stored)?, Json::parse(&before)?, Json::parse(&encoded)?))
    };
    let Some((stored, before, after)) = parse_all() else { return Ok(encoded) };
    let read = |bytes: &[u8]| Some(Json::parse(&recode(bytes)?)?.sorted());
    // A type that reads the same bytes differently each time cannot tell what a kept field means to it.
    let meant = LazyCell::new(|| read(&encoded).filter(|meant| read(&encoded).as_ref() == Some(meant)));
    let attempt = |keeps: &mut dyn FnMut(&str) -> bool| -> Result<Option<Vec<u8>>, String> {
        let merged = merge(&stored, &before, &after, "", keeps)?;
        let mut complete = merged.clone();
        complete.complete(&after);
        if complete == after {
            return Ok(Some(encoded.clone()));
        }
        // A field that seems to be missing may be stored under an alias.
        let mut candidates = [complete, merged].into_iter().map(|json| json.to_string().into_bytes());
        Ok(candidates.find(|bytes| meant.is_none() || read(bytes) == *meant))
    };
    let mut fields = Vec::new();
    let mut keep_all = |field: &str| {
        fields.push(field.to_owned());
        true
    };
    if let Some(merged) = attempt(&mut keep_all)? {
        return Ok(merged);
    }
    // If keeping a field changes what the type reads, it is an alias: the type reads `mail`, and writes `email`. Drop it.
    fields.retain(|only| matches!(attempt(&mut |field| field == only), Ok(Some(_))));
    match attempt(&mut |field| fields.iter().any(|kept| kept == field))? {
        Some(merged) => Ok(merged),
        None => stored.unknown_field(Some(&before)).map_or_else(|| Ok(encoded.clone()), Err),
    }
}

/// The path of a field that an update would keep.
pub(super) fn unknown_field(
    stored: &[u8],
    before: &[u8],
    recode: impl Fn(&[u8]) -> Option<Vec<u8>>,
) -> Option<String> {
    match keep(stored, before.to_vec(), recode) {
        Ok(kept) => Json::parse(&kept)?.unknown_field(Some(&Json::parse(before)?)),
        Err(field) => Some(field),
    }
}

/// The names of the fields, if `bytes` are a JSON object.
pub(super) fn names_in(bytes: &[u8]) -> BTreeSet<String> {
    serde_json::from_slice::<BTreeMap<String, &RawValue>>(bytes).unwrap_or_default().into_keys().collect()
}

fn merge(
    stored: &Json,
    before: &Json,
    after: &Json,
    path: &str,
    keeps: &mut dyn FnMut(&str) -> bool,
) -> Result<Json, String> {
    match (stored, before, after) {
        (Json::Object(stored, Order(names)), Json::Object(before, _), Json::Object(after, order)) => {
            let (mut merged, mut order) = (after.clone(), order.clone());
            for name in names {
                let path = format!("{path}.{name}");
                let value = match (before.get(name), after.get(name)) {
                    (Some(before), Some(after)) => merge(&stored[name], before, after, &path, keeps)?,
                    (None, None) if keeps(&path) => {
                        order.0.push(name.clone());
                        stored[name].clone()
                    }
                    _ => continue,
                };
                merged.insert(name.clone(), value);
            }
            Ok(Json::Object(merged, order))
        }
        _ if after == before => Ok(stored.clone()),
        (Json::Array(forms), Json::Array(old), Json::Array(new)) => {
            match stored.unknown_field(Some(before)) {
                Some(unknown) => {
                    merge_items(forms, old, new).map(Json::Array).ok_or(format!("{path}{unknown}"))
                }
                None => Ok(after.clone()),
            }
        }
        _ => Ok(after.clone()),
    }
}

/// Gives each unchanged item of an array its stored form. Items have no names, so a changed one cannot be recognized.
/// Returns `None` if an item with unknown fields may have been changed.
fn merge_items(stored: &[Json], before: &[Json], after: &[Json]) -> Option<Vec<Json>> {
    if stored.len() != before.len() {
        return None;
    }
    let mut forms = BTreeMap::<&Json, VecDeque<&Json>>::new();
    before.iter().zip(stored).for_each(|(item, form)| forms.entry(item).or_default().push_back(form));
    let (all, mut has_new_item) = (forms.clone(), false);
    let form_of = |item: &Json| {
        let form = forms.get_mut(item).and_then(VecDeque::pop_front);
        has_new_item |= form.is_none();
        form.unwrap_or(item).clone()
    };
    let merged = after.iter().map(form_of).collect();
    let is_in_doubt = |(item, gone): (&&Json, &VecDeque<&Json>)| {
        let (all, has_unknown) = (&all[item], |form: &&Json| form.unknown_field(Some(item)).is_some());
        let is_ambiguous = (1..all.len()).contains(&gone.len()) && all.iter().any(|form| *form != all[0]);
        (has_new_item && gone.iter().any(has_unknown)) || (is_ambiguous && all.iter().any(has_unknown))
    };
    (!forms.iter().any(is_in_doubt)).then_some(merged)
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;

    fn updated<T: Serialize + for<'a> Deserialize<'a>>(
        stored: &str,
        change: fn(&mut T),
    ) -> Result<String, String> {
        let mut value = serde_json::from_str(stored).unwrap();
        change(&mut value);
        let recode = |bytes: &[u8]| serde_json::to_vec(&serde_json::from_slice::<T>(bytes).ok()?).ok();
        Ok(String::from_utf8(keep(stored.as_bytes(), serde_json::to_vec(&value).unwrap(), recode)?).unwrap())
    }

    #[test]
    fn numbers_stay_exact_and_an_alias_is_not_kept_beside_its_field() {
        #[derive(Serialize, Deserialize)]
        struct User {
            #[serde(alias = "mail")]
            email: String,
            visits: u32,
        }
        let stored = r#"{"mail":"a","visits":1,"id":340282366920938463463374607431768211455,"x":0.10}"#;
        let written = r#"{"email":"a","visits":2,"id":340282366920938463463374607431768211455,"x":0.10}"#;
        assert_eq!(updated::<User>(stored, |user| user.visits += 1).as_deref(), Ok(written));
        let migrated = updated::<User>(r#"{"mail":"a","visits":1}"#, |_| {});
        assert_eq!(migrated.as_deref(), Ok(r#"{"email":"a","visits":1}"#));
    }

    #[test]
    fn fields_are_kept_if_a_type_does_not_read_back_what_it_writes() {
        #[derive(Serialize, Deserialize)]
        struct Derived {
            #[serde(skip_deserializing)]
            total: u32,
        }
        #[derive(Serialize, Deserialize)]
        struct Random {
            #[serde(skip_deserializing, default = "random")]
            total: u64,
        }
        fn random() -> u64 {
            fastrand::u64(5..)
        }
        let (stored, written) = (r#"{"total":2,"x":1}"#, Ok(r#"{"total":4,"x":1}"#));
        assert_eq!(updated::<Derived>(stored, |it| it.total = 4).as_deref(), written);
        assert_eq!(updated::<Random>(stored, |it| it.total = 4).as_deref(), written);
    }

    #[test]
    fn a_set_is_refused_only_if_its_items_have_unknown_fields() {
        #[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
        struct Item {
            a: u32,
        }
        type Set = BTreeSet<Item>;
        let remove_first = |set: &mut Set| assert!(set.pop_first().is_some());
        assert_eq!(updated(r#"[{"a":2}, {"a":1}]"#, remove_first).as_deref(), Ok(r#"[{"a":2}]"#));
        assert_eq!(updated(r#"[{"a":2,"x":1},{"a":1,"x":2}]"#, remove_first), Err("[0].x".to_owned()));
        type Variants = BTreeSet<Result<u32, u32>>;
        let written = updated::<Variants>(r#"[{"Err":1},{"Ok":2}]"#, |set| assert!(set.insert(Ok(3))));
        assert_eq!(written.as_deref(), Ok(r#"[{"Ok":2},{"Ok":3},{"Err":1}]"#));
    }

    #[test]
    fn the_shared_cases_hold() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/typed/kept-fields.json");
        let file: serde_json::Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
        for case in file["cases"].as_array().unwrap() {
            let json = |name: &str| Json::parse(case.get(name)?.to_string().as_bytes());
            let [stored, before, after] = ["stored", "before", "after"].map(|name| json(name).unwrap());
            assert_eq!(
                merge(&stored, &before, &after, "", &mut |_| true).ok(),
                json("written"),
                "{}",
                case["name"]
            );
        }
    }
}
