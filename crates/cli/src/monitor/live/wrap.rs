//! Wraps text.

/// Wraps a text into lines of at most `width` characters, between words if possible. Leading spaces are kept.
pub(super) fn wrapped(text: &str, width: usize) -> Vec<String> {
    let width = width.max(1);
    let mut lines = vec![String::new()];
    let mut used = 0;
    for word in text.split_inclusive(' ') {
        let length = word.trim_end().chars().count();
        if used > 0 && used + length > width {
            lines.push(String::new());
            used = 0;
        }
        for character in word.chars() {
            if used == width {
                // A space at the end of a line is invisible.
                if character == ' ' {
                    continue;
                }
                lines.push(String::new());
                used = 0;
            }
            if let Some(line) = lines.last_mut() {
                line.push(character);
                used += 1;
            }
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_broken_between_words_and_keep_all_text() {
        for (text, width, lines) in [
            ("", 5, vec![""]),
            ("a bc def", 20, vec!["a bc def"]),
            ("a bc def", 4, vec!["a bc", "def"]),
            ("  a bc", 4, vec!["  a ", "bc"]),
            ("abcdefg h", 3, vec!["abc", "def", "g h"]),
            ("größe ☃", 5, vec!["größe", "☃"]),
            ("ab", 0, vec!["a", "b"]),
        ] {
            assert_eq!(wrapped(text, width), lines, "{text:?} {width}");
        }
    }
}
