//! Parses the response of a collector (OTLP 1.0, "OTLP/HTTP Response").

use std::time::{Duration, SystemTime};

use http::{HeaderMap, header};
use serde_json::Value;

/// Maximum delay that a collector can request, so that an error of its clock does not stop the export.
const PAUSE_MAX: Duration = Duration::from_hours(1);

/// Maximum length of a logged reason.
const REASON_CHARS_MAX: usize = 200;

/// Spans that a collector rejected although the request succeeded. They must not be sent again.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Rejected {
    pub(super) spans: u64,
    pub(super) reason: String,
}

impl Rejected {
    /// Parses the response body, an `ExportTraceServiceResponse`. Without the field for rejected spans, there are none.
    pub(super) fn of(body: &[u8]) -> Self {
        let response: Value = serde_json::from_slice(body).unwrap_or_default();
        let partial = &response["partialSuccess"];
        // Protobuf's JSON encoding represents 64-bit numbers as strings. Numbers are accepted too.
        let spans = match &partial["rejectedSpans"] {
            Value::String(digits) => digits.parse().unwrap_or_default(),
            number => number.as_u64().unwrap_or_default(),
        };
        let reason = partial["errorMessage"].as_str().unwrap_or_default();
        Self { spans, reason: reason.chars().take(REASON_CHARS_MAX).collect() }
    }
}

/// The delay that the collector requests (RFC 9110, section 10.2.3), in seconds or as a date.
pub(super) fn retry_after(response: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = response.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    let pause = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => httpdate::parse_http_date(text).ok()?.duration_since(now).unwrap_or_default(),
    };
    Some(pause.min(PAUSE_MAX))
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use http::HeaderValue;

    use super::*;

    #[test]
    fn rejected_spans_are_read_from_the_response() {
        let rejected = |body: &str| Rejected::of(body.as_bytes());
        for nothing in ["", "{}", "not JSON", "[1]", r#"{"partialSuccess":{}}"#, r#"{"partialSuccess":null}"#]
        {
            assert_eq!(rejected(nothing), Rejected::default(), "{nothing}");
        }
        let two = Rejected { spans: 2, reason: "too old".to_owned() };
        assert_eq!(rejected(r#"{"partialSuccess":{"rejectedSpans":"2","errorMessage":"too old"}}"#), two);
        assert_eq!(rejected(r#"{"partialSuccess":{"rejectedSpans":2,"errorMessage":"too old"}}"#), two);
    }

    #[test]
    fn a_delay_is_given_in_seconds_or_as_a_date() {
        let now = UNIX_EPOCH + Duration::from_secs(784_111_770);
        let pause = |value: &'static str| {
            let mut response = HeaderMap::new();
            response.insert(header::RETRY_AFTER, HeaderValue::from_static(value));
            retry_after(&response, now)
        };
        assert_eq!(pause("30"), Some(Duration::from_secs(30)));
        assert_eq!(pause("Sun, 06 Nov 1994 08:49:37 GMT"), Some(Duration::from_secs(7)));
        assert_eq!(pause("Sat, 05 Nov 1994 08:49:37 GMT"), Some(Duration::ZERO));
        assert_eq!(pause("99999999999"), Some(PAUSE_MAX));
        assert_eq!((pause("soon"), pause("-1")), (None, None));
        assert_eq!(retry_after(&HeaderMap::new(), now), None);
    }
}
