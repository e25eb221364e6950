//! What to do after a call that ended with an error status.

use buffa::Message;
use connectrpc::{ConnectError, ErrorCode};
use data_encoding::BASE64_NOPAD;
use raftmap_proto::v1::Failure;
use raftmap_proto::v1::failure::Code;
use rustls::AlertDescription;

use crate::error::{CLUSTER_HEADER, with_causes};
use crate::retry::{Failed, Next};

/// Converts an error status: from its `Failure` detail if there is one, otherwise from the status code.
pub(super) fn failed_call(server: &str, error: &ConnectError) -> Failed {
    if let Some(failure) = failure_detail(error) {
        return Failed::refused(server, failure);
    }
    if client_certificate_rejected(error) {
        return Failed::certificate_rejected(server, format!("TLS: {}", with_causes(error)));
    }
    let code = match error.code {
        ErrorCode::InvalidArgument => Some(Code::INVALID),
        ErrorCode::Unimplemented => Some(Code::UNSUPPORTED),
        ErrorCode::Unauthenticated => Some(Code::UNAUTHENTICATED),
        ErrorCode::PermissionDenied => Some(Code::DENIED),
        ErrorCode::ResourceExhausted => Some(Code::TOO_LARGE),
        _ => None,
    };
    // Handlers always add the detail. So these codes come from a layer before the handlers, and the request was not
    // processed. The exception is an error without a `grpc-status` header: the client raised it itself while decoding
    // the response.
    let refused = code.is_some() && error.response_headers().contains_key("grpc-status");
    let reason = match error.code {
        ErrorCode::DeadlineExceeded => "no answer in time".to_owned(),
        _ => with_causes(error),
    };
    let mut failed = if refused { Failed::not_sent(server, reason) } else { Failed::lost(server, reason) };
    failed.cause.code = code;
    if code.is_some() {
        failed.next = Next::End;
    }
    failed
}

/// Like [`failed_call`], for a stream with requests in flight. Their outcome is unknown, unless the stream never
/// started because the client was rejected or the server is full.
pub(super) fn failed_stream(server: &str, began: bool, error: &ConnectError) -> Failed {
    let failed = failed_call(server, error);
    match failed.cause.code {
        Some(Code::UNAUTHENTICATED | Code::DENIED) if !began => failed,
        // The check of the cluster comes before the first request is read.
        _ if failed.cause.field == CLUSTER_HEADER => failed,
        // The server has no room for the connection, and has read nothing from it.
        Some(Code::OVERLOADED) if !failed.maybe_applied => failed.retry_elsewhere(),
        _ => Failed { maybe_applied: true, next: Next::Elsewhere, ..failed },
    }
}

/// The `Failure` among the details of an error status.
fn failure_detail(error: &ConnectError) -> Option<Failure> {
    let detail = error.details.iter().find(|detail| {
        let name = detail.type_url.rsplit('/').next();
        name == Some("raftmap.v1.Failure")
    })?;
    // Connect allows details with and without padding.
    let bytes = BASE64_NOPAD.decode(detail.value.as_deref()?.trim_end_matches('=').as_bytes()).ok()?;
    Failure::decode_from_slice(&bytes).ok()
}

/// Returns whether the connection ended because the server rejected the client's certificate. The alert arrives after
/// the client's part of the handshake (RFC 8446, section 4.4.2.4), so the client may already have sent requests, but
/// the server has read none. HTTP/2 only keeps the text of the error that ended the connection.
fn client_certificate_rejected(error: &ConnectError) -> bool {
    const ALERTS: [AlertDescription; 9] = [
        AlertDescription::CertificateRequired,
        AlertDescription::BadCertificate,
        AlertDescription::UnsupportedCertificate,
        AlertDescription::CertificateRevoked,
        AlertDescription::CertificateExpired,
        AlertDescription::CertificateUnknown,
        AlertDescription::UnknownCA,
        // The certificate is from another CA with the same name.
        AlertDescription::DecryptError,
        AlertDescription::AccessDenied,
    ];
    let text = with_causes(error);
    ALERTS.iter().any(|alert| text.ends_with(&rustls::Error::AlertReceived(*alert).to_string()))
}

#[cfg(test)]
mod tests {
    use connectrpc::ErrorDetail;
    use raftmap_proto::v1::failure::Outcome;

    use super::*;

    fn from_server(error: ConnectError) -> ConnectError {
        let mut headers = hyper::HeaderMap::new();
        headers.insert("grpc-status", hyper::header::HeaderValue::from_static("3"));
        error.with_headers(headers)
    }

    #[test]
    fn a_failure_detail_takes_precedence_over_the_status() {
        let failure = Failure {
            reason: "the key is empty".to_owned(),
            code: Code::INVALID.into(),
            outcome: Outcome::NOT_APPLIED.into(),
            field: "keys[0]".to_owned(),
            ..Failure::default()
        };
        for name in ["raftmap.v1.Failure", "type.googleapis.com/raftmap.v1.Failure"] {
            let error = ConnectError::internal("?").with_detail(ErrorDetail::from_message(name, &failure));
            assert_eq!(failed_call("a:1", &error), Failed::refused("a:1", failure.clone()));
        }
    }

    #[test]
    fn a_status_without_a_detail_is_conclusive_only_if_it_came_from_the_server() {
        let local = failed_call("a:1", &ConnectError::invalid_argument("the answer does not decode"));
        assert!(local.maybe_applied);
        let remote = failed_call("a:1", &from_server(ConnectError::invalid_argument("bad protobuf")));
        assert!(!remote.maybe_applied);
        assert_eq!((remote.next, remote.cause.code), (Next::End, Some(Code::INVALID)));
        let lost = failed_call("a:1", &from_server(ConnectError::internal("the connection broke")));
        assert!(lost.maybe_applied);
        assert_eq!(lost.next, Next::Elsewhere);
    }

    #[test]
    fn the_outcome_of_requests_is_unknown_after_a_stream_ends_unless_it_never_started() {
        let denied = from_server(ConnectError::permission_denied("not a client"));
        assert!(!failed_stream("a:1", false, &denied).maybe_applied);
        assert!(failed_stream("a:1", true, &denied).maybe_applied);
        let full = |outcome: Outcome| {
            let failure = Failure {
                code: Code::OVERLOADED.into(),
                outcome: outcome.into(),
                retry_after_ms: 1000,
                ..Failure::default()
            };
            let detail = ErrorDetail::from_message("raftmap.v1.Failure", &failure);
            failed_stream("a:1", true, &ConnectError::internal("?").with_detail(detail))
        };
        let rejected = full(Outcome::NOT_APPLIED);
        assert_eq!((rejected.maybe_applied, rejected.next), (false, Next::Elsewhere));
        assert!(rejected.retry_after.is_zero(), "another server may have room now");
        assert!(full(Outcome::UNKNOWN).maybe_applied);
        let invalid = from_server(ConnectError::invalid_argument("another request of the stream"));
        let ended = failed_stream("a:1", false, &invalid);
        assert_eq!((ended.maybe_applied, ended.next), (true, Next::Elsewhere));
    }
}
