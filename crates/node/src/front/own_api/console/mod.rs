//! The web console, which shows a cluster and its keys. Each server serves it from its own executable.
//!
//! The page consists of static files without secrets. It gets its data by the same calls as all clients (Connect, with
//! JSON), with the rights of its user. A content security policy keeps browsers from loading anything from other sites.
//!
//! `overview` collects the status of all servers, so that each server shows the same page. `history` provides the data
//! of its graphs.

mod history;
mod overview;

use std::net::IpAddr;

use bytes::Bytes;
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Body as _;

use crate::api::{Code, Failure};

pub(super) use self::history::History;
pub(super) use self::overview::Overview;

static SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Path of the page.
const HOME: &str = "/console/";

/// Browsers may load resources only from this server, and no site may show the page in a frame.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
     base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

const HEADERS: [(HeaderName, &str); 6] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "no-cache"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

/// A file of the page: name and content.
type File = (&'static str, &'static [u8]);

macro_rules! files {
    ($($name:literal),* $(,)?) => { [$(($name, include_bytes!(concat!("page/", $name)).as_slice())),*] };
}

const FILES: &[File] = &files![
    "base.css",
    "bytes.js",
    "call.js",
    "changes.js",
    "cluster-time.js",
    "cluster-view.js",
    "cluster.js",
    "collections.js",
    "conflict.js",
    "diff.js",
    "dom.js",
    "doubts.js",
    "drafts.js",
    "editor.js",
    "entry-view.js",
    "events-view.js",
    "events.js",
    "explain.js",
    "failure.js",
    "fields.js",
    "folders.js",
    "format.js",
    "graph.js",
    "icon.svg",
    "index.html",
    "json.js",
    "key-list.js",
    "key-tree.js",
    "keyboard.js",
    "keys-view.js",
    "labels.js",
    "main.js",
    "map-chooser.js",
    "map.js",
    "route.js",
    "series.js",
    "sign-in.js",
    "theme.js",
    "tuples.js",
    "user.js",
    "views.css",
    "watch.js",
    "write.js",
];

/// Responds to requests for the console, and redirects the root to it. Returns `None` for all other requests.
pub fn respond(request: &Parts) -> Option<Response<Full<Bytes>>> {
    let mut response = page(request)?;
    if request.method == Method::HEAD {
        let length = response.body().size_hint().exact().unwrap_or_default();
        response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(length));
        *response.body_mut() = Full::default();
    }
    Some(response)
}

fn page(request: &Parts) -> Option<Response<Full<Bytes>>> {
    let path = request.uri.path();
    let name = match path {
        "/" | "/console" => None,
        _ => Some(path.strip_prefix(HOME)?),
    };
    if request.method != Method::GET && request.method != Method::HEAD {
        return Some(plain(StatusCode::METHOD_NOT_ALLOWED, "Method not allowed: use GET or HEAD.\n"));
    }
    let Some(name) = name else {
        let mut response = plain(StatusCode::SEE_OTHER, "The console is at /console/.\n");
        response.headers_mut().insert(header::LOCATION, HeaderValue::from_static(HOME));
        return Some(response);
    };
    let name = if name.is_empty() { "index.html" } else { name };
    let found = FILES.iter().find(|(file, _)| *file == name);
    Some(found.map_or_else(
        || plain(StatusCode::NOT_FOUND, "Not found. The console is at /console/.\n"),
        |(name, bytes)| response(StatusCode::OK, media_type(name), Bytes::from_static(bytes)),
    ))
}

/// Rejects cross-site requests: the browser would attach the user's certificate. Programs other than browsers do not
/// send the header `sec-fetch-site`.
///
/// # Errors
/// Fails if the request comes from another site.
pub(crate) fn check_site(request: &Parts) -> Result<(), Failure> {
    let mut sites = request.headers.get_all(&SEC_FETCH_SITE).iter().map(HeaderValue::as_bytes);
    if sites.all(|site| matches!(site, b"same-origin" | b"none")) {
        return Ok(());
    }
    Err(Failure::not_applied(Code::Denied, "requests from other websites are refused"))
}

/// Rejects requests of pages that [`check_site`] cannot judge: without TLS, browsers send only the header `origin`.
///
/// # Errors
/// Fails if the request comes from such a page.
pub(crate) fn check_origin(request: &Parts) -> Result<(), Failure> {
    if request.headers.contains_key(header::ORIGIN) && !request.headers.contains_key(&SEC_FETCH_SITE) {
        return Err(Failure::not_applied(Code::Denied, "requests from other websites are refused"));
    }
    Ok(())
}

/// Whether a request names the site of a web page.
pub fn is_from_browser(request: &HeaderMap) -> bool {
    request.contains_key(header::ORIGIN) || request.contains_key(&SEC_FETCH_SITE)
}

/// Whether a program on this machine sent the request, not a web page in a browser. Browsers that name no site are
/// recognized by the host name that they request.
pub(crate) fn is_from_local_program(request: &Parts) -> bool {
    !is_from_browser(&request.headers) && is_of_this_machine(request)
}

/// Whether the request is addressed to a loopback address. The owner of a domain can point it to this machine; a page
/// of that domain could then call local ports as its own site ("DNS rebinding").
pub fn is_of_this_machine(request: &Parts) -> bool {
    let mut named = request.headers.get_all(header::HOST).iter();
    let named = match (named.next(), named.next()) {
        (Some(only), None) => only.to_str().ok().and_then(|name| name.parse().ok()),
        _ => None,
    };
    // The request target takes precedence over the header (RFC 9112, section 3.2.2).
    let authority: Option<Authority> = request.uri.authority().cloned().or(named);
    let is_loopback = |host: &str| {
        let ip = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
        host.eq_ignore_ascii_case("localhost") || ip.is_ok_and(|ip| ip.is_loopback())
    };
    authority.is_some_and(|authority| is_loopback(authority.host()))
}

fn media_type(name: &str) -> &'static str {
    match name.rsplit_once('.').map(|(_, extension)| extension) {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "application/octet-stream",
    }
}

fn plain(status: StatusCode, text: &'static str) -> Response<Full<Bytes>> {
    response(status, "text/plain; charset=utf-8", Bytes::from_static(text.as_bytes()))
}

fn response(status: StatusCode, media_type: &'static str, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    for (name, value) in HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    use http::Request;

    use super::*;

    fn ask(method: Method, path: &str) -> Option<Response<Full<Bytes>>> {
        let (parts, ()) = Request::builder().method(method).uri(path).body(()).unwrap().into_parts();
        respond(&parts)
    }

    #[test]
    fn exactly_the_files_of_the_page_are_served() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/front/own_api/console/page");
        let on_disk: BTreeSet<String> = fs::read_dir(folder)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        let served: BTreeSet<String> = FILES.iter().map(|(name, _)| (*name).to_owned()).collect();
        assert_eq!(on_disk, served);
        for name in served {
            let response = ask(Method::GET, &format!("/console/{name}")).unwrap();
            assert_eq!(response.status(), StatusCode::OK, "{name}");
            assert_ne!(response.headers()[header::CONTENT_TYPE], "application/octet-stream", "{name}");
            assert_eq!(response.headers()[header::CONTENT_SECURITY_POLICY], POLICY);
        }
        for path in ["/console/../gate.rs", "/console/page/index.html", "/console//index.html"] {
            assert_eq!(ask(Method::GET, path).unwrap().status(), StatusCode::NOT_FOUND, "{path}");
        }
    }

    #[test]
    fn the_root_redirects_to_the_page_and_calls_do_not() {
        for path in ["/", "/console"] {
            assert_eq!(ask(Method::GET, path).unwrap().headers()[header::LOCATION], "/console/");
        }
        assert_eq!(ask(Method::POST, "/console/").unwrap().status(), StatusCode::METHOD_NOT_ALLOWED);
        assert!(ask(Method::POST, "/raftmap.v1.Map/Get").is_none());
        let (whole, head) = (ask(Method::GET, "/console/").unwrap(), ask(Method::HEAD, "/console/").unwrap());
        assert_eq!(head.body().size_hint().exact(), Some(0));
        let length = whole.body().size_hint().exact().unwrap().to_string();
        assert_eq!(head.headers()[header::CONTENT_LENGTH], length);
    }

    #[test]
    fn local_programs_are_distinguished_from_web_pages() {
        let request = |uri: &str, headers: &[(&str, &str)]| {
            let request = headers
                .iter()
                .fold(Request::get(uri), |request, (name, value)| request.header(*name, *value));
            request.body(()).unwrap().into_parts().0
        };
        for (uri, headers) in [
            ("/raftmap.v1.Map/Get", &[("host", "127.0.0.1:7000")][..]),
            ("/", &[("host", "LOCALHOST")]),
            ("/", &[("host", "[::1]:7000")]),
            ("http://127.0.0.1:7000/", &[]),
        ] {
            assert!(is_from_local_program(&request(uri, headers)), "{uri} {headers:?}");
        }
        for headers in [
            &[][..],
            &[("host", "evil.example:7000")],
            &[("host", "127.0.0.1.evil.example:7000")],
            &[("host", "127.0.0.1"), ("host", "evil.example")],
            &[("host", "127.0.0.1:7000"), ("origin", "null")],
            &[("host", "127.0.0.1:7000"), ("sec-fetch-site", "same-origin")],
        ] {
            assert!(!is_from_local_program(&request("/", headers)), "{headers:?}");
        }
        assert!(!is_from_local_program(&request("http://evil.example/", &[])));
    }

    #[test]
    fn cross_site_calls_are_rejected() {
        let from = |site: Option<&str>| {
            let mut request = Request::post("/raftmap.v1.Map/Put");
            if let Some(site) = site {
                request = request.header("sec-fetch-site", site);
            }
            check_site(&request.body(()).unwrap().into_parts().0).is_ok()
        };
        assert!(from(None) && from(Some("same-origin")) && from(Some("none")));
        assert!(!from(Some("cross-site")) && !from(Some("same-site")) && !from(Some("")));
    }
}
