//! `GET`, `PUT` and `DELETE` of `/v1/keys/KEY`.

use std::fs;
use std::net::SocketAddr;

use raftmap_client::{Client, Security};
use raftmap_node::users::Token;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::{World, until};

struct Reply {
    status: u16,
    head: String,
    body: Vec<u8>,
}

impl Reply {
    fn header(&self, name: &str) -> &str {
        let value = self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        value.unwrap_or_else(|| panic!("no {name}: {}", self.head))
    }

    #[track_caller]
    fn refusal(&self, status: u16, part: &str) {
        let text = String::from_utf8_lossy(&self.body);
        assert!(self.status == status && text.contains(part), "{}: {text}", self.status);
    }
}

/// `request` is the method, the key with its query, and headers, separated by `|`.
async fn send(server: SocketAddr, request: &str, body: &[u8]) -> Reply {
    let mut parts = request.split('|');
    let (method, key) = parts.next().unwrap().split_once(' ').unwrap();
    let headers: String = parts.map(|header| format!("{header}\r\n")).collect();
    let head = format!(
        "{method} /v1/keys/{key} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{headers}content-length: {}\r\n\r\n",
        body.len()
    );
    let (mut stream, mut reply) = (TcpStream::connect(server).await.unwrap(), Vec::new());
    stream.write_all(&[head.as_bytes(), body].concat()).await.unwrap();
    stream.read_to_end(&mut reply).await.unwrap();
    let body = reply.split_off(reply.windows(4).position(|end| end == b"\r\n\r\n").unwrap() + 4);
    let head = String::from_utf8(reply).unwrap();
    Reply { status: head[9..12].parse().unwrap(), head, body }
}

/// One server without TLS. `prepare` returns further arguments.
async fn start(prepare: impl FnOnce(&std::path::Path) -> Vec<String>) -> (World, SocketAddr) {
    let mut world = World::create_with(1, |_| {}).await;
    let (id, arguments) = (world.ids()[0], prepare(&world.plan().folder));
    let (data, address) = (world.data_dir(id), world.plan().members[0].client_listen);
    let program = world.plan().program.clone();
    let without_tls = |command: &mut std::process::Command| {
        *command = std::process::Command::new(&program);
        command.args(["serve", "--insecure", "--data"]).arg(&data).args(&arguments);
    };
    world.spawn(id, without_tls).unwrap();
    until("the port", async || TcpStream::connect(address).await.ok()).await;
    (world, address)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_is_the_body_and_its_revision_the_etag() {
    let (_world, server) = start(|_| Vec::new()).await;
    let client = Client::connect([server.to_string()], Security::Insecure).await.unwrap();
    until("named maps", async || client.map("photos").get("key").await.ok()).await;
    let (key, value) = ("a/b+%20%FF?map=photos", (0..=255).cycle().take(1 << 20).collect::<Vec<u8>>());
    let put = send(server, &format!("PUT {key}&ttl=1h"), &value).await;
    let entry = client.map("photos").get(&b"a/b+ \xff"[..]).await.unwrap().unwrap();
    assert!(entry.value == value && entry.expires_at_ms.is_some());
    assert_eq!((put.status, put.header("etag")), (204, &*format!("\"{}\"", entry.revision)));
    let (got, head) =
        (send(server, &format!("GET {key}"), b"").await, send(server, &format!("HEAD {key}"), b"").await);
    assert!(got.status == 200 && got.body == value && got.header("etag") == put.header("etag"));
    assert_eq!((head.header("content-length"), head.body.len()), ("1048576", 0));
    for status in [204, 404] {
        assert_eq!(send(server, &format!("DELETE {key}"), b"").await.status, status);
    }

    let mut tag = String::new();
    for (request, status) in [
        ("GET k", 404),
        ("PUT k|if-match: *", 412),
        ("PUT k|if-none-match: *", 204),
        ("PUT k|if-none-match: *", 412),
        ("GET k|if-none-match: TAG", 304),
        ("GET k|if-none-match: \"1\"", 200),
        ("GET k|if-match: \"1\"", 412),
        ("PUT k|if-match: \"1\"", 412),
        ("PUT k|if-none-match: TAG", 412),
        ("PUT k|if-match: W/TAG", 204),
        ("DELETE k|if-match: 1", 412),
        ("DELETE k|if-match: TAG", 204),
        ("GET k", 404),
    ] {
        let is_put = request.starts_with("PUT");
        let reply = send(server, &request.replace("TAG", &tag), if is_put { b"v" } else { b"" }).await;
        assert_eq!(reply.status, status, "{request}");
        if is_put && status == 204 {
            tag = reply.header("etag").to_owned();
        }
    }

    for (request, status, part) in [
        ("PUT k?ttl=60", 400, "with a unit"),
        ("PUT k?tll=1h", 400, "unexpected parameter"),
        ("PUT k?map=a&map=b", 400, "each once"),
        ("PUT k?map=etcd", 400, "etcd"),
        ("PUT ", 400, "key is missing"),
        ("PUT k|if-match: \"1\", \"2\"", 400, "one ETag"),
        ("PUT k|content-encoding: gzip", 400, "compressed"),
        ("PUT k|content-range: bytes 0-0/2", 400, "whole values"),
        ("PUT k|if-unmodified-since: Sat, 01 Jan 2000 00:00:00 GMT", 400, "with If-Match"),
        ("PUT k?map=%ff", 400, "UTF-8"),
        ("DELETE k", 400, "only a PUT has a body"),
        ("POST k", 405, "use GET, PUT or DELETE"),
    ] {
        send(server, request, b"v").await.refusal(status, part);
    }
    send(server, "PUT k", &vec![0; 5 << 20]).await.refusal(413, "the limit is 1048576 (--value-bytes-max)");
    assert_eq!(client.maps().await.unwrap(), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn rights_apply_and_browsers_neither_run_nor_write_values() {
    let token = Token::generate("till").unwrap();
    let (world, server) = start(|folder| {
        let role = "[roles.shop]\nread = [\"orders/\"]\nwrite = [\"orders/\"]\n";
        let users = format!("{role}[users.till]\nroles = [\"shop\"]\ntokens = [\"{}\"]\n", token.hash());
        fs::write(folder.join("users.toml"), users).unwrap();
        vec![
            format!("--users={}/users.toml", folder.display()),
            format!("--audit-log={}/audit", folder.display()),
        ]
    })
    .await;
    let as_till = async |request: &str| {
        let body = if request.starts_with("PUT") { "<script>alert(1)</script>" } else { "" };
        send(server, &format!("{request}|authorization: Bearer {}", token.secret_text()), body.as_bytes())
            .await
    };
    until("a leader", async || {
        (as_till("PUT orders/a.html|content-type: text/html").await.status == 204).then_some(())
    })
    .await;
    let page = as_till("GET orders/a.html|accept: text/html|sec-fetch-site: none").await;
    assert_eq!(page.header("content-type"), "application/octet-stream");
    assert_eq!(page.header("x-content-type-options"), "nosniff");
    assert!(page.header("content-security-policy").contains("sandbox"));

    assert_eq!(send(server, "GET orders/a.html", b"").await.header("www-authenticate"), "Bearer");
    for request in
        ["GET stock", "PUT stock", "DELETE stock", "PUT stock|if-match: *", "GET orders/a?map=other"]
    {
        as_till(request).await.refusal(403, "this user cannot");
    }
    for request in [
        "PUT orders/b|sec-fetch-site: cross-site",
        "PUT orders/b|origin: http://x",
        "DELETE orders/a.html|origin: null",
        "GET orders/a.html|origin: http://other",
        "GET orders/a.html|sec-fetch-site: same-site",
        "OPTIONS orders/b|sec-fetch-site: cross-site",
    ] {
        as_till(request).await.refusal(403, "other websites");
    }
    let has_record = |line: &str| line.contains("user/till") && line.contains("\"Delete\"");
    until("the audit log", async || {
        fs::read_to_string(world.path("audit")).ok()?.lines().any(has_record).then_some(())
    })
    .await;
}
