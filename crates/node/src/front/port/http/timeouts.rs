//! Timeouts that callers set in the headers of Connect and gRPC.
//!
//! They are removed from the request, so that only one timer runs, from the first byte of the body to the response. A
//! request that times out then gets a response which says whether it was applied.

use std::time::Duration;

use http::{HeaderMap, HeaderName};

static CONNECT: HeaderName = HeaderName::from_static("connect-timeout-ms");
static GRPC: HeaderName = HeaderName::from_static("grpc-timeout");

/// Removes the timeout from `headers`. A malformed one is ignored.
pub(crate) fn take(headers: &mut HeaderMap) -> Option<Duration> {
    let connect = headers.remove(&CONNECT).and_then(|value| parse_connect(value.to_str().ok()?));
    let grpc = headers.remove(&GRPC).and_then(|value| parse_grpc(value.to_str().ok()?));
    connect.or(grpc)
}

/// Parses milliseconds with at most ten digits (Connect protocol, "Timeout-Milliseconds").
fn parse_connect(text: &str) -> Option<Duration> {
    digits(text, 10).map(Duration::from_millis)
}

/// Parses at most eight digits and a unit (gRPC over HTTP/2, "TimeoutValue TimeoutUnit").
fn parse_grpc(text: &str) -> Option<Duration> {
    let (value, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let value = digits(value, 8)?;
    Some(match unit {
        "H" => Duration::from_secs(value * 3600),
        "M" => Duration::from_secs(value * 60),
        "S" => Duration::from_secs(value),
        "m" => Duration::from_millis(value),
        "u" => Duration::from_micros(value),
        "n" => Duration::from_nanos(value),
        _ => return None,
    })
}

fn digits(text: &str, count_max: usize) -> Option<u64> {
    let well_formed = (1..=count_max).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit());
    well_formed.then(|| text.parse().ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timeout_of(name: &HeaderName, value: &str) -> Option<Duration> {
        let mut headers = HeaderMap::new();
        headers.insert(name, http::HeaderValue::from_bytes(value.as_bytes()).unwrap());
        let timeout = take(&mut headers);
        assert!(headers.is_empty(), "the header must be removed");
        timeout
    }

    #[test]
    fn the_timeouts_of_both_protocols_are_read() {
        assert_eq!(timeout_of(&CONNECT, "250"), Some(Duration::from_millis(250)));
        assert_eq!(timeout_of(&GRPC, "250m"), Some(Duration::from_millis(250)));
        assert_eq!(timeout_of(&GRPC, "2S"), Some(Duration::from_secs(2)));
        assert_eq!(timeout_of(&GRPC, "1M"), Some(Duration::from_secs(60)));
        assert_eq!(timeout_of(&GRPC, "99999999H"), Some(Duration::from_secs(99_999_999 * 3600)));
        assert_eq!(timeout_of(&GRPC, "5u"), Some(Duration::from_micros(5)));
        assert_eq!(timeout_of(&GRPC, "5n"), Some(Duration::from_nanos(5)));
    }

    #[test]
    fn malformed_timeouts_are_ignored() {
        for value in ["", "-1", "+1", "1.5", "12345678901", "x"] {
            assert_eq!(timeout_of(&CONNECT, value), None, "{value:?}");
        }
        for value in ["", "S", "1", "1x", "123456789S", "+1S", "é"] {
            assert_eq!(timeout_of(&GRPC, value), None, "{value:?}");
        }
    }
}
