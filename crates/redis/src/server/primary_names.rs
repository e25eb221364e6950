//! The names under which Sentinel clients know the primary. Any name means this cluster, but a client heeds only the
//! announcements that have its own.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

/// The name that is known before any client has asked.
const DEFAULT_NAME: &str = "mymaster";
/// The maximum number of other names. The one that was not asked for longest is forgotten first.
const NAMES_MAX: usize = 256;
/// The maximum length of a name that is remembered.
const NAME_BYTES_MAX: usize = 256;

/// The names that clients have asked this port for.
#[derive(Default)]
pub(crate) struct PrimaryNames(Mutex<VecDeque<String>>);

impl PrimaryNames {
    /// Remembers a name, unless an announcement cannot contain it: its parts are separated by spaces, so such a name
    /// could direct other clients to any address.
    pub(crate) fn remember(&self, name: &[u8]) {
        let Ok(name) = std::str::from_utf8(name) else { return };
        let is_word = (1..=NAME_BYTES_MAX).contains(&name.len())
            && !name.contains(|letter: char| letter.is_whitespace() || letter.is_control());
        if !is_word || name == DEFAULT_NAME {
            return;
        }
        let mut names = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        names.retain(|known| known != name);
        if names.len() == NAMES_MAX {
            names.pop_front();
        }
        names.push_back(name.to_owned());
    }

    /// All names, the default one first.
    pub(crate) fn all(&self) -> Vec<String> {
        let names = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        std::iter::once(DEFAULT_NAME.to_owned()).chain(names.iter().cloned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_is_kept_once_and_only_if_it_can_be_announced() {
        let names = PrimaryNames::default();
        for name in
            ["shop", "mymaster", "shop", "", "mymaster a 1 b 2", "a\n", &"x".repeat(NAME_BYTES_MAX + 1)]
        {
            names.remember(name.as_bytes());
        }
        assert_eq!(names.all(), ["mymaster", "shop"]);
    }

    #[test]
    fn a_name_in_use_outlasts_many_others() {
        let names = PrimaryNames::default();
        for number in 0..3 * NAMES_MAX {
            names.remember(number.to_string().as_bytes());
            if number % 100 == 0 {
                names.remember(b"shop");
            }
        }
        let all = names.all();
        assert_eq!(all.len(), NAMES_MAX + 1);
        assert!(all.contains(&"shop".to_owned()) && !all.contains(&"0".to_owned()));
    }
}
