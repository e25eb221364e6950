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

#[cfg(test)]
mod tests {
    use super::*;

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
