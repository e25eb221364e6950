//! The console, and requests from browsers.

use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::Full;
use raftmap_proto::v1::failure::Code;

use crate::support::{TestServer, bytes, json_failure};

#[tokio::test]
async fn the_page_needs_no_further_authentication() {
    let server = TestServer::open().await;
    let page =
        |path: &str| Request::get(path).header("host", "localhost").body(Full::new(Bytes::new())).unwrap();
    let (status, body) = server.http1(page("/console/")).await;
    assert_eq!(status, StatusCode::OK);
    assert!(body.to_ascii_lowercase().starts_with(b"<!doctype html>"));
    assert_eq!(server.http1(page("/")).await.0, StatusCode::SEE_OTHER);
    assert_eq!(server.http1(page("/console/nothing")).await.0, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn cross_site_calls_are_rejected() {
    let server = TestServer::open().await;
    let call = |site: &str| {
        Request::post("/raftmap.v1.Map/Put")
            .header("host", "localhost")
            .header("content-type", "application/json")
            .header("sec-fetch-site", site)
            .body(Full::new(bytes(r#"{"entries":[{"key":"aw==","value":"dg=="}]}"#)))
            .unwrap()
    };
    let (status, body) = server.http1(call("cross-site")).await;
    assert_eq!(status, StatusCode::FORBIDDEN);
    let failure = json_failure(&serde_json::from_slice(&body).unwrap());
    assert_eq!(failure.code.as_known(), Some(Code::DENIED));
    assert_eq!(server.http1(call("same-origin")).await.0, StatusCode::OK);
}
