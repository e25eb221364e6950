//! Limits text from a client before it gets into an error message, a log line or a trace.

/// Maximum length of a request ID.
pub(crate) const REQUEST_ID_BYTES_MAX: usize = 128;

/// Quotes and shortens text from a client for an error message or a log line.
pub(crate) fn excerpt(text: &str) -> String {
    const CHARS_MAX: usize = 64;
    match text.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}

/// Replaces request IDs that are too long. Such requests are refused, and must not fill the log either.
pub(crate) fn loggable(request_id: &str) -> &str {
    if request_id.len() <= REQUEST_ID_BYTES_MAX { request_id } else { "(too long)" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excerpt_is_short_and_quoted() {
        assert_eq!(excerpt("a\nb"), r#""a\nb""#);
        let long = excerpt(&"é".repeat(1000));
        assert_eq!(long, format!("\"{}\"...", "é".repeat(64)));
    }
}
