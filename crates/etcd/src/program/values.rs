//! Values as Go writes them.

use std::time::Duration;

pub(super) fn switch(text: &str) -> Result<bool, String> {
    match &*text.to_ascii_lowercase() {
        "1" | "t" | "true" => Ok(true),
        "0" | "f" | "false" => Ok(false),
        _ => Err("use true or false".to_owned()),
    }
}

/// For example `1h30m` or `0.5s`.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    const UNITS: [(&str, f64); 7] =
        [("ns", 1e-9), ("us", 1e-6), ("µs", 1e-6), ("ms", 1e-3), ("s", 1.0), ("m", 60.0), ("h", 3600.0)];
    /// Go's limit, which is 292 years.
    const SECONDS_MAX: f64 = 9.2e9;
    let wrong = || "use a duration such as 500ms, 10s or 1h30m".to_owned();
    let is_of_number = |letter: char| letter.is_ascii_digit() || letter == '.';
    let (mut rest, mut seconds) = (if text == "0" { "" } else { text }, 0.0);
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|letter| !is_of_number(letter)).ok_or_else(wrong)?);
        let (unit, after) = after.split_at(after.find(is_of_number).unwrap_or(after.len()));
        let (_, unit_seconds) = UNITS.iter().find(|(name, _)| *name == unit).ok_or_else(wrong)?;
        seconds += number.parse::<f64>().map_err(|_| wrong())? * unit_seconds;
        rest = after;
    }
    (seconds <= SECONDS_MAX).then(|| Duration::from_secs_f64(seconds)).ok_or_else(wrong)
}

/// A whole number, as Go's flags take it: with `0x`, `0o`, `0b` or `0` for another base, and with underscores.
pub(super) fn number(text: &str) -> Option<u64> {
    let digits = text.replace('_', "").to_ascii_lowercase();
    let with_prefix = |(prefix, base): (&str, u32)| Some((digits.strip_prefix(prefix)?, base));
    let prefixed = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8)].into_iter().find_map(with_prefix);
    prefixed.and_then(|(digits, base)| u64::from_str_radix(digits, base).ok()).or_else(|| digits.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_the_bases_of_go() {
        let numbers = ["0", "256", "0x100", "0400", "0o400", "0b1_0000_0000", "0x", "-1"].map(number);
        assert_eq!(numbers, [Some(0), Some(256), Some(256), Some(256), Some(256), Some(256), None, None]);
    }

    #[test]
    fn durations_are_read_as_go_does() {
        for (text, ms) in
            [("0", 0), ("5s", 5000), ("1h30m", 5_400_000), ("0.5s", 500), ("5000000000ns", 5000)]
        {
            assert_eq!(duration(text).map(|it| it.as_millis()), Ok(ms), "{text}");
        }
        for text in ["5", "s", "1d", "-1s", "1.2.3s", "99999999999h"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }
}
