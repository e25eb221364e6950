//! Notices an update that would write an integer back as a rounded float, as `f64` and `serde_json::Value` do.
//!
//! For example, `[9007199254740993]` is stored, and a `Vec<f64>` writes it as `[9007199254740992.0]`. The integer is gone,
//! and its nearest float has appeared with other digits, so the update is refused.

use std::collections::{BTreeMap, BTreeSet};

/// An `f64` holds every integer with fewer digits.
const DIGITS_MIN: usize = 16;

/// An integer of the JSON `stored`, in place of which `written` has the nearest float.
pub(super) fn rounded_integer<'a>(stored: &'a [u8], written: &[u8]) -> Option<&'a str> {
    let is_long = |digits: &&[u8]| digits.len() >= DIGITS_MIN && digits.iter().all(u8::is_ascii_digit);
    let mut lost = BTreeMap::<&[u8], usize>::new();
    numbers(stored).filter(is_long).for_each(|integer| *lost.entry(integer).or_default() += 1);
    if lost.is_empty() {
        return None;
    }
    for number in numbers(written) {
        lost.get_mut(number).into_iter().for_each(|count| *count = count.saturating_sub(1));
    }
    let known: BTreeSet<_> = numbers(stored).collect();
    let floats =
        numbers(written).filter(|number| !number.iter().all(u8::is_ascii_digit) && !known.contains(number));
    let floats: BTreeMap<_, _> = floats.filter_map(|float| Some((bits(float)?, float))).collect();
    let is_rounded = |integer: &&[u8]| {
        let float = bits(integer).and_then(|bits| floats.get(&bits));
        float.is_some_and(|float| significant_digits(float) != significant_digits(integer))
    };
    let rounded =
        lost.into_iter().filter_map(|(integer, count)| (count > 0).then_some(integer)).find(is_rounded)?;
    str::from_utf8(rounded).ok()
}

/// The numbers of a JSON text, without their signs. Words that look like numbers do no harm: a type keeps their digits.
fn numbers(json: &[u8]) -> impl Iterator<Item = &[u8]> {
    let words = json.split(|byte| !matches!(byte, b'0'..=b'9' | b'.' | b'e' | b'E' | b'+'));
    words.filter(|word| word.first().is_some_and(u8::is_ascii_digit))
}

fn bits(number: &[u8]) -> Option<u64> {
    str::from_utf8(number).ok()?.parse().ok().map(f64::to_bits)
}

fn significant_digits(number: &[u8]) -> Vec<u8> {
    let mantissa = number.iter().take_while(|byte| !byte.eq_ignore_ascii_case(&b'e'));
    let mut digits: Vec<u8> = mantissa.copied().filter(u8::is_ascii_digit).collect();
    while digits.pop_if(|digit| *digit == b'0').is_some() {}
    digits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_integer_that_has_become_another_number_counts() {
        for (stored, written, is_rounded) in [
            ("[9007199254740993]", "[9007199254740992.0,1.0]", true),
            ("[-1180591620717411303425]", "[-1.1805916207174113e+21]", true),
            ("[100000000000000000001]", "[1e+20]", true),
            ("[100000000000000000000]", "[1e+20]", false),
            ("[9007199254740992]", "[9007199254740992.0]", false),
            ("[9007199254740993]", "[9007199254740992]", false),
            ("[9007199254740993]", "[9007199254740993,9007199254740992.0]", false),
            ("[9007199254740993,9007199254740992.0]", "[9007199254740992.0]", false),
            ("[9007199254740993]", "[1.5]", false),
        ] {
            assert_eq!(
                rounded_integer(stored.as_bytes(), written.as_bytes()).is_some(),
                is_rounded,
                "{stored} {written}"
            );
        }
    }
}
