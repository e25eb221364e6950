//! The patterns of `KEYS`, `SCAN` and `PSUBSCRIBE`.

/// Returns whether a pattern matches a whole text. `*` matches any bytes, `?` one byte, `[a-c]` one byte of a set, and
/// `[^a]` one that is not in the set. A backslash escapes the next byte. The run time is at most proportional to the
/// product of both lengths.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let (mut pattern, mut text) = (pattern, text);
    // The pattern after the last star, and the text from the position tried for it. If the rest does not match, the
    // next attempt starts one byte later.
    let mut star = None;
    loop {
        if let Some(rest_after) = pattern.strip_prefix(b"*") {
            (pattern, star) = (rest_after, Some((rest_after, text)));
            continue;
        }
        if pattern.is_empty() && text.is_empty() {
            return true;
        }
        let step = text.split_first().and_then(|(byte, rest)| Some((rest_after(pattern, *byte)?, rest)));
        (pattern, text) = match (step, star) {
            (Some(step), _) => step,
            (None, Some((rest_after, [_, rest @ ..]))) => {
                star = Some((rest_after, rest));
                (rest_after, rest)
            }
            (None, _) => return false,
        };
    }
}

/// Whether a pattern matches the start of a text, so that it can match a text that begins like this.
pub fn matches_a_text_from(mut pattern: &[u8], start: &[u8]) -> bool {
    for byte in start {
        if pattern.starts_with(b"*") {
            return true;
        }
        let Some(rest) = rest_after(pattern, *byte) else { return false };
        pattern = rest;
    }
    true
}

/// The rest of a pattern after its first element, if that matches the byte.
fn rest_after(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    let (is_match, rest) = match pattern {
        [] => return None,
        [b'?', rest @ ..] => (true, rest),
        [b'\\', literal, rest @ ..] => (byte == *literal, rest),
        [b'[', rest @ ..] => match_set(rest, byte),
        [literal, rest @ ..] => (byte == *literal, rest),
    };
    is_match.then_some(rest)
}

/// Whether a byte belongs to the set in brackets, and the pattern after it. The closing bracket may be missing.
fn match_set(pattern: &[u8], byte: u8) -> (bool, &[u8]) {
    let (is_negated, mut rest) = pattern.strip_prefix(b"^").map_or((false, pattern), |rest| (true, rest));
    let mut is_in_set = false;
    loop {
        let (from, to);
        (from, to, rest) = match rest {
            [] => break,
            [b']', rest_after @ ..] => {
                rest = rest_after;
                break;
            }
            [b'\\', literal, rest_after @ ..] => (*literal, *literal, rest_after),
            [from, b'-', to, rest_after @ ..] => (*from.min(to), *from.max(to), rest_after),
            [literal, rest_after @ ..] => (*literal, *literal, rest_after),
        };
        is_in_set |= (from..=to).contains(&byte);
    }
    (is_in_set != is_negated, rest)
}

/// The prefix that all matching texts have.
pub fn prefix(pattern: &[u8]) -> &[u8] {
    let end = pattern.iter().position(|byte| b"*?[\\".contains(byte)).unwrap_or(pattern.len());
    &pattern[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_like_in_redis() {
        let cases = [
            ("", "", true),
            ("*", "", true),
            ("a*c", "abbc", true),
            ("a*c", "abbcd", false),
            ("*a*b*", "xxaxxbxx", true),
            ("h?llo", "hallo", true),
            ("h?llo", "hllo", false),
            ("h[ae]llo", "hello", true),
            ("h[^e]llo", "hello", false),
            ("h[a-b]llo", "hbllo", true),
            ("h[b-a]llo", "hallo", true),
            ("a\\*", "a*", true),
            ("a\\*", "ab", false),
            ("[abc", "b", true),
            ("[\\]]", "]", true),
        ];
        for (pattern, text, expected) in cases {
            assert_eq!(matches(pattern.as_bytes(), text.as_bytes()), expected, "{pattern} {text}");
        }
        assert_eq!([prefix(b"a:b*c"), prefix(b"a\\*"), prefix(b"ab")], [&b"a:b"[..], b"a", b"ab"]);
    }

    #[test]
    fn a_pattern_with_many_stars_is_fast() {
        let (pattern, text) = ("a*".repeat(2000) + "b", "a".repeat(20_000));
        assert!(!matches(pattern.as_bytes(), text.as_bytes()));
    }
}
