//! Access control of a local port that acts with the credentials of its user.
//!
//! Every web page in a browser and every account on the machine can send requests to such a port. So each call needs
//! the random token from the address that the command printed. The token is in the fragment of the address (after `#`):
//! browsers do not send it to servers, and pages of other origins cannot read it.

use aws_lc_rs::constant_time;
use http::request::Parts;
use http::{HeaderMap, HeaderName, StatusCode, header};
use raftmap_node::front::is_of_this_machine;

/// Why a request is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) status: StatusCode,
    /// The error code of the Connect protocol.
    pub(super) code: &'static str,
    pub(super) reason: &'static str,
}

const ANOTHER_SITE: Refusal = Refusal {
    status: StatusCode::FORBIDDEN,
    code: "permission_denied",
    reason: "requests from other websites are refused",
};

const NO_TOKEN: Refusal = Refusal {
    status: StatusCode::UNAUTHORIZED,
    code: "unauthenticated",
    reason: "the token is missing or wrong: open the address that `raftmap` printed",
};

/// The page itself is public, so it needs no token. The request must only use a host name of this machine, which
/// prevents DNS rebinding.
pub(super) fn check_page(request: &Parts) -> Result<(), Refusal> {
    if is_of_this_machine(request) { Ok(()) } else { Err(ANOTHER_SITE) }
}

/// Checks whether a call may be forwarded to the cluster.
pub(super) fn check_call(request: &Parts, token: &str) -> Result<(), Refusal> {
    check_page(request)?;
    let headers = &request.headers;
    let host = single_header(headers, &header::HOST).unwrap_or_default();
    let is_own_origin = |origin: &str| origin.strip_prefix("http://") == Some(host);
    let site = HeaderName::from_static("sec-fetch-site");
    let is_same_origin = (!headers.contains_key(header::ORIGIN)
        || single_header(headers, &header::ORIGIN).is_some_and(is_own_origin))
        && (!headers.contains_key(&site)
            || matches!(single_header(headers, &site), Some("same-origin" | "none")));
    if !is_same_origin {
        return Err(ANOTHER_SITE);
    }
    let given =
        single_header(headers, &header::AUTHORIZATION).and_then(|value| value.strip_prefix("Bearer "));
    let is_valid =
        |given: &str| constant_time::verify_slices_are_equal(given.as_bytes(), token.as_bytes()).is_ok();
    if given.is_some_and(is_valid) { Ok(()) } else { Err(NO_TOKEN) }
}

/// The value of a header that occurs exactly once.
fn single_header<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    let mut values = headers.get_all(name).iter();
    let only = values.next().filter(|_| values.next().is_none())?;
    only.to_str().ok()
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    const VALID_HEADERS: [(&str, &str); 4] = [
        ("host", "127.0.0.1:7080"),
        ("origin", "http://127.0.0.1:7080"),
        ("sec-fetch-site", "same-origin"),
        ("authorization", "Bearer secret"),
    ];

    fn check(headers: &[(&str, &str)]) -> Result<(), Refusal> {
        let request = Request::post("/raftmap.v1.Map/Get");
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        check_call(&request.body(()).unwrap().into_parts().0, "secret")
    }

    #[test]
    fn calls_from_the_printed_address_are_allowed() {
        assert_eq!(check(&VALID_HEADERS), Ok(()));
        assert_eq!(check(&[VALID_HEADERS[0], VALID_HEADERS[3]]), Ok(()), "only browsers send origin headers");
    }

    #[test]
    fn all_other_calls_are_rejected() {
        for (name, value, refusal) in [
            ("host", "evil.example:7080", ANOTHER_SITE),
            ("origin", "http://evil.example", ANOTHER_SITE),
            ("origin", "http://127.0.0.1:8080", ANOTHER_SITE),
            ("origin", "null", ANOTHER_SITE),
            ("sec-fetch-site", "same-site", ANOTHER_SITE),
            ("sec-fetch-site", "cross-site", ANOTHER_SITE),
            ("authorization", "Bearer secreT", NO_TOKEN),
            ("authorization", "Bearer secret2", NO_TOKEN),
            ("authorization", "secret", NO_TOKEN),
        ] {
            let headers = VALID_HEADERS.map(|header| if header.0 == name { (name, value) } else { header });
            assert_eq!(check(&headers), Err(refusal), "{name}: {value}");
        }
        assert_eq!(check(&VALID_HEADERS[..3]), Err(NO_TOKEN));
        assert_eq!(
            check(&[&VALID_HEADERS[..], &VALID_HEADERS[1..2]].concat()),
            Err(ANOTHER_SITE),
            "two origins"
        );
    }
}
