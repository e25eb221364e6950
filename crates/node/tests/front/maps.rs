//! Named maps, through the client port.

use connectrpc::Protocol;
use raftmap_node::tls::config::ClientAuth;
use raftmap_proto::v1;
use raftmap_proto::v1::failure::Code;
use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::tagged_response::Response;

use crate::access::with_users;
use crate::support::{TestServer, code, get, put, soon};

fn put_to(map: &str, key: &str) -> v1::PutRequest {
    v1::PutRequest { map: map.to_owned(), ..put(key, map) }
}

fn get_from(map: &str, key: &str) -> v1::GetRequest {
    v1::GetRequest { map: map.to_owned(), ..get(&[key]) }
}

fn value(response: &v1::GetResponse) -> Option<String> {
    let entry = response.results[0].entry.as_option()?;
    Some(String::from_utf8(entry.value.to_vec()).unwrap())
}

#[tokio::test]
async fn each_request_reaches_the_map_that_it_names() {
    let server = TestServer::open().await;
    let map = server.map().await;
    soon(map.put(put_to("carts", "a"))).await.unwrap();
    soon(map.put(put_to("users", "a"))).await.unwrap();
    let listed = soon(map.maps(v1::MapsRequest::default())).await.unwrap().into_owned();
    assert_eq!(listed.maps, ["carts", "users"]);

    // Requests of one message, which the server reads together.
    let mut stream = map.pipeline().await.unwrap();
    let names = ["carts", "users", "", "other"];
    let requests = (1..).zip(names).map(|(tag, name)| {
        let request = Some(Request::Get(get_from(name, "a")));
        v1::TaggedRequest { tag, request, ..Default::default() }
    });
    soon(stream.send(v1::PipelineRequest { requests: requests.collect() })).await.unwrap();
    let mut values = vec![None; names.len()];
    let mut missing = names.len();
    while missing > 0 {
        for tagged in soon(stream.message()).await.unwrap().unwrap().to_owned_message().responses {
            let Some(Response::Get(got)) = tagged.response else { panic!("{tagged:?}") };
            values[usize::try_from(tagged.tag).unwrap() - 1] = value(&got);
            missing -= 1;
        }
    }
    assert_eq!(values, [Some("carts".to_owned()), Some("users".to_owned()), None, None]);

    let scan = v1::ScanRequest { map: "users".to_owned(), ..Default::default() };
    let page = soon(map.scan_page(scan)).await.unwrap().into_owned();
    assert_eq!(page.entries.len(), 1);
}

/// A retry must not remove what was written after the first attempt.
#[tokio::test]
async fn a_map_is_dropped_exactly_once() {
    let server = TestServer::open().await;
    let map = server.map().await;
    soon(map.put(put_to("carts", "a"))).await.unwrap();
    let opened = soon(map.open_session(v1::OpenSessionRequest::default())).await.unwrap().into_owned();
    let session = v1::SessionTag { session_id: opened.session_id, sequence: 1, ..Default::default() };
    let request =
        v1::DropMapRequest { map: "carts".to_owned(), session: session.into(), ..Default::default() };
    let first = soon(map.drop_map(request.clone())).await.unwrap().into_owned();
    assert!(first.dropped && first.revision > 0);
    soon(map.put(put_to("carts", "b"))).await.unwrap();
    assert_eq!(soon(map.drop_map(request)).await.unwrap().into_owned(), first);
    let got = soon(map.get(get_from("carts", "b"))).await.unwrap().into_owned();
    assert_eq!(value(&got).unwrap(), "carts");
}

#[tokio::test]
async fn permissions_apply_per_map() {
    let text = r#"
        [roles.r]
        read = [""]
        write = ["a"]
        maps.carts = { read = ["a"], write = ["a"] }
        maps.users = { read = [""], write = [""] }
        [users.client]
        roles = ["r"]
    "#;
    let (server, _users) = with_users(text, ClientAuth::Required).await;
    let map = server.clients("client", Protocol::Grpc).await.map;
    let mut refused = Vec::new();
    for name in ["", "carts", "users", "other"] {
        for key in ["a", "b"] {
            if let Err(error) = soon(map.put(put_to(name, key))).await {
                assert_eq!(code(&error), Code::DENIED);
                refused.push((name, "put", key));
            }
            if let Err(error) = soon(map.get(get_from(name, key))).await {
                assert_eq!(code(&error), Code::DENIED);
                refused.push((name, "get", key));
            }
        }
    }
    let expected = [
        ("", "put", "b"),
        ("carts", "put", "b"),
        ("carts", "get", "b"),
        ("other", "put", "a"),
        ("other", "get", "a"),
        ("other", "put", "b"),
        ("other", "get", "b"),
    ];
    assert_eq!(refused, expected);
    let listed = soon(map.maps(v1::MapsRequest::default())).await.unwrap().into_owned();
    assert_eq!(listed.maps, ["", "carts", "users"]);
    let drop_map = |map: &str| v1::DropMapRequest { map: map.to_owned(), ..Default::default() };
    let error = soon(map.drop_map(drop_map("carts"))).await.unwrap_err();
    assert_eq!(code(&error), Code::DENIED);
    assert!(soon(map.drop_map(drop_map("users"))).await.unwrap().into_owned().dropped);
}
