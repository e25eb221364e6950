//! Exact sums of decimal numbers: 0.1 + 0.2 is 0.3.

use crate::refusal::{NOT_FINITE, Refusal};

/// Sums are exact with up to `PLACES` digits after the decimal point, and `DIGITS` digits before it.
const PLACES: usize = 17;
const ONE: i128 = 10_i128.pow(17);
const DIGITS: u32 = 20;

/// Returns the sum as text. Fails with `wrong` if an argument is not a number.
pub(crate) fn sum(one: &[u8], other: &[u8], wrong: Refusal) -> Result<String, Refusal> {
    if let (Some(one), Some(other)) = (exact(one), exact(other)) {
        return Ok(format_units(one + other));
    }
    let sum = inexact(one).zip(inexact(other)).map(|(one, other)| one + other).ok_or(wrong)?;
    if !sum.is_finite() {
        return Err(NOT_FINITE);
    }
    Ok(without_zeros(format!("{sum:.PLACES$}")))
}

/// Parses a number exactly, in units of the last decimal place.
fn exact(text: &[u8]) -> Option<i128> {
    let text = std::str::from_utf8(text).ok()?;
    let (text, exponent) = match text.split_once(['e', 'E']) {
        Some((text, exponent)) => (text, exponent.parse::<i32>().ok()?),
        None => (text, 0),
    };
    let (negative, digits) = text.strip_prefix('-').map_or((false, text), |digits| (true, digits));
    let (whole, part) = digits.split_once('.').unwrap_or((digits, ""));
    let are_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let fits = !whole.is_empty() && part.len() <= PLACES;
    if !fits || !are_digits(whole) || !are_digits(part) || digits.ends_with('.') {
        return None;
    }
    let units: i128 = format!("{whole}{part}").parse().ok()?;
    let zeros = i32::try_from(PLACES - part.len()).ok()?.checked_add(exponent)?;
    let units = units.checked_mul(10_i128.checked_pow(u32::try_from(zeros).ok()?)?)?;
    let fits = units < ONE * 10_i128.pow(DIGITS);
    fits.then_some(if negative { -units } else { units })
}

fn inexact(text: &[u8]) -> Option<f64> {
    let number = std::str::from_utf8(text).ok().and_then(|text| text.parse::<f64>().ok());
    number.filter(|number| !number.is_nan())
}

fn format_units(units: i128) -> String {
    let (sign, units) = (if units < 0 { "-" } else { "" }, units.abs());
    without_zeros(format!("{sign}{}.{:0PLACES$}", units / ONE, units % ONE))
}

fn without_zeros(text: String) -> String {
    let text = text.trim_end_matches('0').trim_end_matches('.');
    if text == "-0" { "0".to_owned() } else { text.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::refusal::NOT_A_FLOAT;

    #[test]
    fn sums_of_decimals_are_exact() {
        let sum = |one: &[u8], other: &[u8]| sum(one, other, NOT_A_FLOAT);
        let cases = [
            ("3", "1.5", "4.5"),
            ("0.1", "0.2", "0.3"),
            ("1", "-1.1", "-0.1"),
            ("1.5", "-1.5", "0"),
            ("17179869184", "1.5", "17179869185.5"),
            ("1e3", "1", "1001"),
            ("-0.5", "0.5", "0"),
            ("1", "1e-05", "1.00001"),
            ("-2.5E+3", "1", "-2499"),
            ("1e20", "0", "100000000000000000000"),
        ];
        for (one, other, expected) in cases {
            assert_eq!(sum(one.as_bytes(), other.as_bytes()).as_deref(), Ok(expected), "{one} + {other}");
        }
        for none in ["", " 1", "1 ", "a", "nan", "1.2.3"] {
            assert_eq!(sum(none.as_bytes(), b"1"), Err(NOT_A_FLOAT), "{none:?}");
        }
        assert_eq!(sum(b"1", b"inf"), Err(NOT_FINITE));
        assert_eq!(sum(b"1e308", b"1e308"), Err(NOT_FINITE));
    }
}
