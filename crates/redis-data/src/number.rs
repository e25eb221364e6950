//! Parses and formats floating-point numbers as Redis does.

/// Parses a score or a weight. Infinity must be written as such.
pub(crate) fn parse_double(text: &[u8]) -> Option<f64> {
    let number: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    let has_overflowed = number.is_infinite() && text.iter().any(u8::is_ascii_digit);
    (!number.is_nan() && !has_overflowed).then_some(number)
}

/// Formats a score, or a number that a script passes to a command: with the fewest digits that round-trip, and without
/// an exponent unless it is very large or small.
pub fn format_double(number: f64) -> String {
    /// Whole numbers below this limit (2⁶²) are formatted as integers.
    const INTEGER_MAX: f64 = 4_611_686_018_427_387_904.0;
    if number.fract() == 0.0 && number.abs() < INTEGER_MAX {
        // Adding 0.0 turns -0 into 0.
        return format!("{:.0}", number + 0.0);
    }
    if !number.is_finite() {
        return general(number, 17);
    }
    let scientific = format!("{number:e}");
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count();
    let places = i32::try_from(digits).unwrap_or(i32::MAX) - 1 - exponent;
    if places > -8 && (places < 7 || exponent.abs() < 4) {
        return format!("{number}");
    }
    format!("{mantissa}e{}{}", if exponent < 0 { '-' } else { '+' }, exponent.abs())
}

/// Formats a number like `%.{digits}g` in C.
pub fn general(number: f64, digits: usize) -> String {
    if !number.is_finite() {
        return if number.is_nan() {
            "nan"
        } else if number > 0.0 {
            "inf"
        } else {
            "-inf"
        }
        .to_owned();
    }
    if number == 0.0 {
        return number.to_string();
    }
    let scientific = format!("{number:.*e}", digits - 1);
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let without_zeros = |text: &str| match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text.to_owned(),
    };
    let places = i32::try_from(digits).unwrap_or(17) - 1 - exponent;
    if exponent < -4 || places < 0 {
        let sign = if exponent < 0 { '-' } else { '+' };
        return format!("{}e{sign}{:02}", without_zeros(mantissa), exponent.abs());
    }
    without_zeros(&format!("{number:.*}", usize::try_from(places).unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_numbers_in_range_are_parsed() {
        for (text, number) in [("1.5", 1.5), ("+1e3", 1000.0), ("-INF", f64::NEG_INFINITY), (".5", 0.5)] {
            assert_eq!(parse_double(text.as_bytes()), Some(number), "{text}");
        }
        for text in ["", " 1", "1 ", "nan", "1e400", "1,5"] {
            assert_eq!(parse_double(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn numbers_are_formatted_like_in_c() {
        let cases =
            [(3.0, "3"), (0.1, "0.1"), (1e20, "1e+20"), (-2.5, "-2.5"), (1e-7, "1e-07"), (1e14, "1e+14")];
        for (value, expected) in cases {
            assert_eq!(general(value, 14), expected);
        }
    }

    #[test]
    fn numbers_as_arguments_have_few_digits() {
        let cases = [
            (1e15, "1000000000000000"),
            (-3.0, "-3"),
            (-0.0, "0"),
            (0.1, "0.1"),
            (1.0 / 3.0, "0.3333333333333333"),
            (1.5e-7, "1.5e-7"),
            (1e20, "1e+20"),
            (9_223_372_036_854_775_808.0, "9223372036854776000"),
            (9.1e18, "9.1e+18"),
            (f64::INFINITY, "inf"),
        ];
        for (value, expected) in cases {
            assert_eq!(format_double(value), expected);
        }
    }
}
