//! Refuses compressed requests, since their decompressed size is not known in advance. The response lists the accepted
//! encodings.

use http::{HeaderMap, HeaderName, HeaderValue, header};

/// The headers that announce a compressed message, each with the header that lists the accepted encodings (gRPC over
/// HTTP/2, "Message-Accept-Encoding"; RFC 9110, section 12.5.3; Connect uses both kinds).
static HEADERS: [(HeaderName, &str); 3] = [
    (header::CONTENT_ENCODING, "accept-encoding"),
    (HeaderName::from_static("grpc-encoding"), "grpc-accept-encoding"),
    (HeaderName::from_static("connect-content-encoding"), "connect-accept-encoding"),
];

const NOT_COMPRESSED: &str = "identity";

/// The header that announces compression in a request, and its counterpart in the response.
fn announced(request: &HeaderMap) -> Option<(&'static str, &'static str)> {
    let is_compressed =
        |name: &HeaderName| request.get(name).is_some_and(|encoding| encoding != NOT_COMPRESSED);
    HEADERS.iter().find(|(name, _)| is_compressed(name)).map(|(name, accepted)| (name.as_str(), *accepted))
}

/// The header that announces compression, if the request is compressed.
pub(super) fn compressed_by(request: &HeaderMap) -> Option<&'static str> {
    announced(request).map(|(name, _)| name)
}

/// Adds the accepted encodings to the response to a compressed request.
pub(super) fn add_accepted(request: &HeaderMap, response: &mut HeaderMap) {
    if let Some((_, accepted)) = announced(request) {
        response.insert(accepted, HeaderValue::from_static(NOT_COMPRESSED));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_response_to_a_compressed_request_lists_accepted_encodings() {
        for (name, accepted) in &HEADERS {
            let mut request = HeaderMap::new();
            let mut response = HeaderMap::new();
            request.insert(name, HeaderValue::from_static("identity"));
            add_accepted(&request, &mut response);
            assert!(compressed_by(&request).is_none() && response.is_empty());
            request.insert(name, HeaderValue::from_static("gzip"));
            add_accepted(&request, &mut response);
            assert_eq!(compressed_by(&request), Some(name.as_str()));
            assert_eq!(response[*accepted], "identity");
        }
    }
}
